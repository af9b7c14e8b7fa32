// Keeps a cache and the cluster alike: a standby reads, and the active instance writes.

const { randomUUID } = require('node:crypto');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Records } = require('./records.js');

/** @typedef {import('./records.js').State} State */
/** @typedef {{ info: (line: string) => void, warn: (line: string) => void }} Log */

/** Milliseconds: the pause after a failure, the same if the state is full, and the time for the last changes. */
const AGAIN = 500;
const AGAIN_IF_FULL = 10_000;
const LAST_FLUSH = 3_000;

/** @type {(time: number, signal: AbortSignal) => Promise<void>} Ends early with the signal. */
const pause = (time, signal) => sleep(time, undefined, { signal }).catch(() => {});

class Replicator {
  #cache;
  #prefix;
  #interval;
  #log;
  #id = randomUUID();
  /** Whether no other instance is known to have written since this one took over. */
  #wasWriter = false;
  /** Ends the current role. */
  #role = new AbortController();
  /** @type {(() => Promise<boolean>) | undefined} */
  #finish;

  /**
   * @param {import('./cache.js').Cache} cache
   * @param {{ prefix: string, interval: number, log: Log }} options `interval` is the pause between two flushes
   */
  constructor(cache, { prefix, interval, log }) {
    this.#cache = cache;
    this.#prefix = prefix;
    this.#interval = interval;
    this.#log = log;
  }

  /** Follows what the active instance stores. @param {State} state */
  async follow(state) {
    const { signal } = this.#nextRole();
    while (!signal.aborted) {
      try {
        const records = new Records(state, this.#prefix, signal);
        const { revision, writer, values } = await records.read();
        this.#noteWriter(writer);
        this.#cache.load(values, this.#wasWriter);
        for await (const [id, bytes] of records.changes(revision)) this.#cache.apply(id, bytes, this.#wasWriter);
      } catch {
        // The cluster's node reports its outages, and a takeover reads everything again.
        await pause(AGAIN, signal);
      }
    }
  }

  /**
   * Takes the context over and stores its changes, until `finish()` has stored the last ones. That returns whether the
   * role was still this one.
   * @param {State} state
   * @param {() => boolean | Promise<boolean>} isActive
   * @returns {{ loaded: Promise<void>, finish: () => Promise<boolean> }}
   */
  act(state, isActive) {
    const [role, ending] = [this.#nextRole(), new AbortController()];
    role.signal.addEventListener('abort', () => ending.abort());
    /** @type {Promise<void>} */
    let writing;
    let isLoaded = false;
    const loaded = new Promise((resolve) => {
      const open = async () => {
        const records = await this.#takeOver(new Records(state, this.#prefix, role.signal), isActive);
        isLoaded = true;
        resolve(undefined);
        return records;
      };
      writing = this.#write(open, ending.signal);
    });
    const finish = async () => {
      ending.abort();
      const timer = setTimeout(() => role.abort(), isLoaded ? LAST_FLUSH : 0);
      await writing;
      clearTimeout(timer);
      if (isLoaded && this.#cache.hasChanges) this.#log.warn('the last changes are not stored in the cluster');
      return this.#role === role;
    };
    /** @type {Promise<boolean> | undefined} */
    let finished;
    this.#finish = () => (finished ??= finish());
    return { loaded, finish: this.#finish };
  }

  /** Stores the last changes if it is active, and ends its role. */
  async stop() {
    await this.#finish?.();
    this.#nextRole();
  }

  #nextRole() {
    this.#role.abort();
    this.#role = new AbortController();
    return this.#role;
  }

  /** @param {Records} records @param {() => boolean | Promise<boolean>} isActive */
  async #takeOver(records, isActive) {
    const before = await records.writer();
    this.#noteWriter(before?.value.toString());
    // Between the read and the write: a successor came either before this answer, or makes the write fail.
    if (!(await isActive())) throw new Error('this instance is not the active one');
    await records.takeOver(this.#id, before?.modified ?? 0);
    const { values, unused } = await records.read();
    this.#cache.load(values, this.#wasWriter);
    this.#wasWriter = true;
    await records.removeUploads(unused);
    return records;
  }

  /** @param {string | undefined} writer */
  #noteWriter(writer) {
    if (!this.#wasWriter || writer === this.#id) return;
    this.#wasWriter = false;
    this.#cache.discardChanges();
  }

  /** @param {() => Promise<Records>} open @param {AbortSignal} ending */
  async #write(open, ending) {
    let problem;
    while (!ending.aborted) {
      try {
        const records = await open();
        for (;;) {
          const isLast = ending.aborted;
          await this.#cache.flush((values) => records.store(values));
          if (problem) this.#log.info('changes are stored again');
          problem = undefined;
          if (isLast) return;
          await pause(this.#interval, ending);
          if (!this.#cache.hasChanges) await once(this.#cache, 'change', { signal: ending }).catch(() => {});
        }
      } catch (error) {
        if (error.message !== problem && !ending.aborted) this.#log.warn(`changes are not stored: ${error.message}`);
        problem = error.message;
        await pause(error.code === 'FULL' ? AGAIN_IF_FULL : AGAIN, ending);
      }
    }
  }
}

module.exports = { Replicator };
