// Payloads of function nodes, which run in a context with classes of its own.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { runInNewContext } = require('node:vm');
const { decode, encode } = require('node-red-contrib-raft-over-mqtt/values.js');

test('bytes of a function node stay bytes', () => {
  for (const byte of [65, 255]) {
    const stored = encode(runInNewContext(`new Uint8Array([${byte}])`), false);
    assert.deepEqual(decode(Buffer.from(stored), false), Buffer.from([byte]));
  }
});

test('what would come back as another type is refused', () => {
  for (const code of [
    'new Map()',
    '[new Set()]',
    '/a/',
    'Promise.resolve()',
    'new ArrayBuffer(1)',
    'new Int16Array(1)',
  ]) {
    assert.throws(() => encode(runInNewContext(code), false), /JSON has no/, code);
  }
});
