// The example flow in two real Node-RED instances on one broker, of which one is killed; and nodes one by one, in a
// stand-in for Node-RED, where they are to outlast a failure.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { EventEmitter } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { after, test } = require('node:test');
const { RaftError, RaftNode } = require('node-raft-over-mqtt');
const { endAll, freePort, mosquitto, run, temporary, until } = require('./support.js');

after(endAll);

const SETTINGS = `module.exports = {
  uiHost: '127.0.0.1',
  flowFile: 'flows.json',
  diagnostics: { enabled: false, ui: false },
  editorTheme: { tours: false },
  telemetry: { enabled: false, updateNotification: false },
};`;

/** A Node-RED with the example flow, for this broker. */
async function instance(name, broker) {
  const dir = temporary();
  const modules = path.join(__dirname, 'node_modules');
  fs.symlinkSync(modules, path.join(dir, 'node_modules'));
  const installed = path.join(modules, 'node-red-contrib-raft-over-mqtt');
  const flow = JSON.parse(fs.readFileSync(path.join(installed, 'examples/leader.json'), 'utf8'));
  const cluster = flow.find((node) => node.type === 'raft-cluster');
  Object.assign(cluster, { broker, dataDir: path.join(dir, 'raft') });
  // Beside what the example does: each instance writes down what it is told of its lead.
  const leader = flow.find((node) => node.type === 'raft-leader');
  flow.push({ id: 'told', type: 'raft-put', z: leader.z, cluster: cluster.id, key: `told/${name}`, wires: [[]] });
  leader.wires[1].push('told');
  fs.writeFileSync(path.join(dir, 'flows.json'), JSON.stringify(flow));
  fs.writeFileSync(path.join(dir, 'settings.js'), SETTINGS);
  fs.writeFileSync(
    path.join(dir, 'package.json'),
    JSON.stringify({ name: 'flows', dependencies: { 'node-red-contrib-raft-over-mqtt': '*' } }),
  );
  const port = await freePort();
  const red = path.join(modules, 'node-red/red.js');
  /** Deploys the flow with another name of a node, which starts the flow anew, and not the member of the cluster. */
  const deploy = async () => {
    leader.name = 'deployed again';
    const headers = { 'content-type': 'application/json', 'Node-RED-Deployment-Type': 'flows' };
    const body = JSON.stringify(flow);
    const answer = await fetch(`http://127.0.0.1:${port}/flows`, { method: 'POST', headers, body });
    assert.equal(answer.status, 204);
  };
  return { name, deploy, ...run(red, ['--userDir', dir, '--port', String(port)], dir, { HOSTNAME: name }) };
}

test('an instance has a name where its service has no HOSTNAME', () => {
  const script = "require('node-red-contrib-raft-over-mqtt/raft.js'); process.stdout.write(process.env.HOSTNAME)";
  const env = { ...process.env, HOSTNAME: '' };
  const name = execFileSync(process.execPath, ['-e', script], { cwd: __dirname, env, encoding: 'utf8' });
  assert.equal(name, os.hostname());
});

test('of two instances one acts, and the other when it is killed', async () => {
  const broker = await mosquitto();
  // Two do not survive the loss of one: a third member is elsewhere.
  const third = await RaftNode.start({
    broker: broker.url,
    cluster: 'node-red',
    id: 'other',
    auto: true,
    insecure: true,
    dataDir: temporary(),
    metric: 9,
  });
  const instances = [await instance('red-1', broker.url), await instance('red-2', broker.url)];
  await until('all three vote', () => third.status().voters.length === 3, 60_000);
  await third.transfer('red-1');
  await until('it acts', async () => (await third.get('acts', 'utf8')) === 'red-1');
  const [first, second] = instances;
  const isTold = async (name, what) => (await third.get(`told/${name}`, 'utf8')) === what;
  await until('it is told that it leads', () => isTold('red-1', 'true'));
  await until('the other is told that it does not', () => isTold('red-2', 'false'));
  await third.delete('told/red-1');
  await first.deploy();
  await until('it is told so again in a new flow', () => isTold('red-1', 'true'));

  if (process.env.MQRAFT_LOOK) await new Promise((resolve) => setTimeout(resolve, Number(process.env.MQRAFT_LOOK)));
  first.child.kill('SIGKILL');
  await until('another leads', () => [second.name, 'other'].includes(third.status().leader));
  if (third.status().leader === 'other') await until('it may lead', () => third.transfer('red-2').catch(() => false));
  await until('the other acts', async () => (await third.get('acts', 'utf8')) === 'red-2');
  assert.ok(second.child.exitCode === null);
  await third.stop();
});

/** Calls what is to be called at the end of a node, and waits for those that say when they are done. */
function closed(listener) {
  return new Promise((resolve) => {
    listener(resolve);
    if (listener.length === 0) resolve();
  });
}

/** Makes nodes of the package as Node-RED does, and notes what they tell. */
function standIn(events = new EventEmitter()) {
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
    node.status = (shown) => Object.assign(node, { shown });
    node.close = () => Promise.all(closing.map((listener) => closed(listener)));
  };
  const registerType = (name, type) => Object.assign(types, { [name]: type });
  require('node-red-contrib-raft-over-mqtt/raft.js')({
    events,
    nodes: { createNode, registerType, getNode: (id) => nodes[id] },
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
