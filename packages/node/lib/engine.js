// One engine for each thread: makes promises of numbered answers, keeps the process alive while a node lives, and
// has nodes hand over the lead when the program ends.

const { constants } = require('node:os');
const { isMainThread } = require('node:worker_threads');
const { RaftError } = require('./errors.js');

/** How often the program shows that it does not hang, in milliseconds. */
const BEAT = 1_000;

const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

/** How many listeners for a signal are of packages that only end with the process: `signal-exit`, old and new. */
const onlookers = () =>
  (globalThis[Symbol.for('signal-exit emitter')]?.count ?? 0) + (process.__signal_exit_emitter__?.count ?? 0);

/** How many copies of this package listen for signals: a program and its libraries may each have one. */
const listeners = Symbol.for('raft-over-mqtt listeners');

let engine;

/** Requests without an answer, by number. */
const waiting = new Map();

/** Nodes that run. It also keeps them from being collected. */
const living = new Set();

/** What is held: it is to end before the process does. */
const claims = new Set();

let beating;
let interval = BEAT;

/** The native engine of this thread. It is made when it is first needed, so that `require` alone starts nothing. */
function native() {
  if (!engine) {
    const { Engine } = require('./native.js').load();
    engine = new Engine(told);
    process.once('exit', () => engine.shutDown());
  }
  return engine;
}

function told({ number, failure, answer }) {
  const asked = waiting.get(number);
  waiting.delete(number);
  keepAlive();
  if (asked?.settle) asked.settle(failure, answer);
  // Given up too late: what it brought is given back.
  else if (answer?.handle) engine.ask({ op: 'release', on: answer.handle });
}

/**
 * Asks the cluster. With `background` the process need not live for the answer.
 */
async function ask(request, { signal, background = false } = {}) {
  signal?.throwIfAborted();
  let number;
  try {
    number = native().ask(request);
  } catch (error) {
    if (error.code === 'NATIVE') throw error;
    throw new RaftError({ code: 'OPTION', message: `${request.op}: ${inWords(error.message)}` });
  }
  let abort;
  try {
    return await new Promise((resolve, reject) => {
      const settle = (failure, answer) => (failure ? reject(new RaftError(failure)) : resolve(answer));
      waiting.set(number, { settle, background });
      keepAlive();
      abort = () => {
        if (engine.cancel(number)) waiting.delete(number);
        else waiting.set(number, { background: true });
        keepAlive();
        reject(signal.reason);
      };
      signal?.addEventListener('abort', abort, { once: true });
    });
  } catch (error) {
    // Made anew here, where the stack shows the caller.
    throw error instanceof RaftError ? new RaftError(error) : error;
  } finally {
    signal?.removeEventListener('abort', abort);
  }
}

/** What the native part calls values, as JavaScript calls them. */
function inWords(message) {
  return message
    .replace('unit value', 'undefined or null')
    .replace('floating point', 'the number')
    .replace('integer', 'the number')
    .replace('sequence', 'an array')
    .replace('map', 'an object');
}

/** The process lives while a node does, or while a call waits. */
function keepAlive() {
  const isNeeded =
    [...living].some((node) => node.keepsAlive) || [...waiting.values()].some((asked) => !asked.background);
  if (!beating && (isNeeded || living.size > 0)) beating = setInterval(() => engine.beat(), interval);
  if (!beating) return;
  if (isNeeded) beating.ref();
  else if (living.size > 0) beating.unref();
  else {
    clearInterval(beating);
    beating = undefined;
  }
}

/** Notes a node that runs. */
function begin(node) {
  living.add(node);
  if (node.stallTimeout) interval = Math.min(interval, node.stallTimeout / 3);
  clearInterval(beating);
  beating = undefined;
  keepAlive();
  if (!isMainThread || living.size > 1) return;
  globalThis[listeners] = (globalThis[listeners] ?? 0) + 1;
  for (const signal of SIGNALS) process.prependListener(signal, onSignal);
}

/** Notes that it no longer does. */
function end(node) {
  if (!living.delete(node)) return;
  keepAlive();
  if (!isMainThread || living.size > 0) return;
  globalThis[listeners]--;
  for (const signal of SIGNALS) process.off(signal, onSignal);
}

/**
 * Hands the lead over before the process ends. A program that listens for the signal itself decides when that is;
 * without one it ends as it would have without us.
 */
async function onSignal(signal) {
  if (process.listenerCount(signal) > globalThis[listeners] + onlookers()) {
    // To many programs this one says to read their settings again.
    if (signal !== 'SIGHUP') await Promise.allSettled([...living].map((node) => node.stop()));
    return;
  }
  for (const claim of [...claims]) claim._end('the program ends');
  // At once, so that the program does nothing more: not even what it would do about a node that has stopped.
  engine.shutDown();
  for (const node of [...living]) {
    end(node);
    tell(() => node.emit('stop'));
  }
  // The first process of a container does not end by a signal.
  if (process.pid === 1) process.exit(128 + constants.signals[signal]);
  process.kill(process.pid, signal);
}

/**
 * Calls what the program gave to be called. What it throws is an uncaught exception, as from any emitter, and does not
 * end the loop that calls it.
 */
function tell(listener, ...args) {
  try {
    listener(...args);
  } catch (error) {
    process.nextTick(() => {
      throw error;
    });
  }
}

module.exports = { ask, begin, claims, end, keepAlive, native, tell };
