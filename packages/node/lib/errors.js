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

/** Thrown by a consumer's handler that cannot work now. The same messages come again after a pause. */
class NotNow extends Error {
  get name() {
    return 'NotNow';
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
 * Describes anything that was thrown, with all its causes, for the log and the dead letters.
 * @type {(error: unknown, seen?: Set<unknown>) => string}
 */
function describe(error, seen = new Set()) {
  if (!(error instanceof Error)) return inspect(error);
  seen.add(error);
  const causes = [...(error instanceof AggregateError ? error.errors : []), error.cause];
  const rest = causes.flatMap((cause) => (cause == null || seen.has(cause) ? [] : describe(cause, seen)));
  // The library adds the words "not now" itself.
  const own = error instanceof NotNow ? error.message : String(error);
  return [own, rest.join('; ')].filter(Boolean).join(': ');
}

module.exports = { NotNow, RaftError, describe, isAbort, wrong };
