"""Tracks the calls that a handler makes through `out`, so that one it did not await decides the acknowledgement too."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import wraps
from typing import Any, TypeVar, cast

from ._kv import FencedKv, Kv

Write = TypeVar("Write", bound=Callable[..., Coroutine[Any, Any, Any]])


class Calls:
    """The calls of one run of a handler."""

    def __init__(self) -> None:
        """Start without any."""
        self._pending: set[asyncio.Future[None]] = set()
        self._failures: list[tuple[asyncio.Task[Any] | None, Exception]] = []
        self._expected: list[Coroutine[Any, Any, Any]] = []

    def expect(self, call: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
        """Remember a publish or write, so that `finish` makes it if the handler forgets to await it."""
        self._expected.append(call)
        return call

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
        for call in self._expected:
            if inspect.getcoroutinestate(call) == inspect.CORO_CREATED:
                await call
        while self._pending:
            await asyncio.wait(self._pending)
        if self._failures:
            raise self._failures[0][1]


def _expected(write: Write) -> Write:
    @wraps(write)
    def call(self: HandlerKv, *arguments: Any, **keywords: Any) -> Coroutine[Any, Any, Any]:
        return self._calls.expect(write(self, *arguments, **keywords))

    return cast("Write", call)


class HandlerKv(FencedKv):
    """The keys of one run of a handler."""

    def __init__(self, calls: Calls, ask: Callable[..., Awaitable[Any]], fence: Mapping[str, int]) -> None:
        """Record each request to `ask` in `calls`."""
        super().__init__(lambda op, **request: calls.track(ask(op, **request)), fence)
        self._calls = calls

    put = _expected(Kv.put)
    delete = _expected(Kv.delete)
    cas = _expected(Kv.cas)
    add = _expected(Kv.add)
    txn = _expected(Kv.txn)
