// The example flow in two real Node-RED instances on one broker, of which one is killed; and nodes one by one, in a
// stand-in for Node-RED, where they are to outlast a failure.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { EventEmitter } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { after, test } = require('node:test');
const { RaftClient, RaftError, RaftNode } = require('node-raft-over-mqtt');
const { certificates, endAll, freePort, mosquitto, run, temporary, tlsMosquitto, until } = require('./support.js');

after(endAll);

const settings = (stores) => `module.exports = {
  contextStorage: ${stores},
  uiHost: '127.0.0.1',
  flowFile: 'flows.json',
  diagnostics: { enabled: false, ui: false },
  editorTheme: { tours: false },
  telemetry: { enabled: false, updateNotification: false },
};`;

/** A Node-RED with the example flow, for this broker or as `change` has it. It runs outside its user directory. */
async function instance(name, broker, change = () => {}, stores = '{}') {
  const dir = temporary();
  const modules = path.join(__dirname, 'node_modules');
  fs.symlinkSync(modules, path.join(dir, 'node_modules'));
  const installed = path.join(modules, 'node-red-contrib-raft-over-mqtt');
  const flow = JSON.parse(fs.readFileSync(path.join(installed, 'examples/leader.json'), 'utf8'));
  const cluster = flow.find((node) => node.type === 'raft-cluster');
  cluster.broker = broker;
  change(flow, cluster);
  // Beside what the example does: each instance writes down that it acts, and what it is told of its lead.
  const leader = flow.find((node) => node.type === 'raft-leader');
  flow.push({ id: 'told', type: 'raft-put', z: leader.z, cluster: cluster.id, key: `told/${name}`, wires: [[]] });
  leader.wires[1].push('told');
  flow.push({ id: 'acting', type: 'raft-put', z: leader.z, cluster: cluster.id, key: 'acts', wires: [[]] });
  leader.wires[0].push('acting');
  fs.writeFileSync(path.join(dir, 'flows.json'), JSON.stringify(flow));
  fs.writeFileSync(path.join(dir, 'settings.js'), settings(stores));
  fs.writeFileSync(
    path.join(dir, 'package.json'),
    JSON.stringify({ name: 'flows', dependencies: { 'node-red-contrib-raft-over-mqtt': '*' } }),
  );
  const port = await freePort();
  const red = path.join(modules, 'node-red/red.js');
  /** Deploys the flow with another name of a node, which starts the flow anew; `full` the cluster's member too. */
  const deploy = async (type = 'flows') => {
    leader.name = 'deployed again';
    const headers = { 'content-type': 'application/json', 'Node-RED-Deployment-Type': type };
    const body = JSON.stringify(flow);
    const answer = await fetch(`http://127.0.0.1:${port}/flows`, { method: 'POST', headers, body });
    assert.equal(answer.status, 204);
  };
  return {
    name,
    dir,
    port,
    flow,
    deploy,
    ...run(red, ['--userDir', dir, '--port', String(port)], temporary(), { HOSTNAME: name }),
  };
}

test('an instance has a name where its service has no HOSTNAME', () => {
  const script = "require('node-red-contrib-raft-over-mqtt/raft.js'); process.stdout.write(process.env.HOSTNAME)";
  const env = { ...process.env, HOSTNAME: '' };
  const name = execFileSync(process.execPath, ['-e', script], { cwd: __dirname, env, encoding: 'utf8' });
  assert.equal(name, os.hostname());
});

