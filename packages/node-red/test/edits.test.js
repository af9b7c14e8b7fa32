// Which value an instance keeps when its own `set` meets the cluster's.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const { after, test } = require('node:test');
const v8 = require('node:v8');
const { util } = require('@node-red/util');
const { Cache } = require('node-red-contrib-raft-over-mqtt/context/cache.js');
const { serialize } = require('node-red-contrib-raft-over-mqtt/context/encoding.js');
const { keepLocalCopy } = require('node-red-contrib-raft-over-mqtt/context/local-copy.js');
const { endAll, temporary, until } = require('./support.js');

after(endAll);

const [EARLIER, LATER] = [Date.now() - 3_600_000, Date.now() + 3_600_000];

// The steps of a story, about the key `k`. One that returns a cache replaces it.
const stored =
  (value, { time = EARLIER, isInitial = false, writer = 'other', lag = 0 } = {}) =>
  (cache) => {
    const values = new Map(value === undefined ? [] : [['f/k', serialize(value, { time, isInitial })]]);
    cache.merge({ values, all: new Set(values.keys()) }, { writer, lag });
  };
const set =
  (value, { key = 'k', ...more } = {}) =>
  (cache) =>
    cache.edit('f', [key], { ...more, redo: (all) => Object.assign(all, { [key]: value }) });
const setBelow = (cache) =>
  cache.edit('f', ['k', 'b'], { redo: (all) => Object.assign(all, { k: { ...all.k, b: 5 } }) });
const remove = (cache) => cache.edit('f', ['k'], { redo: (all) => delete all.k });
const churn = (above) => (cache) => {
  for (let at = 0; at < 3_000; at++) {
    const path = [...above, `id${at}`];
    for (const value of [at, undefined]) {
      cache.edit('f', path, { redo: (all) => util.setObjectProperty(all, path.join('.'), value) });
    }
  }
};
const read = (cache) => cache.noteRead('f', 'k');
const nextMessage = () => new Promise((resolve) => setImmediate(resolve));
const slowRead = [read, nextMessage];
const restart = (cache) => {
  const next = new Cache(assert.fail);
  next.restore(v8.deserialize(v8.serialize(cache.snapshot())));
  return next;
};
const [initial, active, own, group] = [{ isInitial: true }, { wasActive: true }, { writer: 'restarted' }, {}];

for (const [story, steps, expected] of [
  ['a set before the load stays', [set(5), stored(21)], 5],
  ['so does a removal', [remove, stored(21)], undefined],
  ['a path is set in the stored object', [setBelow, stored({ a: 1, b: 2 })], { a: 1, b: 5 }],
  ['a later stored value replaces a set', [set(5), stored(21, { time: LATER })], 21],
  ['a clock that a reboot has set back does not matter', [set(5), stored(21, { time: LATER, ...own })], 5],
  ["nor does a writer's clock that is behind", [set(5), stored(21, { lag: LATER - EARLIER })], 21],
  ['a default for a missing key gives way', [read, nextMessage, set(0), stored(21, own)], 21],
  ['a count from an outdated value gives way', [stored(1), read, set(2), nextMessage, read, set(3), stored(50)], 50],
  ['a count from the current value stays', [stored(1), read, set(2), stored(1)], 2],
  ['an older value that arrives late is not taken', [stored(3), set(5), stored(4)], 5],
  ['a slow count from the local copy gives way', [stored(10), restart, ...slowRead, set(11), stored(500, own)], 500],
  ['so do two that overlap', [stored(10), ...slowRead, ...slowRead, set(11), set(11), stored(500)], 500],
  ['and one from a default', [stored(500), set(0, initial), ...slowRead, set(1), stored(500)], 500],
  ['a read by other code lets On Start reset nothing', [stored(500), ...slowRead, set(0, initial), stored(500)], 500],
  ['a set after a read of the current value stays', [stored(21), ...slowRead, set(5), stored(21)], 5],
  ['so does one after a default', [read, set(0, initial), nextMessage, set(5), stored(21, own)], 5],
  ['a read ends with the value that it found', [stored(2), ...slowRead, stored(3), set(5), stored(4)], 5],
  ['a removal by the active instance is taken', [stored(3), set(5), stored(undefined)], undefined],
  ["a standby's On Start resets nothing", [stored(50), set(0, initial), read, set(1), stored(50)], 50],
  ["the active one's does", [stored(50, own), set(0, initial), stored(50, own)], 0],
  ['but not if it ran without the stored value', [set(0, initial), stored(50, own)], 50],
  ['On Start replaces what On Start has set', [stored(1, initial), set(2, initial), stored(1, initial)], 2],
  ['what a deposed instance had not sent is void', [stored(1), set(2, active), stored(1)], 1],
  ['what was not sent outlasts a restart', [stored(1), set(3, active), restart, stored(2, own)], 3],
  [
    'so does a count that goes on from it',
    [set(3, active), restart, read, set(4, initial), restart, stored(2, own)],
    4,
  ],
  [
    'a tab that is back after a restart has its context',
    [stored(7), (cache) => cache.remove('f'), restart, stored(7)],
    7,
  ],
  ['many paths are kept', [stored({ a: 1 }), setBelow, churn(['k']), stored({ a: 1 })], { a: 1, b: 5 }],
  ['but give way as one edit', [stored({ a: 1 }), setBelow, churn(['k']), stored({ a: 2 })], { a: 2 }],
  ['and do not make a default count', [stored({ a: 1 }), set({}, initial), churn(['k']), stored({ a: 1 })], { a: 1 }],
  ['an old local copy sets nothing back', [stored(1), set(2, active), restart, stored(3, { time: LATER, ...own })], 3],
  [
    'keys of one set give way together',
    [set(5, { group }), set(5, { key: 'l', group }), stored(7, { time: LATER })],
    7,
  ],
]) {
  test(story, async () => {
    let cache = new Cache(assert.fail);
    for (const step of steps) cache = (await step(cache)) ?? cache;
    assert.deepEqual(cache.scope('f'), expected === undefined ? {} : { k: expected });
  });
}

test('keys that come and go do not pile up on a standby', () => {
  const cache = new Cache(assert.fail);
  churn([])(cache);
  assert.equal(cache.snapshot().unsent.length, 1_000);
});

test('a key that was stored and removed does not come back from the local copy after a crash', async (t) => {
  const file = `${temporary()}/copy`;
  const [first, second, third] = [1, 2, 3].map(() => new Cache(assert.fail));
  const close = await keepLocalCopy(first, file, assert.fail);
  set(1, active)(first);
  await close();
  const saved = fs.readFileSync(file);

  // The crash comes before the next regular save.
  const timers = t.mock.method(globalThis, 'setTimeout', () => ({ unref: () => ({}) }));
  await keepLocalCopy(second, file, assert.fail);
  await second.flush(async () => {});
  remove(second);
  await second.flush(async () => {});
  timers.mock.restore();
  await until('the copy is saved', () => !fs.readFileSync(file).equals(saved));

  t.after(await keepLocalCopy(third, file, assert.fail));
  stored(undefined, own)(third);
  assert.deepEqual(third.scope('f'), {});
});
