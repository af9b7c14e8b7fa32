// Which keys the flows have read, since a `set` that follows may be computed from that value.

/** Of how many keys the reads are remembered. The key that was read longest ago is forgotten. */
const MAX_KEYS = 10_000;

class Reads {
  /** @type {Set<string>} What the code that runs now has read. */
  #current = new Set();
  /** @type {Map<string, number>} How many reads no `set` has followed yet: several messages can be under way. */
  #open = new Map();

  /** @param {string} id @param {boolean} isLasting whether it counts after the code that runs now */
  note(id, isLasting) {
    if (this.#current.has(id)) return;
    // After all promises that are ready, and before the next message.
    if (this.#current.size === 0) queueMicrotask(() => process.nextTick(() => this.#current.clear()));
    this.#current.add(id);
    const count = this.#open.get(id) ?? 0;
    this.forget(id);
    if (isLasting) this.#open.set(id, count + 1);
    if (this.#open.size > MAX_KEYS) this.forget(this.#open.keys().next().value);
  }

  /** Pairs a `set` with a read, and tells when that was. @param {string} id @returns {'now' | 'earlier' | undefined} */
  take(id) {
    const count = this.#open.get(id) ?? 0;
    if (count > 1) this.#open.set(id, count - 1);
    else this.forget(id);
    if (this.#current.has(id)) return 'now';
    return count > 0 ? 'earlier' : undefined;
  }

  /** @param {string} id */
  forget(id) {
    this.#open.delete(id);
  }
}

module.exports = { Reads };
