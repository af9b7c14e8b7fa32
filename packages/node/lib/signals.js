// Signals belong to the program. One that it does not listen for ends it as it would without this package, after the
// work has stopped and the lead was handed over; also if its event loop hangs, which the native part sees to.

const { EventEmitter } = require('node:events');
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

/** @type {(signal: NodeJS.Signals) => number} How many listeners are not of this package. */
const others = (signal) => EventEmitter.prototype.listenerCount.call(process, signal) - globalThis[copies];

/** @type {(signal: NodeJS.Signals) => boolean} */
const isOwned = (signal) => others(signal) > onlookers();

/**
 * Calls `end` if each of the other listeners looks for further listeners while it handles this signal. Such a library ends the
 * process only if it is the last one, so it has left that to this package.
 * @type {(signal: NodeJS.Signals, end: () => void) => void}
 */
function ifAllDefer(signal, end) {
  let missing = others(signal);
  // Node.js itself counts the listeners after each removal.
  const onRemoval = (event) => {
    if (event === signal) missing++;
  };
  process.on('removeListener', onRemoval);
  const methods = ['listenerCount', 'listeners'];
  for (const name of methods) {
    const method = process[name];
    process[name] = (event, ...rest) => {
      if (event === signal) missing--;
      return method.call(process, event, ...rest);
    };
  }
  process.nextTick(() => {
    for (const name of methods) delete process[name];
    process.off('removeListener', onRemoval);
    if (missing <= 0) end();
  });
}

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
    // The native guard stays armed meanwhile, in case the work blocks the event loop.
    if (!isOwned(signal)) return stopWorkAndEnd(signal);
    native.signalHandled(constants.signals[signal]);
    ifAllDefer(signal, () => stopWorkAndEnd(signal));
    // To many programs SIGHUP says to read their settings again.
    if (signal !== 'SIGHUP') endWhenDone();
  };
  const stopWorkAndEnd = (signal) => {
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
