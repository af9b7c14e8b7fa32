// Cuts a large value into parts, so that a small change of it changes few of them. A value is its parts in the order of
// their names. The names are numbers with room between them, so that parts can be added anywhere.
//
// When a value above 2 KiB changes, only the parts that differ are sent. That is 6 to 8 kB when an array of 220 kB
// grows or slides by one element (test/records.test.js).

/** @typedef {[name: string, bytes: Buffer]} Part */

const DIGITS = 11;
const STEP = 2 ** 32;
const END = 2 ** 53;

/** How many bytes ahead a part is looked for, and how many may be missing. More would not fit a transaction. */
const AHEAD = 64 * 1024;
const MISSING = 120;

/** @type {(bytes: Buffer) => number} Balances the bytes of a changed part against the number of keys. */
const partSize = ({ length }) => Math.ceil(8 * Math.sqrt(length));

/**
 * Parts with names between those of their neighbours; `undefined` if there are not enough such names.
 * @type {(bytes: Buffer, size: number, before?: string, after?: string) => Part[] | undefined}
 */
function between(bytes, size, before, after) {
  const count = Math.ceil(bytes.length / size);
  const [low, high] = [before ? Number.parseInt(before, 36) : 0, after ? Number.parseInt(after, 36) : END];
  const step = Math.min(STEP, Math.floor((high - low) / (count + 1)));
  if (step === 0) return undefined;
  const first = before ? low + step : (after ? high : END / 2) - count * step;
  const offset = (/** @type {number} */ at) => Math.floor((at * bytes.length) / count);
  return Array.from({ length: count }, (_, at) => [
    (first + at * step).toString(36).padStart(DIGITS, '0'),
    bytes.subarray(offset(at), offset(at + 1)),
  ]);
}

/** @type {(bytes: Buffer) => Part[]} */
const cut = (bytes) => between(bytes, partSize(bytes));

/**
 * The parts of a new value, among them all `old` ones that it still contains; `undefined` if it is better cut anew.
 * @type {(old: Part[], bytes: Buffer) => Part[] | undefined}
 */
function recut(old, bytes) {
  const size = partSize(bytes);
  if (old.some(([name]) => name.length !== DIGITS) || old.length > (8 * bytes.length) / size) return undefined;
  /** @type {Part[]} */
  const parts = [];
  let [at, missing] = [0, 0];
  const fill = (/** @type {number} */ end, /** @type {string | undefined} */ next) => {
    const added = between(bytes.subarray(at, end), size, parts.at(-1)?.[0], next);
    parts.push(...(added ?? []));
    return added;
  };
  for (const [name, part] of old) {
    // A scrap would be found by chance. It joins the changed part before it.
    const ahead = part.length < size / 8 ? 0 : AHEAD;
    const found = bytes.subarray(0, at + ahead + part.length).indexOf(part, at);
    if (found < 0 && ++missing > MISSING) return undefined;
    if (found < 0) continue;
    if (!fill(found, name)) return undefined;
    at = found + part.length;
    parts.push([name, bytes.subarray(found, at)]);
  }
  return fill(bytes.length, undefined) && parts;
}

module.exports = { cut, recut };