test('of two instances one acts, and the other when it is killed', async () => {
  const broker = await mosquitto();
  const withTiebreaker = (_, cluster) => Object.assign(cluster, { tiebreaker: 'broker', voters: 'red-1, red-2' });
  const instances = [];
  for (const name of ['red-1', 'red-2']) instances.push(await instance(name, broker.url, withTiebreaker));
  const isReady = ({ texts }) => texts.some((line) => line.includes('the tiebreaker is ready'));
  await until('either may go on alone', () => instances.every(isReady), 60_000);
  const client = await RaftClient.connect({ broker: broker.url, cluster: 'node-red', insecure: true });
  await until('red-1 leads', () => client.transfer('red-1').catch(() => false));
  await until('it acts', async () => (await client.get('acts', 'utf8')) === 'red-1');
  const [first, second] = instances;
  const isTold = async (name, what) => (await client.get(`told/${name}`, 'utf8')) === what;
  await until('it is told that it leads', () => isTold('red-1', 'true'));
  await until('the other is told that it does not', () => isTold('red-2', 'false'));
  await client.delete('told/red-1');
  await first.deploy();
  await until('it is told so again in a new flow', () => isTold('red-1', 'true'));

  if (process.env.MQRAFT_LOOK) await new Promise((resolve) => setTimeout(resolve, Number(process.env.MQRAFT_LOOK)));
  first.child.kill('SIGKILL');
  await until('the other acts', async () => (await client.get('acts', 'utf8')) === 'red-2');
  assert.ok(second.child.exitCode === null);
  await client.close();
});

test('the example fails over between two instances as it is', async () => {
  const broker = await mosquitto();
  const instances = [await instance('red-1', broker.url), await instance('red-2', broker.url)];
  const isReady = ({ texts }) => texts.some((line) => line.includes('the tiebreaker is ready'));
  await until('either may go on alone', () => instances.every(isReady), 60_000);
  const client = await RaftClient.connect({ broker: broker.url, cluster: 'node-red', insecure: true });
  const { leader } = await client.members();
  const [first, second] = leader === 'red-1' ? instances : instances.reverse();
  await until('it acts', async () => (await client.get('acts', 'utf8')) === first.name);
  first.child.kill('SIGKILL');
  await until('the other acts', async () => (await client.get('acts', 'utf8')) === second.name);
  await client.close();
  second.child.kill('SIGKILL');
});

test('only settings that ask for it use elect', () => {
  const { optionsOf } = require('node-red-contrib-raft-over-mqtt/options.js');
  const RED = { settings: { userDir: temporary() } };
  const elects = (config) => optionsOf(RED, {}, { broker: 'mqtt://127.0.0.1', ...config }).elect === true;
  const configs = [{}, { elect: true }, { elect: true, voters: 'a' }, { elect: true, fence: 'off' }];
  assert.deepEqual(configs.map(elects), [false, true, false, false]);
});

test("an instance uses the flow's broker and TLS settings, and keeps its data below the user directory", async () => {
  const dir = certificates('red');
  const { port } = await tlsMosquitto(dir);
  const [ca, cert, key] = ['authority.pem', 'certificate.pem', 'key.pem'].map((name) => path.join(dir, name));
  const red = await instance('red-1', '', (flow, cluster) => {
    cluster.mqtt = 'mqtt';
    flow.push({ id: 'mqtt', type: 'mqtt-broker', broker: '127.0.0.1', port, usetls: true, tls: 'tls' });
    flow.push({ id: 'tls', type: 'tls-config', ca, cert, key, verifyservercert: true });
  });
  const logged = (pattern) => red.texts.some((line) => pattern.test(line));
  await until('it acts', () => logged(/debug.*\] red-1$/), 60_000);
  assert.ok(logged(/\[info\] \[raft-cluster.*connected/));
  assert.ok(fs.existsSync(path.join(red.dir, 'raft', 'identity')));
  red.child.kill('SIGTERM');
  assert.deepEqual(await red.ended, { code: 0, signal: null });
});

test('a PFX certificate is refused by name, unless PEM files override it', () => {
  const { optionsOf } = require('node-red-contrib-raft-over-mqtt/options.js');
  const tls = { addTLSOptions: () => ({ pfx: Buffer.from('a PFX file') }) };
  const RED = { settings: { userDir: temporary() }, nodes: { getNode: () => tls } };
  const config = { broker: 'mqtts://127.0.0.1', tls: 'tls' };
  assert.throws(() => optionsOf(RED, {}, config), /use a PFX/);
  assert.equal(optionsOf(RED, {}, { ...config, certificate: 'a.pem', key: 'a.key' }).certificate, 'a.pem');
});

