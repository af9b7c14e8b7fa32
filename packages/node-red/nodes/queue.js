// Keeps messages in order. The cluster may carry out concurrent requests in any order, and refuses too many of them.

const { OF_CLUSTER } = require('./common.js');

/** @typedef {{ request: any, resolve: (result: any) => void, reject: (error: Error) => void, next?: Entry }} Entry */

/** @type {(error: any) => boolean} Whether any other request would have failed as well. */
const isOutage = (error) => OF_CLUSTER.has(error?.code) || error?.code === 'UNKNOWN';

/** Requests that are carried out one batch after the other. A linked list, so each costs the same in a long queue. */
class Queue {
  /** @type {Entry | undefined} */
  #first;
  /** @type {Entry | undefined} */
  #last;
  #carryOut;
  #batch;
  /** Settled once the queue is empty. */
  drained = Promise.resolve();

  /**
   * @param {(requests: any[]) => unknown[]} carryOut begins with one or more of the first requests, and returns a
   * promise for each of those
   * @param {number} batch how many it is offered at most
   */
  constructor(carryOut, batch = 1) {
    this.#carryOut = carryOut;
    this.#batch = batch;
  }

  get isEmpty() {
    return !this.#first;
  }

  /** @param {unknown} request @returns {Promise<any>} */
  add(request) {
    return new Promise((resolve, reject) => {
      const before = this.#last;
      this.#last = { request, resolve, reject };
      if (before) before.next = this.#last;
      else {
        this.#first = this.#last;
        this.drained = this.#run();
      }
    });
  }

  async #run() {
    while (this.#first) {
      const [requests, last] = [[], this.#last];
      for (let at = this.#first; at && requests.length < this.#batch; at = at.next) requests.push(at.request);
      const results = await Promise.allSettled(this.#carryOut(requests));
      let entry;
      for (const { status, value, reason } of results) {
        entry = this.#shift();
        if (status === 'fulfilled') entry.resolve(value);
        else entry.reject(reason);
      }
      // Those behind have waited just as long. With a timeout for each, the queue would grow throughout an outage.
      const { reason } = results.at(-1);
      while (isOutage(reason) && entry !== last) {
        entry = this.#shift();
        entry.reject(reason);
      }
    }
  }

  #shift() {
    const entry = this.#first;
    this.#first = entry.next;
    if (!this.#first) this.#last = undefined;
    return entry;
  }
}

/**
 * Calls `act` for each message at once, and sends the results in the order of the messages. Failures go to catch nodes.
 * @param {import('./common.js').Node} node
 * @param {(message: any) => Promise<unknown>} act
 */
function onInputInOrder(node, act) {
  let last = Promise.resolve();
  node.on('input', (message, send, done) => {
    const result = act(message);
    last = Promise.allSettled([last, result])
      .then(() => result)
      .then(send)
      .then(() => done(), done);
  });
}

module.exports = { Queue, onInputInOrder };
