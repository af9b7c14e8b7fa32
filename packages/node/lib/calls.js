// Tracks the calls that a handler makes through `out`, so that one it did not await still decides the acknowledgement.

/** A promise that knows whether the program has asked for its result. */
class Call extends Promise {
  static [Symbol.species] = Promise;
  isObserved = false;

  /** @type {Promise<unknown>['then']} */
  then(onValue, onError) {
    this.isObserved = true;
    return super.then(onValue, onError);
  }
}

/** The calls of one run of a handler. */
class Calls {
  /** @type {Set<Promise<unknown>>} */
  #pending = new Set();
  /** @type {{ call: Call, error: unknown, isLate: boolean }[]} */
  #failures = [];
  #hasReturned = false;

  /** @type {(promise: Promise<unknown>) => Promise<unknown>} */
  track = (promise) => {
    if (this.#hasReturned && this.#pending.size === 0) return promise;
    const call = Call.resolve(promise);
    const onError = (error) => this.#failures.push({ call, error, isLate: this.#hasReturned });
    const settled = Promise.prototype.then.call(call, undefined, onError).then(() => this.#pending.delete(settled));
    this.#pending.add(settled);
    return call;
  };

  /** Waits for all calls once the handler has returned, and throws the first error that it cannot have dealt with. */
  async finish() {
    this.#hasReturned = true;
    while (this.#pending.size > 0) await Promise.all(this.#pending);
    const missed = this.#failures.find(({ call, isLate }) => isLate || !call.isObserved);
    if (missed) throw missed.error;
  }
}

module.exports = { Calls };
