// The context in this instance's memory, and how it differs from what the cluster has stored.

const { createHash } = require('node:crypto');
const { EventEmitter } = require('node:events');
const v8 = require('node:v8');

/** Bytes of a value, and of a key with its scope. */
const MAX_VALUE = 8 * 1024 * 1024;
const MAX_ID = 700;

/** @type {(bytes: Buffer | null) => string | undefined} */
const digest = (bytes) => (bytes ? createHash('sha256').update(bytes).digest('base64') : undefined);

/** @type {(scope: string, key: string | number) => string} */
const idOf = (scope, key) => `${scope.replace(/[%/]/g, encodeURIComponent)}/${key}`;

/** @type {(id: string) => [scope: string, key: string]} */
function split(id) {
  const [scope, ...key] = id.split('/');
  return [scope.replace(/%25|%2F/g, decodeURIComponent), key.join('/')];
}

/** Emits `change` when there is something to store. An `id` names a top-level key of a scope. */
class Cache extends EventEmitter {
  /** @type {Map<string, Record<string, unknown>>} */
  #scopes = new Map();
  /** @type {Map<string, string>} The digest of each stored value. */
  #stored = new Map();
  /** @type {Map<string, number>} What was set here and is not stored yet, with the number of its last change. */
  #changed = new Map();
  #count = 0;
  /** @type {Set<string>} Of those, the keys of nodes that a deployment has removed. */
  #obsolete = new Set();
  /** @type {Set<string>} What cannot be stored or read, and was logged. */
  #reported = new Set();
  #warn;

  /** @param {(line: string) => void} warn */
  constructor(warn) {
    super();
    this.#warn = warn;
  }

  get hasChanges() {
    return this.#changed.size > 0;
  }

  /** The keys and values of a scope. Whoever changes one calls {@link touch}. @param {string} name */
  scope(name) {
    const scope = this.#scopes.get(name) ?? {};
    this.#scopes.set(name, scope);
    return scope;
  }

  /** @param {string} scope @param {string | number} key */
  touch(scope, key) {
    const id = idOf(scope, key);
    this.#changed.set(id, ++this.#count);
    this.#obsolete.delete(id);
    this.emit('change');
  }

  /** Returns the ids that it has removed. @param {string} scope */
  remove(scope) {
    const keys = Object.keys(this.scope(scope));
    this.#scopes.delete(scope);
    for (const key of keys) this.touch(scope, key);
    return keys.map((key) => idOf(scope, key));
  }

  /** Removes all other scopes. @param {(scope: string) => boolean} isUsed */
  keepOnly(isUsed) {
    for (const id of this.#obsolete) if (isUsed(split(id)[0])) this.#obsolete.delete(id);
    const unused = [...this.#scopes.keys()].filter((scope) => !isUsed(scope));
    for (const id of unused.flatMap((scope) => this.remove(scope))) this.#obsolete.add(id);
  }

  /** Passes the changes as they are now to `write`. @param {(values: Map<string, Buffer | null>) => Promise<void>} write */
  async flush(write) {
    const [changed, values] = [[...this.#changed], new Map()];
    for (const [id] of changed) {
      const bytes = this.#serialize(id);
      if (bytes !== undefined && digest(bytes) !== this.#stored.get(id)) values.set(id, bytes);
    }
    await write(values);
    for (const [id, bytes] of values) this.#noteStored(id, bytes);
    for (const [id, count] of changed) if (this.#changed.get(id) === count) this.#settle(id);
  }

  /** Forgets the keys that were never stored; {@link load} sets the others back. */
  discardChanges() {
    for (const id of this.#changed.keys()) if (!this.#stored.has(id)) this.#replace(id, null);
  }

  /**
   * Takes all that is stored. Keys that were only ever set here stay.
   * @param {Map<string, Buffer>} values
   * @param {boolean} isOwn whether this instance was the last to write, so that its changes are newer
   */
  load(values, isOwn) {
    for (const id of new Set([...this.#stored.keys(), ...values.keys()])) this.apply(id, values.get(id) ?? null, isOwn);
  }

  /** As {@link load}, for one value. @param {string} id @param {Buffer | null} bytes @param {boolean} isOwn */
  apply(id, bytes, isOwn) {
    const before = this.#stored.get(id);
    this.#noteStored(id, bytes);
    const isSame = this.#stored.get(id) === before;
    // A deployment often moves the lead, so its removals wait for this instance's turn, unless the key is still in use.
    const stays = this.#changed.has(id) ? isOwn || (isSame && this.#obsolete.has(id)) : isSame;
    if (!stays) this.#replace(id, bytes);
  }

  /** @param {string} id @param {Buffer | null} bytes */
  #replace(id, bytes) {
    const [scope, key] = split(id);
    this.#settle(id);
    try {
      if (bytes) this.scope(scope)[key] = v8.deserialize(bytes);
      else delete this.scope(scope)[key];
    } catch (error) {
      this.#report(id, `cannot be read (${error.message}): set it in a flow, with the same Node.js on all instances`);
    }
  }

  /** `null` for a key that is removed, `undefined` for one that cannot be stored. @param {string} id */
  #serialize(id) {
    const [name, key] = split(id);
    const scope = this.#scopes.get(name);
    if (!scope || !Object.hasOwn(scope, key)) return null;
    try {
      if (Buffer.byteLength(id) > MAX_ID) throw new Error(`its name has more than ${MAX_ID} bytes`);
      const bytes = v8.serialize(scope[key]);
      if (bytes.length > MAX_VALUE) throw new Error(`it has more than ${MAX_VALUE / 1024 / 1024} MiB`);
      this.#reported.delete(id);
      return bytes;
    } catch (error) {
      this.#report(id, `stays on this instance (${error.message}): keep it in another context store`);
      return undefined;
    }
  }

  /** @param {string} id @param {Buffer | null} bytes */
  #noteStored(id, bytes) {
    const stored = digest(bytes);
    if (stored) this.#stored.set(id, stored);
    else this.#stored.delete(id);
  }

  /** @param {string} id */
  #settle(id) {
    this.#changed.delete(id);
    this.#obsolete.delete(id);
  }

  /** @param {string} id @param {string} problem */
  #report(id, problem) {
    if (!this.#reported.has(id)) this.#warn(`${JSON.stringify(id)} ${problem}`);
    this.#reported.add(id);
  }
}

module.exports = { Cache };
