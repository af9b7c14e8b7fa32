"""The replicated state, the same from a node and from a client: keys, transactions, watches, locks, elections."""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
import weakref
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Mapping, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING, Any, TypeVar

from ._arguments import check_callable, json_of, milliseconds
from ._bridge import Asked, Bridge, hiding_nothing
from ._handlers import handlers
from ._kv import Data, Entry, FencedKv, Kv, Prefix, _range
from ._log import log_line
from ._message import Message, Properties, native_keywords, reply_to
from ._messaging import Subscription
from ._native import judge_work
from ._work import Work, calling_work, enter, leave
from .errors import Closed, LeaseEnded, OptionError, RaftError, UnknownOutcome, error_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._native import Failure

T = TypeVar("T")

# How far apart claims may be lost that one outage ends, in seconds.
_APART = 2.5


@dataclass(frozen=True)
class Change:
    """A change of a key."""

    #: `put` or `delete`.
    kind: str
    key: bytes
    #: `None` if it was removed.
    value: bytes | None
    revision: int


@dataclass(frozen=True)
class Member:
    """A member of the cluster."""

    name: str
    voter: bool
    witness: bool
    #: Whether the leader hears it.
    heard: bool
    caught_up: bool


# `list` is a method of State, and no type within it.
Members = list[Member]


def is_failure(error: BaseException | None) -> bool:
    """Whether work that ends with this has failed. Cancellation, Ctrl-C and a successful exit are no failures."""
    return isinstance(error, Exception) or (isinstance(error, SystemExit) and bool(error.code))


def is_lease_end(error: BaseException | None) -> bool:
    """Whether this is `LeaseEnded`, or a group of exceptions that has one."""
    return isinstance(error, LeaseEnded) or any(map(is_lease_end, _grouped(error)))


def is_of_kind(error: BaseException, kind: type[Exception]) -> bool:
    """Whether this error is of that kind, or is a group of only such errors."""
    group = _grouped(error)
    return isinstance(error, kind) or (bool(group) and all(is_of_kind(it, kind) for it in group))


def _grouped(error: BaseException | None) -> Sequence[BaseException]:
    # Before Python 3.11, the groups come from a package.
    group = getattr(error, "exceptions", ())
    return group if isinstance(group, tuple) else ()


class Claim:
    """Something that is held and can be lost: the lead, a lock, an election that was won."""

    def __init__(self, way: Bridge, claim: dict[str, int], state: State, *, leads: bool = False) -> None:
        """For an answer of the native part."""
        self._state = state
        self._leads = leads
        self._way = way
        self._handle = claim["handle"]
        self._is_released = False
        self._work = Work(state, self._handle)
        #: The fencing token: it only ever grows from holder to holder.
        self.token = claim["token"]

    @property
    def is_held(self) -> bool:
        """Whether it is held at this moment. What takes long afterwards needs the token."""
        is_held = self._holds()
        if not is_held:
            self._work.untie()
        return is_held

    def _holds(self) -> bool:
        return self._way.engine.is_held(self._handle)

    @property
    def kv(self) -> Kv:
        """The keys, with writes that are refused once this leadership is over. Locks and elections have none."""
        return FencedKv(self._state._ask, self._fence("kv"))

    async def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> None:
        """Publish as the leader. Once the lead is lost, this raises `LeaseEnded`, and the message is not sent again.

        A message that was written to the socket in time cannot be recalled, so a stalled link can deliver it late.
        """
        more = native_keywords(properties, Properties) | {"fence": self._fence("publish")}
        await self._state._ask("publish", topic=topic, payload=payload, qos=qos, retain=retain, **more)

    def _fence(self, name: str) -> dict[str, int]:
        if not self._leads:
            raise AttributeError(f"only the leadership of a node has `{name}`, not a lock or a named election")
        return {"on": self._handle}

    def _repeats(self, error: Exception | None, *, was_interrupted: bool) -> bool:
        """Log a failure of its work, and return whether the work has to run again."""
        ending, warning = judge_work(was_interrupted, None if error is None else repr(error))
        if warning:
            self._state._log(warning, "warn", warning)
        return ending == "repeat"

    async def lost(self) -> None:
        """Waits until it is lost or released."""
        await self._lost()
        self._work.untie()

    async def _lost(self) -> None:
        await self._way.ask("lost", on=self._handle)

    async def release(self) -> None:
        """Leaves it to the next."""
        self._is_released = True
        self._work.tie = self._work.on_untie = None
        await self._way.ask("release", on=self._handle)

    def _was_lost(self) -> bool:
        return not self._is_released and not self._holds()

    def _ends_with(self, error: BaseException | None) -> None:
        """Reports work that has failed: a candidate that keeps failing gets no failback."""
        if is_failure(error):
            self._way.engine.crashed(self._handle)

    def _interrupt(self) -> None:
        """Tell its work to stop. This can be called on any thread."""
        self._way.engine.ask({"op": "interrupt", "on": self._handle})

    def _leave(self) -> None:
        """Releases it and does not wait for that."""
        self._way.release(self._handle)

    def _begin_work(self) -> None:
        """Declare that the caller works under it until it is released. Any hand-over waits for that."""
        self._way.engine.ask({"op": "willRelease", "on": self._handle})
        enter(self._work)

    def _end_work(self, *, keeps: bool = False) -> None:
        """End what `_begin_work` has begun. If the caller `keeps` it, the tasks of the work stay tied to it."""
        leave(self._work)
        if not keeps:
            self._work.untie()

    async def _keep(self, on_stopped: Callable[[], object], finish: Callable[[], Awaitable[object]]) -> None:
        """Hold it for what its work has left running, and call `on_stopped` once that has noticed its loss."""
        loop = asyncio.get_running_loop()

        def notice() -> None:
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(on_stopped)

        self._work.on_untie = notice
        if self._work.tie is None:
            self._work.untie()
        try:
            await self._lost()
            await finish()
        finally:
            self._leave()


