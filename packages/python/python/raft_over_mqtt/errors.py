"""What can go wrong, by what one can do about it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._native import Failure


class RaftError(Exception):
    """Whatever this package fails with. The message says what to do, `code` what kind of failure it is."""

    code = "UNEXPECTED"


class OptionError(RaftError, ValueError):
    """An option cannot be used as it was given."""

    code = "OPTION"


class FileError(RaftError):
    """A certificate, a key or another file cannot be read, or is not what it should be."""

    code = "FILE"


class BrokerError(RaftError, ConnectionError):
    """The broker refuses us for a reason that no retry mends."""

    code = "BROKER"


class DataDirError(RaftError):
    """The data directory cannot be used."""

    code = "DATA_DIR"


class TimedOut(RaftError, TimeoutError):
    """No answer came in time, and nothing was changed."""

    code = "TIMED_OUT"


class UnknownOutcome(RaftError, TimeoutError):
    """No answer came in time: the write may have been done. Read before you write again."""

    code = "UNKNOWN"


class NotFormed(RaftError, TimeoutError):
    """The cluster's first start still waits for the voters in `missing`."""

    code = "NOT_FORMED"
    missing: list[str]


class TooLarge(RaftError, ValueError):
    """Key or value is too large; nothing was sent."""

    code = "TOO_LARGE"


class Busy(RaftError):
    """Too many requests are under way; nothing was sent."""

    code = "BUSY"


class LeaseEnded(RaftError):
    """The lease has ended, and what was held under it: the lead, a lock, an election."""

    code = "LEASE_ENDED"


class Full(RaftError):
    """The cluster's state is full; nothing was changed."""

    code = "FULL"


class Compacted(RaftError):
    """A watch was too far behind: read anew, and watch from there. `oldest` is the first revision that is kept."""

    code = "COMPACTED"
    oldest: int


class Refused(RaftError):
    """The leader does not do it; nothing was changed."""

    code = "REFUSED"


class NotYet(RaftError):
    """The leader could not do it in time; nothing was changed."""

    code = "NOT_YET"


class Closed(RaftError):
    """It was stopped, closed or released before."""

    code = "CLOSED"


class Stopped(RaftError):
    """The node had to stop by itself."""

    code = "STOPPED"


class NotNow(Exception):
    """Raise this in a consumer's handler while something that it needs is down: `raise NotNow from error`.

    The same messages come again after growing pauses, in order, and use up no attempt.
    """


_KINDS = {kind.code: kind for kind in RaftError.__subclasses__()}


def error_of(failure: Failure) -> RaftError:
    """The exception for a failure of the native part."""
    error = _KINDS.get(failure["code"], RaftError)(failure["message"])
    if isinstance(error, Compacted):
        error.oldest = failure["oldest"] or 0
    if isinstance(error, NotFormed):
        error.missing = failure["missing"]
    return error
