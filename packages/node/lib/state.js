// The replicated state, the same from a node and from a client: keys, transactions, watches, locks, elections.

const { EventEmitter, getEventListeners } = require('node:events');
const { setTimeout: sleep } = require('node:timers/promises');
const { checkEncoding, checkNoList, checkWork, jsonOf, kindOf, known, withOwnBytes } = require('./arguments.js');
const { ask, claims, native, tell } = require('./engine.js');
const { RaftError, describe, isAbort, wrong } = require('./errors.js');
const { stoppedBySignals } = require('./handlers.js');
const { PUBLISH_OPTIONS, Subscription, replyTo } = require('./messaging.js');
const { load } = require('./native.js');
const { checkBeforeTimers, checkedOnRead } = require('./waking.js');
const { callingWork, forgive, runAs } = require('./work.js');

/** How far apart claims may be lost that one outage ends, in milliseconds. */
const APART = 2500;

/** A field of a transaction that is undefined counts as left out. The library could not tell it from null, which it refuses. */
function withoutUndefined(value) {
  if (Array.isArray(value)) return value.map(withoutUndefined);
  if (value?.constructor?.name !== 'Object') return value;
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  return Object.fromEntries(fields.map(([name, field]) => [name, withoutUndefined(field)]));
}

/** Something that is held and can be lost: the lead, a lock, an election that was won. */
class Claim {
  #handle;
  #lost = new AbortController();

  /** Without `background` the process lives as long as it is held, or until `closed` is aborted. */
  constructor({ handle, token }, { background = true, closed } = {}) {
    this.#handle = handle;
    this.token = token;
    claims.add(this);
    checkedOnRead(this.signal, () => this._check());
    checkBeforeTimers();
    ask({ op: 'lost', on: handle }, { background, signal: closed }).then(
      () => this._end('it is no longer held'),
      () => this._end('its node was stopped'),
    );
  }

  /** Tells what goes on under it that it is held no longer. */
  _end(message) {
    claims.delete(this);
    this.#lost.abort(new RaftError({ code: 'LEASE_ENDED', message }));
  }