if sys.version_info >= (3, 11):

    def _cancel(task: asyncio.Task[Any]) -> None:
        task.cancel()

    def _cancelling(task: asyncio.Task[Any]) -> int:
        return task.cancelling()

    def _uncancel(task: asyncio.Task[Any]) -> int:
        return task.uncancel()

    def is_stray_cancellation(error: BaseException) -> bool:
        """Whether the error comes from awaiting something else that was cancelled, while this task was not."""
        task = asyncio.current_task()
        return isinstance(error, asyncio.CancelledError) and task is not None and task.cancelling() == 0
else:
    # Python 3.10 does not count how often a task was cancelled. What is lost is counted here: of two blocks, one in the
    # other, that are lost together both have to end.
    _cancelled: weakref.WeakKeyDictionary[asyncio.Task[Any], int] = weakref.WeakKeyDictionary()

    def _cancel(task: asyncio.Task[Any]) -> None:
        _cancelled[task] = _cancelling(task) + 1
        task.cancel()

    def _cancelling(task: asyncio.Task[Any]) -> int:
        return _cancelled.get(task, 0)

    def _uncancel(task: asyncio.Task[Any]) -> int:
        _cancelled[task] = _cancelling(task) - 1
        return _cancelled[task]

    def is_stray_cancellation(error: BaseException) -> bool:
        """Python 3.10 cannot tell whose cancellation it is."""
        return False


def _undo_cancellations_by_groups(task: asyncio.Task[Any], error: BaseException, least: int) -> None:
    """Before Python 3.13, a task group that fails can leave its parent marked as cancelled."""
    if sys.version_info < (3, 13) and (group := _grouped(error)) and _cancelling(task) > least:
        _uncancel(task)
        _undo_cancellations_by_groups(task, group[0], least)


