// Payloads as values of the shared state. Text and numbers are stored as any other client would write them, so that
// `mqraft get` prints `open` and `42`; JSON tells the types apart.

const { isUtf8 } = require('node:buffer');
// Not `instanceof`: a function node has classes of its own.
const {
  isAnyArrayBuffer,
  isArrayBufferView,
  isMap,
  isPromise,
  isRegExp,
  isSet,
  isUint8Array,
} = require('node:util/types');

/** What JSON would turn into a plain object, mostly an empty one. */
const NOT_JSON = [isMap, isSet, isRegExp, isPromise, isAnyArrayBuffer, isArrayBufferView];

/** @type {(this: any, field: string, value: unknown) => unknown} */
function replace(field, value) {
  const given = this[field];
  if (isUint8Array(given)) return { type: 'Buffer', base64: Buffer.from(given).toString('base64') };
  const isNumber = typeof value === 'number';
  if ((isNumber && !Number.isFinite(value)) || NOT_JSON.some((is) => is(value))) {
    throw new Error(`the payload cannot be stored: JSON has no ${isNumber ? value : value.constructor.name}`);
  }
  return value;
}

/** @type {(field: string, value: any) => unknown} */
function revive(_field, value) {
  const isBuffer = value?.type === 'Buffer' && typeof value.base64 === 'string' && Object.keys(value).length === 2;
  return isBuffer ? Buffer.from(value.base64, 'base64') : value;
}

/**
 * What a text means if it is JSON exactly as {@link encode} writes it, and else the text. So `1.10` and an integer that
 * no number of JavaScript can hold stay as they are.
 * @param {string} text
 * @returns {unknown}
 */
function parse(text) {
  try {
    const value = JSON.parse(text, revive);
    return value !== null && JSON.stringify(value, replace) === text ? value : text;
  } catch {
    return text;
  }
}

/**
 * The value for a payload. With `asText`, text and buffers are stored as they are.
 * @param {unknown} payload
 * @param {boolean} asText
 * @returns {string | Uint8Array}
 */
function encode(payload, asText) {
  if (typeof payload === 'string' && (asText || parse(payload) === payload)) return payload;
  if (isUint8Array(payload) && (asText || !isUtf8(payload))) return payload;
  const json = JSON.stringify(payload, replace);
  if (json === undefined) throw new Error('no value: set msg.payload, to null if the key is to be removed');
  return json;
}

/**
 * The payload for a value. With `asText` it is text, or a buffer for what is no text.
 * @param {Buffer | null} value
 * @param {boolean} asText
 * @returns {unknown}
 */
function decode(value, asText) {
  if (value === null || !isUtf8(value)) return value;
  return asText ? String(value) : parse(String(value));
}

module.exports = { decode, encode };
