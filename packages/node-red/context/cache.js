// The context in this instance's memory, and how it differs from what the cluster has stored.

const { EventEmitter } = require('node:events');
const { prevails } = require('./edits.js');
const { deserialize, serialize, stampOf, withoutStamp } = require('./encoding.js');
const { Reads } = require('./reads.js');

/** @typedef {import('./edits.js').Edit} Edit */
/** @typedef {Map<string, Buffer | undefined>} Values */
/** @typedef {{ stored?: Map<string, Buffer>, unsent: [string, Buffer | undefined, Omit<Edit, 'redo'>][] }} Snapshot */

/** Bytes of a value, and of a key with its scope. */
const MAX_VALUE = 8 * 1024 * 1024;
const MAX_ID = 700;

/** With more edited paths a key counts as one edit. With more edited keys a standby forgets those that came and went. */
const MAX_EDITS = 1_000;

/** How often a value that is set again as it is gets a new stamp, in milliseconds. */
const RESTAMP = 60_000;

/** The path of an edit that replaces a whole top-level key. */
const WHOLE = '';

/** @type {(scope: string, key: string | number) => string} */
const idOf = (scope, key) => `${scope.replace(/[%/]/g, encodeURIComponent)}/${key}`;

/** @type {(id: string) => [scope: string, key: string]} */
function split(id) {
  const [scope, ...key] = id.split('/');
  return [scope.replace(/%25|%2F/g, decodeURIComponent), key.join('/')];
}

/** @type {(edits: Edit[]) => Omit<Edit, 'redo'>} The edits of a key as one. */
const summary = (edits) => ({
  time: edits.at(-1).time,
  isInitial: edits.every(({ isInitial }) => isInitial),
  wasActive: edits.some(({ wasActive }) => wasActive),
  group: edits.findLast(({ group }) => group)?.group,
});

/**
 * Emits `change` when there is something to store, `flushed` when that is done, and `stored` when the cluster's values
 * have changed. An `id` names a top-level key of a scope.
 */
class Cache extends EventEmitter {
  /** @type {Map<string, Record<string, unknown>>} The stored values, with the edits applied. */
  #scopes = new Map();
  /** @type {Map<string, Buffer>} */
  #stored = new Map();
  /** Whether the stored values were ever read, if only from the local copy. */
  #isKnown = false;
  /** @type {Map<string, Map<string, Edit>>} What is not stored yet: the last edit of each path, oldest first. */
  #edits = new Map();
  #reads = new Reads();
  /** @type {Map<string, number>} When a value was last stored for its stamp alone. */
  #restamped = new Map();
  /** @type {Set<string>} What cannot be stored or read, and was logged. */
  #reported = new Set();
  #warn;
  /** Whether this instance is the active one. */
  isActive = false;

  /** @param {(line: string) => void} warn */
  constructor(warn) {
    super();
    this.#warn = warn;
  }

  get hasChanges() {
    return this.#edits.size > 0;
  }

  /** The keys and values of a scope, for reading. @param {string} name */
  scope(name) {
    const scope = this.#scopes.get(name) ?? {};
    this.#scopes.set(name, scope);
    return scope;
  }

  /** @param {string} scope @param {string | number} key */
  noteRead(scope, key) {
    this.#reads.note(idOf(scope, key), !this.isActive);
  }

