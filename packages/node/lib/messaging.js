// Subscriptions, and the loop that passes a consumer's messages to its handler.

const { known } = require('./arguments.js');
const { ask, native } = require('./engine.js');
const { RaftError } = require('./errors.js');

/** @typedef {import('./index.js').Message} Message */
/** @typedef {(message: Message, out: import('./index.js').Output) => unknown} Handler */
/** @typedef {{ delivery: number, token: number, message: Message }} Delivery */

/** The messages that match one filter, as an async iterator. */
class Subscription {
  #handle;
  #ended = new AbortController();
  #messages;

  /** @type {(handle: number, signal?: AbortSignal) => Subscription} */
  constructor(handle, signal) {
    this.#handle = handle;
    this.#messages = this.#receive(AbortSignal.any([this.#ended.signal, ...(signal ? [signal] : [])]));
  }

  /** @param {AbortSignal} signal */
  async *#receive(signal) {
    try {
      for (;;) {
        const messages = await ask({ op: 'receive', on: this.#handle }, { signal });
        if (messages.length === 0) return;
        yield* messages;
      }
    } catch (error) {
      native().close(this.#handle);
      if (!this.#ended.signal.aborted) throw error;
    }
  }

  [Symbol.asyncIterator]() {
    return this;
  }

  next() {
    return this.#messages.next();
  }

  /** @param {unknown} [value] */
  return(value) {
    this.#ended.abort();
    native().close(this.#handle);
    return this.#messages.return(value);
  }

  async unsubscribe() {
    await this.return();
  }

  async [Symbol.asyncDispose ?? Symbol.for('nodejs.asyncDispose')]() {
    await this.return();
  }
}

/**
 * Runs the native consumer `on` to its end.
 * @type {(on: number, handler: Handler, signal?: AbortSignal) => Promise<void>}
 */
async function consume(on, handler, signal) {
  const receive = () => ask({ op: 'receive', on }, { signal });
  let failure;
  try {
    for (let next = receive(), event = await next; event; event = await next) {
      next = receive();
      if (event.delivery === undefined) continue;
      failure = await handle(on, event, handler, next);
      await ask({ op: 'handled', on, delivery: event.delivery, error: failure && String(failure.error) });
    }
  } catch (error) {
    throw failure && error?.code === 'UNEXPECTED' ? failure.error : error;
  } finally {
    await ask({ op: 'release', on });
  }
}

/**
 * Calls the handler, and returns what it throws. If the `next` event comes first, the lead was lost.
 * @type {(on: number, event: Delivery, handler: Handler, next: Promise<unknown>) => Promise<{ error: unknown } | undefined>}
 */
async function handle(on, { delivery, token, message }, handler, next) {
  // The message may have waited for a blocked event loop.
  if (!native().isHeld(on)) return;
  let running = new AbortController();
  next.then(
    () => running?.abort(new RaftError({ code: 'LEASE_ENDED', message: 'the node no longer leads' })),
    (error) => running?.abort(error),
  );
  const publishes = [];
  const publish = async (topic, payload, options) => {
    const { signal, ...given } = known(options, ['qos', 'retain']);
    publishes.push(ask({ ...given, op: 'publish', on, delivery, topic, payload }, { signal }));
    await publishes.at(-1);
  };
  try {
    await handler(message, { publish, token, signal: running.signal });
    // The acknowledgement must also follow publishes that the handler did not await.
    await Promise.allSettled(publishes);
  } catch (error) {
    return { error };
  } finally {
    running = undefined;
  }
}

module.exports = { Subscription, consume };
