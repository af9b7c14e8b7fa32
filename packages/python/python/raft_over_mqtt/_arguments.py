"""Refuses arguments of the wrong kind, which Python would read as something else or drop."""

from __future__ import annotations

import inspect
from typing import SupportsFloat

from .errors import OptionError


def milliseconds(seconds: object, name: str = "a time") -> float | None:
    """A time as the native part takes it."""
    if seconds is None:
        return None
    if isinstance(seconds, bool) or not isinstance(seconds, SupportsFloat):
        raise OptionError(f"{name} is a number of seconds, not a {type(seconds).__name__}")
    return float(seconds) * 1_000


def check_callable(call: object, name: str) -> None:
    """Refuse what cannot be called, such as the result of the function that was meant."""
    if not callable(call):
        raise OptionError(f"`{name}` is a function, not a {type(call).__name__}")


def check_plain_function(call: object, name: str) -> None:
    """Refuse an `async def` too, where nothing would await it."""
    check_callable(call, name)
    if inspect.iscoroutinefunction(call):
        raise OptionError(f"`{name}` cannot be an `async def` in raft_over_mqtt.sync: import from raft_over_mqtt")
