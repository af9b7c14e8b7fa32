// Node-RED's context as keys of the shared state, below one prefix, and how they are read; writer.js writes them.
//
//   writer            `PROCESS HASH-OF-MEMBER`: who may write. Every write checks that it has not been set again
//   value/SCOPE/KEY   a value (encoding.js), or for a large one the text `UPLOAD LENGTH`
//   part/UPLOAD/NAME  the parts of a large value (parts.js)
//   journal/NUMBER    the transactions that remain of a change which is too large for one
//   written           the writer's clock, or `partly` while such a change is under way. It is the last key of each
//                     transaction and of a listing, so it tells a reader when it has a whole state
//
// An earlier release reads all this, and ignores the last two. As a writer it is `PROCESS` alone.

/** @typedef {import('node-raft-over-mqtt').RaftClient | import('node-raft-over-mqtt').RaftNode} State */
/**
 * @typedef {object} Update Values by their id, which is `SCOPE/KEY`; `undefined` for one that is removed.
 * @property {Map<string, Buffer | undefined>} values
 * @property {Set<string>} [all] the ids of all that is stored, if everything was read
 * @property {number} [clock] the writer's, when it sent them
 */

const PARTLY = 'partly';

/** @type {(writer: string | undefined) => string | undefined} Nothing for a writer of an earlier release. */
const memberOf = (writer) => / (.*)/s.exec(writer ?? '')?.[1];

/** A copy of these keys. */
class Records {
  #state;
  #prefix;
  #options;
  /** @type {Map<string, Buffer>} The keys below `value/`. */
  heads = new Map();
  /** @type {Map<string, Map<string, Buffer>>} The parts of each upload. */
  uploads = new Map();
  /** @type {string | undefined} */
  writer;

  /** @param {State} state @param {string} prefix @param {AbortSignal} signal */
  constructor(state, prefix, signal) {
    this.#state = state;
    this.#prefix = prefix;
    this.#options = { signal };
  }

  /** Everything that is stored, for a caller that has shut out all writers. */
  async read() {
    await this.#list();
    return this.#everything();
  }

  /**
   * Everything that is stored, and then each change, until there is another writer or `written` first appears.
   * @returns {AsyncGenerator<Update>}
   */
  async *follow() {
    const { revision, written } = await this.#list();
    const isMarked = memberOf(this.writer) !== undefined && written !== undefined;
    // A listing comes in pieces, between which keys may change.
    let isRead = !isMarked || (written.modified <= revision && String(written.value) !== PARTLY);
    if (isRead) yield this.#everything();
    const changed = new Set();
    for await (const change of this.#state.watch({ prefix: this.#prefix }, { from: revision + 1, ...this.#options })) {
      const [kind, id] = this.#note(change.key, change.value);
      if (kind === 'writer' || (kind === 'written' && !isMarked)) return;
      if (kind === 'value') changed.add(id);
      if (kind !== (isMarked ? 'written' : 'value')) continue;
      if (isMarked && (change.revision < written.modified || String(change.value) === PARTLY)) continue;
      const clock = isMarked ? Number(String(change.value)) : undefined;
      yield isRead ? { values: this.#values(changed), clock } : this.#everything();
      isRead = true;
      changed.clear();
    }
  }

  /** Where the parts of a large value are. @param {string} id */
  uploadOf(id) {
    const [, upload, length] = /^([\da-f-]{36}) (\d+)$/.exec(this.heads.get(id)?.toString('latin1', 0, 64) ?? '') ?? [];
    return { upload, length: Number(length) };
  }

  /** @param {string} upload @returns {import('./parts.js').Part[]} */
  partsOf(upload) {
    return [...(this.uploads.get(upload) ?? [])].sort(([one], [other]) => (one < other ? -1 : 1));
  }

  async #list() {
    const { revision, entries } = await this.#state.list({ prefix: this.#prefix }, this.#options);
    let written;
    for (const entry of entries) {
      const [kind] = this.#note(entry.key, entry.value);
      if (kind === 'writer') this.writer = String(entry.value);
      if (kind === 'written') written = entry;
    }
    return { revision, written };
  }

  /** @param {Buffer} key @param {Buffer | null} value */
  #note(key, value) {
    const [kind, ...rest] = String(key).slice(this.#prefix.length).split('/');
    /** @type {(map: Map<string, any>, name: string, entry: unknown) => unknown} */
    const set = (map, name, entry) => (entry ? map.set(name, entry) : map.delete(name));
    if (kind === 'value') set(this.heads, rest.join('/'), value);
    if (kind === 'part') {
      const parts = this.uploads.get(rest[0]) ?? new Map();
      set(parts, rest[1], value);
      set(this.uploads, rest[0], parts.size > 0 && parts);
    }
    return [kind, rest.join('/')];
  }

  /** @returns {Update} */
  #everything() {
    return { values: this.#values(this.heads.keys()), all: new Set(this.heads.keys()) };
  }

  /** Leaves out a value whose parts an earlier release has replaced during the listing. @param {Iterable<string>} ids */
  #values(ids) {
    const values = new Map();
    for (const id of ids) {
      const { upload, length } = this.uploadOf(id);
      const bytes = upload ? Buffer.concat(this.partsOf(upload).map(([, part]) => part)) : this.heads.get(id);
      if (!upload || bytes.length === length) values.set(id, bytes);
    }
    return values;
  }
}

module.exports = { PARTLY, Records, memberOf };
