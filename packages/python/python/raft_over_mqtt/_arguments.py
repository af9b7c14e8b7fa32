"""Refuses arguments of the wrong kind, which Python would read as something else or drop."""

from __future__ import annotations

import inspect
import json
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Concatenate, ParamSpec, SupportsFloat, TypeVar

from .errors import OptionError

T = TypeVar("T")
P = ParamSpec("P")


def with_options_of(
    model: Callable[Concatenate[Any, P], None],
) -> Callable[[Callable[..., T]], Callable[Concatenate[Any, P], T]]:
    """Give a method the parameters of a constructor, for type checkers, editors and `help`."""

    def decorate(method: Callable[..., T]) -> Callable[Concatenate[Any, P], T]:
        result = inspect.signature(method).return_annotation
        vars(method)["__signature__"] = inspect.signature(model).replace(return_annotation=result)
        return method

    return decorate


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


def steps(given: object, name: str) -> list[object]:
    """The conditions or actions of a transaction. `list` alone would take the keys of a single one."""
    if isinstance(given, str | bytes | Mapping) or not isinstance(given, Iterable):
        raise OptionError(f"`{name}` is a list of dicts, not a {type(given).__name__}")
    return list(given)


def json_of(request: object) -> str:
    """A request as JSON."""
    if not isinstance(request, Mapping):
        raise OptionError(f"a request is a dict, not a {type(request).__name__}")
    try:
        return json.dumps(dict(request), allow_nan=False)
    except (TypeError, ValueError) as error:
        raise OptionError(f"a request holds only what JSON has: {error}") from None
