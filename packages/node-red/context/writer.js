// Writes the keys that records.js describes. One transaction changes a value: either the parts that differ, or the name
// of its upload, after all parts of a new one were written. Values that belong together and need several transactions:
//
//   1. all transactions but the first are written to the journal
//   2. the first is done, and sets `written` to `partly`. From here on a successor finishes the change
//   3. each further one is done, and removes itself from the journal. The last sets `written` back

const { randomUUID } = require('node:crypto');
const v8 = require('node:v8');
const { cut, recut } = require('./parts.js');
const { PARTLY, Records, memberOf } = require('./records.js');

/** @typedef {{ put: string, value: Buffer } | { delete: string, prefix?: boolean }} Action */

/** Bytes from which a value is cut into parts: when it is first stored, and once it has changed. */
const LARGE = 48 * 1024;
const LARGE_IF_CHANGED = 2 * 1024;

/** The bytes and actions of a transaction, such that it fits one value of the journal; and what a key costs. */
const BATCH = 62 * 1024;
const ACTIONS = 126;
const OVERHEAD = 64;

/** @type {(action: any) => number} A key takes up to two bytes a character in the journal, and three in the state. */
function costOf({ put, value, delete: key = put }) {
  const bytes = Buffer.byteLength(key);
  return (bytes === key.length ? bytes : 3 * key.length) + (value?.length ?? 0) + OVERHEAD;
}

/** @type {(actions: Action[]) => number} */
const sizeOf = (actions) => actions.reduce((sum, action) => sum + costOf(action), 0);

/** @type {(groups: Action[][]) => Action[][]} Few transactions, with each group in one of them. */
function batched(groups) {
  const batches = [];
  let size = Number.POSITIVE_INFINITY;
  for (const group of groups) {
    size += sizeOf(group);
    if (size > BATCH || batches.at(-1).length + group.length > ACTIONS) {
      batches.push([]);
      size = sizeOf(group);
    }
    batches.at(-1).push(...group);
  }
  return batches;
}

/** After a failure it no longer knows what is stored, and a new one has to take over. */
class Writer {
  #state;
  #prefix;
  #options;
  #records;
  /** The revision at which this instance became the writer. */
  #revision = 0;
  /** Whether the key `written` exists. An earlier release may have left no room for it. */
  #isMarked = false;

  /** @param {import('./records.js').State} state @param {string} prefix @param {AbortSignal} signal */
  constructor(state, prefix, signal) {
    this.#state = state;
    this.#prefix = prefix;
    this.#options = { signal };
    this.#records = new Records(state, prefix, signal);
  }

  async predecessor() {
    const entry = await this.#state.entry(`${this.#prefix}writer`, this.#options);
    return { name: entry?.value.toString(), modified: entry?.modified ?? 0 };
  }

