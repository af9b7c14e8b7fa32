"""Lets the consumers' running handlers finish before a signal ends the process."""

from __future__ import annotations

import _thread
import asyncio
import signal
import time

from ._native import FINISH_TIMEOUT


class Handlers:
    """The consumers that are handling a message. It takes no lock, since a signal can interrupt any call."""

    def __init__(self) -> None:
        """Start without any."""
        self.reset()

    def reset(self) -> None:
        """Forget all handlers, as a forked process must."""
        self._running: set[object] = set()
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

    def defer(self, number: int) -> bool:
        """Return whether this signal has to wait. If so, the calling thread gets it again later."""
        if not self._is_waiting:
            self._is_waiting = True
            if not self._running:
                return False
            _thread.start_new_thread(self._signal_when_idle, (_thread.get_ident(), number))
        return not self._has_waited

    def _signal_when_idle(self, thread: int, number: int) -> None:
        deadline = time.monotonic() + FINISH_TIMEOUT
        while self._running and time.monotonic() < deadline:
            time.sleep(0.01)
        self._has_waited = True
        signal.pthread_kill(thread, number)


handlers = Handlers()
