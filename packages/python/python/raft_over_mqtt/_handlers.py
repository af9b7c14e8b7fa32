"""Lets the consumers' running handlers finish, and stops the leader's work, before a signal ends the process."""

from __future__ import annotations

import _thread
import asyncio
import contextlib
import signal
import time
from collections.abc import Callable, Iterator

from ._native import FINISH_TIMEOUT


class Handlers:
    """The consumers that are handling a message. It takes no lock, since a signal can interrupt any call."""

    def __init__(self) -> None:
        """Start without any."""
        self.reset()

    def reset(self) -> None:
        """Forget all handlers, as a forked process must."""
        self._running: set[object] = set()
        #: For each piece of work that is running, the function that tells it to stop.
        self._work: set[Callable[[], None]] = set()
        self._is_waiting = self._has_waited = False

    async def start(self, consumer: object) -> None:
        """Record a handler's start. Once a signal waits this never returns, and the next leader gets the message."""
        self._running.add(consumer)
        if self._is_waiting:
            self.end(consumer)
            await asyncio.Future()

    def end(self, consumer: object) -> None:
        """Record that the consumer runs no handler."""
        self._running.discard(consumer)

    async def unless_ending(self) -> None:
        """Return at once, or never if a signal is waiting, so that no work begins."""
        if self._is_waiting:
            await asyncio.Future()

    @contextlib.contextmanager
    def working(self, stop: Callable[[], None]) -> Iterator[None]:
        """Make a signal call `stop`, and wait for the end of this block."""
        self._work.add(stop)
        try:
            if self._is_waiting:
                stop()
            yield
        finally:
            self._work.discard(stop)

    def defer(self, number: int) -> bool:
        """Return whether this signal has to wait. If so, the calling thread gets it again later."""
        if not self._is_waiting:
            self._is_waiting = True
            if not self._running and not self._work:
                return False
            _thread.start_new_thread(self._signal_when_idle, (_thread.get_ident(), number))
        return not self._has_waited

    def _signal_when_idle(self, thread: int, number: int) -> None:
        begun = time.monotonic()
        for stop in self._work.copy():
            stop()
        # Work that does not return ends the process through its watchdog.
        while self._work or (self._running and time.monotonic() - begun < FINISH_TIMEOUT):
            time.sleep(0.01)
        self._has_waited = True
        signal.pthread_kill(thread, number)


handlers = Handlers()
