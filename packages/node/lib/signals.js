// Signals belong to the program. One that it does not listen for ends it as it would without this package, after the
// lead was handed over; also if its event loop hangs, which the native part sees to.

const { constants } = require('node:os');
const { isMainThread } = require('node:worker_threads');
const { afterHandlers } = require('./handlers.js');
const { load } = require('./native.js');

/** @type {NodeJS.Signals[]} */
const SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP'];

/** How many listeners for a signal are of packages that only end with the process: `signal-exit`, old and new. */
const onlookers = () =>
  (globalThis[Symbol.for('signal-exit emitter')]?.count ?? 0) + (process.__signal_exit_emitter__?.count ?? 0);

/** How many copies of this package listen for signals: a program and its libraries may each have one. */
const copies = Symbol.for('raft-over-mqtt listeners');

/** @type {(signal: NodeJS.Signals) => boolean} */
const isOwned = (signal) => process.listenerCount(signal) > globalThis[copies] + onlookers();

let isListening = false;

/**
 * Listens from the first call on, and for good: the native guard of a signal would end with its last listener.
 * @param {{ endNow: () => void, endWhenDone: () => void }} ways
 */
function onSignals({ endNow, endWhenDone }) {
  if (isListening || !isMainThread) return;
  isListening = true;
  const native = load();
  const onSignal = (signal) => {
    if (isOwned(signal)) {
      native.signalHandled(constants.signals[signal]);
      // To many programs SIGHUP says to read their settings again.
      return signal === 'SIGHUP' ? undefined : endWhenDone();
    }
    // The native guard stays armed meanwhile, in case a handler blocks the event loop.
    const isFirst = afterHandlers(() => endBy(signal), native.finishTimeout());
    if (!isFirst && signal === 'SIGINT') endBy(signal);
  };
  const endBy = (signal) => {
    native.signalHandled(constants.signals[signal]);
    endNow();
    globalThis[copies]--;
    for (const one of SIGNALS) process.off(one, onSignal);
    // The first process of a container does not end by a signal, and Windows cannot send one.
    if (process.pid === 1 || process.platform === 'win32') process.exit(128 + constants.signals[signal]);
    process.kill(process.pid, signal);
  };
  const noteOwners = () => {
    for (const signal of SIGNALS) native.setSignalOwned(constants.signals[signal], isOwned(signal));
  };
  globalThis[copies] = (globalThis[copies] ?? 0) + 1;
  for (const signal of SIGNALS) {
    process.prependListener(signal, onSignal);
    native.guardSignal(constants.signals[signal]);
  }
  noteOwners();
  process.on('newListener', (event) => {
    if (!SIGNALS.includes(event)) return;
    // It is not counted yet.
    native.setSignalOwned(constants.signals[event], true);
    process.nextTick(noteOwners);
  });
  process.on('removeListener', (event) => SIGNALS.includes(event) && noteOwners());
}

module.exports = { onSignals };
