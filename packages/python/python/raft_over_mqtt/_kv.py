"""Reads and writes keys: for a node or client, and on behalf of a leadership."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ._arguments import milliseconds, steps

#: A key or a value: text is stored as UTF-8.
Data = str | bytes | bytearray | memoryview


@dataclass(frozen=True)
class Prefix:
    """All keys that begin so, where one key could be named too."""

    prefix: Data


@dataclass(frozen=True)
class Entry:
    """A key as it stands."""

    key: bytes
    value: bytes
    #: The revisions at which it came to be and was last set.
    created: int
    modified: int
    #: How often it was set since it came to be.
    version: int
    lease: int | None


@dataclass(frozen=True)
class Written:
    """What a write did."""

    #: Whether it was done: a `cas` found the expected value, a `delete` the key.
    applied: bool
    revision: int


@dataclass(frozen=True)
class Transacted:
    """What a transaction did."""

    #: Whether its conditions held.
    succeeded: bool
    revision: int
    #: Of each action: `None` for a put, the number that was deleted, the sum, or what was read.
    results: list[int | list[Entry] | None]


# `list` is a method of Kv, and no type within it.
Entries = list[Entry]


def _range(keys: Data | Prefix) -> dict[str, Data]:
    return {"prefix": keys.prefix} if isinstance(keys, Prefix) else {"key": keys}


class Kv:
    """The cluster's keys.

    A write through `lead.kv` or `out.kv` raises `LeaseEnded` once that leadership is over, or `UnknownOutcome` if it
    was in progress then. It never follows a write of the next leader.
    """

    async def _ask(self, op: str, **request: Any) -> Any:
        raise NotImplementedError

    async def put(self, key: Data, value: Data, *, lease: int | None = None, timeout: float | None = None) -> Written:
        """Set a key. It is on the disks of a majority when this returns."""
        return Written(**await self._ask("put", key=key, value=value, lease=lease, timeout=milliseconds(timeout)))

    async def delete(self, key: Data, *, timeout: float | None = None) -> Written:
        """Remove a key; `applied` says whether it was there."""
        return Written(**await self._ask("delete", key=key, timeout=milliseconds(timeout)))

    async def cas(
        self, key: Data, expected: Data | None, value: Data | None, *, timeout: float | None = None
    ) -> Written:
        """Set a key if it has the expected value; `None` stands for a key that is not there."""
        request = {"key": key, "expected": expected, "value": value}
        return Written(**await self._ask("swap", **request, timeout=milliseconds(timeout)))

    async def add(self, key: Data, delta: int = 1, *, timeout: float | None = None) -> int:
        """Add to a decimal number, and return the sum."""
        total: int = await self._ask("add", key=key, delta=delta, timeout=milliseconds(timeout))
        return total

    async def get(self, key: Data, *, timeout: float | None = None) -> bytes | None:
        """Read a value; what was written before is seen."""
        entry = await self.entry(key, timeout=timeout)
        return None if entry is None else entry.value

    async def entry(self, key: Data, *, timeout: float | None = None) -> Entry | None:
        """Read a value with its revisions."""
        entry = await self._ask("get", key=key, timeout=milliseconds(timeout))
        return entry and Entry(**entry)

    async def list(self, keys: Data | Prefix, *, timeout: float | None = None) -> Entries:
        """Read all keys of a range, in order."""
        listed = await self._ask("list", range=_range(keys), timeout=milliseconds(timeout))
        return [Entry(**entry) for entry in listed["entries"]]

    async def txn(
        self,
        *,
        conditions: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
        otherwise: Sequence[Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> Transacted:
        """Do `then` if all conditions hold, and else `otherwise`: all of it at one revision, or nothing.

        A condition is `{"key": "door", "value": "open"}` or `{"key": "door", "absent": True}`, an action
        `{"put": "door", "value": "shut"}`, `{"add": "count", "delta": 1}`, `{"get": "door"}` or `{"delete": "door"}`.
        """
        transaction = {
            "if": steps(conditions, "conditions"),
            "then": steps(then, "then"),
            "else": steps(otherwise, "otherwise"),
        }
        done = await self._ask("transact", transaction=transaction, timeout=milliseconds(timeout))
        read = [
            [Entry(**entry) for entry in result] if isinstance(result, list) else result for result in done["results"]
        ]
        return Transacted(done["succeeded"], done["revision"], read)


class FencedKv(Kv):
    """The keys of a leadership, or of a consumer's delivery."""

    def __init__(self, ask: Callable[..., Awaitable[Any]], fence: Mapping[str, int]) -> None:
        """Add `fence` to each request that goes to `ask`."""
        self._ask_node = ask
        self._fence = fence

    async def _ask(self, op: str, **request: Any) -> Any:
        return await self._ask_node(op, fence=self._fence, **request)
