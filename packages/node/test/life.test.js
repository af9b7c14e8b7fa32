// When a program with a node ends, and what becomes of the lead then.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, before, test } = require('node:test');
const { Worker } = require('node:worker_threads');
const { RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, run, temporary, until } = require('./support.js');

const MEMBER = path.join(__dirname, 'member.js');
let broker;

before(async () => {
  broker = await mosquitto();
});

after(endAll);

/** Far longer than a hand-over takes on a busy machine, in milliseconds. */
const LEASE = 3_000;

let clusters = 0;

/** Three programs with a node each; `leads` finds the one that is the only leader. */
async function three(more) {
  const [voters, dir] = [['a', 'b', 'c'], temporary()];
  const cluster = { broker: broker.url, cluster: `c${++clusters}`, insecure: true, voters, ...more };
  const members = voters.map((id) => run(MEMBER, { ...cluster, id, dataDir: path.join(dir, id) }));
  const leads = ({ lines }) => lines.findLast((line) => line.leader || line.follower)?.leader;
  const leader = await until('one leads', () => members.find(leads));
  const others = members.filter((member) => member !== leader);
  return {
    leader,
    next: (deadline) => until('another leads', () => others.find(leads), deadline),
    end: async () => {
      for (const { child } of members) child.kill('SIGKILL');
      await Promise.all(members.map((member) => member.ended));
    },
  };
}

test('Ctrl-C hands the lead over, and ends the program as it would without a node', async () => {
  const { leader, next, end } = await three({ claims: true, electionTimeout: LEASE });
  const at = Date.now();
  leader.child.kill('SIGINT');
  assert.deepEqual(await leader.ended, { code: null, signal: 'SIGINT' });
  await next();
  // Without a hand-over the next one waits for the lease to end.
  assert.ok(Date.now() - at < 0.9 * LEASE, `${Date.now() - at} ms`);
  assert.ok(leader.lines.some((line) => line.stop));
  await end();
});

test('process.exit() hands the lead over', async () => {
  const { leader, next, end } = await three({ electionTimeout: LEASE });
  const at = Date.now();
  leader.child.stdin.write('exit\n');
  assert.deepEqual(await leader.ended, { code: 3, signal: null });
  await next();
  assert.ok(Date.now() - at < 0.9 * LEASE, `${Date.now() - at} ms`);
  await end();
});

test('a program that hangs gives up the lead once its work has returned', async () => {
  const { leader, next, end } = await three({ stallTimeout: 600, metric: 1, hang: 4_000, claims: true });
  leader.child.stdin.write('hang\n');
  const successor = await next();
  const { isLeader, at } = await until('it goes on', () => leader.lines.find((line) => line.goesOn));
  assert.equal(isLeader, false);
  assert.ok(successor.lines.findLast((line) => line.leader).at >= at);
  await end();
});

test('a living node keeps its program alive, unless it is told not to', async () => {
  const options = { broker: broker.url, cluster: 'alone', insecure: true, id: 'x', voters: ['x'] };
  const bound = run(MEMBER, { ...options, dataDir: temporary() });
  const free = run(MEMBER, { ...options, cluster: 'free', dataDir: temporary(), unref: true });
  assert.deepEqual(await free.ended, { code: 0, signal: null });
  await until('the other leads', () => bound.lines.some((line) => line.leader));
  assert.equal(bound.child.exitCode, null);
  bound.child.kill('SIGKILL');
  await bound.ended;
});

test('work of the elected keeps the program of a client alive, and a lock does not', async () => {
  const options = { broker: broker.url, cluster: 'client', insecure: true };
  const node = await RaftNode.start({ ...options, id: 'x', voters: ['x'], dataDir: temporary() });
  await node.waitForLeader();
  const program = `
    const { RaftClient } = require('node-raft-over-mqtt');
    const say = (line) => console.log(JSON.stringify(line));
    RaftClient.connect(${JSON.stringify(options)}).then(async (client) => {
      await client.lock('press-7');
      if (process.argv[1] === 'lock') return;
      await client.whileElected('collector', 'a', (signal) => {
        setTimeout(() => say({ works: true }), 300).unref();
        return new Promise((resolve) => signal.addEventListener('abort', resolve));
      });
    });`;
  assert.deepEqual(await run('-e', [program, 'lock']).ended, { code: 0, signal: null });
  const { child, ended, lines } = run('-e', [program, 'work']);
  await until('it works on', () => lines.some((line) => line.works));
  child.kill('SIGKILL');
  await ended;
  await node.stop();
});

test('a signal ends a program that has two copies of the package', async () => {
  const installed = path.dirname(require.resolve('node-raft-over-mqtt/package.json'));
  const copy = path.join(temporary(), 'copy');
  fs.cpSync(installed, copy, { recursive: true });
  const options = { broker: broker.url, insecure: true, id: 'x', voters: ['x'] };
  const nodes = [installed, copy].map((file, i) => [file, { ...options, cluster: `copy-${i}`, dataDir: temporary() }]);
  const program = `
    const nodes = ${JSON.stringify(nodes)}.map(([file, options]) => require(file).RaftNode.start(options));
    Promise.all(nodes).then(() => console.log('{"started":true}'));`;
  for (const signal of ['SIGINT', 'SIGTERM']) {
    const { child, ended, lines } = run('-e', [program]);
    await until('both run', () => lines.length > 0);
    child.kill(signal);
    assert.deepEqual(await ended, { code: null, signal });
  }
});