// Node-RED has PFX settings since version 5, on which `.ci/release newest` runs these tests.
if (Number.parseInt(require('node-red/package.json').version, 10) >= 5) {
  test('the PFX settings of a real Node-RED are recognised', async () => {
    const dir = certificates('red');
    const { port } = await tlsMosquitto(dir);
    const names = ['authority.pem', 'certificate.pem', 'key.pem', 'client.p12'];
    const [ca, certificate, key, p12] = names.map((name) => path.join(dir, name));
    execFileSync('openssl', ['pkcs12', '-export', '-in', certificate, '-inkey', key, '-out', p12, '-passout', 'pass:']);
    const cases = [
      [{ mqtt: 'mqtt' }, /\[error\].*use a PFX/],
      [{ broker: `mqtts://127.0.0.1:${port}`, tls: 'tls' }, /\[error\].*use a PFX/],
      [{ mqtt: 'mqtt', ca, certificate, key }, /debug.*\] red-1$/],
    ];
    for (const [fields, pattern] of cases) {
      const red = await instance('red-1', '', (flow, cluster) => {
        Object.assign(cluster, fields);
        flow.push({ id: 'mqtt', type: 'mqtt-broker', broker: '127.0.0.1', port, usetls: true, tls: 'tls' });
        flow.push({ id: 'tls', type: 'tls-config', certType: 'pfx', p12, verifyservercert: true });
      });
      await until(`it logs ${pattern}`, () => red.texts.some((line) => pattern.test(line)), 60_000);
      red.child.kill('SIGKILL');
      await red.ended;
    }
  });
}

const STORES = `{
  default: 'led',
  led: { module: require('node-red-contrib-raft-over-mqtt/context') },
  elected: { module: require('node-red-contrib-raft-over-mqtt/context'), config: { election: 'pump', flushInterval: 600 } },
  memory: { module: 'memory' },
}`;

/** An instance with these stores, whose `run` evaluates code in a function node. */
async function withContext(name, broker) {
  const change = (flow, cluster) => {
    cluster.voters = 'red-1, red-2, witness';
    const { z, wires } = flow.find((node) => node.type === 'raft-leader');
    const add = (id, type, fields, ...outputs) =>
      flow.push({ id, type, z, x: 0, y: 0, outputs: 1, ...fields, wires: outputs });
    add('in', 'http in', { url: '/run', method: 'post' }, ['run']);
    const initialize =
      "for (const store of ['led', 'elected']) flow.set('count', flow.get('count', store) ?? 0, store);";
    add('run', 'function', { func: 'msg.payload = { is: eval(msg.payload) }; return msg;', initialize }, ['out']);
    add('out', 'http response', {});
    add('pump', 'raft-election', { cluster: cluster.id, election: 'pump', grace: '0' }, [], ['elected']);
    wires[1].push('led');
    // Notes what the flow finds at the moment when it becomes active.
    for (const store of ['led', 'elected']) {
      add(store, 'function', { func: `flow.set('${store}', msg.payload && flow.get('count', '${store}'), 'memory');` });
    }
    add('spare', 'function', { func: '', initialize: "context.set('own', 1);" });
  };
  const red = await instance(name, broker, change, STORES);
  await until('its flows run', () => red.texts.some((line) => line.includes('Started flows')), 60_000);
  const run = async (body) => {
    const answer = await fetch(`http://127.0.0.1:${red.port}/run`, { method: 'POST', body });
    return answer.ok && (await answer.json()).is;
  };
  const found = (store, count) =>
    until(
      `${name} takes ${count} over from ${store}`,
      async () => (await run(`flow.get('${store}', 'memory')`)) === count,
    );
  return { ...red, run, found };
}

