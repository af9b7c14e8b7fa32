"""Knows which work a call comes from, so that a write or publish is tied to the claim of that work."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(eq=False)
class Work:
    """One run of work under a claim, or of a consumer's handler."""

    #: The node or client of the claim.
    state: object
    #: The handle of its claim or consumer, until it has learned that it must stop.
    tie: int | None
    #: Whether its cancellation has begun. Each of its tasks learns of that by itself.
    is_cancelled: bool = False
    #: Whether all that still runs is tasks that it has left behind.
    has_returned: bool = False
    #: Is called once, when it learns that it must stop.
    on_untie: Callable[[], object] | None = None

    def untie(self) -> None:
        """Make its further calls ordinary ones, since they are clean-up."""
        self.tie = None
        call, self.on_untie = self.on_untie, None
        if call is not None:
            call()

    def cancel(self) -> None:
        """Record that its main task has just been cancelled."""
        self.is_cancelled = True
        # That task gets its turn first, and passes the cancellation on.
        asyncio.get_running_loop().call_soon(self.untie)

    def ties_caller(self) -> bool:
        """Return whether the calling task has yet to learn that it must stop."""
        if self.is_cancelled:
            task = asyncio.current_task()
            if sys.version_info < (3, 11) or (task is not None and task.cancelling() > 0):
                return False
        return self.tie is not None


# From the innermost work on.
_running: ContextVar[tuple[Work, ...]] = ContextVar("raft_over_mqtt.work", default=())


def enter(work: Work) -> None:
    """Make the calling task or thread, and the tasks that it starts, a part of `work`."""
    _running.set((work, *(it for it in _running.get() if not it.has_returned)))


def leave(work: Work) -> None:
    """End what `enter` has begun. Tasks that the work has started remain a part of it."""
    work.has_returned = True
    _running.set(tuple(it for it in _running.get() if it is not work))


@contextlib.contextmanager
def running(work: Work) -> Iterator[None]:
    """Run a block as `work`, whose tie ends with the block."""
    enter(work)
    try:
        yield
    finally:
        leave(work)
        work.untie()


def calling_work(state: object) -> list[Work]:
    """Return the work of this node or client that the caller is a part of."""
    return [it for it in _running.get() if it.state is state and (it.tie is not None or not it.has_returned)]


def stopping_work(state: object) -> dict[str, int] | None:
    """Return the field `work` of a stop, which cannot wait for the work that has called it."""
    return {} if any(it.state is state and not it.has_returned for it in _running.get()) else None
