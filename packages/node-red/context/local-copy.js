// A copy of the context in a file, with which the flows start if the cluster does not answer in time.
//
// It is saved at shutdown and while values change. A copy with a key that the cluster lacks is saved again once that
// key is stored.

const fs = require('node:fs/promises');
const path = require('node:path');
const v8 = require('node:v8');

const FORMAT = 1;

/** Milliseconds from the first change to the first save. */
const FIRST = 1_000;

/** @type {(bytes: number) => number} Milliseconds to the next: 5 s for a small file, a minute from 30 kB, 10 kB/s at most. */
const pauseAfter = (bytes) => Math.max(5_000, Math.min(2 * bytes, 60_000), bytes / 10);

/**
 * Whether it has a key that the cluster never had. Once that is stored and removed, the cluster looks the same again, and
 * a start from this copy would bring the key back.
 * @type {(snapshot: import('./cache.js').Snapshot) => boolean}
 */
const hasNewKey = ({ stored, unsent }) => unsent.some(([id, bytes]) => bytes && !stored?.has(id));

/**
 * Fills the cache from the file, and saves it there from time to time. Returns the function that saves it a last time.
 * @param {import('./cache.js').Cache} cache
 * @param {string} file
 * @param {(line: string) => void} warn
 * @returns {Promise<() => Promise<void>>}
 */
async function keepLocalCopy(cache, file, warn) {
  let isAhead = false;
  try {
    const { format, ...snapshot } = v8.deserialize(await fs.readFile(file));
    if (format !== FORMAT) throw new Error(`it has the format ${format}`);
    cache.restore(snapshot);
    isAhead = hasNewKey(snapshot);
  } catch (error) {
    if (error.code !== 'ENOENT') warn(`cannot read ${file} (${error.message}): it is made anew from the cluster`);
  }
  let [pause, saving, hasFailed] = [FIRST, Promise.resolve(), false];
  /** @type {NodeJS.Timeout | undefined} */
  let timer;
  const write = async (isStoredOnly = false) => {
    try {
      const snapshot = cache.snapshot();
      if (isStoredOnly) snapshot.unsent = [];
      isAhead = hasNewKey(snapshot);
      const bytes = v8.serialize({ format: FORMAT, ...snapshot });
      pause = pauseAfter(bytes.length);
      await fs.mkdir(path.dirname(file), { recursive: true });
      await fs.writeFile(`${file}.new`, bytes, { mode: 0o600, flush: true });
      await fs.rename(`${file}.new`, file);
      hasFailed = false;
    } catch (error) {
      if (!hasFailed) warn(`cannot write ${file} (${error.code}): check the folder's permissions and free space`);
      hasFailed = true;
    }
  };
  const save = () => {
    clearTimeout(timer);
    timer = undefined;
    saving = saving.then(() => write());
  };
  const saveLater = () => {
    timer ??= setTimeout(save, pause).unref();
  };
  const onFlushed = () => {
    if (!isAhead) return;
    isAhead = false;
    // Without the changes since, or a flow that keeps making keys would cause a save at every flush.
    saving = saving.then(() => write(true));
    saveLater();
  };
  cache.on('change', saveLater).on('stored', saveLater).on('flushed', onFlushed);
  return async () => {
    cache.off('change', saveLater).off('stored', saveLater).off('flushed', onFlushed);
    if (timer || hasFailed) save();
    await saving;
  };
}

module.exports = { keepLocalCopy };
