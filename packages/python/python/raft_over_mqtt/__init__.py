"""Exactly one active process, and one agreed state, over the MQTT broker you already have.

Begin with :class:`RaftNode`, which says which call to take when.
Everything here is for `asyncio`; :mod:`raft_over_mqtt.sync` has the same for programs without it.
"""

from ._health import ConsumerStatus, Health
from ._kv import Data, Entry, Kv, Prefix, Transacted, Written
from ._message import ConsumeOptions, Message, Properties
from ._messaging import Output, Subscription
from ._native import generate_key
from ._node import ActiveNode, HandOver, RaftClient, RaftNode, Status
from ._state import Candidate, Change, Claim, Claiming, Member, Watch
from .errors import (
    BrokerError,
    Busy,
    Closed,
    Compacted,
    DataDirError,
    FileError,
    Full,
    LeaseEnded,
    NotFormed,
    NotNow,
    NotYet,
    OptionError,
    RaftError,
    Refused,
    Stopped,
    TimedOut,
    TooLarge,
    UnknownOutcome,
)

__all__ = [
    "ActiveNode",
    "BrokerError",
    "Busy",
    "Candidate",
    "Change",
    "Claim",
    "Claiming",
    "Closed",
    "Compacted",
    "ConsumeOptions",
    "ConsumerStatus",
    "Data",
    "DataDirError",
    "Entry",
    "FileError",
    "Full",
    "HandOver",
    "Health",
    "Kv",
    "LeaseEnded",
    "Member",
    "Message",
    "NotFormed",
    "NotNow",
    "NotYet",
    "OptionError",
    "Output",
    "Prefix",
    "Properties",
    "RaftClient",
    "RaftError",
    "RaftNode",
    "Refused",
    "Status",
    "Stopped",
    "Subscription",
    "TimedOut",
    "TooLarge",
    "Transacted",
    "UnknownOutcome",
    "Watch",
    "Written",
    "generate_key",
]
