// Knows which work a call comes from, so that a write or publish is tied to the claim of that work.

const { AsyncLocalStorage } = require('node:async_hooks');

/**
 * @typedef {object} Work
 * @property {object} state The node or client whose claim it runs under.
 * @property {number} [tie] The handle of its claim or consumer, until it is told to stop.
 * @property {boolean} [hasReturned] What still runs is a timer or task that it has left behind.
 * @property {() => void} [check] Tells it to stop if its claim is lost.
 */

/** @type {AsyncLocalStorage<Work[]>} The running work, from the innermost on. */
const storage = new AsyncLocalStorage({ defaultValue: [] });

/** The errors of calls that the end of their lead has cut off. */
const cutOff = new WeakSet();

/** @type {<T>(work: Work, run: () => T) => T} */
const runAs = (work, run) => storage.run([work, ...storage.getStore().filter((it) => !it.hasReturned)], run);

/** @type {(state: object) => Work[]} The work of this node or client that the caller is part of. */
const callingWork = (state) => storage.getStore().filter((it) => it.state === state && (it.tie || !it.hasReturned));

/** @param {any} error */
function onUnhandled(error) {
  if (!cutOff.has(error) && process.listenerCount('unhandledRejection') === 1) throw error;
}

/**
 * Keeps the failure of a tied call from ending the process if nothing handles it, as in the callback of a timer. Losing the
 * lead is no failure.
 * @param {Error} error
 */
function forgive(error) {
  cutOff.add(error);
  if (process.listeners('unhandledRejection').includes(onUnhandled)) return;
  process.on('unhandledRejection', onUnhandled);
  setImmediate(() => process.off('unhandledRejection', onUnhandled));
}

module.exports = { callingWork, forgive, runAs };