test('the instance that takes over has the context, after a move and after a kill', async (t) => {
  const { url: broker } = await mosquitto();
  const options = { broker, cluster: 'node-red', insecure: true };
  const voters = ['red-1', 'red-2', 'witness'];
  const witness = await RaftNode.start({ ...options, id: 'witness', voters, witness: true, dataDir: temporary() });
  const client = await RaftClient.connect(options);
  t.after(() => Promise.all([client.close(), witness.stop()]));
  const [first, second] = await Promise.all(['red-1', 'red-2'].map((name) => withContext(name, broker)));
  const moveTo = async ({ name }) => {
    await until(`${name} leads`, () => client.transfer(name).catch(() => false));
    await until(`${name} stands`, () => client.request({ op: 'move', name: 'pump', to: name }).catch(() => false));
  };
  await moveTo(first);
  await Promise.all([first.found('led', 0), first.found('elected', 0)]);

  await second.run("flow.set('count', -1); flow.set('count', -2, 'elected')");
  await first.run("flow.set('count', 1); flow.set('count', 2, 'elected'); global.set('a.b[1].when', new Date(7))");
  await until('the standby follows', () => second.run("global.get('a.b[1].when') instanceof Date"));
  await moveTo(second);
  await Promise.all([second.found('led', 1), second.found('elected', 2)]);

  const hasSpare = async () => (await client.list({ prefix: 'node-red/default/value/spare:' })).entries.length > 0;
  assert.ok(await hasSpare());
  second.flow.splice(
    second.flow.findIndex(({ id }) => id === 'spare'),
    1,
  );
  await second.run("flow.set('count', 4, 'elected')");
  await second.deploy('full');
  await moveTo(second);
  await Promise.all([second.found('led', 1), second.found('elected', 4)]);
  await until('the context of a deleted node is removed', async () => !(await hasSpare()));

  await second.run("flow.set('count', 3)");
  await until('it is stored', () => first.run("flow.get('count') === 3"));
  second.child.kill('SIGKILL');
  await first.found('led', 3);
  assert.deepEqual(
    [...first.texts, ...second.texts].filter((line) => line.includes('raft context')),
    [],
  );
  first.child.kill('SIGKILL');
});

/** Calls what is to be called at the end of a node, and waits for those that say when they are done. */
function closed(listener) {
  return new Promise((resolve) => {
    listener(resolve);
    if (listener.length === 0) resolve();
  });
}

/** Makes nodes of the package as Node-RED does, and notes what they tell. */
function standIn(events = new EventEmitter(), userDir = temporary()) {
  const [types, nodes] = [{}, {}];
  const createNode = (node, { id }) => {
    nodes[id] = node;
    const [sent, errors, closing] = [[], [], []];
    Object.assign(node, { sent, errors, credentials: {}, shown: {} });
    node.on = (event, listener) => {
      if (event === 'close') closing.push(listener);
      else node.take = (message) => new Promise((resolve) => listener(message, resolve, resolve));
    };
    node.send = (message) => sent.push(message);
    node.error = (message) => errors.push(message);
    node.warnings = [];
    node.warn = (message) => node.warnings.push(message);
    node.log = () => {};
    node.status = (shown) => Object.assign(node, { shown });
    node.close = () => Promise.all(closing.map((listener) => closed(listener)));
  };
  const registerType = (name, type) => Object.assign(types, { [name]: type });
  require('node-red-contrib-raft-over-mqtt/raft.js')({
    events,
    settings: { userDir },
    nodes: { createNode, registerType, getNode: (id) => nodes[id], eachNode() {} },
    httpAdmin: { get() {}, post() {} },
    auth: { needsPermission() {} },
  });
  return (type, config) => new types[type](config);
}