  /** Ends it if it is lost, although that news has yet to arrive. */
  _check() {
    if (claims.has(this) && !native().isHeld(this.#handle)) this._end('it is no longer held');
  }

  /** Its work has failed. A candidate that keeps failing gets no failback. */
  _crashed() {
    native().crashed(this.#handle);
  }

  get _handle() {
    return this.#handle;
  }

  /** Aborted when it is lost or released. */
  get signal() {
    return this.#lost.signal;
  }

  /** Whether it is held at this moment. What takes long afterwards needs the token. */
  get isHeld() {
    return !this.signal.aborted;
  }

  /** Declares that work runs under it until `release()` is called. Any hand-over waits for that. */
  _willRelease() {
    native().ask({ op: 'willRelease', on: this.#handle });
  }

  /** Leaves it to the next. */
  async release() {
    await ask({ op: 'release', on: this.#handle });
  }

  async [Symbol.asyncDispose]() {
    await this.release();
  }
}

/** The options that make an election a service. */
const CANDIDACY = ['priority', 'failback', 'permanent'];

const isService = (options) => CANDIDACY.some((name) => options[name] !== undefined);

const forgotten = new FinalizationRegistry((handle) => native().close(handle));

/** A candidate of a service: an election with priorities, fitness and an operator's orders. */
class Candidate {
  #state;
  #request;
  /** Settled once the last declaration is: they take effect in the order of the calls. */
  #last = Promise.resolve();

  constructor(state, request) {
    this.#state = state;
    this.#request = request;
    forgotten.register(this, request.candidate);
  }

  async campaign(options) {
    return new Claim(await this.#state._win(this.#request, options));
  }

  async whileElected(work, options) {
    checkWork(work);
    const given = known(options, []);
    return whileHeld(this.#state, () => this._stand(given), work, given.signal);
  }

  /** Stands until it has won, also while no leader answers. The caller has to release the claim. */
  async _stand(options) {
    return this.#state._stand(this.#request, options);
  }

  async setUnfit(why) {
    if (!(why === undefined || why === null || typeof why === 'string' || why instanceof Error)) {
      throw wrong(`the reason must be text, not ${kindOf(why)}; \`setFit()\` declares it fit again`);
    }
    await this.#declare({ op: 'setUnfit', why: String(why ?? 'the program says so') });
  }

  async setFit() {
    await this.#declare({ op: 'setUnfit' });
  }

  async stepDown() {
    await this.#declare({ op: 'stepDown' });
  }

  #declare(request) {
    const done = this.#last.then(() => ask({ ...request, on: this.#request.candidate }));
    this.#last = done.catch(() => {});
    return done;
  }
}

/** Changes of a range, each once and in order. */
class Watch {
  #signal;
  #ended = new AbortController();
  #begun;
  #changes = [];
  /** Settled once the last call of `next()` is. */
  #last = Promise.resolve();

  constructor(on, range, options) {
    const { from, current, signal } = known(options, ['from', 'current']);
    this.#signal = signal ? AbortSignal.any([signal, this.#ended.signal]) : this.#ended.signal;
    // Asked for at once. It begins when the leader answers, and what is written before that may be missed.
    this.#begun = this.#begin(on, { op: 'watch', range: withOwnBytes(range), from, current: current ?? false });
    this.begun = this.#begun.then(({ revision }) => revision);
    this.begun.catch(() => {});
  }

  async #begin(on, request) {
    const { handle, revision, entries } = await ask({ ...request, on: await on() }, { signal: this.#signal });
    this.#changes = entries.map(({ key, value, modified }) => ({ kind: 'put', key, value, revision: modified }));
    return { handle, revision };
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  /** One call after the other, as in a generator: each gets changes of its own. */
  next() {
    const next = this.#last.then(() => this.#next());
    this.#last = next.catch(() => {});
    return next;
  }

  async #next() {
    try {
      const { handle: on } = await this.#begun;
      // Also with changes at hand.
      this.#signal.throwIfAborted();
      if (this.#changes.length === 0) this.#changes = await ask({ op: 'changes', on }, { signal: this.#signal });
      return { done: false, value: this.#changes.shift() };
    } catch (error) {
      if (this.#ended.signal.aborted) return { done: true, value: undefined };
      await this.return();
      throw error;
    }
  }

  async return(value) {
    this.#ended.abort();
    await this.#begun.then(
      ({ handle }) => native().close(handle),
      () => {},
    );
    return { done: true, value };
  }

  async [Symbol.asyncDispose]() {
    await this.return();
  }
}

/** The methods that a leadership and a handler's `out` offer as `kv`. */
const KV_METHODS = ['put', 'delete', 'cas', 'add', 'get', 'entry', 'list', 'txn'];

/** The replicated state. */
class State extends EventEmitter {
  /** The option `stderrWarnings`. */
  _printsWarnings = true;

  /** The number of the node or client, once there is one. */
  _on() {
    throw new Error('not implemented');
  }

  /** Asks it, with the `options` of a call, which may have these `names` and a signal. */
  async _ask(request, options, names = []) {
    const { signal, ...given } = known(options, names);
    const callers = callingWork(this);
    const tied = callers.filter((it) => it.tie);
    const work = callers.length > 0 ? { ties: tied.map((it) => it.tie) } : undefined;
    const own = { ...withOwnBytes({ ...given, ...request }), work };
    try {
      return await ask({ ...own, on: await this._on() }, { signal, warn: (line) => this._warn(line) });
    } catch (error) {
      if (tied.length > 0 && ['LEASE_ENDED', 'UNKNOWN'].includes(error?.code)) {
        for (const caller of tied) caller.check?.();
        if (error.code === 'LEASE_ENDED' || tied.some((it) => !it.tie)) forgive(error);
      }
      throw error;
    }
  }

  /**
   * Returns the keys, with writes tied to a leadership or a delivery. `track` sees the promise of each call.
   * @type {(fence: { on: number, delivery?: number }, track?: (call: Promise<unknown>) => Promise<unknown>) => import('./index.js').Kv}
   */
  _fenced(fence, track = (call) => call) {
    const fenced = { _ask: (request, ...rest) => this._ask({ ...request, fence }, ...rest) };
    const method =
      (name) =>
      (...args) =>
        track(State.prototype[name].apply(fenced, args));
    return Object.fromEntries(KV_METHODS.map((name) => [name, method(name)]));
  }

  /** Tells a stop that it comes from running work, which it therefore cannot wait for. */
  _stoppingWork() {
    return callingWork(this).some((it) => !it.hasReturned) ? {} : undefined;
  }

  /** @param {string} line */
  _warn(line) {
    this._log({ line, level: 'warn', warning: line });
  }

  /** Whether the program handles log lines itself. */
  _hasLogger() {
    return this.listenerCount('log') > 0;
  }

  /** Emits a log line. A warning that no logger takes goes to the console, which pm2 and worker threads redirect. */
  _log({ line, level, warning, last }) {
    if (warning && this._printsWarnings && !this._hasLogger()) console.error('node-raft-over-mqtt: %s', warning);
    tell(() => this.emit('log', line, level, ...(last ? [{ last }] : [])));
  }

  async publish(topic, payload, options) {
    await this._ask({ op: 'publish', topic, payload }, options, PUBLISH_OPTIONS);
  }

  async reply(request, payload, options) {
    await this.publish(...replyTo(request, payload, options));
  }

  async setWill(topic, payload, options) {
    await this._ask({ op: 'setWill', topic, payload }, options, ['qos', 'retain', 'birth']);
  }

  async subscribe(filter, options) {
    const { handle } = await this._ask({ op: 'subscribe', filter }, options, ['qos']);
    return new Subscription(handle, options?.signal);
  }

  async put(key, value, options) {
    return this._ask({ op: 'put', key, value }, options, ['lease', 'timeout']);
  }

  async delete(key, options) {
    return this._ask({ op: 'delete', key }, options, ['timeout']);
  }

  /** Sets a key if it has the expected value; `null` stands for a key that is not there. */
  async cas(key, expected, value, options) {
    // A value that was forgotten would remove the key.
    if (expected === undefined || value === undefined) {
      throw wrong('cas needs the expected value and the new one; `null` stands for a key that is not there');
    }
    return this._ask({ op: 'swap', key, expected, value }, options, ['timeout']);
  }

  async add(key, delta = 1, options) {
    return this._ask({ op: 'add', key, delta }, options, ['timeout']);
  }

  async get(key, options) {
    const all = typeof options === 'string' ? { encoding: options } : options;
    const { encoding, ...given } = known(all, ['encoding', 'timeout']);
    checkEncoding(encoding);
    const entry = await this._ask({ op: 'get', key }, given, ['timeout']);
    return entry && (encoding ? entry.value.toString(encoding) : entry.value);
  }

  async entry(key, options) {
    return this._ask({ op: 'get', key }, options, ['timeout']);
  }

  async list(range, options) {
    return this._ask({ op: 'list', range }, options, ['timeout']);
  }

  async txn(transaction, options) {
    checkNoList(transaction, 'a transaction');
    return this._ask({ op: 'transact', transaction: withoutUndefined(transaction) }, options, ['timeout']);
  }

  watch(range, options) {
    return new Watch(() => this._on(), range, options);
  }

  async grant(ttl, options) {
    return this._ask({ op: 'grant', ttl }, options, ['timeout']);
  }

  async keepAlive(lease, options) {
    return this._ask({ op: 'keepAlive', lease }, options, ['timeout']);
  }

  async revoke(lease, options) {
    return this._ask({ op: 'revoke', lease }, options, ['timeout']);
  }

  async lock(name, options) {
    return new Claim(await this._ask({ op: 'lock', name, wait: true }, options, ['permits', 'ttl']));
  }

  async tryLock(name, options) {
    const claimed = await this._ask({ op: 'lock', name, wait: false }, options, ['permits', 'ttl']);
    return claimed && new Claim(claimed);
  }

  async campaign(name, value, options) {
    const { signal, ...given } = known(options, ['ttl', ...CANDIDACY]);
    if (isService(given)) return (await this.candidate(name, value, given)).campaign({ signal });
    return new Claim(await this._win({ op: 'campaign', name, value, ttl: given.ttl }, { signal }));
  }

  async candidate(name, machine, options) {
    const { signal, ttl, ...candidacy } = known(options, ['ttl', ...CANDIDACY]);
    const value = withOwnBytes(machine);
    const { handle } = await ask({ op: 'candidate', machine: value, ...candidacy }, { signal });
    return new Candidate(this, { op: 'campaign', name, value, ttl, candidate: handle });
  }

  async elected(name, options) {
    return this._ask({ op: 'elected', name }, options, ['timeout']);
  }

  async whileElected(name, value, work, options) {
    checkWork(work);
    const { signal, ...given } = known(options, ['ttl', ...CANDIDACY]);
    if (isService(given)) return (await this.candidate(name, value, given)).whileElected(work, { signal });
    const request = withOwnBytes({ op: 'campaign', name, value, ttl: given.ttl });
    return whileHeld(this, () => this._stand(request, { signal }), work, signal);
  }

  /** Waits for a win that still holds: one may have come and gone while the event loop hung. */
  async _win(request, options) {
    for (;;) {
      const won = await this._ask(request, options);
      if (native().isHeld(won.handle)) return won;
      native().close(won.handle);
    }
  }

  /** Stands in an election until it is won, also while no leader answers. The caller has to release the claim. */
  async _stand(request, options) {
    // A node keeps the process alive, or is told not to. For a client its work does, and a lock that is just taken not.
    const background = this.keepsAlive !== undefined;
    const won = await this._win({ ...request, patient: true }, options);
    const claim = new Claim(won, { background, closed: this._closed });
    claim._willRelease();
    return claim;
  }

  async members(options) {
    return this._ask({ op: 'members' }, options);
  }

  /** Any request of docs/mqtt-api.md but `watch`. */
  async request(request, options) {
    return JSON.parse(await this._ask({ op: 'json', request: jsonOf(request) }, options));
  }

  async transfer(to, options) {
    return this._ask({ op: 'transfer', to }, options);
  }
}

/**
 * Keeps a claim whose work has returned, for the timers and tasks that this has left running. Calls `onStopped` if those
 * notice that `until` is aborted, or the caller has aborted it.
 * @type {(claim: Claim, until: AbortSignal, onStopped: () => void) => { notice(): void, onAbort(): void }}
 */
function keep(claim, until, onStopped) {
  let [isAborted, isNoticed] = [false, false];
  const notice = () => {
    if (!isAborted || isNoticed) return;
    isNoticed = true;
    queueMicrotask(onStopped);
  };
  return {
    notice,
    onAbort() {
      isAborted = true;
      if (claim.isHeld || getEventListeners(until, 'abort').length > 0) notice();
      // The other listeners come first.
      setImmediate(() => claim.release().catch(() => {}));
    },
  };
}

/**
 * Runs `work(signal, token)` while a claim is held: its signal is aborted when that is lost, and once it has come to
 * its end it begins anew when the claim is held again, until it ends by itself.
 *
 * With `onStopped`, the claim and the signal outlast work that has succeeded. See `keep`.
 */
async function whileHeld(state, claiming, work, signal, onStopped) {
  for (;;) {
    const claim = await claiming();
    const stop = new AbortController();
    /** @type {import('./work.js').Work} */
    const context = { state, tie: claim._handle, hasReturned: false, check: () => claim._check() };
    let kept;
    const until = checkedOnRead(stop.signal, () => {
      claim._check();
      kept?.notice();
    });
    const cause = signal ? AbortSignal.any([signal, claim.signal]) : claim.signal;
    const onAbort = () => {
      context.tie = undefined;
      kept?.onAbort();
      stop.abort(cause.reason);
    };
    if (cause.aborted) onAbort();
    cause.addEventListener('abort', onAbort, { once: true });
    const judge = (error) => {
      const [ending, warning] = load().judgeWork(until.aborted, error);
      if (warning) state._warn(warning);
      return ending;
    };
    const run = async () => runAs(context, () => work(until, claim.token, ...(claim.kv ? [claim.kv] : [])));
    try {
      if (!claim.isHeld) continue;
      const done = await stoppedBySignals(() => claim._end('the program ends'), run);
      if (judge() === 'return') {
        kept = onStopped && keep(claim, until, onStopped);
        return done;
      }
    } catch (error) {
      if (error?.code === 'LEASE_ENDED') await sleep(APART, undefined, { signal: claim.signal }).catch(() => {});
      const hasFailed = !isAbort(error, until) && judge(describe(error)) === 'fail';
      if (hasFailed) claim._crashed();
      // With the claim still held, the caller has cancelled the work.
      if (hasFailed || claim.isHeld) throw error;
    } finally {
      context.hasReturned = true;
      if (!kept) context.tie = undefined;
      // What cannot be released now ends with its lease.
      if (!kept) await claim.release().catch(() => {});
    }
    signal?.throwIfAborted();
  }
}

module.exports = { Claim, State, whileHeld };
