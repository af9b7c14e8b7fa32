// Lets the consumers' running handlers finish before a signal ends the process.

const { setImmediate } = require('node:timers/promises');

/** @type {Set<number>} The consumers that are handling a message. */
const running = new Set();

/** @type {(() => void) | undefined} Set once a signal is waiting. */
let onIdle;

/**
 * Records the start of a handler. Once a signal is waiting this never resolves, which leaves the message to the next leader.
 * @type {(consumer: number) => Promise<void>}
 */
async function handlerStarts(consumer) {
  // Node.js passes on native answers back to back, so a backlog would keep the signal waiting.
  await setImmediate();
  if (onIdle) await new Promise(() => {});
  running.add(consumer);
}

/** @type {(consumer: number) => void} */
function handlerEnded(consumer) {
  if (running.delete(consumer) && running.size === 0) onIdle?.();
}

/**
 * Calls `end` once no handler runs, or after `limit` milliseconds. Returns false if an earlier call is still waiting.
 * @type {(end: () => void, limit: number) => boolean}
 */
function afterHandlers(end, limit) {
  if (onIdle) return false;
  onIdle = () => {
    clearTimeout(timer);
    running.clear();
    onIdle = undefined;
    end();
  };
  const timer = setTimeout(onIdle, limit);
  if (running.size === 0) onIdle();
  return true;
}

module.exports = { afterHandlers, handlerEnded, handlerStarts };
