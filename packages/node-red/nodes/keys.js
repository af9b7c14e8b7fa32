// The nodes that read and set keys. Writes take effect in the order of their messages, also those of different nodes.

const { setTimeout: sleep } = require('node:timers/promises');
const { decode, encode } = require('../values.js');
const { nameOf, showing } = require('./common.js');
const { Queue, onInputInOrder } = require('./queue.js');

/** @typedef {{ key: string, value: string | Uint8Array | null }} Write */

/** The requests and the bytes of one batch, within the limits of a transaction. */
const REQUESTS = 128;
const BYTES = 64 * 1024;

/** How long a member that is closed waits for its last writes, in milliseconds. */
const DRAIN = 3_000;

/** Failures after which nothing of a transaction is done, and for which one of its writes may be to blame. */
const REFUSALS = new Set(['OPTION', 'TOO_LARGE', 'FULL', 'REFUSED']);

/** @type {(writes: Write[]) => Write[]} The first ones that can share a transaction. */
function sharing(writes) {
  let bytes = 0;
  const end = writes.findIndex(({ key, value }) => {
    bytes += Buffer.byteLength(key) + Buffer.byteLength(value ?? '');
    // A plain write is refused for the cluster's own keys, and a transaction is not.
    return bytes > BYTES || key.startsWith('_/');
  });
  return end < 0 ? writes : writes.slice(0, end || 1);
}

/** The reads and writes of one member. Those that have waited together are sent together. */
class Keys {
  #raft;
  #started;
  reads = new Queue((keys) => this.#read(keys), REQUESTS);
  writes = new Queue((writes) => this.#write(sharing(writes)), REQUESTS);

  /** @param {import('node-raft-over-mqtt').RaftNode} raft @param {() => Promise<unknown>} started */
  constructor(raft, started) {
    this.#raft = raft;
    this.#started = started;
  }

  async drain() {
    await Promise.race([this.writes.drained, sleep(DRAIN, undefined, { ref: false })]);
  }

  /** Each key once, so that no message gets an older value than the one before it. @param {string[]} keys */
  #read(keys) {
    const values = new Map([...new Set(keys)].map((key) => [key, this.#started().then(() => this.#raft.get(key))]));
    return keys.map((key) => values.get(key).then((value) => value && Buffer.from(value)));
  }

  /** @param {Write[]} writes */
  #write(writes) {
    if (writes.length === 1) return [this.#writeOne(writes[0])];
    const actions = writes.map(({ key, value }) => (value === null ? { delete: key } : { put: key, value }));
    const together = this.#started().then(() => this.#raft.txn({ then: actions }));
    let last;
    return writes.map((write) => {
      const before = last;
      last = together.catch(async (error) => {
        if (!REFUSALS.has(error.code)) throw error;
        await before?.catch((failure) => {
          if (!REFUSALS.has(failure.code)) throw failure;
        });
        await this.#writeOne(write);
      });
      return last;
    });
  }

  /** @param {Write} write */
  async #writeOne({ key, value }) {
    await this.#started();
    await (value === null ? this.#raft.delete(key) : this.#raft.put(key, value));
  }
}

/** @type {import('./common.js').Setup} */
function get(node, config, cluster) {
  showing(node, cluster);
  onInputInOrder(node, async (message) => {
    const key = nameOf(config.key, message, 'key');
    const payload = decode(await cluster.keys.reads.add(key), config.values === 'text');
    return { ...message, topic: key, payload };
  });
}

/** @type {import('./common.js').Setup} */
function put(node, config, cluster) {
  showing(node, cluster);
  onInputInOrder(node, async (message) => {
    const key = nameOf(config.key, message, 'key');
    // A copy, since the sender of a buffer may change it while it waits.
    const value = message.payload === null ? null : Buffer.from(encode(message.payload, config.values === 'text'));
    await cluster.keys.writes.add({ key, value });
    return message;
  });
}

module.exports = { Keys, get, put };
