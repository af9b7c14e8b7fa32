// Subscriptions, and the loop that passes a consumer's messages to its handler.

const { known } = require('./arguments.js');
const { Calls } = require('./calls.js');
const { ask, native } = require('./engine.js');
const { NotNow, RaftError, describe, isAbort, wrong } = require('./errors.js');
const { handlerEnded, handlerStarts } = require('./handlers.js');
const { runAs } = require('./work.js');

/** @typedef {import('./index.js').Message} Message */
/** @typedef {(messages: Message[], out: import('./index.js').Output) => unknown} Handler */
/** @typedef {import('./state.js').State} State */
/** @typedef {{ error: unknown, cancelled: boolean }} Failure */
/** @typedef {{ delivery: number, token: number, messages: Message[] }} Delivery */
/** @typedef {import('./index.js').ConsumeOptions} ConsumeOptions */

const PUBLISH_OPTIONS = [
  'qos',
  'retain',
  'responseTopic',
  'correlationData',
  'contentType',
  'expiry',
  'userProperties',
];

const CONSUME_OPTIONS = [
  'exactlyOnce',
  'timeout',
  'deadLetter',
  'attempts',
  'retained',
  'retainAsPublished',
  'standbysListen',
  'availability',
];

/**
 * Returns the arguments of `publish` for a reply.
 * @type {(request: Message, payload: unknown, options?: object) => [string, unknown, object]}
 */
function replyTo(request, payload, options) {
  if (!request?.responseTopic) throw wrong('the message has no response topic, which needs MQTT 5 at both ends');
  return [request.responseTopic, payload, { correlationData: request.correlationData, ...options }];
}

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

  async [Symbol.asyncDispose]() {
    await this.return();
  }
}

/**
 * Runs a native consumer to its end.
 * @type {(node: State, name: string, filters: string | string[], handler: Handler, options: ConsumeOptions) => Promise<void>}
 */
async function consume(node, name, filters, handler, { signal, ...options }) {
  const { handle: on } = await node._ask({ op: 'consume', name, filters: [filters].flat(), options }, { signal });
  const receive = () => ask({ op: 'receive', on }, { signal });
  let failure;
  try {
    for (let next = receive(), event = await next; event; event = await next) {
      handlerEnded(on);
      next = receive();
      if (event.delivery === undefined) continue;
      // It may be rejected before anything awaits it.
      next.catch(() => {});
      await handlerStarts(on);
      signal?.throwIfAborted();
      const handling = handle(node, on, event, handler, next);
      // A promise cannot be cancelled, so one that has timed out is left behind.
      failure = await (options.timeout ? Promise.race([handling, next.then(() => undefined)]) : handling);
      // The caller's cancellation is not a failure of the handler.
      if (failure?.cancelled) signal?.throwIfAborted();
      const error = failure && describe(failure.error);
      const [cancelled, notNow] = [failure?.cancelled ?? false, failure?.error instanceof NotNow];
      await ask({ op: 'handled', on, delivery: event.delivery, error, cancelled, notNow });
      // A signal also waits until a failure has been reported.
      if (!failure || notNow || options.deadLetter) handlerEnded(on);
    }
  } catch (error) {
    throw failure && error?.code === 'UNEXPECTED' ? failure.error : error;
  } finally {
    await ask({ op: 'release', on });
    handlerEnded(on);
  }
}

/**
 * Calls the handler, and returns what it throws. If the `next` event comes first, the call was cancelled.
 * @type {(node: State, on: number, event: Delivery, handler: Handler, next: Promise<unknown>) => Promise<Failure | undefined>}
 */
async function handle(node, on, { delivery, token, messages }, handler, next) {
  // The message may have waited for a blocked event loop.
  if (!native().isHeld(on)) return;
  let running = new AbortController();
  next.then(
    () =>
      running?.abort(
        new RaftError({ code: 'LEASE_ENDED', message: 'the node no longer leads, or the handler has timed out' }),
      ),
    (error) => running?.abort(error),
  );
  /** @type {import('./work.js').Work} */
  const context = { state: node, tie: on, hasReturned: false };
  const untie = () => {
    context.tie = undefined;
  };
  running.signal.addEventListener('abort', untie);
  const calls = new Calls();
  const publish = async (topic, payload, options) => {
    const { signal, ...given } = known(options, PUBLISH_OPTIONS);
    await ask({ ...given, op: 'publish', on, delivery, topic, payload }, { signal });
  };
  const reply = async (...args) => publish(...replyTo(...args));
  try {
    const out = {
      publish: (...args) => calls.track(publish(...args)),
      reply: (...args) => calls.track(reply(...args)),
      get kv() {
        return node._fenced({ on, delivery }, calls.track);
      },
      token,
      signal: running.signal,
    };
    await runAs(context, () => handler(messages, out));
    await calls.finish();
  } catch (error) {
    return { error, cancelled: isAbort(error, running.signal) };
  } finally {
    running = undefined;
    context.hasReturned = true;
    untie();
  }
}

module.exports = { CONSUME_OPTIONS, PUBLISH_OPTIONS, Subscription, consume, replyTo };