  /**
   * Makes an edit.
   * @param {string} scope
   * @param {(string | number)[]} path
   * @param {Omit<Edit, 'time'>} given
   */
  edit(scope, [key, ...below], given) {
    given.redo(this.scope(scope));
    const id = idOf(scope, key);
    const edits = this.#edits.get(id) ?? new Map();
    const edit = { time: Date.now(), wasActive: this.isActive, ...given };
    const [whole, read] = [edits.get(WHOLE), this.#reads.take(id)];
    edit.knownUntil = whole?.knownUntil;
    // It is as old as what it was computed from.
    if (read) edit.isDerived ||= !whole || whole.isDerived || whole.isRestored;
    // An earlier read may be that of other code, so it does not show that On Start code has seen the value.
    if (read === 'earlier') edit.isInitial ||= whole?.isInitial && !this.isActive;
    if (read === 'now') {
      edit.isInitial = whole
        ? whole.isInitial && (edit.isInitial || !this.isActive)
        : edit.isInitial && !this.#stored.has(id);
    }
    const path = below.length > 0 ? JSON.stringify(below) : WHOLE;
    if (path === WHOLE) edits.clear();
    edits.delete(path);
    this.#edits.set(id, edits.set(path, edit));
    this.#limit(id);
    this.emit('change');
  }

  /** A deployment often moves the lead, so these removals wait for this instance's turn. @param {string} scope */
  remove(scope) {
    for (const key of Object.keys(this.scope(scope))) {
      this.edit(scope, [key], { redo: (all) => delete all[key], isDerived: true, isCleanup: true, wasActive: false });
    }
    this.#scopes.delete(scope);
  }

  /** Removes all other scopes. @param {(scope: string) => boolean} isUsed */
  keepOnly(isUsed) {
    const isBack = ([id, edits]) => edits.get(WHOLE)?.isCleanup && isUsed(split(id)[0]);
    if (!this.isActive) for (const [id] of [...this.#edits].filter(isBack)) this.#rebuild(id, () => false);
    for (const scope of [...this.#scopes.keys()]) if (!isUsed(scope)) this.remove(scope);
  }

  /** Passes the changes as they are now to `write`. @param {(values: Values, isAtomic: boolean) => Promise<void>} write */
  async flush(write) {
    const edits = new Set([...this.#edits.keys()].flatMap((id) => this.#editsOf(id)));
    const values = new Map([...this.#unsent()].filter(([id, bytes]) => this.#isWorthStoring(id, bytes)));
    const isAtomic = [...edits].some(({ group }) => group);
    await write(values, isAtomic);
    for (const [id, bytes] of values) this.#noteStored(id, bytes);
    for (const id of this.#edits.keys()) this.#retain(id, (edit) => !edits.has(edit));
    this.emit('flushed');
  }

  /**
   * Takes what is stored, and keeps the edits that are newer.
   * @param {import('./records.js').Update} update
   * @param {import('./edits.js').Origin} origin
   */
  merge({ values, all }, origin) {
    const absent = all ? [...this.#stored.keys(), ...this.#edits.keys()].filter((id) => !all.has(id)) : [];
    /** Edits, or their groups: the keys of one `set` give way together. */
    const outdated = new Set();
    const stale = new Set();
    for (const id of new Set([...values.keys(), ...absent])) {
      const [bytes, before] = [values.get(id), this.#stored.get(id)];
      const isChanged = bytes && before ? !bytes.equals(before) : bytes !== before;
      for (const edit of this.#editsOf(id)) {
        if (!prevails(edit, { bytes, isChanged, isFirst: !this.#isKnown }, origin)) outdated.add(edit.group ?? edit);
      }
      if (isChanged) this.#noteStored(id, bytes);
      if (isChanged && !(origin.writer === 'self' && this.#edits.has(id))) stale.add(id);
    }
    const isKept = (/** @type {Edit} */ edit) => !outdated.has(edit.group ?? edit);
    if (outdated.size > 0) for (const id of this.#edits.keys()) if (!this.#editsOf(id).every(isKept)) stale.add(id);
    for (const id of stale) this.#rebuild(id, isKept);
    this.#isKnown = true;
  }

  /** @returns {Snapshot} */
  snapshot() {
    // The next start may have other flows, and Node-RED tells which scopes are used only at a deployment.
    const unsent = [...this.#unsent()]
      .filter(([id]) => !this.#editsOf(id).every(({ isCleanup }) => isCleanup))
      .map(([id, bytes]) => [id, bytes, this.#asWhole(id)]);
    return { stored: this.#isKnown ? this.#stored : undefined, unsent };
  }

  /** @param {Snapshot} snapshot */
  restore({ stored, unsent }) {
    this.#isKnown = stored !== undefined;
    this.#stored = new Map(stored);
    for (const [id, bytes, edit] of unsent) {
      this.#edits.set(id, new Map([[WHOLE, { ...edit, isRestored: true, redo: () => this.#assign(id, bytes) }]]));
    }
    for (const id of new Set([...this.#stored.keys(), ...this.#edits.keys()])) this.#rebuild(id, () => true);
  }

  /** The edits of a key as one that replaces it. @param {string} id @returns {Omit<Edit, 'redo'>} */
  #asWhole(id) {
    const edits = this.#editsOf(id);
    const isDerived = !this.#edits.get(id).has(WHOLE) || edits.some((edit) => edit.isDerived);
    const all = summary(edits);
    const isCurrent = all.wasActive || !(isDerived || all.isInitial);
    return { ...all, isDerived, knownUntil: isCurrent ? all.time : edits[0].knownUntil };
  }

  /** Keeps the edits from outgrowing the context, while nothing stores them. @param {string} id */
  #limit(id) {
    const [scope, key] = split(id);
    const value = this.scope(scope)[key];
    if (this.#edits.get(id).size > MAX_EDITS) {
      const isInitial = !this.isActive && this.#editsOf(id).some((edit) => edit.isInitial);
      const redo = (all) => (value === undefined ? delete all[key] : Object.assign(all, { [key]: value }));
      this.#edits.set(id, new Map([[WHOLE, { ...this.#asWhole(id), isInitial, isDerived: true, redo }]]));
    }
    const isNowhere = value === undefined && !this.#stored.has(id);
    if (isNowhere && !this.isActive && this.#edits.size > MAX_EDITS) this.#edits.delete(id);
  }

  /** @param {string} id */
  #editsOf(id) {
    return [...(this.#edits.get(id)?.values() ?? [])];
  }

  /** @param {string} id @param {(edit: Edit) => boolean} isKept */
  #retain(id, isKept) {
    const edits = this.#edits.get(id) ?? new Map();
    for (const [path, edit] of edits) if (!isKept(edit)) edits.delete(path);
    if (edits.size === 0) this.#edits.delete(id);
  }

  /** Sets a key to its stored value with these of its edits. @param {string} id @param {(edit: Edit) => boolean} isKept */
  #rebuild(id, isKept) {
    this.#retain(id, isKept);
    this.#assign(id, this.#stored.get(id));
    for (const { redo } of this.#editsOf(id)) redo(this.scope(split(id)[0]));
  }

  /** @param {string} id @param {Buffer | undefined} bytes */
  #assign(id, bytes) {
    const [scope, key] = split(id);
    try {
      if (bytes) this.scope(scope)[key] = deserialize(bytes);
      else delete this.scope(scope)[key];
    } catch (error) {
      this.#report(id, `cannot be read (${error.message}): set it in a flow, with the same Node.js on all instances`);
    }
  }

  /** The edited values that can be stored. @returns {Values} */
  #unsent() {
    const [values, refused] = [new Map(), new Map()];
    for (const id of this.#edits.keys()) {
      try {
        values.set(id, this.#serialize(id));
      } catch (error) {
        this.#report(id, `stays on this instance (${error.message}): keep it in another context store`);
        for (const { group } of this.#editsOf(id)) if (group) refused.set(group, JSON.stringify(id));
      }
    }
    for (const id of values.keys()) {
      const other = refused.get(this.#editsOf(id).find(({ group }) => refused.has(group))?.group);
      if (other) {
        values.delete(id);
        this.#report(id, `stays on this instance, since it was set together with ${other}: set it alone`);
      } else this.#reported.delete(id);
    }
    return values;
  }

  /** @param {string} id */
  #serialize(id) {
    const [name, key] = split(id);
    const scope = this.#scopes.get(name);
    if (!scope || !Object.hasOwn(scope, key)) return undefined;
    if (Buffer.byteLength(id) > MAX_ID) throw new Error(`its name has more than ${MAX_ID} bytes`);
    const bytes = serialize(scope[key], summary(this.#editsOf(id)));
    if (withoutStamp(bytes).length > MAX_VALUE) throw new Error(`it has more than ${MAX_VALUE / 1024 / 1024} MiB`);
    return bytes;
  }

  /**
   * The same value is stored again now and then, since that outdates what a standby has set meanwhile.
   * @param {string} id
   * @param {Buffer | undefined} bytes
   */
  #isWorthStoring(id, bytes) {
    const stored = this.#stored.get(id);
    if (!bytes || !stored || !withoutStamp(bytes).equals(withoutStamp(stored))) {
      this.#restamped.delete(id);
      return bytes !== stored;
    }
    if (stampOf(bytes).isInitial || performance.now() - this.#restamped.get(id) < RESTAMP) return false;
    this.#restamped.set(id, performance.now());
    return true;
  }

  /** @param {string} id @param {Buffer | undefined} bytes */
  #noteStored(id, bytes) {
    if (bytes) this.#stored.set(id, bytes);
    else this.#stored.delete(id);
    this.#reads.forget(id);
    this.emit('stored');
  }

  /** @param {string} id @param {string} problem */
  #report(id, problem) {
    if (!this.#reported.has(id)) this.#warn(`${JSON.stringify(id)} ${problem}`);
    this.#reported.add(id);
  }
}

module.exports = { Cache };
