// The context's keys on a real cluster: what a change costs, what an interrupted writer leaves, and old records.

const assert = require('node:assert/strict');
const { randomBytes, randomUUID } = require('node:crypto');
const { after, before, test } = require('node:test');
const v8 = require('node:v8');
const { RaftNode } = require('node-raft-over-mqtt');
const { deserialize, serialize } = require('node-red-contrib-raft-over-mqtt/context/encoding.js');
const { cut, recut } = require('node-red-contrib-raft-over-mqtt/context/parts.js');
const { Records } = require('node-red-contrib-raft-over-mqtt/context/records.js');
const { Writer } = require('node-red-contrib-raft-over-mqtt/context/writer.js');
const { endAll, mosquitto, temporary, until } = require('./support.js');

let raft;
before(async () => {
  const { url: broker } = await mosquitto();
  raft = await RaftNode.start({ broker, insecure: true, id: 'x', voters: ['x'], dataDir: temporary() });
});
after(() => raft.stop().finally(endAll));

const stamped = (value) => serialize(value, { time: Date.now(), isInitial: false });
const encoded = (object, encode = stamped) => new Map(Object.entries(object).map(([id, one]) => [id, encode(one)]));
const decoded = ({ values }) => Object.fromEntries([...values].map(([id, bytes]) => [id, v8.deserialize(bytes)]));
const reading = (at) => ({ time: 1.7e12 + at * 1_000, value: Math.sin(at), unit: '°C' });
const readings = (length) => Array.from({ length }, (_, at) => reading(at));

/** Takes over. `link` counts the bytes that it writes, and fails after `link.left` transactions. */
async function writing(prefix) {
  const link = { bytes: 0, left: Number.POSITIVE_INFINITY };
  for (const read of ['entry', 'get', 'list']) link[read] = raft[read].bind(raft);
  link.txn = async (transaction) => {
    if (link.left-- <= 0) throw new Error('cut off');
    link.bytes += v8.serialize(transaction).length;
    return raft.txn(transaction);
  };
  const writer = new Writer(link, prefix);
  const found = decoded(await writer.takeOver(`${randomUUID()} x`, await writer.predecessor()));
  return { link, writer, found };
}

/** Collects what a generator yields. `ended` is settled when another writer has taken over. */
function collect(generator) {
  const all = [];
  const ended = (async () => {
    for await (const one of generator) all.push(one);
  })();
  return { all, ended };
}

test('the parts of a value are that value after any edits', () => {
  let seed = 1;
  const below = (end) => {
    seed = (seed * 48_271) % 2_147_483_647;
    return seed % end;
  };
  for (const alphabet of [1, 2, 256]) {
    const some = (length) => Buffer.from(Array.from({ length }, () => below(alphabet)));
    let bytes = some(20_000);
    let parts = cut(bytes);
    for (let round = 0; round < 500; round++) {
      const at = [0, 9_000, bytes.length, below(bytes.length)][below(4)];
      bytes = Buffer.concat([bytes.subarray(0, at), some(1 + below(900)), bytes.subarray(at + below(900))]);
      parts = recut(parts, bytes) ?? cut(bytes);
      assert.ok(parts.every(([name], index) => index === 0 || parts[index - 1][0] < name));
      assert.ok(Buffer.concat(parts.map(([, part]) => part)).equals(bytes));
    }
  }
});

test('holes, properties of arrays and cycles are kept', () => {
  const value = { holes: Object.assign([1], { 3: 2 }), named: Object.assign([1], { a: 2 }), list: [] };
  value.list.push(value);
  const copy = deserialize(stamped(value));
  assert.deepEqual(copy, value);
  assert.equal(copy.list[0], copy);
});

for (const [name, change] of Object.entries({
  push: (list, one) => list.push(one),
  'push and shift': (list, one) => list.push(one) && list.shift(),
  'unshift and pop': (list, one) => list.unshift(one) && list.pop(),
  'a ring buffer': (list, one, at) => list.splice(at * 97, 1, one),
})) {
  test(`${name} writes less than a tenth of an array, also after a takeover`, async (t) => {
    await (await writing(`${name}/`)).writer.store(encoded({ 'f/list': readings(5_000) }));
    const { link, writer, found } = await writing(`${name}/`);
    const [whole, changes] = [v8.serialize(readings(5_000)).length, 20];
    for (let at = 0; at < changes; at++) {
      change(found['f/list'], reading(5_000 + at), at);
      await writer.store(encoded(found));
    }
    t.diagnostic(`${Math.round(link.bytes / changes)} of ${whole} bytes for each change`);
    assert.ok(link.bytes / changes < whole / 10);
    assert.deepEqual((await writing(`${name}/`)).found, found);
  });
}

test('a standby and a successor have all keys of a set or none, wherever the writer stops', async () => {
  const sizes = [70_000, 40_000, 40_000, ...Array(200).fill(1)];
  const all = (round) => encoded(Object.fromEntries(sizes.map((n, at) => [`f/ü${at}`, [round, randomBytes(n)]])));
  const roundOf = (found) => {
    const rounds = Object.values(found).map(([round]) => round);
    assert.deepEqual(rounds, Array(sizes.length).fill(rounds[0]));
    return rounds[0];
  };
  let active = await writing('whole/');
  await active.writer.store(all(-1), true);
  let [isDone, wasFinishedBySuccessor] = [false, false];
  for (let round = 0; !isDone; round++) {
    const standby = collect(new Records(raft, 'whole/').follow());
    await until('the standby has read', () => standby.all.length > 0);
    active.link.left = round;
    isDone = await active.writer.store(all(round), true).then(
      () => true,
      (error) => assert.equal(error.message, 'cut off'),
    );
    const isPartly = (await raft.get('whole/written', 'utf8')) === 'partly';
    active = await writing('whole/');
    const found = roundOf(active.found);
    if (isDone || isPartly) assert.equal(found, round);
    wasFinishedBySuccessor ||= isPartly;
    await standby.ended;
    for (const update of standby.all) if (update.values.size > 0) roundOf(decoded(update));
    assert.deepEqual((await raft.list({ prefix: 'whole/journal/' })).entries, []);
  }
  assert.ok(wasFinishedBySuccessor);
});

test('a writer takes over values without stamps, whose parts are named by a UUID', async () => {
  const values = { 'f/small': new Date(7), 'f/large': readings(3_000) };
  const [upload, large, size] = [randomUUID(), v8.serialize(values['f/large']), 48 * 1024];
  for (let at = 0; at < large.length; at += size) {
    await raft.put(`old/part/${upload}/${String(at / size).padStart(4, '0')}`, large.subarray(at, at + size));
  }
  await raft.put('old/value/f/large', `${upload} ${large.length}`);
  await raft.put('old/value/f/small', v8.serialize(values['f/small']));
  await raft.put('old/writer', randomUUID());

  const { writer, found } = await writing('old/');
  assert.deepEqual(found, values);
  values['f/large'].push(values['f/large'].shift());
  await writer.store(encoded(values), true);
  assert.deepEqual((await writing('old/')).found, values);
});
