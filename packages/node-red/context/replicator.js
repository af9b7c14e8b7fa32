// Keeps a cache and the cluster alike: a standby reads, and the active instance writes.

const { createHash, randomBytes } = require('node:crypto');
const { once } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { Records, memberOf } = require('./records.js');
const { Writer } = require('./writer.js');

/** @typedef {import('./records.js').State} State */
/** @typedef {{ info: (line: string) => void, warn: (line: string) => void }} Log */

/** Milliseconds: the pause after a failure, the same if the state is full, and the time for the last changes. */
const AGAIN = 500;
const AGAIN_IF_FULL = 10_000;
const LAST_FLUSH = 3_000;

/** @type {(time: number, signal: AbortSignal) => Promise<void>} Ends early with the signal. */
const pause = (time, signal) => sleep(time, undefined, { signal }).catch(() => {});

/** @type {(member: string) => string} Of one length for all, since a full state takes only values that do not grow. */
const digest = (member) => createHash('sha256').update(member).digest('hex').slice(0, 16);

class Replicator {
  #cache;
  #prefix;
  #interval;
  #log;
  /** So short that the writer's name is no longer than the UUID of an earlier release, and fits a full state. */
  #id = randomBytes(14).toString('base64url');
  /** Whether no other instance is known to have written since this one took over. */
  #wasWriter = false;
  /** @type {string | undefined} The last writer other than this process. */
  #predecessor;
  /** Ends the current role. */
  #role = new AbortController();
  /** @type {(() => Promise<boolean>) | undefined} */
  #finish;
  /** The least time from the writer's clock at a write to this machine's at its arrival. */
  #lag = { writer: '', time: 0 };
  /** @type {PromiseWithResolvers<void>} */
  #loading = Promise.withResolvers();
  /** Settled once the cluster's context has been read. */
  loaded = this.#loading.promise;
  /** The name of this instance, by which it knows what it has written before a restart. */
  member = '';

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
        for await (const update of records.follow()) if (!signal.aborted) this.#merge(update, records.writer);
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
    ending.signal.addEventListener('abort', () => {
      this.#cache.isActive = false;
    });
    let isLoaded = false;
    const { promise: loaded, resolve } = Promise.withResolvers();
    const open = async () => {
      const writer = await this.#takeOver(new Writer(state, this.#prefix, role.signal), isActive);
      isLoaded = true;
      this.#cache.isActive = !ending.signal.aborted;
      resolve(undefined);
      return writer;
    };
    const writing = this.#write(open, ending.signal);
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

  get #name() {
    return `${this.#id} ${digest(this.member)}`;
  }

  /** @param {Writer} writer @param {() => boolean | Promise<boolean>} isActive */
  async #takeOver(writer, isActive) {
    const before = await writer.predecessor();
    if (before.name !== this.#name) [this.#wasWriter, this.#predecessor] = [false, before.name];
    // Between the read and the write: a successor came either before this answer, or makes the write fail.
    if (!(await isActive())) throw new Error('this instance is not the active one');
    this.#merge(await writer.takeOver(this.#name, before), this.#name);
    this.#wasWriter = true;
    return writer;
  }

  /** @param {import('./records.js').Update} update @param {string | undefined} holder of the key `writer` */
  #merge(update, holder) {
    if (holder !== this.#name) [this.#wasWriter, this.#predecessor] = [false, holder];
    const name = this.#predecessor;
    let lag = this.#lag.writer === name ? this.#lag.time : undefined;
    if (update.clock && !this.#wasWriter) {
      lag = Math.min(lag ?? Number.POSITIVE_INFINITY, Date.now() - update.clock);
      this.#lag = { writer: name, time: lag };
    }
    const writer = this.#wasWriter ? 'self' : memberOf(name) === digest(this.member) ? 'restarted' : 'other';
    this.#cache.merge(update, { writer, lag: lag ?? 0 });
    this.#loading.resolve();
  }

  /** @param {() => Promise<Writer>} open @param {AbortSignal} ending */
  async #write(open, ending) {
    const problems = new Set();
    while (!ending.aborted) {
      try {
        const writer = await open();
        for (;;) {
          const isLast = ending.aborted;
          await this.#cache.flush((values, isAtomic) => writer.store(values, isAtomic));
          if (problems.size > 0) this.#log.info('changes are stored again');
          problems.clear();
          if (isLast) return;
          await pause(this.#interval, ending);
          if (!this.#cache.hasChanges) await once(this.#cache, 'change', { signal: ending }).catch(() => {});
        }
      } catch (error) {
        // In an outage a write ends as unknown, and the reads after it time out.
        const problem = error.code === 'UNKNOWN' ? 'TIMED_OUT' : (error.code ?? error.message);
        if (!problems.has(problem) && !ending.aborted) this.#log.warn(`changes are not stored: ${error.message}`);
        problems.add(problem);
        await pause(error.code === 'FULL' ? AGAIN_IF_FULL : AGAIN, ending);
      }
    }
  }
}

module.exports = { Replicator };
