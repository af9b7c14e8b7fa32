"""The result of `RaftNode.health`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class ConsumerStatus:
    """A consumer, as the leader reports it."""

    name: str
    #: `running`, `waiting`, `connecting`, `unreachable`, `stuck`, `failed` or `missing`.
    state: str
    node: str | None
    #: How many messages the leader's process has handled.
    handled: int
    #: How many messages are known to be lost, under all leaders.
    lost: int
    #: The seconds since the leader last finished a message.
    idle: float | None
    problem: str | None
    #: How many messages have become dead letters, under all leaders.
    dead_letters: int = 0
    #: How many messages were skipped because they expired in the consumer, under all leaders.
    expired: int = 0
    #: For how many seconds the handler has been raising `NotNow`, and why.
    wait: float | None = None
    wait_cause: str | None = None
    #: A kind of loss that the consumer would not notice, with the remedy. It does not change the verdict.
    caveat: str | None = None
    #: For how many seconds it has listened without a gap, or `None` while it does not listen.
    listening: float | None = None
    #: Whether it has handled its backlog, and messages wait for less than a second, or for their batch.
    caught_up: bool = False


@dataclass(frozen=True)
class Health:
    """The verdict of `mqraft status` on the cluster, and its consumers."""

    #: Whether nothing in the cluster needs attention.
    ok: bool
    #: False while work on this node has failed, is stuck or cannot reach its session. Use it for a probe that restarts.
    node_ok: bool
    #: `ok`, `degraded` or `down`.
    verdict: str
    reason: str
    problems: list[str]
    consumers: list[ConsumerStatus]


def _consumer_of(native: dict[str, Any]) -> ConsumerStatus:
    times = {name: native[name] and native[name] / 1_000 for name in ("idle", "wait", "listening")}
    names = {"dead_letters": "deadLetters", "wait_cause": "waitCause", "caught_up": "caughtUp"}
    renamed = {name: native.pop(old) for name, old in names.items()}
    return ConsumerStatus(**native | times | renamed)


def health_of(native: dict[str, Any]) -> Health:
    """Convert the answer of the native part."""
    consumers = [_consumer_of(it) for it in native.pop("consumers")]
    return Health(node_ok=native.pop("nodeOk"), consumers=consumers, **native)