  /**
   * Shuts out every earlier writer, and this instance's writes whose outcome is unknown. Returns all that is stored.
   * @param {string} name
   * @param {{ name?: string, modified: number }} predecessor
   */
  async takeOver(name, predecessor) {
    this.#revision = predecessor.modified;
    this.#isMarked = Boolean(await this.#state.entry(`${this.#prefix}written`, this.#options));
    const claim = [{ put: `${this.#prefix}writer`, value: Buffer.from(name) }];
    // An earlier release has written on without regard to a journal, which must not undo that.
    const discard = { delete: `${this.#prefix}journal/`, prefix: true };
    const isEarlier = memberOf(predecessor.name) === undefined;
    this.#revision = await (isEarlier ? this.#write([...claim, discard]) : this.#transact(claim));
    await this.#recover();
    const everything = await this.#records.read();
    const used = new Set([...everything.all].map((id) => this.#records.uploadOf(id).upload));
    const unused = [...this.#records.uploads.keys()].filter((upload) => !used.has(upload));
    for (const batch of batched(unused.flatMap((upload) => this.#removal(upload)))) await this.#write(batch);
    return everything;
  }

  /**
   * @param {Map<string, Buffer | undefined>} values
   * @param {boolean} isAtomic whether all or none have to be stored
   */
  async store(values, isAtomic) {
    const steps = [...values].map(([id, bytes]) => this.#plan(id, bytes));
    // One value after the other needs the least room in the state.
    const batches = batched(steps.flatMap(({ before, change, after }) => [...before, change, ...after]));
    if (!isAtomic || batches.length <= 1) return this.#writeAll(batches);

    const [first, ...rest] = batched(steps.map(({ change }) => change));
    const journal = rest.map((actions, at) => ({
      put: `${this.#prefix}journal/${String(at).padStart(6, '0')}`,
      // Padded to the room that its actions need, so that a full state cannot refuse them.
      value: Buffer.concat([v8.serialize(actions)], sizeOf(actions)),
    }));
    await this.#writeAll(batched([...steps.flatMap(({ before }) => before), ...journal.map((entry) => [entry])]));
    await this.#write(first, rest.length > 0);
    await this.#replay(journal);
    await this.#writeAll(batched(steps.flatMap(({ after }) => after)));
  }

  /**
   * The actions that change a value, with those that prepare it and those that tidy up.
   * @param {string} id
   * @param {Buffer | undefined} bytes
   * @returns {{ before: Action[][], change: Action[], after: Action[][] }}
   */
  #plan(id, bytes) {
    const { heads, uploads } = this.#records;
    const { upload: old } = this.#records.uploadOf(id);
    if (!bytes || bytes.length <= (heads.has(id) ? LARGE_IF_CHANGED : LARGE)) {
      return { before: [], change: [this.#head(id, bytes)], after: this.#removal(old) };
    }
    const head = (/** @type {string} */ upload) => this.#head(id, Buffer.from(`${upload} ${bytes.length}`));
    const parts = old && recut(this.#records.partsOf(old), bytes);
    const change = parts && [...this.#difference(old, new Map(parts)), head(old)];
    if (change && change.length <= ACTIONS && sizeOf(change) <= BATCH) {
      uploads.set(old, new Map(parts));
      return { before: [], change, after: [] };
    }
    const [upload, all] = [randomUUID(), new Map(cut(bytes))];
    const before = this.#difference(upload, all).map((action) => [action]);
    uploads.set(upload, all);
    return { before, change: [head(upload)], after: this.#removal(old) };
  }

  /** @param {string} id @param {Buffer | undefined} value @returns {Action} */
  #head(id, value) {
    const key = `${this.#prefix}value/${id}`;
    if (value) this.#records.heads.set(id, value);
    else this.#records.heads.delete(id);
    return value ? { put: key, value } : { delete: key };
  }

  /** @param {string} upload @param {Map<string, Buffer>} parts @returns {Action[]} */
  #difference(upload, parts) {
    const [old, prefix] = [this.#records.uploads.get(upload) ?? new Map(), `${this.#prefix}part/${upload}/`];
    const removed = [...old.keys()].filter((name) => !parts.has(name));
    const changed = [...parts].filter(([name, part]) => !old.get(name)?.equals(part));
    return [
      ...removed.map((name) => ({ delete: prefix + name })),
      ...changed.map(([name, value]) => ({ put: prefix + name, value })),
    ];
  }

  /** @param {string | undefined} upload @returns {Action[][]} */
  #removal(upload) {
    // Part by part, since a transaction may delete only so many keys.
    const actions = this.#difference(upload, new Map());
    this.#records.uploads.delete(upload);
    return actions.map((action) => [action]);
  }

  /** Finishes the change that the predecessor has begun, or removes the one that it has only prepared. */
  async #recover() {
    const prefix = `${this.#prefix}journal/`;
    const { entries } = await this.#state.list({ prefix }, this.#options);
    if (entries.length === 0) return;
    const isBegun = String(await this.#state.get(`${this.#prefix}written`, this.#options)) === PARTLY;
    if (isBegun) await this.#replay(entries.map(({ key, value }) => ({ put: String(key), value })));
    else await this.#write([{ delete: prefix, prefix: true }]);
  }

  /** @param {{ put: string, value: Buffer }[]} journal */
  async #replay(journal) {
    for (const entry of journal) {
      await this.#write([{ delete: entry.put }, ...v8.deserialize(entry.value)], entry !== journal.at(-1));
    }
  }

  /** @param {Action[][]} batches */
  async #writeAll(batches) {
    for (const batch of batches) await this.#write(batch);
  }

  /** @param {Action[]} actions */
  async #write(actions, isPartly = false) {
    const value = Buffer.from(isPartly ? PARTLY : String(Date.now()));
    try {
      const revision = await this.#transact([...actions, { put: `${this.#prefix}written`, value }]);
      this.#isMarked = true;
      return revision;
    } catch (error) {
      if (error.code !== 'FULL' || this.#isMarked || isPartly) throw error;
      return this.#transact(actions);
    }
  }

  /** @param {Action[]} actions */
  async #transact(actions) {
    const isWriter = { key: `${this.#prefix}writer`, modified: this.#revision };
    const { succeeded, revision } = await this.#state.txn({ if: [isWriter], then: actions }, this.#options);
    if (!succeeded) throw new Error('another instance has taken over');
    return revision;
  }
}

module.exports = { Writer };