test('a member that cannot start yet starts later, and a watch that fails reads anew', async () => {
  const broker = await mosquitto();
  const options = { broker: broker.url, cluster: 'one', dataDir: temporary() };
  const former = await RaftNode.start({ ...options, id: 'x', voters: ['x'], insecure: true });
  const create = standIn();
  const cluster = create('raft-cluster', { id: 'cluster', member: 'x', voters: 'x', ...options });
  await until('it says why it does not start', () => cluster.errors.length === 1);
  assert.equal(cluster.shown.fill, 'red');
  await former.stop();
  const { raft } = cluster;
  await until('it leads', () => raft.isLeader());
  assert.deepEqual(cluster.shown, {});

  for (const key of ['door/1', 'door/2', 'door/3']) await raft.put(key, 'open');
  let fail;
  const failure = new Promise((_, reject) => {
    fail = () => reject(new RaftError({ code: 'COMPACTED', message: 'changes are no longer kept' }));
  });
  raft.watch = () => {
    delete raft.watch;
    return { [Symbol.asyncIterator]: () => ({ next: () => failure }) };
  };
  const watch = create('raft-watch', { id: 'watch', cluster: 'cluster', key: 'door/' });
  const told = () => watch.sent.splice(0).map(({ topic, payload }) => `${topic} ${payload}`);
  await until('it tells what is there', () => watch.sent.length === 3);
  told();
  await raft.put('door/1', 'shut');
  await raft.delete('door/2');
  fail();
  await until('its status says so', () => watch.shown.text === 'changes are no longer kept');
  await until('it tells what has changed', () => watch.sent.length === 2);
  assert.deepEqual(told().sort(), ['door/1 shut', 'door/2 null']);
  assert.deepEqual(watch.shown, {});
  await raft.put('door/3', 'shut');
  await until('it goes on', () => watch.sent.length === 1);
  told();

  const bytes = Buffer.from([0x89, 0x50, 0xff]);
  await create('raft-put', { id: 'put', cluster: 'cluster', key: 'door/image' }).take({ payload: bytes });
  await until('it tells the bytes', () => watch.sent.length === 1);
  assert.deepEqual(watch.sent[0].payload, bytes);
  const get = create('raft-get', { id: 'get', cluster: 'cluster' });
  assert.deepEqual((await get.take({ topic: 'door/image' })).payload, bytes);
  assert.equal((await get.take({ topic: 'door/3' })).payload, 'shut');
  assert.equal((await get.take({ topic: 'door/4' })).payload, null);
  await watch.close();
  await cluster.close();
  assert.deepEqual([...cluster.errors.slice(1), ...watch.errors], ['changes are no longer kept']);
});

test('an election passes messages where it is won, and gives way when the flow says so', async () => {
  const [broker, events] = [await mosquitto(), new EventEmitter()];
  const create = standIn(events);
  const options = { broker: broker.url, cluster: 'one', dataDir: temporary() };
  const cluster = create('raft-cluster', { id: 'cluster', member: 'x', voters: 'x', ...options });
  const config = { cluster: 'cluster', election: 'pump', priority: '150', failback: '0', grace: '0.1' };
  const election = create('raft-election', { id: 'election', ...config });
  const wrong = create('raft-election', { id: 'wrong', ...config, priority: 'high' });
  events.emit('flows:started');
  const isTold = (what) => until(`it is told ${what}`, () => election.sent.at(-1)[1].payload === what);
  const passed = async () => (await election.take({ payload: 7 }))?.[0].payload;
  await isTold(true);
  assert.equal(await passed(), 7);
  assert.deepEqual(wrong.errors, ['priority is a number, not "high"']);

  const other = cluster.raft.campaign('pump', 'other', { priority: 100 });
  await election.take({ unfit: 'no adapter' });
  const claim = await other;
  assert.equal(await passed(), undefined);
  assert.equal(election.shown.text, 'unfit: no adapter');
  await election.take({ unfit: false });
  await until('the other has to give way', () => claim.signal.aborted);
  await claim.release();
  await isTold(true);
  await election.take({ stepDown: true });
  await until('it has won again', () => election.sent.length === 6);
  assert.equal(election.sent.map(([, told]) => told.payload).join(), 'false,true,false,true,false,true');
  await election.close();
  assert.equal(await cluster.raft.elected('pump'), null);
  await cluster.close();
  assert.deepEqual(election.errors, []);
});

/** A stand-in with a cluster of one node that leads. */
async function led(t) {
  const create = standIn();
  const cluster = create('raft-cluster', { id: 'cluster', member: 'x', voters: 'x', broker: (await mosquitto()).url });
  t.after(() => cluster.close());
  await until('it leads', () => cluster.raft.isLeader());
  return { raft: cluster.raft, node: (type, config) => create(type, { id: type, cluster: 'cluster', ...config }) };
}

