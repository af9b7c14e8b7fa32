// A context store for Node-RED's `contextStorage`. It answers from memory (cache.js), so that function nodes need no
// callback, and stores changes behind them (replicator.js, writer.js) while this instance is the active one, which
// either `mqraft run` says (service.js) or a node of the flow (flows.js).

const { createHash } = require('node:crypto');
const { join } = require('node:path');
const { wrong } = require('../options.js');
const { Cache } = require('./cache.js');
const { runtime } = require('./flows.js');
const { keepLocalCopy } = require('./local-copy.js');
const { Replicator } = require('./replicator.js');
const { openAsService } = require('./service.js');
const { trackInitialization } = require('./startup.js');

/**
 * @typedef {object} Config
 * @property {string} [name]
 * @property {string} [election]
 * @property {string} [cluster]
 * @property {number} [flushInterval] seconds
 * @property {import('node-raft-over-mqtt').ClusterOptions} [connect]
 * @property {{ userDir?: string }} [settings] Node-RED's
 */
/** @typedef {(error?: unknown, ...results: unknown[]) => void} Callback */

/** The pause between two flushes, in seconds. */
const FLUSH_INTERVAL = 0.1;

/** @type {[(value: any) => boolean, string]} */
const NAME = [
  (value) => typeof value === 'string' && /^[^/]+$/.test(value) && Buffer.byteLength(value) <= 256,
  'a text of up to 256 bytes without a slash',
];

/** @type {Record<string, typeof NAME>} */
const OPTIONS = {
  name: NAME,
  election: NAME,
  cluster: NAME,
  flushInterval: [
    (value) => typeof value === 'number' && value >= 0 && value <= 3600,
    'a number of seconds up to 3600',
  ],
  connect: [(value) => Boolean(value?.broker), 'an object with `broker` and the other options of a RaftClient'],
};

/** @type {Set<string>} The names of the open stores. */
const names = new Set();

/** @param {Config} config */
function check(config) {
  for (const [option, value] of Object.entries(config)) {
    // Node-RED adds `settings`.
    if (option === 'settings' || value === undefined) continue;
    if (!OPTIONS[option]) throw wrong(`unknown option \`${option}\`: there are ${Object.keys(OPTIONS).join(', ')}`);
    const [isValid, expected] = OPTIONS[option];
    if (!isValid(value)) throw wrong(`\`${option}\` must be ${expected}`);
  }
  if (config.connect && (config.election || config.cluster)) {
    throw wrong("`election` and `cluster` use the flow's connection: remove them, or `connect`");
  }
  if (!runtime.RED) {
    throw wrong("require the context store from the node-red-contrib-raft-over-mqtt that is in Node-RED's palette");
  }
}

/** @type {(callback: Callback | undefined, compute: () => any, isSeveral?: boolean) => any} */
function answer(callback, compute, isSeveral = false) {
  if (!callback) return compute();
  let result;
  try {
    result = compute();
  } catch (error) {
    return callback(error);
  }
  return callback(undefined, ...(isSeveral ? result : [result]));
}

/** @type {(userDir: string, name: string) => string} The file of the local copy. Not every name can be a file's. */
const copyOf = (userDir, name) =>
  join(userDir, 'raft-context', /^[\w-]{1,64}$/.test(name) ? name : createHash('sha256').update(name).digest('hex'));

class ContextStore {
  #cache;
  #name;
  /** @type {() => Promise<() => unknown>} Returns what closes it. */
  #open;
  /** @type {(() => unknown) | undefined} */
  #close;

  /** @param {Config} config */
  constructor(config) {
    check(config);
    const { cluster, election, connect, flushInterval = FLUSH_INTERVAL } = config;
    const service = election || cluster ? undefined : process.env.MQRAFT_NAME;
    const name = config.name ?? election ?? service ?? 'default';
    /** @type {(level: string) => (line: string) => void} */
    const logger = (level) => (line) => runtime.RED.log[level](`raft context "${name}": ${line}`);
    const log = { info: logger('info'), warn: logger('warn') };
    this.#name = name;
    this.#cache = new Cache(log.warn);
    const replicator = new Replicator(this.#cache, {
      prefix: `node-red/${name}/`,
      interval: flushInterval * 1_000,
      log,
    });
    this.#open = async () => {
      if (service || connect) return openAsService(replicator, connect);
      const binding = { replicator, log, name, cluster, election };
      runtime.bindings.add(binding);
      if (runtime.RED.hooks) runtime.isInitializing ??= trackInitialization(runtime.RED);
      const { userDir } = config.settings ?? {};
      const save = userDir ? await keepLocalCopy(this.#cache, copyOf(userDir, name), log.warn) : undefined;
      return () => {
        runtime.bindings.delete(binding);
        return save?.();
      };
    };
  }

  async open() {
    if (names.has(this.#name)) throw wrong(`two context stores are called "${this.#name}": give each its own \`name\``);
    names.add(this.#name);
    this.#close = await this.#open();
  }

  /** Node-RED calls it twice for the default store. */
  async close() {
    const close = this.#close;
    this.#close = undefined;
    names.delete(this.#name);
    await close?.();
  }

  /** @param {string} scope @param {string | string[]} key @param {Callback} [callback] */
  get(scope, key, callback) {
    const one = (/** @type {string} */ path) => {
      try {
        const [{ util }, object] = [runtime.RED, this.#cache.scope(scope)];
        this.#cache.noteRead(scope, util.normalisePropertyExpression(path, object)[0]);
        return util.getObjectProperty(object, path);
      } catch (error) {
        // Any other error means a path below something that is not there.
        if (error.code === 'INVALID_EXPR') throw error;
        return undefined;
      }
    };
    return answer(callback, () => (Array.isArray(key) ? key.map(one) : one(key)), Array.isArray(key));
  }

  /** @param {string} scope @param {string | string[]} key @param {unknown} value @param {Callback} [callback] */
  set(scope, key, value, callback) {
    const { normalisePropertyExpression, setObjectProperty } = runtime.RED.util;
    const values = Array.isArray(key) && Array.isArray(value) ? value : [value];
    answer(callback, () => {
      const keys = [key].flat();
      // All are checked before the first is set.
      const paths = keys.map((one) => normalisePropertyExpression(one, this.#cache.scope(scope)));
      const isInitial = runtime.isInitializing?.(keys, this.#cache.isActive);
      const common = { group: keys.length > 1 ? {} : undefined, isInitial };
      for (const [at, path] of paths.entries()) {
        const one = at < values.length ? values[at] : null;
        // Which element an index removes depends on the array.
        const isDerived = one === undefined && path.length > 1 && typeof path.at(-1) === 'number';
        this.#cache.edit(scope, path, { ...common, isDerived, redo: (all) => setObjectProperty(all, keys[at], one) });
      }
    });
  }

  /** @param {string} scope @param {Callback} [callback] */
  keys(scope, callback) {
    return answer(callback, () => Object.keys(this.#cache.scope(scope)));
  }

  /** @param {string} scope */
  async delete(scope) {
    this.#cache.remove(scope);
  }

  /** @param {string[]} nodes the ids of all nodes and flows; a scope is `global`, `FLOW` or `NODE:FLOW` */
  async clean(nodes) {
    const used = new Set(['global', ...nodes]);
    this.#cache.keepOnly((scope) => used.has(scope.split(':')[0]));
  }
}

module.exports = (/** @type {Config} */ config = {}) => new ContextStore(config);
// Node-RED logs this.
module.exports.toString = () => 'raft-over-mqtt';
