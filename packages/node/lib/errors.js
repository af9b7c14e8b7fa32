const { inspect } = require('node:util');

/** What went wrong; `code` says what one can do about it. */
class RaftError extends Error {
  constructor({ code, message, oldest, missing, locked }) {
    super(message);
    this.code = code;
    if (oldest != null) this.oldest = oldest;
    if (missing?.length) this.missing = missing;
    if (locked) this.locked = true;
  }

  get name() {
    return 'RaftError';
  }
}

/**
 * The error for an option or an argument that cannot be used.
 * @param {string} message
 */
const wrong = (message) => new RaftError({ code: 'OPTION', message });

/**
 * Whether work has thrown only because its signal was aborted.
 * @type {(error: any, signal: AbortSignal) => boolean}
 */
const isAbort = (error, signal) => signal.aborted && (error === signal.reason || error?.name === 'AbortError');

/**
 * Describes anything that was thrown, for the log.
 * @type {(error: unknown) => string}
 */
const describe = (error) => (error instanceof Error ? String(error) : inspect(error));

module.exports = { RaftError, describe, isAbort, wrong };