test('values keep their types', async (t) => {
  const { raft, node } = await led(t);
  const [put, get] = ['raft-put', 'raft-get'].map((type) => node(type, { key: 'k' }));
  const bytes = Buffer.from('text');
  for (const payload of ['open', '', '42', '"a"', 'null', '1.10', 42, 0, false, [1, '1'], { a: { bytes } }, bytes]) {
    await put.take({ payload });
    assert.deepEqual((await get.take({})).payload, payload);
  }
  for (const [payload, stored] of [
    ['open', 'open'],
    [42, '42'],
    ['42', '"42"'],
  ]) {
    await put.take({ payload });
    assert.equal(await raft.get('k', 'utf8'), stored);
  }
  for (const payload of [undefined, Number.NaN, new Map()]) assert.ok((await put.take({ payload })) instanceof Error);
  await raft.put('k', '9007199254740993');
  assert.equal((await get.take({})).payload, '9007199254740993');
  await node('raft-put', { key: 'k', values: 'text' }).take({ payload: '42' });
  assert.equal((await node('raft-get', { key: 'k', values: 'text' }).take({})).payload, '42');
  assert.equal((await get.take({})).payload, 42);
});

test('a lock lets one message pass at a time', async (t) => {
  const { raft, node } = await led(t);
  const [lock, release] = [node('raft-lock', { lock: 'press' }), node('raft-lock', { action: 'release' })];
  const [first] = await lock.take({ payload: 1 });
  const waiting = lock.take({ payload: 2 });
  for (const wait of ['0', '0.1']) {
    assert.deepEqual(await node('raft-lock', { wait }).take({ topic: 'press' }), [null, { topic: 'press' }]);
  }
  assert.equal((await release.take(structuredClone(first)))[0].payload, 1);
  const [second] = await waiting;
  assert.ok(second.token > first.token);
  assert.equal((await release.take(first))[0], null, 'it is not held any more');
  assert.match((await release.take({})).message, /holds no lock/);
  await lock.close();
  const forgetful = node('raft-lock', { lock: 'press', hold: '0.1' });
  assert.ok((await forgetful.take({}))[0]);
  await (await raft.lock('press')).release();
  assert.match(forgetful.warnings.join(), /released the lock "press"/);
});

test('a problem is logged once, and every node shows it', async (t) => {
  const [broker, events] = [await mosquitto(), new EventEmitter()];
  await broker.stop();
  const create = standIn(events);
  const config = { id: 'cluster', member: 'x', voters: 'x, y', broker: broker.url };
  const [cluster, wrong] = [config, { ...config, id: 'wrong', broker: '' }].map((one) => create('raft-cluster', one));
  const types = ['raft-leader', 'raft-election', 'raft-lock', 'raft-get', 'raft-put', 'raft-watch'];
  const [nodes, others] = ['cluster', 'wrong'].map((id) =>
    types.map((type) => create(type, { cluster: id, election: 'a' })),
  );
  t.after(() => Promise.all([...nodes, ...others, cluster, wrong].map((node) => node.close())));
  events.emit('flows:started');
  const show = (all, text) => until(`all show ${text}`, () => all.every(({ shown }) => text.test(shown.text)));
  await show(nodes, /no connection to the broker/);
  await show(others, /^no broker: choose the MQTT settings of…$/);
  await until('it is logged', () => cluster.warnings.length > 0);
  await broker.start();
  await show(nodes, /waits for y/);
  assert.equal(cluster.warnings.filter((line) => line.includes('cannot reach the broker')).length, 1);
  assert.equal(wrong.errors.length, 1);
  assert.deepEqual(
    [...nodes, ...others].flatMap((node) => node.errors),
    [],
  );
});

test('data below the working directory moves below the user directory', async (t) => {
  const [broker, userDir] = [await mosquitto(), temporary()];
  const dataDir = path.basename(fs.mkdtempSync('raft-'));
  const before = await RaftNode.start({ broker: broker.url, id: 'x', voters: ['x'], insecure: true, dataDir });
  await before.put('door', 'open');
  await before.stop();
  const config = { id: 'cluster', member: 'x', voters: 'x', broker: broker.url, dataDir };
  const cluster = standIn(undefined, userDir)('raft-cluster', config);
  t.after(() => cluster.close());
  assert.equal(await cluster.raft.get('door', 'utf8'), 'open');
  assert.deepEqual([fs.existsSync(dataDir), fs.existsSync(path.join(userDir, dataDir))], [false, true]);
});