test('what a listener throws is an uncaught exception, and the next events come', async () => {
  const options = { broker: broker.url, cluster: 'throws', insecure: true, id: 'x', voters: ['x'], throws: true };
  const { child, ended, lines } = run(MEMBER, { ...options, dataDir: temporary() });
  await until('it leads', () => lines.some((line) => line.uncaught === 'leader'));
  child.stdin.write('stop\n');
  await until('it stops', () => lines.some((line) => line.stopped));
  assert.deepEqual(await ended, { code: 0, signal: null });
  assert.deepEqual(
    lines.flatMap((line) => line.uncaught ?? []),
    ['leader', 'follower', 'stop'],
  );
});

test('a worker that is terminated takes its node with it', async () => {
  const options = {
    broker: broker.url,
    cluster: 'worker',
    insecure: true,
    id: 'w',
    voters: ['w'],
    dataDir: temporary(),
  };
  const program = `
    const { RaftNode } = require('node-raft-over-mqtt');
    const { parentPort, workerData } = require('node:worker_threads');
    RaftNode.start(workerData).then((node) => node.on('leader', () => parentPort.postMessage('leads')));`;
  const start = async () => {
    const worker = new Worker(program, { eval: true, workerData: options });
    await new Promise((resolve, reject) => worker.on('message', resolve).on('error', reject));
    return worker;
  };
  await (await start()).terminate();
  // The directory is free for the next one.
  await (await start()).terminate();
});

/** A node, and a way to run modules in which `client` is a client of its cluster. */
async function withClients(t) {
  const options = { broker: broker.url, cluster: `c${++clusters}`, insecure: true };
  const node = await RaftNode.start({ ...options, id: 'x', voters: ['x'], dataDir: temporary() });
  t.after(() => node.stop());
  await node.waitForLeader();
  const start = async (body) => {
    const module = `
      import { once } from 'node:events';
      import { RaftClient } from 'node-raft-over-mqtt';
      const say = (line) => console.log(JSON.stringify(line));
      const client = await RaftClient.connect(${JSON.stringify(options)});
      const stand = () => client.whileElected('job', 'a', (signal) => once(signal, 'abort'), { ttl: 60_000 });
      ${body}`;
    return run('--input-type=module', ['-e', module]);
  };
  const places = async () => (await node.request({ op: 'leases' })).leases.length;
  return { node, start, places };
}

test('a client that ends gives up its election, its lock and its place in a queue', async (t) => {
  const { node, start, places } = await withClients(t);
  const ends = ['', "process.on('SIGTERM', () => client.close());", "process.on('SIGTERM', () => process.exit());"];
  for (const end of ends) {
    const winner = await start(`${end} await client.lock('press', { ttl: 60_000 }); await stand().catch(() => {});`);
    await until('it has won', () => node.elected('job'));
    const standby = await start(`${end} await stand().catch(() => {});`);
    // Until a lease has its key, its client may not have heard of it, and cannot revoke it.
    const withKey = async () => (await node.request({ op: 'leases' })).leases.filter(({ keys }) => keys > 0);
    await until('the other stands', async () => (await withKey()).length === 3);
    for (const [{ child, ended }, left] of [
      [standby, 2],
      [winner, 0],
    ]) {
      child.kill('SIGTERM');
      await ended;
      await until(`${left} leases are left after: ${end}`, async () => (await places()) === left, 5_000);
    }
  }
});

test('a program with its own listener finishes its work, and then ends', async (t) => {
  const { node, start, places } = await withClients(t);
  const { child, ended } = await start(`
    process.once('SIGTERM', async () => {
      // Longer than a program that hangs may take.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_500);
      await client.put('drained', String((await client.elected('job')).value));
    });
    await stand();`);
  await until('it has won', () => node.elected('job'));
  child.kill('SIGTERM');
  assert.deepEqual(await ended, { code: 0, signal: null });
  assert.equal(await node.get('drained', 'utf8'), 'a');
  assert.equal(await places(), 0);
});

test('a signal ends a program that hangs, also after its client was closed', async (t) => {
  const { start } = await withClients(t);
  const hang = async ([signal, before]) => {
    const { child, ended, lines } = await start(
      `${before}; say({}); Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);`,
    );
    await until('it hangs', () => lines.length > 0);
    child.kill(signal);
    await until('it ends', () => child.signalCode);
    assert.deepEqual(await ended, { code: null, signal });
  };
  await Promise.all(
    [
      ['SIGINT', ''],
      ['SIGTERM', 'await client.close()'],
      ['SIGHUP', "process.on('SIGTERM', () => {})"],
    ].map(hang),
  );
});

test('loading the package makes no report of the process, which would look up names', async () => {
  const program = `
    process.report.getReport = () => process.exit(1);
    require('node-raft-over-mqtt').generateKey();`;
  assert.deepEqual(await run('-e', [program]).ended, { code: 0, signal: null });
});
