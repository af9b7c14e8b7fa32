// Candidates in processes of their own that vanish, hang and crash.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { RaftClient, RaftNode } = require('node-raft-over-mqtt');
const { endAll, mosquitto, run, temporary, until } = require('./support.js');

const works = (one) => one.texts.at(-1) === 'works';
const tell = (one, ...fault) => one.child.stdin.write(JSON.stringify(fault));

/** Makes its event loop hang, and returns what wakes it. */
async function hang(one, look = false) {
  const file = path.join(temporary(), 'wake');
  tell(one, 'hang', file, look);
  await until('it hangs', () => one.texts.at(-1) === 'hangs');
  return () => fs.writeFileSync(file, '');
}

/** A broker and the node `x`. A candidate is a node if it is among the voters, and else a client. */
async function plant(t, voters, settings) {
  const shared = { broker: (await mosquitto()).url, insecure: true, ...settings };
  const own = (id) => (voters.includes(id) ? { id, voters, dataDir: temporary() } : {});
  const node = await RaftNode.start({ ...shared, ...own('x'), stallTimeout: false });
  t.after(() => node.stop().finally(endAll));
  const start = (machine, election) => run('candidate.js', { ...shared, ...own(machine), machine, election });
  const queue = async () => (await node.list({ prefix: '_/election/pump/' }).catch(() => ({ entries: [] }))).entries;
  const queued = (count) => until(`${count} in the queue`, async () => (await queue()).length === count);
  const two = async (election) => {
    const both = ['a', 'b'].map((machine) => ({ ...start(machine, election), machine }));
    await until('one works', () => both.some(works));
    await queued(2);
    return works(both[0]) ? both : both.reverse();
  };
  return { node, shared, start, queue, queued, two };
}

test('a service is back within the failover time, although its machine led the cluster', async (t) => {
  const { node, two } = await plant(t, ['a', 'b', 'x'], { failover: 3000 });
  const [active, standby] = await two({ priority: 100 });
  if ((await node.members()).leader !== active.machine) await node.transfer(active.machine);
  active.child.kill('SIGSTOP');
  // A second more, for a busy machine.
  await until('the standby works', () => works(standby), 4000);
});

test('the failover time of a client sets the time to live of its elections, unless they have their own', async (t) => {
  const { node, shared, queue } = await plant(t, ['x']);
  await node.waitForLeader();
  for (const [failover, options, ttl] of [
    [20_000, {}, 13_000],
    [20_000, { priority: 100 }, 13_000],
    [20_000, { ttl: 7000 }, 7000],
    [undefined, {}, 5000],
  ]) {
    const client = await RaftClient.connect({ ...shared, failover });
    await client.campaign('pump', 'a', options);
    assert.equal((await node.keepAlive((await queue())[0].lease)).ttl, ttl);
    await client.close();
  }
  await assert.rejects(RaftClient.connect({ ...shared, failover: 2 }), { code: 'OPTION', message: /the least is 1s/ });
});

for (const [kind, voters, priority, look] of [
  ['a service on nodes', ['a', 'b', 'x'], 100, true],
  ['a plain election on clients', ['x'], undefined, false],
]) {
  test(`in ${kind}, a winner that hangs gives way once it wakes, does no further step and stands again`, async (t) => {
    const { two, queued } = await plant(t, voters, { stallTimeout: 900 });
    const [active, standby] = await two({ priority, ttl: 60_000 });
    const wake = await hang(active, look);
    await assert.rejects(until('the standby works', () => works(standby), 5000));
    wake();
    await until('the standby works', () => works(standby));
    await queued(2);
    standby.child.kill('SIGTERM');
    await until('it works again', () => works(active));
    assert.deepEqual(active.texts, ['works', 'hangs', look ? 'knows' : 'wakes', 'ended', 'works']);
  });
}

test('a standby that hangs leaves the queue, and a winner that hangs with no standby goes on', async (t) => {
  const { two, queued, start } = await plant(t, ['x'], { stallTimeout: 900 });
  const [active, standby] = await two({ priority: 100 });
  const wakeStandby = await hang(standby);
  await queued(1);
  const wake = await hang(active);
  // The length of the fault.
  setTimeout(wake, 2000);
  await until('it goes on', () => active.texts.includes('goes on'));
  wakeStandby();
  await queued(2);

  // This time it wins before its hang is noticed, and has lost again when it wakes.
  const third = start('c', { priority: 100 });
  await queued(3);
  const wakeAgain = await hang(standby);
  active.child.kill('SIGTERM');
  await until('the third works', () => works(third));
  wakeAgain();
  await queued(2);
  assert.equal(standby.texts.includes('works'), false);
});

for (const [how, crash, text] of [
  ['is killed', (one) => one.child.kill('SIGKILL'), /went down, hung or lost its connection/],
  ['exits with an error', (one) => tell(one, 'exit'), /its program failed/],
  ['has work that throws', (one) => tell(one, 'reject'), /its program failed/],
]) {
  test(`a candidate that ${how} gets its failback once, and then only after an order`, async (t) => {
    const { node, start, queued } = await plant(t, ['x']);
    const service = async () => (await node.request({ op: 'services', name: 'pump' })).services[0];
    const restart = () => start('b', { priority: 150, failback: 0, ttl: 1500 });
    const healthy = start('a', { priority: 100 });
    await until('it works', () => works(healthy));
    for (let round = 0; round < 2; round++) {
      const preferred = restart();
      await until('it fails back', () => works(preferred));
      await queued(2);
      const before = (await service()).last_move?.at_ms;
      crash(preferred);
      const move = await until('the healthy one works', async () => {
        const last = (await service()).last_move;
        return last?.to === 'a' && last.at_ms !== before && last;
      });
      assert.match(move.text, text);
    }
    const preferred = restart();
    await queued(2);
    await until('it waits', async () => (await service()).standbys[0]?.why === 'its last 2 runs ended early');
    assert.deepEqual(healthy.texts, ['works', 'ended', 'works', 'ended', 'works']);
    await node.request({ op: 'start', name: 'pump' });
    await until('it is forgiven', () => works(preferred));
  });
}
