// The context store as `mqraft run` starts it, on a real cluster and broker. red.test.js has it in real flows.

const assert = require('node:assert/strict');
const { randomBytes, randomUUID } = require('node:crypto');
const { after, test } = require('node:test');
const v8 = require('node:v8');
const memory = require('@node-red/runtime/lib/nodes/context/memory.js');
const { util } = require('@node-red/util');
const { RaftNode } = require('node-raft-over-mqtt');
const contextStore = require('node-red-contrib-raft-over-mqtt/context');
const { runtime } = require('node-red-contrib-raft-over-mqtt/context/flows.js');
const { endAll, mosquitto, temporary, until } = require('./support.js');

after(endAll);

const lines = [];
runtime.RED = { util, log: { info: (line) => lines.push(line), warn: (line) => lines.push(line) } };
const logged = (pattern) => until(`${pattern} is logged`, () => lines.some((line) => pattern.test(line)));

/** A cluster of one node. `start` gives the service to a machine, and opens its store. */
async function site(t) {
  const broker = await mosquitto();
  const connect = { broker: broker.url, insecure: true };
  const raft = await RaftNode.start({ ...connect, id: 'x', voters: ['x'], dataDir: temporary() });
  const stores = [];
  t.after(() => Promise.all(stores.map((store) => store.close())).then(() => raft.stop()));
  lines.length = 0;
  let claim;
  const start = async (machine, requestTimeout) => {
    await claim?.release();
    claim = await raft.campaign('red', machine, { ttl: 60_000 });
    Object.assign(process.env, { MQRAFT_NAME: 'red', MQRAFT_NODE: machine });
    // Anew, as in another process: one refuses a second store of a name.
    const file = require.resolve('node-red-contrib-raft-over-mqtt/context');
    delete require.cache[file];
    stores.push(require(file)({ connect: { ...connect, requestTimeout } }));
    await stores.at(-1).open();
    return stores.at(-1);
  };
  const keys = async (kind) =>
    (await raft.list({ prefix: `node-red/red/${kind}/` })).entries.map(({ key }) => String(key));
  const stored = (id) => until(`${id} is stored`, () => raft.get(`node-red/red/value/${id}`));
  return { broker, raft, start, keys, stored };
}

test("it answers as Node-RED's store in memory does", () => {
  const answers = (store) => {
    const all = [];
    const note = (error, ...values) => all.push([error?.code, values.filter((value) => value !== undefined)]);
    store.set('f', 'a.b[1]["c.d"]', 1);
    store.set('f', ['x', 'y', 'z'], [1, [2]], note);
    store.set('f', ['u', 'v'], 'one');
    store.set('f', 'x', undefined);
    store.set('f', 'a..b', 1, note);
    for (const key of ['a', 'a.b[1]', 'no.such', ['x', 'y', 'z', 'u', 'v']]) all.push(store.get('f', key));
    for (const key of ['y', ['y', 'u'], 'a..b']) store.get('f', key, note);
    store.keys('f', note);
    assert.throws(() => store.get('f', 'a['), { code: 'INVALID_EXPR' });
    return [all, store.keys('f'), store.keys('other')];
  };
  assert.deepEqual(answers(contextStore()), answers(memory()));
});

test('a set with one wrong key sets none', () => {
  const store = contextStore();
  assert.throws(() => store.set('f', ['a', 'b..c'], [1, 2]), { code: 'INVALID_EXPR' });
  assert.deepEqual(store.keys('f'), []);
});

test('a wrong option is named', async () => {
  assert.throws(() => contextStore({ elektion: 'a' }), /unknown option `elektion`: there are name, election/);
  assert.throws(() => contextStore({ flushInterval: '1s' }), /`flushInterval` must be a number of seconds/);
  assert.throws(() => contextStore({ name: 'a/b' }), /without a slash/);
  await contextStore({ election: 'a' }).open();
  await assert.rejects(contextStore({ election: 'a' }).open(), /give each its own `name`/);
});

test('the successor has values of any type and size, and none of removed nodes', async (t) => {
  const { raft, start, keys, stored } = await site(t);
  await raft.put('node-red/red/part/left-by-a-crash/0000', 'x');
  await raft.put('node-red/red/value/global/foreign', 'text');
  const first = await start('gw-1');
  await logged(/"global\/foreign" cannot be read/);
  first.set('f', 'large', randomBytes(200_000));
  first.set('gone:f', 'large', randomBytes(200_000));
  await stored('gone:f/large');
  const values = {
    plain: ['42', 42, null, false, Number.NaN, 2n ** 70n],
    'a/ü': { date: new Date(7), bytes: Buffer.from('text'), map: new Map([[1, new Set([2])]]) },
    large: randomBytes(300_000),
    ...Object.fromEntries(Array.from({ length: 300 }, (_, at) => [`key${at}`, 'x'.repeat(at * 3)])),
  };
  first.set('f', Object.keys(values), Object.values(values));
  first.set('global', ['function', 'huge', 'together'], [() => 7, Buffer.alloc(9 << 20), 1]);
  first.set('global', 'kept', 1);
  await first.clean(['f']);
  await first.close();
  await logged(/"global\/function" stays on this instance/);
  await logged(/"global\/huge" stays on this instance \(it has more than 8 MiB/);
  assert.equal(first.get('global', 'function')(), 7);
  await logged(/"global\/together" stays on this instance, since it was set together with/);
  assert.equal(
    new Set((await keys('part')).map((key) => key.split('/')[3])).size,
    1,
    'only those of the one large value',
  );

  const second = await start('gw-2');
  assert.deepEqual(second.get('f', Object.keys(values)), Object.values(values));
  assert.deepEqual([second.keys('gone:f'), second.keys('global')], [[], ['kept']]);
});

test('changes during an outage are stored after it, and those of a deposed instance never', async (t) => {
  const { broker, start, keys, stored } = await site(t);
  const first = await start('gw-1', 1_000);
  first.set('f', 'count', 1);
  await stored('f/count');
  await broker.stop();
  first.set('f', 'count', 2);
  await logged(/changes are not stored/);
  assert.equal(first.get('f', 'count'), 2);
  await broker.start();
  await logged(/changes are stored again/);

  const second = await start('gw-2');
  assert.equal(second.get('f', 'count'), 2);
  first.set('f', ['count', 'late'], [-1, true]);
  await logged(/another instance has taken over/);
  await logged(/this instance is not the active one/);
  assert.deepEqual(await keys('value'), ['node-red/red/value/f/count']);
  assert.equal((await start('gw-3')).get('f', 'count'), 2);
});

test('it takes a full state over from the last release, and can make room', { timeout: 120_000 }, async (t) => {
  const { raft, start, keys, stored } = await site(t);
  await raft.put('node-red/red/writer', randomUUID());
  await raft.put('node-red/red/value/f/count', v8.serialize(500));
  const fits = (key, size) =>
    raft.put(key, Buffer.alloc(size)).then(
      () => true,
      (error) => assert.equal(error.code, 'FULL'),
    );
  for (let [at, size] = [0, 60_000]; size > 0; at++) if (!(await fits(`filler/${at}`, size))) size >>= 1;

  const store = await start('gw-1');
  assert.equal(store.get('f', 'count'), 500);
  store.set('f', 'count', undefined);
  await until('it is removed', async () => (await keys('value')).length === 0);
  await raft.delete('filler/0');
  store.set('f', 'next', 1);
  await stored('f/next');
  assert.ok(await raft.get('node-red/red/written'));
});
