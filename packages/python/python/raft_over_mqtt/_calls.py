"""Tracks the calls that a handler makes through `out`, so that one it did not await decides the acknowledgement too."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Coroutine
from typing import Any


class Calls:
    """The calls of one run of a handler."""

    def __init__(self) -> None:
        """Start without any."""
        self._pending: set[asyncio.Future[None]] = set()
        self._failures: list[tuple[asyncio.Task[Any] | None, Exception]] = []
        self._publishes: list[Coroutine[Any, Any, None]] = []

    def expect(self, publish: Coroutine[Any, Any, None]) -> Coroutine[Any, Any, None]:
        """Remember a publish, so that `finish` sends it if the handler forgets to await it."""
        self._publishes.append(publish)
        return publish

    async def track(self, call: Awaitable[Any]) -> Any:
        """Await a call, and record how it ends."""
        done = asyncio.get_running_loop().create_future()
        self._pending.add(done)
        try:
            return await call
        except Exception as error:
            self._failures.append((asyncio.current_task(), error))
            raise
        finally:
            self._pending.remove(done)
            done.set_result(None)

    async def finish(self) -> None:
        """Wait for all calls once the handler has returned, and raise the first error that it has not seen."""
        # asyncio has no public way to ask whether a task's exception was retrieved.
        self._failures = [it for it in self._failures if getattr(it[0], "_log_traceback", False)]
        # Tasks that the handler has just created make their calls first.
        await asyncio.sleep(0)
        for publish in self._publishes:
            if inspect.getcoroutinestate(publish) == inspect.CORO_CREATED:
                await publish
        while self._pending:
            await asyncio.wait(self._pending)
        if self._failures:
            raise self._failures[0][1]
