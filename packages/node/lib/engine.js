// One engine for each thread: makes promises of numbered answers, keeps the process alive while a node lives, and
// has nodes hand over the lead when the program ends.

const { checkData } = require('./arguments.js');
const { RaftError } = require('./errors.js');
const { onSignals } = require('./signals.js');

/** How often the program shows that it does not hang, in milliseconds. */
const BEAT = 1_000;

/** Requests that may wait for ever. */
const ENDLESS = new Set(['lead', 'campaign', 'lost', 'changes', 'message', 'receive']);

let engine;

/** Requests without an answer, by number. */
const waiting = new Map();

/** Nodes and clients that run. It also keeps them from being collected. */
const living = new Set();

/** How many are still starting. */
let starting = 0;

/** What is held: it is to end before the process does. */
const claims = new Set();

/** The program was told to end, and has a listener for that. */
let isEnding = false;

let beating;
let interval = BEAT;

/** The native engine of this thread. It is made when it is first needed, so that `require` alone starts nothing. */
function native() {
  if (!engine) {
    const { Engine } = require('./native.js').load();
    engine = new Engine(told);
    process.once('exit', onExit);
  }
  return engine;
}

/** @param {number} code From 128 on it stands for a signal, which is no failure of the program. */
function onExit(code) {
  if (code !== 0 && code < 128) for (const holder of [...claims, ...living]) holder._crashed?.();
  for (const claim of [...claims]) claim._end('the program ends');
  engine.shutDown();
}

function told({ number, failure, answer }) {
  const asked = waiting.get(number);
  if (answer?.stillWaiting) return asked?.warn?.(answer.stillWaiting);
  waiting.delete(number);
  keepAlive();
  if (asked?.settle) asked.settle(failure, answer);
  // Given up too late: what it brought is given back.
  else if (answer?.handle) engine.ask({ op: 'release', on: answer.handle });
}

/**
 * Asks the cluster. With `background` the process need not live for the answer. `warn` learns why it takes so long.
 */
async function ask(request, { signal, background = false, warn } = {}) {
  signal?.throwIfAborted();
  let number;
  try {
    checkData(request, request.op);
    number = native().ask(request);
  } catch (error) {
    if (error.code === 'NATIVE') throw error;
    throw new RaftError({ code: 'OPTION', message: `${request.op}: ${inWords(error.message)}` });
  }
  const { promise, resolve, reject } = Promise.withResolvers();
  const settle = (failure, answer) => (failure ? reject(new RaftError(failure)) : resolve(answer));
  const abort = () => {
    if (engine.cancel(number)) waiting.delete(number);
    else waiting.set(number, { background: true });
    keepAlive();
    reject(signal.reason);
  };
  waiting.set(number, { settle, warn, background, isEndless: ENDLESS.has(request.op) });
  keepAlive();
  signal?.addEventListener('abort', abort, { once: true });
  try {
    return await promise;
  } catch (error) {
    // Made anew here, where the stack shows the caller.
    throw error instanceof RaftError && error !== signal?.reason ? new RaftError(error) : error;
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
    .replace(/\b(a )?sequence\b/, 'an array')
    .replace(/\b(a )?map\b/, 'an object');
}

/** The process lives while a node does, or while a call waits. Once it is to end, only while an answer is due. */
function keepAlive() {
  const waits = ({ background, isEndless }) => !background && !(isEnding && isEndless);
  const isNeeded = (!isEnding && living.values().some((node) => node.keepsAlive)) || waiting.values().some(waits);
  if (!beating && (isNeeded || living.size > 0)) beating = setInterval(() => native().beat(), interval);
  if (!beating) return;
  if (isNeeded) beating.ref();
  else if (living.size > 0) beating.unref();
  else {
    clearInterval(beating);
    beating = undefined;
  }
}

/** Starts a node or a client. Process 1 would ignore a signal that comes meanwhile, so this listens first. */
async function start(request, options) {
  onSignals({ endNow, endWhenDone });
  starting++;
  try {
    return await ask(request, options);
  } finally {
    starting--;
  }
}

/** Notes a node or a client that runs. */
function begin(node) {
  living.add(node);
  if (node.stallTimeout) interval = Math.min(interval, node.stallTimeout / 3);
  clearInterval(beating);
  beating = undefined;
  keepAlive();
  onSignals({ endNow, endWhenDone });
}

/** Notes that it no longer does. */
function end(node) {
  if (living.delete(node)) keepAlive();
}

/** Hands over the lead and all that is held, for a process that ends in a moment. */
function endNow() {
  for (const claim of [...claims]) claim._end('the program ends');
  // At once, so that the program does nothing more: not even what it would do about a node that has stopped.
  engine?.shutDown();
  for (const node of [...living]) {
    end(node);
    tell(() => node.emit('stop'));
  }
}

/** Lets the process end once the program has finished its own work. Until then its nodes and clients go on. */
function endWhenDone() {
  if (isEnding || living.size + starting === 0) return;
  isEnding = true;
  keepAlive();
  // A module that awaits `tryLead` would end with the exit code 13. Other listeners get their turn first.
  process.once('beforeExit', () => {
    process.once('beforeExit', () => process.exit());
    setImmediate(() => {});
  });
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

module.exports = { ask, begin, claims, end, keepAlive, native, start, tell };
