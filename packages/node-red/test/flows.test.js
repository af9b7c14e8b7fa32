// The nodes and the context store in a real Node-RED, through bursts, deployments, restarts and outages.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const net = require('node:net');
const path = require('node:path');
const { pipeline } = require('node:stream');
const { after, test } = require('node:test');
const { RaftClient, RaftNode } = require('node-raft-over-mqtt');
const { node, nodeRed, sink } = require('./red-support.js');
const { certificates, endAll, freePort, mosquitto, temporary, tlsMosquitto, until } = require('./support.js');

after(endAll);

const upTo = (length) => Array.from({ length }, (_, at) => at);
const LEADER = [node('leader', 'raft-leader', {}, [], ['leads']), sink('leads')];
const leads = (red) => red.has("flow.get('leads', 'memory').at(-1)", true);
const onStart = (initialize) => node('start', 'function', { func: '', initialize });

test('the nodes of one flow', async (t) => {
  const { url: broker } = await mosquitto();
  const inputs = ['e1', 'e2', 'put', 'get', 'lock', 'hasty'];
  const red = await nodeRed(t, { cluster: { broker, failover: '10' }, nodes: LEADER, inputs });
  const client = await RaftClient.connect({ broker, insecure: true });
  t.after(() => client.close());
  await leads(red);

  await t.test('take their times from the failover time', async () => {
    assert.equal(red.logged(/failover within 10s/).length, 1);
    await red.deploy(['0', 'soon'].map((failover) => ({ id: `c${failover}`, type: 'raft-cluster', broker, failover })));
    await until('both are refused', () => red.logged(/failover is (1 to 900 seconds|a number)/).length === 2);
  });

  await t.test('win and lose one election together, across deployments', async () => {
    const gate = (n, more) =>
      node(`e${n}`, 'raft-election', { election: 'pump', grace: '0', ...more }, ['passed'], [`told${n}`]);
    const deploy = (...gates) => red.deploy([...gates, ...['passed', 'told1', 'told2'].map(sink)]);
    await deploy(gate(1));
    await red.received('told1', [false, true]);
    const won = await client.elected('pump');
    await deploy(gate(1), gate(2));
    await deploy(gate(1, { name: 'renamed' }), gate(2));
    await red.run("send('e1', { payload: 1 }); send('e2', { payload: 2 })");
    await red.received('passed', [1, 2]);
    assert.deepEqual(await client.elected('pump'), won);

    await red.run("send('e1', { unfit: true })");
    await red.received('told1', [false, true, true, false]);
    await red.received('told2', [true, false]);
    await deploy(gate(2));
    await red.received('told2', [true, false, true]);
    await deploy(gate(1, { priority: '7' }), gate(2));
    await red.received('told2', [true, false, true, false, true]);
    await deploy();
    assert.equal(await client.elected('pump'), null);
  });

  await t.test('keep the order of more writes and reads than the cluster takes at once', async () => {
    await red.deploy([
      node('put', 'raft-put', {}, ['written']),
      node('get', 'raft-get', {}, ['read']),
      node('watch', 'raft-watch', { key: 'k/' }, ['watched']),
      node('catch', 'catch', {}, ['caught']),
      ...['written', 'read', 'watched', 'caught'].map(sink),
    ]);
    await red.run("send('put', { topic: 'k/0', payload: 0 })");
    await red.received('watched', [0]);
    await red.run(`for (let at = 1; at < 5000; at++) {
      send('put', { topic: 'k/' + (at % 50), payload: at });
      if (at === 9) for (const topic of ['k'.repeat(2000), '_/own']) send('put', { topic, payload: 'wrong' });
    }`);
    await red.received('written', upTo(5_000));
    await red.received('watched', upTo(5_000));
    await red.received('caught', ['wrong', 'wrong']);
    await red.run("for (let at = 0; at < 500; at++) send('get', { topic: 'k/' + (at % 50) })");
    await red.received(
      'read',
      upTo(500).map((at) => 4_950 + (at % 50)),
    );
  });

  await t.test('wait for a lock in order, and take one place in its queue', async () => {
    await red.deploy([
      node('lock', 'raft-lock', { lock: 'press' }, ['release']),
      node('hasty', 'raft-lock', { lock: 'press', wait: '0.2' }, [], ['late']),
      node('release', 'raft-lock', { action: 'release' }, ['released']),
      ...['released', 'late'].map(sink),
    ]);
    const held = await client.lock('press');
    await red.run("for (const to of ['lock', 'hasty']) for (let at = 0; at < 100; at++) send(to, { payload: at })");
    await red.received('late', upTo(100));
    const places = async () =>
      (await client.list({ prefix: '_/' })).entries.filter(({ key }) => key.includes('/press/'));
    await until('the holder and one message have a place', async () => (await places()).length === 2);
    await held.release();
    await red.received('released', upTo(100));
  });
});

