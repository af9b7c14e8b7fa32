// A claim can be lost while the event loop hangs. The news then waits behind the timers that have become due, so the
// work would go on for a step. What is here asks the native part instead of waiting for the news.

const { setImmediate } = require('node:timers');
const { claims } = require('./engine.js');

/** The least time between two checks of all claims, in milliseconds. */
const INTERVAL = 50;

let checkedAt = 0;
let isScheduled = false;

/** Checks the claims between I/O callbacks and timers. An immediate without a reference does not wake an idle loop. */
function checkBeforeTimers() {
  if (isScheduled || claims.size === 0) return;
  isScheduled = true;
  setImmediate(() => {
    isScheduled = false;
    checkBeforeTimers();
    if (performance.now() - checkedAt < INTERVAL) return;
    checkedAt = performance.now();
    for (const claim of claims) claim._check();
  }).unref();
}

/**
 * Makes `aborted` and `throwIfAborted()` of a signal call `check` first, which may abort it.
 * @param {AbortSignal} signal
 * @param {() => void} check
 * @returns {AbortSignal}
 */
function checkedOnRead(signal, check) {
  const get = () => {
    check();
    return Reflect.get(AbortSignal.prototype, 'aborted', signal);
  };
  const value = () => {
    if (get()) throw signal.reason;
  };
  return Object.defineProperties(signal, { aborted: { get }, throwIfAborted: { value } });
}

module.exports = { checkBeforeTimers, checkedOnRead };
