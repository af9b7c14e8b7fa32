// Decides which is newer: a `set` of this instance that is not stored yet, or what the cluster has for that key.
//
// What an instance sets before it is active stays local, and is stored when it takes over. The cluster's value wins
// instead in these cases:
//
// - The flow set or removed a key or a path below it, and the cluster's key was set later or removed meanwhile.
// - The flow read the key and then set it, as for a counter or a default, and the cluster's value is not the one that
//   it read. The `set` may come later or in another node, unless a new value arrived in between. A key with more than
//   1,000 unstored paths is treated in the same way.
// - The flow set the key because it started: in On Start, behind an inject node that fires once, or behind the first
//   `false` of a leader or election node. The cluster's value wins if the flows started without it. It also wins if
//   another instance was active last, unless that value was set at a start too.
//
// A standby measures the offset of the active instance's clock. For changes that it missed, it relies on the machines'
// clocks. Setting a key to its current value counts as a later `set` only once a minute.
//
// On Start includes what that code does after an `await` or in a callback. These count as an ordinary `set`: a
// statement that sets the same key again, as in a `setInterval`; On Message code after it has awaited a timer or I/O;
// and a node that gets a message which On Start sent after a timer or I/O.

const { stampOf } = require('./encoding.js');

/**
 * @typedef {object} Edit A `set` of a top-level key, or of a path below it.
 * @property {number} time by this machine's clock
 * @property {(scope: Record<string, unknown>) => unknown} redo does it again, on another stored value
 * @property {boolean} [isDerived] the flow had read the key, so the edit is no newer than what it found there
 * @property {boolean} [isInitial] made because the flows started, as every instance does
 * @property {boolean} [wasActive] made while this instance was the active one
 * @property {boolean} [isRestored] made before Node-RED was restarted
 * @property {number} [knownUntil] it includes or replaces all that this instance had set up to then, before a restart
 * @property {boolean} [isCleanup] a deployment has removed the key's node
 * @property {object} [group] the same for all keys of one `set`
 */
/**
 * @typedef {object} Origin Who has written last.
 * @property {'self' | 'restarted' | 'other'} writer this process, an earlier one of this instance, or another instance
 * @property {number} lag what has to be added to a time of the writer's clock to compare it with this machine's
 */
/**
 * @typedef {object} Stored
 * @property {Buffer | undefined} bytes
 * @property {boolean} isChanged whether this instance knew another value
 * @property {boolean} isFirst whether it knew nothing of the cluster's context
 */

/** @type {(edit: Edit, stored: Stored, origin: Origin) => boolean} */
function prevails(edit, { bytes, isChanged, isFirst }, { writer, lag }) {
  if (writer === 'self') return true;
  const stamp = stampOf(bytes);
  // The last write before a restart may have been stored without an answer. The local copy has that value or a later one.
  if (writer === 'restarted' && edit.knownUntil >= stamp?.time) return true;
  // The flows have started without that value, and may have taken any key that they missed for a first start.
  if (edit.isInitial && isChanged) return false;
  if (writer === 'restarted') return !isChanged || !(edit.isDerived || edit.isRestored);
  // The successor has gone on from the state without it.
  if (edit.wasActive) return false;
  // A standby that starts must not reset what the active instance has worked out.
  if (edit.isInitial && bytes && !stamp?.isInitial) return false;
  if (!isChanged) return true;
  if (edit.isDerived) return false;
  return stamp ? edit.time > stamp.time + lag : isFirst;
}

module.exports = { prevails };