class _Block:
    """One `async with` block under a claim, which is cancelled if that is lost."""

    def __init__(self, claim: Claim) -> None:
        self.claim = claim
        self.is_lost = False
        #: Whether the claim outlasts the block.
        self.keeps = False
        self._task = asyncio.current_task()
        self.cancelling = 0 if self._task is None else _cancelling(self._task)
        self._watcher = asyncio.create_task(self._watch())
        claim._begin_work()

    async def _watch(self) -> None:
        # The block may have hung before this task began.
        if self.claim._holds():
            await self.claim._lost()
        self.is_lost = True
        if self._task is not None:
            _cancel(self._task)
            self.claim._work.cancel()

    async def __aenter__(self) -> Claim:
        return self.claim

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        claim, is_cancelled = self.claim, self.is_lost
        self._watcher.cancel()
        claim._ends_with(error)
        # The block may have ended before its watcher was told.
        self.is_lost = self.is_lost or claim._was_lost()
        claim._end_work(keeps=self.keeps and not self.is_lost)
        if self.is_lost:
            # There is nothing to wait for, and without a broker the answer would take long.
            claim._leave()
            is_ours = is_cancelled or kind is None
            if is_cancelled and self._task is not None:
                # The cancellation was ours, unless there is another one.
                is_ours = _uncancel(self._task) <= self.cancelling
            if is_ours and (kind is None or kind is asyncio.CancelledError):
                raise LeaseEnded("it was lost before the block had ended") from error
        elif not self.keeps:
            with hiding_nothing(kind):
                await claim.release()


