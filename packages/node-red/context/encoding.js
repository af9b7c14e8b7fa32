// A value as bytes: V8's serialization, and behind it a stamp, which `v8.deserialize` ignores.
//
//   VALUE | time of the `set` in ms, 6 bytes | 1 if it is an initial value, else 0 | MAGIC
//
// Values that an earlier release has written have no stamp.

const { isMap, isProxy } = require('node:util/types');
const v8 = require('node:v8');

/** @typedef {{ time: number, isInitial: boolean }} Stamp */

const MAGIC = Buffer.from('\xffstamp\xfe', 'latin1');
const STAMP = 7 + MAGIC.length;

/**
 * A copy whose arrays V8 serializes without their indexes. It writes those for every array that once had holes, as each
 * deserialized one had; a `shift` would then change all bytes.
 * @param {any} value
 * @param {Map<object, object>} copies
 */
function packed(value, copies) {
  if (typeof value !== 'object' || value === null || isProxy(value)) return value;
  if (copies.has(value)) return copies.get(value);
  const note = (/** @type {any} */ copy) => copies.set(value, copy) && copy;
  if (Array.isArray(value)) {
    const keys = Object.keys(value);
    if (keys.length !== value.length || keys.at(-1) !== String(value.length - 1)) return value;
    // Made for any elements, so that one fraction does not change how all integers are written.
    const copy = note([null]);
    copy.pop();
    for (const element of value) copy.push(packed(element, copies));
    return copy;
  }
  if (isMap(value)) {
    const copy = note(new Map());
    for (const [key, element] of value) copy.set(packed(key, copies), packed(element, copies));
    return copy;
  }
  // Not `instanceof`: a function node has classes of its own.
  const isPlain = !Object.getPrototypeOf(Object.getPrototypeOf(value) ?? value);
  if (!isPlain) return value;
  const copy = note({ ...value });
  for (const key of Object.keys(copy)) if (typeof copy[key] === 'object') copy[key] = packed(copy[key], copies);
  return copy;
}

/** @type {(value: unknown, stamp: Stamp) => Buffer} */
function serialize(value, { time, isInitial }) {
  const stamp = Buffer.alloc(7, Number(isInitial));
  stamp.writeUIntBE(time, 0, 6);
  return Buffer.concat([v8.serialize(packed(value, new Map())), stamp, MAGIC]);
}

/** @type {(bytes: Buffer) => unknown} From a copy, since the buffers in a value share its memory. */
const deserialize = (bytes) => v8.deserialize(Buffer.from(bytes));

/** @type {(bytes: Buffer | undefined) => Stamp | undefined} */
function stampOf(bytes) {
  if (!bytes || bytes.length < STAMP || !bytes.subarray(-MAGIC.length).equals(MAGIC)) return undefined;
  const stamp = bytes.subarray(-STAMP);
  return { time: stamp.readUIntBE(0, 6), isInitial: stamp[6] === 1 };
}

/** @type {(bytes: Buffer) => Buffer} */
const withoutStamp = (bytes) => (stampOf(bytes) ? bytes.subarray(0, -STAMP) : bytes);

module.exports = { deserialize, serialize, stampOf, withoutStamp };
