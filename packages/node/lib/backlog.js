// The calls of a session that wait for their turn. Only a few are with the native part at a time: handing over or
// answering a long backlog at once would block the event loop, and a node whose program hangs gives up the lead.

const { tell } = require('./engine.js');
const { RaftError } = require('./errors.js');

/** Twice what the MQTT client has in flight, so that it need not wait for the event loop. */
const MAX_UNDER_WAY = 512;

/** How much may wait. Further calls fail with `BUSY`. */
const MAX_BYTES = 256 * 1024 * 1024;

/** What a call counts beside its topic and payload. */
const OVERHEAD_BYTES = 256;

/** @typedef {{ kind: string, topic: string, payload?: any, qos?: number, retain?: boolean }} Call */
/** @typedef {{ calls: Call[], done: (error: Error | null) => void, bytes: number, next?: Entry }} Entry */

/** @type {(sum: number, call: Call) => number} */
const addBytes = (sum, { topic, payload }) => sum + OVERHEAD_BYTES + (topic?.length | 0) + (payload?.length | 0);

class Backlog {
  #send;
  /** @type {Entry | undefined} A linked list, since `shift` copies a long array. */
  #first;
  /** @type {Entry | undefined} */
  #last;
  #bytes = 0;
  #underWay = 0;
  /** @type {(() => void)[]} */
  #whenDrained = [];

  /** @param {(call: Call) => Promise<unknown>} send */
  constructor(send) {
    this.#send = send;
  }

  /**
   * Queues calls that have one result: the first error, or null.
   * @type {(calls: Call[], done: Entry['done']) => void}
   */
  add(calls, done) {
    const entry = { calls, done, bytes: calls.reduce(addBytes, 0), next: undefined };
    if (this.#bytes + entry.bytes > MAX_BYTES) {
      const message = `at most ${MAX_BYTES >> 20} MiB of messages may wait for the broker: try again once it has taken some`;
      process.nextTick(done, new RaftError({ code: 'BUSY', message }));
      return;
    }
    this.#bytes += entry.bytes;
    if (this.#last) this.#last.next = entry;
    else this.#first = entry;
    this.#last = entry;
    this.#advance();
  }

  /** Waits until every call has its result. */
  async drained() {
    if (this.#underWay > 0) await new Promise((resolve) => this.#whenDrained.push(resolve));
  }

  #advance() {
    while (this.#first && this.#underWay < MAX_UNDER_WAY) {
      const { calls, done, bytes, next } = this.#first;
      this.#first = next;
      if (!next) this.#last = undefined;
      this.#underWay++;
      const finish = (error) => {
        this.#underWay--;
        this.#bytes -= bytes;
        this.#advance();
        tell(done, error);
      };
      Promise.all(calls.map(this.#send)).then(() => finish(null), finish);
    }
    if (this.#underWay === 0) for (const resolve of this.#whenDrained.splice(0)) resolve();
  }
}

module.exports = { Backlog };
