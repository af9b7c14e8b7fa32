// Recognizes On Start code that goes on after a timer or I/O. Node-RED does not tell when that code ends, but it names
// the script, so the call stack shows it. What the code repeats, as in a `setInterval`, is no part of the start.

/** Enough frames to reach from the store through Node-RED to the flow's code. */
const FRAMES = 20;

/** How many calls are remembered. Any further one counts as a first one, which keeps the cluster's value. */
const MAX_CALLS = 10_000;

/** The places in On Start code that have led to this call; none if On Message code has called them. */
function placesInOnStart() {
  const { prepareStackTrace, stackTraceLimit } = Error;
  Object.assign(Error, { prepareStackTrace: (_, frames) => frames, stackTraceLimit: FRAMES });
  const frames = /** @type {any} */ (new Error().stack);
  Object.assign(Error, { prepareStackTrace, stackTraceLimit });
  const within = (/** @type {string} */ script) => frames.filter((frame) => frame.getFileName()?.startsWith(script));
  if (within('Function node:').length > 0) return [];
  return within('Function node setup:').map((frame) => `${frame.getFileName()} ${frame.getPosition()}`);
}

/**
 * Returns a function that tells whether a statement of On Start code sets these keys for the first time.
 * @param {any} RED
 * @returns {(keys: string[]) => boolean}
 */
function trackOnStart(RED) {
  const calls = new Set();
  RED.events.on('flows:starting', () => calls.clear());
  return (keys) => {
    const places = placesInOnStart();
    if (places.length === 0) return false;
    const call = JSON.stringify([places, keys]);
    if (calls.has(call)) return false;
    if (calls.size < MAX_CALLS) calls.add(call);
    return true;
  };
}

module.exports = { trackOnStart };
