// Lets one message of all instances pass at a time: one such node takes the lock, and another releases it.

const { randomUUID } = require('node:crypto');
const { milliseconds } = require('../options.js');
const { nameOf, showing } = require('./common.js');
const { Queue, onInputInOrder } = require('./queue.js');

/** @typedef {import('node-raft-over-mqtt').Claim} Claim */

/** How long a message may hold a lock, and how long it waits for one, in milliseconds. */
const HOLD = 60_000;
const WAIT = 60_000;

/** @type {import('./common.js').Setup} */
function acquiring(node, config, cluster) {
  /** @type {Set<Claim>} What this node's messages hold. */
  const held = new Set();
  /** @type {Map<string, Queue>} For each lock, only the first message asks the cluster. */
  const queues = new Map();
  /** @type {Set<AbortController>} */
  const requests = new Set();
  let [waits, isClosed] = [0, false];
  const show = showing(node, cluster, () => {
    if (held.size > 0) return { fill: 'green', shape: 'dot', text: 'held' };
    return waits > 0 ? { fill: 'yellow', shape: 'ring', text: `${waits} waiting` } : {};
  });
  /** The claim, or `null` if others have held the lock for the whole wait of a message that came at `since`. */
  const request = async (name, wait, since) => {
    const left = since + wait - performance.now();
    if (isClosed || (wait > 0 && left <= 0)) return null;
    const ended = new AbortController();
    const timer = wait > 0 && setTimeout(() => ended.abort(), left);
    requests.add(ended);
    try {
      await cluster.started;
      return await cluster.raft[wait > 0 ? 'lock' : 'tryLock'](name, { signal: ended.signal });
    } catch (error) {
      if (ended.signal.aborted) return null;
      throw error;
    } finally {
      clearTimeout(timer);
      requests.delete(ended);
    }
  };
  const take = async (name, wait) => {
    // A message that does not wait finds the lock taken, by the one before it or by somebody else.
    const isLate = wait === 0 && queues.has(name);
    const queue = queues.getOrInsertComputed(name, () => new Queue(([ask]) => [ask()]));
    const since = performance.now();
    waits++;
    show();
    try {
      return await queue.add(() => (isLate ? null : request(name, wait, since)));
    } finally {
      if (queue.isEmpty) queues.delete(name);
      waits--;
      show();
    }
  };
  const acquire = async (message) => {
    const name = nameOf(config.lock, message, 'lock');
    const hold = milliseconds(config, 'hold') || HOLD;
    const claim = await take(name, milliseconds(config, 'wait') ?? WAIT);
    if (!claim) return [null, message];
    const id = randomUUID();
    const timer = setTimeout(() => {
      node.warn(`released the lock ${JSON.stringify(name)}, which a message has held for ${hold / 1_000} s`);
      claim.release().catch(() => {});
    }, hold);
    cluster.locks.set(id, claim);
    held.add(claim);
    show();
    claim.signal.addEventListener('abort', () => {
      clearTimeout(timer);
      cluster.locks.delete(id);
      held.delete(claim);
      show();
    });
    return [Object.assign(message, { token: claim.token, locks: [...(message.locks ?? []), id] }), null];
  };
  node.on('input', async (message, send, done) => {
    try {
      const messages = await acquire(message);
      if (!isClosed) send(messages);
      done();
    } catch (error) {
      done(error);
    }
  });
  node.on('close', (done) => {
    isClosed = true;
    for (const one of requests) one.abort();
    Promise.allSettled([...held].map((claim) => claim.release())).then(() => done());
  });
}

/** @type {import('./common.js').Setup} */
function releasing(node, _config, cluster) {
  showing(node, cluster);
  const release = async (message) => {
    if (!Array.isArray(message.locks) || message.locks.length === 0) {
      throw new Error('the message holds no lock: it has to pass a node that takes one, and keep msg.locks');
    }
    const claim = cluster.locks.get(message.locks.at(-1));
    message.locks = message.locks.slice(0, -1);
    if (!claim?.isHeld) return [null, message];
    // What cannot be released now ends with its lease.
    await claim.release().catch(() => {});
    return [message, null];
  };
  onInputInOrder(node, release);
}

/** @type {import('./common.js').Setup} */
const lock = (node, config, cluster) => (config.action === 'release' ? releasing : acquiring)(node, config, cluster);

module.exports = { lock };
