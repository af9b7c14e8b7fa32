"""Messages, and the options for publishing and consuming them."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, TypedDict

from .errors import OptionError


@dataclass(frozen=True)
class Message:
    """A message from the broker."""

    topic: str
    payload: bytes
    qos: int
    #: Whether the broker had retained it from before the subscription.
    retained: bool
    #: Whether this or another node may already have handled it.
    redelivered: bool
    response_topic: str | None = None
    correlation_data: bytes | None = None
    content_type: str | None = None
    #: The seconds that were left until the broker would have dropped it.
    expiry: int | None = None
    user_properties: tuple[tuple[str, str], ...] = ()
    #: The seconds that it has waited in this consumer. Its time at the broker is unknown, so it can be older.
    waited: float = field(default=0.0, compare=False)


class Properties(TypedDict, total=False):
    """The MQTT 5 keywords of `publish`. With MQTT 3.1.1 they are not sent."""

    response_topic: str | None
    correlation_data: str | bytes | None
    content_type: str | None
    #: The seconds after which the broker drops the message.
    expiry: int | None
    user_properties: Mapping[str, str] | Sequence[tuple[str, str]]


class ConsumeOptions(TypedDict, total=False):
    """The keywords of `consume`, which docs/messaging.md explains. Use the same on every node."""

    #: Commit the handler's writes through `out.kv` with its messages, so that each counts once. Needs Mosquitto.
    exactly_once: bool
    #: The seconds after which a call is cancelled and counts as failed, without the time that it waits for `out`.
    timeout: float
    #: The topic for messages that have failed too often. The consumer then goes on.
    dead_letter: str
    #: How often a message is tried before it goes to `dead_letter`, 3 by default.
    attempts: int
    #: Pass the retained messages first, each time that the consumer begins on a node.
    retained: bool
    #: Set a message's `retained` if its publisher has. Needs MQTT 5.
    retain_as_published: bool
    #: `False` sends each message only to the leader, for metered links. A failover then loses messages with QoS 0.
    standbys_listen: bool
    #: A topic that retains `online` while the consumer runs on some node, and `offline` otherwise.
    availability: str


def message_of(native: dict[str, Any]) -> Message:
    """Convert a message of the native part."""
    return Message(
        response_topic=native.pop("responseTopic", None),
        correlation_data=native.pop("correlationData", None),
        content_type=native.pop("contentType", None),
        user_properties=tuple((name, value) for name, value in native.pop("userProperties", ())),
        waited=native.pop("waited") / 1_000,
        **native,
    )


def native_keywords(given: Mapping[str, object], model: type) -> dict[str, object]:
    """Spell keywords as the native part does, and refuse those that `model` lacks."""
    for name in given.keys() - model.__annotations__.keys():
        raise OptionError(f"unknown option `{name}`; there is {', '.join(model.__annotations__)}")
    if isinstance(pairs := given.get("user_properties"), Mapping):
        given = {**given, "user_properties": list(pairs.items())}
    return {re.sub("_(.)", lambda it: it[1].upper(), name): value for name, value in given.items()}


def reply_to(request: Message, properties: Properties) -> tuple[str, Properties]:
    """Return the topic and the properties of a reply."""
    if request.response_topic is None:
        raise OptionError(f"the message on {request.topic!r} has no response topic, which needs MQTT 5 at both ends")
    return request.response_topic, {"correlation_data": request.correlation_data, **properties}