test('an error at every start of the member is logged once', async (t) => {
  const { port } = await tlsMosquitto(certificates('red'));
  let attempts = 0;
  const relay = net.createServer((socket) => {
    attempts++;
    pipeline(socket, net.connect(port, '127.0.0.1'), socket, () => {});
  });
  const nodes = [...LEADER, node('election', 'raft-election', { election: 'pump' }), node('watch', 'raft-watch')];
  const relayed = await freePort();
  relay.listen(relayed, '127.0.0.1').unref();
  const red = await nodeRed(t, { cluster: { broker: `mqtts://127.0.0.1:${relayed}` }, nodes });
  await until('it has tried four times', () => attempts >= 4);
  const lines = red.logged(/\[raft-|raft context/).map((line) => line.replace(/.*? - /, ''));
  assert.equal(lines.filter((line) => line.startsWith('[error]')).length, 1, lines.join('\n'));
  assert.deepEqual(lines, [...new Set(lines)]);
});

test('a store that does not fit the elections names a setting that does, and that keeps the context', async (t) => {
  const { url: broker } = await mosquitto();
  const gates = ['job', 'job', 'pump'].map((election, at) => node(`e${at}`, 'raft-election', { election }));
  const start = (store, dir) => nodeRed(t, { cluster: { broker }, store, nodes: gates, dir });
  const warnings = (red) => red.logged(/\[warn\] raft context.*settings\.js/);
  const warns = async (red, count, pattern) => {
    await until('it warns', () => warnings(red).length >= count);
    assert.equal(warnings(red).length, count);
    assert.match(warnings(red).at(-1), pattern);
  };

  let red = await start({});
  await warns(red, 1, /unless it also leads.*set `election: "job"` or `election: "pump"` in .*`name: "default"`/);
  await red.deploy(LEADER);
  await leads(red);
  await red.run("global.set('count', 41)");
  await red.end('SIGTERM');
  assert.equal(warnings(red).length, 1);

  red = await start({ election: 'Job' }, red.dir);
  await warns(red, 1, /no election "Job": set `election: "job"` or `election: "pump"` in /);
  await red.deploy(LEADER);
  await warns(red, 2, /no election "Job": add its node, or remove `election`/);
  await red.end('SIGTERM');

  fs.rmSync(path.join(red.dir, 'raft-context'), { recursive: true });
  red = await start({ election: 'job', name: 'default' }, red.dir);
  await red.has("global.get('count')", 41);
  assert.deepEqual(warnings(red), []);
});

test('no start, outage or takeover sets the context back', async (t) => {
  const broker = await mosquitto();
  const options = { broker: broker.url, insecure: true, voters: ['a', 'b', 'w'] };
  const witness = await RaftNode.start({ ...options, id: 'w', witness: true, dataDir: temporary() });
  t.after(() => witness.stop());
  const rules = [
    { t: 'set', p: 'level', pt: 'global', to: '0', tot: 'num' },
    { t: 'set', p: '#:(memory)::hasStarted', pt: 'flow', to: 'true', tot: 'bool' },
  ];
  const nodes = [
    ...LEADER,
    onStart(`flow.set('seen', global.get('count'), 'memory');
      global.set('count', global.get('count') ?? 0);
      global.set('mode', 'default');`),
    node('slow', 'function', {
      func: '',
      initialize: `do await new Promise((resolve) => setTimeout(resolve, 200));
        while (!flow.get('hasStarted', 'memory'));
        global.set('total', 0);
        let ticks = 0;
        const timer = setInterval(() => {
          global.set('polled', ++ticks);
          flow.set('ticks', ticks, 'memory');
          if (ticks === 2) clearInterval(timer);
        }, 1);`,
    }),
    node('once', 'inject', { props: [], once: true }, ['reset']),
    node('reset', 'change', { rules }, ['isReset']),
    sink('isReset'),
  ];
  const start = async (member, dir, ready) =>
    nodeRed(t, { cluster: { broker: broker.url, member, voters: 'a, b, w' }, nodes, dir, ready });
  const ALL = "global.get(['count', 'mode', 'level', 'setpoint'])";
  let [a, b] = await Promise.all([start('a'), start('b')]);
  await witness.waitForLeader();
  await b.end('SIGTERM');
  await leads(a);
  await a.received('isReset', [null]);
  await a.received('ticks', 2);
  await a.run("global.set(['total', 'polled'], [500, 'old'])");
  await a.run("global.set(['count', 'mode', 'level', 'setpoint'], [50, 'manual', 3, 21])");

  // A standby without a usable copy starts, gets a value, and takes over.
  fs.writeFileSync(path.join(b.dir, 'raft-context/default'), 'damaged');
  b = await start('b', b.dir);
  assert.equal(b.logged(/cannot read .*raft-context/).length, 1);
  await b.received('seen', 50);
  await b.received('isReset', [null]);
  await b.run("global.set('setpoint', 5)");
  await b.received('ticks', 2);
  await a.end('SIGKILL');
  await leads(b);
  assert.deepEqual(await b.run(ALL), [50, 'manual', 3, 5]);
  assert.deepEqual(await b.run("global.get(['total', 'polled'])"), [500, 2]);

  // It is restarted without the broker, and deployed while its flows wait for the cluster.
  await broker.stop();
  await b.run("global.set('count', 51)");
  await b.end('SIGTERM');
  b = await start('b', b.dir, /Starting flows/);
  await until('it listens', () => b.logged(/Server now running/).length > 0);
  await b.deploy(nodes, 'full');
  await b.received('seen', 51);
  await b.received('isReset', [null]);
  await b.run("global.set('setpoint', undefined)");
  await broker.start();
  await leads(b);
  assert.deepEqual(await b.run(ALL), [51, 'default', 0, null]);
  await b.run("global.set(['mode', 'level'], ['night', 4])");
  // The witness may find the broker later than this instance.
  assert.deepEqual(b.logged(/\[error\](?!.*no quorum)|TypeError/), []);

  // The former leader returns with its old copy.
  a = await start('a', a.dir);
  await a.received('isReset', [null]);
  await b.end('SIGTERM');
  await leads(a);
  assert.deepEqual(await a.run(ALL), [51, 'night', 4, null]);
});
