// Refuses arguments of the wrong kind, which JavaScript would read as something else or drop. No message repeats a
// value: it may be a secret.

const { createPrivateKey } = require('node:crypto');
const { RaftError, wrong } = require('./errors.js');

/** @type {(value: unknown) => string} */
const tagOf = (value) => Object.prototype.toString.call(value).slice('[object '.length, -1);

/** @type {(value: unknown) => string} */
function kindOf(value) {
  if (value === null || value === undefined || Number.isNaN(value)) return String(value);
  const kind = typeof value === 'object' ? tagOf(value) : typeof value;
  return `${/^[aeio]/i.test(kind) ? 'an' : 'a'} ${kind}`;
}

/**
 * Refuses what the native part would take for an empty object, or for other bytes.
 * @param {unknown} value
 * @param {string} name
 */
function checkData(value, name, depth = 0) {
  const tag = tagOf(value);
  if (tag === 'Object' || tag === 'Array') {
    if (depth > 16) throw wrong(`\`${name}\` is nested too deeply`);
    for (const [field, inner] of Object.entries(value)) checkData(inner, tag === 'Array' ? name : field, depth + 1);
  } else if (!DATA.has(tag) || Number.isNaN(value)) throw wrong(`\`${name}\` cannot be ${kindOf(value)}`);
}

/**
 * Copies the bytes in a request, since the program may reuse a Buffer as soon as its call has returned.
 * @type {<T>(value: T, depth?: number) => T}
 */
function withOwnBytes(value, depth = 0) {
  if (typeof value !== 'object' || depth > 16) return value;
  const tag = tagOf(value);
  if (tag === 'Uint8Array') return Buffer.from(value);
  if (tag === 'ArrayBuffer') return value.slice(0);
  if (tag === 'Array') return value.map((it) => withOwnBytes(it, depth + 1));
  if (tag !== 'Object') return value;
  return Object.fromEntries(Object.entries(value).map(([name, it]) => [name, withOwnBytes(it, depth + 1)]));
}

const DATA = new Set(['String', 'Number', 'BigInt', 'Boolean', 'Null', 'Undefined', 'Uint8Array', 'ArrayBuffer']);

/**
 * A copy of an object with options.
 * @param {unknown} options
 * @returns {Record<string, any>}
 */
function optionsOf(options) {
  if (options === undefined || options === null || tagOf(options) === 'Object') return { ...options };
  const hint = options instanceof AbortSignal ? ': give it as `{ signal }`' : '';
  throw wrong(`the options must be an object, not ${kindOf(options)}${hint}`);
}

/**
 * A copy of the options of a call, which may have these `names` and a signal.
 * @param {unknown} options
 * @param {string[]} names
 * @returns {Record<string, any>}
 */
function known(options, names) {
  const all = [...names, 'signal'];
  for (const [name, value] of Object.entries(optionsOf(options))) {
    if (value === undefined || all.includes(name)) continue;
    const hint = name === 'timeout' ? '; a wait is limited by `signal: AbortSignal.timeout(ms)`' : '';
    throw wrong(`unknown option \`${name}\`; there is ${all.map((one) => `\`${one}\``).join(', ')}${hint}`);
  }
  checkSignal(options?.signal);
  return Object.fromEntries(all.map((name) => [name, options?.[name]]));
}

/** @param {any} signal */
function checkSignal(signal) {
  if (signal === undefined || signal === null || typeof signal.throwIfAborted === 'function') return;
  const hint = signal instanceof AbortController ? ': give its `signal`' : '';
  throw wrong(`\`signal\` must be an AbortSignal, not ${kindOf(signal)}${hint}`);
}

/**
 * Refuses a list in place of an object: the native part would read it by the order of the fields.
 * @param {unknown} value
 * @param {string} name
 */
function checkNoList(value, name) {
  if (Array.isArray(value)) throw wrong(`${name} must be an object, not an Array`);
}

/** @type {(request: unknown) => string} Refuses the numbers that JSON has not: `Infinity` would become `null`. */
function jsonOf(request) {
  checkData(request, 'request');
  return JSON.stringify(request, (name, value) => {
    const isLost = typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value));
    if (isLost) throw wrong(`\`${name}\` cannot be infinite or a bigint in a JSON request`);
    return value;
  });
}

/** @param {unknown} second What follows the options of a node or a client. */
function checkOnlyOptions(second) {
  if (tagOf(second) === 'Object' || typeof second === 'function') {
    throw wrong('all options go into the first argument, and the result is a promise: there is no second argument');
  }
}

/**
 * @param {unknown} work
 * @param {string} [what] The argument, as the error names it.
 */
function checkWork(work, what = 'the work') {
  if (typeof work !== 'function') throw wrong(`${what} must be a function, not ${kindOf(work)}`);
}

/** @param {unknown} encoding */
function checkEncoding(encoding) {
  if (encoding === undefined || encoding === null || Buffer.isEncoding(encoding)) return;
  throw wrong("the encoding must be one of a Buffer, such as 'utf8'");
}

/** @type {(value: unknown) => value is string | Uint8Array} */
const isPem = (value) =>
  (typeof value === 'string' || value instanceof Uint8Array) && Buffer.from(value).includes('-----BEGIN ');

/**
 * The options of a node or a client, with certificates and keys as MQTT.js takes them turned into text.
 * @param {unknown} given
 * @returns {Record<string, any>}
 */
function clusterOptions(given) {
  const { cert, passphrase, ...options } = optionsOf(given);
  checkNoList(options.handOver, '`handOver`');
  if (cert !== undefined && options.certificate !== undefined) throw wrong('give only one of `cert` and `certificate`');
  if (cert !== undefined) options.certificate = cert;
  for (const name of ['ca', 'certificate', 'key']) {
    const parts = [options[name]].flat();
    if (parts.length > 0 && parts.every(isPem)) options[name] = parts.map((part) => Buffer.from(part)).join('\n');
  }
  if (passphrase !== undefined) options.key = decrypted(options.key, passphrase);
  return options;
}

/** @type {(key: unknown, passphrase: string) => string} */
function decrypted(key, passphrase) {
  if (!isPem(key)) throw wrong('`passphrase` needs the content of the key as `key`');
  try {
    return String(createPrivateKey({ key, passphrase }).export({ type: 'pkcs8', format: 'pem' }));
  } catch {
    throw new RaftError({ code: 'FILE', message: '`passphrase` does not open the content of `key`' });
  }
}

module.exports = {
  checkData,
  checkEncoding,
  checkNoList,
  checkOnlyOptions,
  checkSignal,
  checkWork,
  clusterOptions,
  isPem,
  jsonOf,
  kindOf,
  known,
  optionsOf,
  withOwnBytes,
};