class Claiming(Awaitable[Claim]):
    """A claim that is not made yet: `await` makes it, and `async with` holds it for a block.

    Like an `asyncio.Lock`, it can be used for many blocks and by many tasks, and each block waits for its own claim.
    So a block within another waits for ever.

    If the claim is lost, the block is cancelled, and :class:`LeaseEnded` is raised after it. If you hold the lead or an
    election outside a block, release it when you have to give way. The successor waits up to 10 s for that.
    """

    def __init__(self, claim: Callable[[], Awaitable[Claim]]) -> None:
        """For what makes it."""
        self._make = claim
        self._blocks: list[_Block] = []

    def __await__(self) -> Generator[Any, None, Claim]:
        """Waits for it."""
        return self._make().__await__()

    async def __aenter__(self) -> Claim:
        """Waits for it, and watches over it."""
        block = _Block(await self._make())
        self._blocks.append(block)
        return block.claim

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Releases it."""
        # An async generator or an exit stack may end in another task.
        own = [it for it in self._blocks if it._task is asyncio.current_task()]
        block = (own or self._blocks)[-1]
        self._blocks.remove(block)
        await block.__aexit__(kind, error, trace)


class Candidate:
    """A candidate of a service: an election with priorities, fitness and an operator's orders.

    It stands once at a time. When it has to give way, the next one starts only after its work or its `async with` block
    has ended. A claim that was merely awaited passes on when it is released, or after 10 s.

    >>> candidate = await node.candidate("collector", "gw-1", priority=150)
    >>> working = asyncio.create_task(candidate.while_elected(work))
    >>> await candidate.set_unfit("the adapter is gone")
    """

    def __init__(self, state: State, handle: int, request: dict[str, Any]) -> None:
        """For an answer of the native part, and the request by which it stands."""
        self._state = state
        self._way, _ = state._running()
        self._handle = handle
        self._request = {**request, "candidate": handle}

    def campaign(self) -> Claiming:
        """Stand until it has won."""
        return self._campaign(patient=False)

    def _campaign(self, *, patient: bool) -> Claiming:
        return Claiming(lambda: self._state._win(**self._request, patient=patient))

    async def while_elected(self, work: Callable[[Claim], Awaitable[T]]) -> T:
        """Run `work` while it is the winner, as `while_elected` of a node."""
        return await while_held(lambda: self._campaign(patient=True), work)

    async def set_unfit(self, why: str | Exception) -> None:
        """Give way, and win no more until `set_fit`. Operators see the reason."""
        if not isinstance(why, str | Exception):
            raise OptionError(f"the reason is text, not a {type(why).__name__}; `set_fit()` declares it fit again")
        await self._way.ask("setUnfit", on=self._handle, why=str(why))

    async def set_fit(self) -> None:
        """Take part again."""
        await self._way.ask("setUnfit", on=self._handle)

    async def step_down(self) -> None:
        """Give way, and let others come first for a minute. If there is no other, it wins again."""
        await self._way.ask("stepDown", on=self._handle)

    def __del__(self) -> None:
        """Frees its native part."""
        # A process that was forked off has none.
        with contextlib.suppress(RuntimeError):
            self._way.engine.close(self._handle)


class Watch(AsyncIterator[Change]):
    """Changes, each once and in order: `async for change in watch`."""

    def __init__(self, way: Bridge, on: int, keys: Data | Prefix, since: int | None, current: bool) -> None:
        """Asks for it. It begins when the leader answers, and what is written before that may be missed."""
        self._way = way
        self._changes: deque[Change] = deque()
        self._begun = way.begin("watch", on=on, range=_range(keys), current=current, **{"from": since})
        self._handle: int | None = None
        # Asked for and not taken yet: a wait that is cancelled leaves it to the next one, or changes would be missed.
        self._next: Asked | None = None

    async def begun(self) -> int:
        """Waits until it has begun, and tells the revision after which it misses nothing."""
        await asyncio.wait([self._begun.answer])
        begun: dict[str, Any] = self._begun.answer.result()
        if self._handle is None:
            self._handle = begun["handle"]
            entries = [Entry(**entry) for entry in begun["entries"]]
            self._changes.extend(Change("put", entry.key, entry.value, entry.modified) for entry in entries)
        revision: int = begun["revision"]
        return revision

    async def __anext__(self) -> Change:
        """The next change, as soon as there is one."""
        if self._handle is None:
            await self.begun()
        while not self._changes:
            if self._next is None:
                self._next = self._way.begin("changes", on=self._handle)
            asked = self._next
            await asyncio.wait([asked.answer])
            if self._next is asked:
                self._next = None
                self._changes.extend(Change(**change) for change in asked.answer.result())
        return self._changes.popleft()

    def __del__(self) -> None:
        """Ends the watch."""
        asked = self._begun if self._handle is None else self._next
        # A process that was forked off has no watch to end.
        with contextlib.suppress(RuntimeError):
            if asked is not None:
                self._way.drop(asked)
            if self._handle is not None:
                self._way.engine.close(self._handle)


class State(Kv):
    """The calls that nodes and clients share."""

    _way: Bridge | None = None
    _handle: int | None = None
    #: Why it has stopped by itself.
    _failure: Failure | None = None
    #: Its elections that were held at its latest win.
    _wins: Sequence[Claim] = ()
    #: The option `stderr_warnings`.
    _prints_warnings = True

    def _log(self, line: str, level: str, warning: str | None) -> None:
        log_line(line, level, warning if self._prints_warnings else None)

    def _ends_with(self, error: BaseException | None) -> None:
        """Report a block that has failed, which also publishes the will."""
        for claim in self._wins:
            claim._ends_with(error)
        if self._way is not None and self._handle is not None and is_failure(error):
            self._way.engine.crashed(self._handle)

    def _running(self) -> tuple[Bridge, int]:
        if self._way is None or self._handle is None:
            if self._failure is not None:
                raise Closed(f"the node has stopped: {self._failure['message']}") from error_of(self._failure)
            raise Closed(f"the {type(self).__name__} does not run")
        if self._way.is_forked:
            raise RuntimeError(
                "this node or client belongs to the process that this one was forked from: start another one here"
            )
        return self._way, self._handle

    async def _ask(self, op: str, **request: Any) -> Any:
        way, handle = self._running()
        callers = calling_work(self)
        work = {"ties": [it.tie for it in callers if it.ties_caller()]} if callers else None
        try:
            return await way.ask(op, on=handle, work=work, warn=lambda line: self._log(line, "warn", line), **request)
        except (LeaseEnded, UnknownOutcome):
            for caller in callers:
                if caller.tie is not None and not way.engine.is_held(caller.tie):
                    caller.untie()
            raise

    # Messages

    async def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> None:
        """Publish an MQTT message, and with QoS 1 wait for the broker's acknowledgement, also through an outage."""
        await self._ask(
            "publish", topic=topic, payload=payload, qos=qos, retain=retain, **native_keywords(properties, Properties)
        )

    async def reply(self, request: Message, payload: Data, **properties: Unpack[Properties]) -> None:
        """Publish on the response topic of `request`, with its correlation data."""
        topic, properties = reply_to(request, properties)
        await self.publish(topic, payload, **properties)

    async def set_will(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, birth: Data | None = None
    ) -> None:
        """Set the message that the broker publishes if this process dies or is cut off.

        `birth` is published on the same topic after each connect. Closing then publishes the will too.
        """
        way, handle = self._running()
        way.wills.add(handle)
        await self._ask("setWill", topic=topic, payload=payload, qos=qos, retain=retain, birth=birth)

    async def subscribe(self, filter: str, *, qos: int = 1) -> Subscription:
        """Subscribe to a topic filter. It misses what is published while the connection is down."""
        way, _ = self._running()
        return Subscription(way, (await self._ask("subscribe", filter=filter, qos=qos))["handle"])

    # Watches and leases

    def watch(self, keys: Data | Prefix, *, since: int | None = None, current: bool = False) -> Watch:
        """Tell every change from the revision `since` on; without it, from when the watch has begun.

        `await watch.begun()` waits for that: what is written before it may be missed. With `current` in place of
        `since` the watch tells first what is there, as changes of kind `put`.
        """
        way, handle = self._running()
        # Outside of one it fails here, before there is a watch to close.
        asyncio.get_running_loop()
        return Watch(way, handle, keys, since, current)

    async def grant(self, ttl: float) -> int:
        """Begin a lease of so many seconds, with which keys go when it ends."""
        lease: int = (await self._ask("grant", ttl=milliseconds(ttl)))["lease"]
        return lease

    async def keep_alive(self, lease: int) -> None:
        """Let a lease live for its whole time again."""
        await self._ask("keepAlive", lease=lease)

    async def revoke(self, lease: int) -> None:
        """End a lease and remove what goes with it."""
        await self._ask("revoke", lease=lease)

    # Locks and named elections

    def lock(self, name: str, *, permits: int | None = None, ttl: float | None = None) -> Claiming:
        """Wait for a lock, first come, first served: `async with node.lock("press-7")`.

        It outlives a process that vanishes by `ttl` seconds, 5 by default. So many as `permits` says may hold it.
        """
        request = {"name": name, "permits": permits, "ttl": milliseconds(ttl), "wait": True}
        return Claiming(lambda: self._claim("lock", **request))

    async def try_lock(self, name: str, *, permits: int | None = None, ttl: float | None = None) -> Claim | None:
        """Take a lock if it is free."""
        request = {"name": name, "permits": permits, "ttl": milliseconds(ttl), "wait": False}
        way, _ = self._running()
        claim = await self._ask("lock", **request)
        return claim and Claim(way, claim, self)

    async def while_elected(
        self,
        name: str,
        value: Data,
        work: Callable[[Claim], Awaitable[T]],
        *,
        ttl: float | None = None,
        priority: int | None = None,
        failback: float | None = None,
    ) -> T:
        """Run `work` whenever this process wins the election `name`, until it returns by itself.

        Others see the winner as `value`. The winner need not be the leader, so a client can stand, and each job can
        have its own election. For a node's only job, use :meth:`RaftNode.try_lead`.

        The work is cancelled when the election is lost. If it raises, so does this, and the next candidate wins. Only a
        `RaftError` that follows the loss is logged instead. This waits through an outage, and raises `Closed` once the
        node or client has ended. With `priority` or `failback` it stands as a :meth:`candidate`.
        """
        if priority is not None or failback is not None:
            candidate = await self.candidate(name, value, priority=priority, failback=failback, ttl=ttl)
            return await candidate.while_elected(work)
        return await while_held(lambda: self._campaign(name, value, ttl, patient=True), work)

    def campaign(
        self,
        name: str,
        value: Data,
        *,
        ttl: float | None = None,
        priority: int | None = None,
        failback: float | None = None,
    ) -> Claiming:
        """Stand in a named election until it is won; `value` is what others see of the winner.

        Prefer :meth:`while_elected`, unless your work is not one function.

        The win outlives a process that vanishes by `ttl` seconds: by default 65 % of `failover`, or else 5.
        With `priority` or `failback` it stands as a :meth:`candidate`.
        """
        if priority is None and failback is None:
            return self._campaign(name, value, ttl, patient=False)

        async def stand() -> Claim:
            candidate = await self.candidate(name, value, priority=priority, failback=failback, ttl=ttl)
            return await candidate.campaign()

        return Claiming(stand)

    async def candidate(
        self,
        name: str,
        machine: Data,
        *,
        priority: int | None = None,
        failback: float | None = None,
        permanent: bool = False,
        ttl: float | None = None,
    ) -> Candidate:
        """Make a candidate of the service `name`, which `mqraft service` lists and moves. It does not stand yet.

        Of the fit standbys the one with the highest `priority` wins, 100 by default. The service moves to a standby
        with a higher priority once that standby has been fit for `failback` seconds. A candidate that keeps crashing
        waits longer. A `permanent` service stays listed, as down, when its last candidate has gone.
        """
        candidacy = {"priority": priority, "failback": milliseconds(failback), "permanent": permanent}
        made = await self._ask("candidate", machine=machine, **candidacy)
        return Candidate(self, made["handle"], {"name": name, "value": machine, "ttl": milliseconds(ttl)})

    async def elected(self, name: str) -> tuple[bytes, int] | None:
        """Tell the value and the token of a named election's winner."""
        winner = await self._ask("elected", name=name)
        return winner and (winner["value"], winner["token"])

    def _campaign(self, name: str, value: Data, ttl: float | None, *, patient: bool) -> Claiming:
        request = {"name": name, "value": value, "ttl": milliseconds(ttl), "patient": patient}
        return Claiming(lambda: self._win(**request))

    async def _win(self, **request: Any) -> Claim:
        """Wait for a win that still holds: one may have come and gone while the event loop hung."""
        while not (claim := await self._claim("campaign", **request))._holds():
            claim._leave()
        self._wins = [claim, *(other for other in self._wins if other._holds())]
        return claim

    async def _claim(self, op: str, **request: Any) -> Claim:
        """Wait for a claim. A place in the queue that an outage of the broker ends is taken again after it."""
        way, _ = self._running()
        return Claim(way, await self._ask(op, **request), self, leads=op == "lead")

    # The cluster

    async def members(self) -> tuple[str, Members]:
        """Name the leader and all members."""
        told = await self._ask("members")
        renamed = [
            {("caught_up" if k == "caughtUp" else k): v for k, v in member.items()} for member in told["members"]
        ]
        return told["leader"], [Member(**member) for member in renamed]

    async def request(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Make any JSON request of docs/mqtt-api.md but `watch`. An answer with `error` is raised."""
        answer: dict[str, Any] = json.loads(await self._ask("json", request=json_of(request)))
        return answer

    async def transfer(self, to: str | None = None) -> str:
        """Hand the lead to a voter, or to the best one; return the new leader."""
        leader: str = await self._ask("transfer", to=to)
        return leader


async def while_held(
    claiming: Callable[[], Claiming],
    work: Callable[[Claim], Awaitable[T]],
    forgiven: type[Exception] = RaftError,
    keep: Callable[[Claim], None] | None = None,
) -> T:
    """Run work while a claim is held, until it ends by itself. After a loss, a `forgiven` error is only logged.

    The claim of work that has succeeded goes to `keep`, or else is released.
    """
    check_callable(work, "work")
    task = asyncio.current_task()
    assert task is not None
    while True:
        await handlers.unless_ending()
        block, failure = _Block(await claiming()), None
        try:
            async with block as claim:
                try:
                    with handlers.working(claim._interrupt):
                        result = await work(claim)
                except Exception as error:
                    failure = error
                    _undo_cancellations_by_groups(task, error, block.cancelling + block.is_lost)
                    if is_lease_end(error) and not block.is_lost:
                        # Where this claim is lost too, the wait is cancelled.
                        await asyncio.sleep(_APART)
                    raise
                block.keeps = keep is not None
        except Exception as error:
            is_only_loss = failure is not None and block.is_lost and is_of_kind(failure, LeaseEnded)
            if block.claim._repeats(None if is_only_loss else failure, was_interrupted=block.is_lost):
                # An error in a `finally` block must not swallow the caller's cancellation.
                if is_of_kind(error, forgiven) and _cancelling(task) <= block.cancelling:
                    continue
                raise
            # Otherwise only the release has failed, and the claim ends with its lease.
            if failure is not None:
                raise
        if keep is not None:
            keep(block.claim)
        return result
