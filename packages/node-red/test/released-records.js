// The reader and writer of the context as the release 9a4e16d has them, for the test of an upgrade. Do not change it.

const { randomUUID } = require('node:crypto');

/** @typedef {import('node-raft-over-mqtt').RaftClient | import('node-raft-over-mqtt').RaftNode} State */
/** @typedef {import('node-raft-over-mqtt').Action} Action */

/** Bytes of a part, and of one transaction's keys and values; and its actions. All within the state's limits. */
const PART = 48 * 1024;
const BATCH = 64 * 1024;
const ACTIONS = 128;

/** The first byte of all that V8 serializes. */
const SERIALIZED = 0xff;

/** The stored context. An `id` is `SCOPE/KEY`. */
class Records {
  #state;
  #prefix;
  #options;
  /** The revision at which this instance became the writer. */
  #revision = 0;
  /** @type {Map<string, string>} The upload of each large value. */
  #uploads = new Map();

  /** @param {State} state @param {string} prefix @param {AbortSignal} signal */
  constructor(state, prefix, signal) {
    this.#state = state;
    this.#prefix = prefix;
    this.#options = { signal };
  }

  async writer() {
    return this.#state.entry(`${this.#prefix}writer`, this.#options);
  }

  /**
   * Shuts out every earlier writer, and this one's writes whose outcome is unknown.
   * @param {string} writer
   * @param {number} modified of the {@link writer} that it replaces
   */
  async takeOver(writer, modified) {
    this.#revision = modified;
    this.#revision = await this.#write([{ put: `${this.#prefix}writer`, value: writer }]);
  }

  /** Everything that is stored. `unused` are the uploads that no value names. */
  async read() {
    const { revision, entries } = await this.#state.list({ prefix: this.#prefix }, this.#options);
    /** @type {[Map<string, Buffer>, Map<string, Buffer[]>]} */
    const [values, parts] = [new Map(), new Map()];
    let writer;
    // In the order of their keys, so parts come before values.
    for (const { key, value } of entries) {
      const [kind, id] = this.#parse(key);
      if (kind === 'writer') writer = String(value);
      if (kind === 'part') {
        const [upload] = id.split('/');
        parts.set(upload, [...(parts.get(upload) ?? []), value]);
      }
      const bytes = kind === 'value' && (await this.#whole(id, value, (upload) => parts.get(upload) ?? []));
      if (bytes) values.set(id, bytes);
    }
    for (const upload of this.#uploads.values()) parts.delete(upload);
    return { revision, writer, values, unused: [...parts.keys()] };
  }

  /**
   * The values that change after a revision, until there is another writer; `null` for one that is removed.
   * @param {number} revision
   * @returns {AsyncGenerator<[string, Buffer | null]>}
   */
  async *changes(revision) {
    const partsOf = async (/** @type {string} */ upload) => {
      const { entries } = await this.#state.list({ prefix: this.#parts(upload) }, this.#options);
      return entries.map(({ value }) => value);
    };
    const changes = this.#state.watch({ prefix: this.#prefix }, { from: revision + 1, ...this.#options });
    for await (const { key, value } of changes) {
      const [kind, id] = this.#parse(key);
      if (kind === 'writer') return;
      if (kind !== 'value') continue;
      const bytes = value && (await this.#whole(id, value, partsOf));
      if (bytes !== undefined) yield [id, bytes];
    }
  }

  /**
   * Stores values, in one transaction if they fit.
   * @param {Map<string, Buffer | null>} values
   */
  async store(values) {
    /** @type {Action[]} */
    let batch = [];
    let size = 0;
    for (const [id, bytes] of values) {
      const key = `${this.#prefix}value/${id}`;
      const replaced = this.#uploads.get(id);
      this.#uploads.delete(id);
      const value = bytes && bytes.length > PART ? await this.#upload(id, bytes) : bytes;
      const needed = Buffer.byteLength(key) + (value?.length ?? 0);
      if (size + needed > BATCH || batch.length + 2 > ACTIONS) {
        await this.#write(batch);
        [batch, size] = [[], 0];
      }
      batch.push(value ? { put: key, value } : { delete: key });
      if (replaced) batch.push({ delete: this.#parts(replaced), prefix: true });
      size += needed;
    }
    if (batch.length > 0) await this.#write(batch);
  }

  /** @param {string[]} uploads */
  async removeUploads(uploads) {
    for (const upload of uploads) await this.#write([{ delete: this.#parts(upload), prefix: true }]);
  }

  /** @param {string} id @param {Buffer} bytes */
  async #upload(id, bytes) {
    const upload = randomUUID();
    for (let at = 0; at < bytes.length; at += PART) {
      const put = this.#parts(upload) + String(at / PART).padStart(4, '0');
      await this.#write([{ put, value: bytes.subarray(at, at + PART) }]);
    }
    this.#uploads.set(id, upload);
    return `${upload} ${bytes.length}`;
  }

  /**
   * The bytes of a value; `undefined` if its parts are gone, since it has been replaced meanwhile.
   * @param {string} id
   * @param {Buffer} value
   * @param {(upload: string) => Buffer[] | Promise<Buffer[]>} partsOf
   */
  async #whole(id, value, partsOf) {
    const [, upload, length] = (value[0] !== SERIALIZED && /^([\da-f-]{36}) (\d+)$/.exec(String(value))) || [];
    if (!upload) return value;
    this.#uploads.set(id, upload);
    const bytes = Buffer.concat(await partsOf(upload));
    return bytes.length === Number(length) ? bytes : undefined;
  }

  /** @param {Action[]} actions */
  async #write(actions) {
    const isWriter = { key: `${this.#prefix}writer`, modified: this.#revision };
    const { succeeded, revision } = await this.#state.txn({ if: [isWriter], then: actions }, this.#options);
    if (!succeeded) throw new Error('another instance has taken over');
    return revision;
  }

  /** @param {string} upload */
  #parts(upload) {
    return `${this.#prefix}part/${upload}/`;
  }

  /** @param {Buffer} key */
  #parse(key) {
    const [kind, ...rest] = String(key).slice(this.#prefix.length).split('/');
    return [kind, rest.join('/')];
  }
}

module.exports = { Records };
