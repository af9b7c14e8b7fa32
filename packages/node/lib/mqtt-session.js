// The session for a program's own messages. It is `mqttClient.client`, which in 1.2.1 is a client of MQTT.js, and has
// the members of that which programs commonly use. It connects when it is first used.

const { EventEmitter } = require('node:events');
const { Backlog } = require('./backlog.js');
const { ask, tell } = require('./engine.js');
const { RaftError } = require('./errors.js');

/** @typedef {(error: Error | null, ...results: any[]) => void} Callback */
/** @typedef {{ qos?: number, retain?: boolean, nosuffix?: boolean }} Options */
/** @typedef {string | string[] | Record<string, { qos?: number }>} Filters */
/** @typedef {{ topic: string, payload: Buffer, retained: boolean, packetId: number | null }} Message */

class MQTTSession extends EventEmitter {
  /** @type {() => object} */
  #settings;
  /** @type {Promise<number> | undefined} */
  #handle;
  /** @type {Promise<void> | undefined} */
  #ending;
  #backlog = new Backlog(async (call) => ask({ op: 'call', on: await this.#open(), call }));
  #isConnected = false;
  #isEnded = false;
  /** @type {string | undefined} What was reported last since there was a connection. */
  #reported;

  /** @param {() => object} settings */
  constructor(settings) {
    super();
    this.#settings = settings;
    this.setMaxListeners(0).on('newListener', () => this.#connect());
  }

  get connected() {
    this.#connect();
    return this.#isConnected;
  }

  /** @type {(topic: string, message: unknown, options?: Options | Callback, callback?: Callback) => this} */
  publish(topic, message, options, callback) {
    const [{ qos, retain }, done] = optionsAndCallback(options, callback);
    const call = {
      kind: 'publish',
      topic,
      payload: payloadOf(message),
      qos: Number(qos ?? 0),
      retain: Boolean(retain),
    };
    return this.#call([call], done);
  }

  /** @type {(filters: Filters, options?: Options | Callback, callback?: Callback) => this} */
  subscribe(filters, options, callback) {
    const [given, done] = optionsAndCallback(options, callback);
    const wanted = subscriptionsOf(filters, given);
    const calls = wanted.map((one) => ({ kind: 'subscribe', ...one }));
    return this.#call(calls, done && ((error) => done(error, error ? undefined : wanted)));
  }

  /** @type {(filters: string | string[], options?: Options | Callback, callback?: Callback) => this} */
  unsubscribe(filters, options, callback) {
    const calls = [filters].flat().map((topic) => ({ kind: 'unsubscribe', topic }));
    return this.#call(calls, optionsAndCallback(options, callback)[1]);
  }

  /**
   * `end([force], [options], [callback])`. Without `force` it first waits for all calls before it.
   * @param {unknown[]} given
   */
  end(...given) {
    const done = given.find((one) => typeof one === 'function');
    const turn = given[0] === true ? Promise.resolve() : this.#backlog.drained();
    this.#isEnded = true;
    turn.then(async () => {
      this.#ending ??= this.#end();
      await this.#ending;
      if (done) tell(done);
    });
    return this;
  }

  get disconnecting() {
    return this.#isEnded;
  }

  async #end() {
    // A session that could not be opened has nothing to end.
    await this.#handle?.then((on) => ask({ op: 'stop', on })).catch(() => {});
    if (this.#isConnected) {
      this.#isConnected = false;
      this.#tell('close');
    }
    this.#tell('end');
  }

  /** @type {(calls: import('./backlog.js').Call[], done?: Callback) => this} */
  #call(calls, done = (error) => error && this.#report(error)) {
    if (this.#isEnded) process.nextTick(done, ended());
    else this.#backlog.add(calls, done);
    return this;
  }

  async #connect() {
    try {
      if (!this.#handle && !this.#isEnded) await this.#open();
    } catch (error) {
      this.#report(error);
    }
  }

  /** Every call waits for the same promise, which keeps them in order. */
  #open() {
    if (this.#ending) throw ended();
    this.#handle ??= ask({ op: 'session', options: this.#settings() }).then(
      ({ handle }) => {
        this.#listen(handle).catch((error) => this.#ending || this.#report(error));
        return handle;
      },
      (error) => {
        // The next call tries again: a file may be there by then.
        this.#handle = undefined;
        throw error;
      },
    );
    return this.#handle;
  }

  /** @param {number} on */
  async #listen(on) {
    for (;;) {
      for (const told of await ask({ op: 'message', on })) {
        if (this.#ending) return;
        if (told.event === 'message') this.#tell('message', told.topic, told.payload, packetOf(told));
        else if (told.event === 'connected') this.#onConnected();
        else this.#onDisconnected(told.reason);
      }
    }
  }

  #onConnected() {
    this.#isConnected = true;
    this.#reported = undefined;
    this.#tell('connect', { cmd: 'connack', sessionPresent: false, returnCode: 0 });
  }

  /** @param {string} reason */
  #onDisconnected(reason) {
    const wasConnected = this.#isConnected;
    this.#isConnected = false;
    if (wasConnected) this.#tell('offline');
    else this.#report(new RaftError({ code: 'BROKER', message: reason }));
    this.#tell('close');
    this.#tell('reconnect');
  }

  /** @param {Error} error */
  #report(error) {
    if (this.listenerCount('error') > 0) this.#tell('error', error);
    else if (error.message !== this.#reported) console.error('MQTT error:', error.message);
    this.#reported = error.message;
  }

  /**
   * As `emit`, but a listener that throws does not keep the event from the others.
   * @type {(event: string, ...values: unknown[]) => void}
   */
  #tell(event, ...values) {
    for (const listener of this.rawListeners(event)) tell(() => listener.apply(this, values));
  }
}

const ended = () => new RaftError({ code: 'CLOSED', message: 'the client was ended: call connect() again' });

/** @type {(options?: Options | Callback | null, callback?: Callback | null) => [Options, Callback | undefined]} */
function optionsAndCallback(options, callback) {
  return typeof options === 'function' ? [{}, options] : [options ?? {}, callback || undefined];
}

/** @type {(filters: Filters, options: Options) => { topic: string, qos: number }[]} */
function subscriptionsOf(filters, options) {
  const isTable = typeof filters === 'object' && filters !== null && !Array.isArray(filters);
  const entries = isTable ? Object.entries(filters) : [filters].flat().map((topic) => [topic, options]);
  return entries.map(([topic, own]) => ({ topic, qos: Number((own || options).qos ?? 0) }));
}

/**
 * As in MQTT.js, whatever is falsy is an empty message. Bytes are copied, since the program may reuse them.
 * @param {unknown} message
 */
function payloadOf(message) {
  const view = message instanceof ArrayBuffer ? new Uint8Array(message) : message;
  if (!ArrayBuffer.isView(view)) return message || '';
  return Buffer.from(new Uint8Array(view.buffer, view.byteOffset, view.byteLength));
}

/**
 * The packet as MQTT.js shows it for MQTT 3.1.1. A broker sends no duplicates in a clean session.
 * @param {Message} message
 */
function packetOf({ topic, payload, retained, packetId }) {
  const qos = packetId ? 1 : 0;
  const length = 2 + Buffer.byteLength(topic) + 2 * qos + payload.length;
  return {
    cmd: 'publish',
    retain: retained,
    qos,
    dup: false,
    length,
    topic,
    payload,
    ...(qos && { messageId: packetId }),
  };
}

module.exports = { MQTTSession, optionsAndCallback, subscriptionsOf };
