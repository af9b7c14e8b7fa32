// Stops the leader's work, and lets the consumers' running handlers finish, before a signal ends the process.

const { setImmediate } = require('node:timers/promises');

/** @type {Set<number>} The consumers that are handling a message. */
const running = new Set();

/** @type {Set<() => void>} For each piece of work that is running, the function that tells it to stop. */
const working = new Set();

/** @type {(() => void) | undefined} Set once a signal is waiting. */
let onIdle;

function checkIdle() {
  if (running.size + working.size === 0) onIdle?.();
}

/** Resolves at once, or never if a signal is waiting. */
async function unlessEnding() {
  if (onIdle) await new Promise(() => {});
}

/**
 * Records the start of a handler. Once a signal is waiting this never resolves, which leaves the message to the next leader.
 * @type {(consumer: number) => Promise<void>}
 */
async function handlerStarts(consumer) {
  // Node.js passes on native answers back to back, so a backlog would keep the signal waiting.
  await setImmediate();
  await unlessEnding();
  running.add(consumer);
}

/** @type {(consumer: number) => void} */
function handlerEnded(consumer) {
  if (running.delete(consumer)) checkIdle();
}

/**
 * Runs `work`. A signal meanwhile calls `stop`, and waits for the work to end. Once a signal is waiting this never settles.
 * @type {<T>(stop: () => void, work: () => Promise<T>) => Promise<T>}
 */
async function stoppedBySignals(stop, work) {
  if (onIdle) await unlessEnding();
  working.add(stop);
  try {
    return await work();
  } finally {
    working.delete(stop);
    checkIdle();
  }
}

/**
 * Stops all work, and calls `end` once that has ended and no handler runs. Handlers get `limit` milliseconds. Returns false if
 * an earlier call is still waiting.
 * @type {(end: () => void, limit: number) => boolean}
 */
function afterHandlers(end, limit) {
  if (onIdle) return false;
  onIdle = () => {
    clearTimeout(timer);
    onIdle = undefined;
    end();
  };
  // It also keeps the process alive.
  const timer = setInterval(() => {
    running.clear();
    checkIdle();
  }, limit);
  for (const stop of [...working]) stop();
  checkIdle();
  return true;
}

module.exports = { afterHandlers, handlerEnded, handlerStarts, stoppedBySignals };
