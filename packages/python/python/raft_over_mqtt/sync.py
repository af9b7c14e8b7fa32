"""The same nodes and clients for programs without `asyncio`: each call waits for its answer.

>>> import time
>>> from raft_over_mqtt.sync import RaftNode
>>> def work(lead):
...     while lead.is_held:
...         print("the only one, with fencing token", lead.token)
...         time.sleep(1)
>>> with RaftNode.elect("mqtt://localhost", "gw-1", cluster="meter") as node:
...     node.try_lead(work)

An event loop on a thread of its own does the work. All calls may come from any thread, and Ctrl-C ends one that waits.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import functools
import os
import queue
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from . import _kv, _messaging, _node, _state
from ._arguments import check_plain_function, with_options_of
from ._bridge import hand_over_at_end, hiding_nothing
from ._handlers import handlers
from ._health import Health
from ._kv import Data, Entries, Entry, Prefix, Transacted, Written
from ._message import ConsumeOptions, Message, Properties
from ._node import ActiveNode, Status
from ._state import Change, Members, is_lease_end, is_of_kind
from ._work import running
from .errors import Closed, LeaseEnded, RaftError

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")
Of = TypeVar("Of", _node.RaftNode, _node.RaftClient)

_lock = threading.Lock()
_loop: tuple[int, asyncio.AbstractEventLoop] | None = None


def _after_fork() -> None:
    """Has a lock of its own: another thread may have held the parent's."""
    global _lock
    _lock = threading.Lock()


if hasattr(os, "fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _running_loop() -> asyncio.AbstractEventLoop:
    """The event loop of this process; one that was forked off has none of its parent's threads."""
    global _loop
    with _lock:
        if _loop is None or _loop[0] != os.getpid():
            _loop = os.getpid(), asyncio.new_event_loop()
            threading.Thread(target=_loop[1].run_forever, name="raft-over-mqtt", daemon=True).start()
        return _loop[1]


def _begin(doing: Coroutine[Any, Any, T]) -> concurrent.futures.Future[T]:
    if sys.is_finalizing():
        # The event loop's thread runs no more.
        doing.close()
        raise Closed("the program has ended, and its nodes and clients with it")
    return asyncio.run_coroutine_threadsafe(doing, _running_loop())


def _until_done(future: concurrent.futures.Future[Any]) -> None:
    """Waits in slices on Windows, where Ctrl-C does not interrupt a wait for a lock."""
    done = threading.Event()
    future.add_done_callback(lambda _: done.set())
    while not done.wait(0.1 if os.name == "nt" else None):
        pass


def _wait(doing: Coroutine[Any, Any, T], undo: Callable[[], Coroutine[Any, Any, object]] | None = None) -> T:
    """Waits for it. If Ctrl-C ends that in the moment in which it is done, `undo` ends what was made."""
    future = _begin(doing)
    try:
        _until_done(future)
        return future.result()
    except BaseException:
        future.cancel()
        if undo is not None:
            # The event loop keeps the order: this looks at what was done before the cancellation.
            _begin(undo())
        raise


def _end(ending: Coroutine[Any, Any, None]) -> None:
    """Waits for the end of something, unless the end of the program has brought it."""
    if sys.is_finalizing():
        ending.close()
    else:
        _wait(ending)


def _claim(claiming: Awaitable[_state.Claim | None]) -> list[Claim]:
    """The claim, or none."""
    made: list[_state.Claim] = []

    async def make() -> None:
        claim = await claiming
        if claim is not None:
            made.append(claim)

    async def release() -> None:
        for claim in made:
            await claim.release()

    _wait(make(), release)
    return [Claim(claim) for claim in made]


def _reusable(claiming: Callable[[], Awaitable[_state.Claim | None]]) -> Claim:
    """Wait for a claim that each further `with` block makes anew."""
    claim = _claim(claiming())[0]
    claim._make = lambda: _claim(claiming())[0]
    return claim


class Kv:
    """The cluster's keys, as :class:`raft_over_mqtt.Kv`."""

    def __init__(self, keys: _kv.Kv) -> None:
        """Wrap the keys of the event loop."""
        self._inner = keys

    def put(self, key: Data, value: Data, *, lease: int | None = None, timeout: float | None = None) -> Written:
        """Set a key. It is on the disks of a majority when this returns."""
        return _wait(self._inner.put(key, value, lease=lease, timeout=timeout))

    def delete(self, key: Data, *, timeout: float | None = None) -> Written:
        """Remove a key; `applied` says whether it was there."""
        return _wait(self._inner.delete(key, timeout=timeout))

    def cas(self, key: Data, expected: Data | None, value: Data | None, *, timeout: float | None = None) -> Written:
        """Set a key if it has the expected value; `None` stands for a key that is not there."""
        return _wait(self._inner.cas(key, expected, value, timeout=timeout))

    def add(self, key: Data, delta: int = 1, *, timeout: float | None = None) -> int:
        """Add to a decimal number, and return the sum."""
        return _wait(self._inner.add(key, delta, timeout=timeout))

    def get(self, key: Data, *, timeout: float | None = None) -> bytes | None:
        """Read a value; what was written before is seen."""
        return _wait(self._inner.get(key, timeout=timeout))

    def entry(self, key: Data, *, timeout: float | None = None) -> Entry | None:
        """Read a value with its revisions."""
        return _wait(self._inner.entry(key, timeout=timeout))

    def list(self, keys: Data | Prefix, *, timeout: float | None = None) -> Entries:
        """Read all keys of a range, in order."""
        return _wait(self._inner.list(keys, timeout=timeout))

    def txn(
        self,
        *,
        conditions: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
        otherwise: Sequence[Mapping[str, Any]] = (),
        timeout: float | None = None,
    ) -> Transacted:
        """Do `then` if all conditions hold, and else `otherwise`, as :meth:`raft_over_mqtt.RaftNode.txn`."""
        return _wait(self._inner.txn(conditions=conditions, then=then, otherwise=otherwise, timeout=timeout))


class Claim:
    """Something that is held and can be lost: the lead, a lock, an election that was won.

    Like a `threading.Lock`, it can be used for many `with` blocks and by many threads. The first block gets this claim,
    and each further one waits for its own. So a block within another waits for ever.
    """

    def __init__(self, claim: _state.Claim) -> None:
        """For one of the event loop's."""
        self._first = claim
        self._stoppers: list[tuple[concurrent.futures.Future[None], threading.Thread]] = []
        self._make: Callable[[], Claim] | None = None
        # The first block takes this and keeps it.
        self._unused = threading.Lock()
        #: The claims of each thread's open blocks.
        self._blocks: dict[int, list[Claim]] = {}

    @property
    def _current(self) -> Claim:
        """The claim of this thread's block, or else the first one."""
        return (self._blocks.get(threading.get_ident()) or [self])[-1]

    @property
    def _claim(self) -> _state.Claim:
        return self._current._first

    @property
    def token(self) -> int:
        """The fencing token: it only ever grows from holder to holder."""
        return self._claim.token

    @property
    def is_held(self) -> bool:
        """Whether it is held at this moment: look before each step of long work."""
        return self._claim.is_held

    @property
    def kv(self) -> Kv:
        """The keys, with writes that are refused once this leadership is over. Locks and elections have none."""
        return Kv(self._claim.kv)

    def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> None:
        """Publish as the leader, as :meth:`raft_over_mqtt.Claim.publish`."""
        _wait(self._claim.publish(topic, payload, qos=qos, retain=retain, **properties))

    def on_stop(self, stop: Callable[[], object]) -> None:
        """Call `stop` on another thread when the work must stop, or at the latest before the claim is released.

        Use this to end a call that blocks: `lead.on_stop(client.disconnect)` ends Paho's `loop_forever()`. `SIGTERM`
        calls it only within `try_lead` and `while_elected`.
        """
        check_plain_function(stop, "stop")
        claim = self._claim
        lost = _begin(claim._lost())

        def run() -> None:
            _until_done(lost)
            claim._work.untie()
            stop()

        thread = threading.Thread(target=run, name="raft-over-mqtt-stop", daemon=True)
        thread.start()
        self._current._stoppers.append((lost, thread))

    def release(self) -> None:
        """Leave it to the next."""
        _finish_stopping(self._current._stoppers)
        _end(self._claim.release())

    def __enter__(self) -> Claim:
        """Hold it for a block."""
        is_first = self._unused.acquire(blocking=False)
        if is_first and self._first._holds():
            claim = Claim(self._first)
            claim._stoppers = self._stoppers
        elif self._make is not None:
            if is_first:
                self.release()
            claim = self._make()
        else:
            raise LeaseEnded("it was released or lost before the block had begun")
        claim._make = self._make
        claim._unused.acquire()
        self._blocks.setdefault(threading.get_ident(), []).append(claim)
        claim._first._begin_work()
        return claim

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Release it. If it was lost, :class:`LeaseEnded` is raised, unless the block has failed."""
        own = threading.get_ident()
        # A generator or an exit stack may end on another thread.
        thread = own if own in self._blocks else next(iter(self._blocks.copy()))
        block = self._blocks[thread].pop()
        if not self._blocks[thread]:
            del self._blocks[thread]
        claim = block._first
        claim._ends_with(error)
        claim._end_work()
        with hiding_nothing(kind):
            was_lost = claim._was_lost()
            _finish_stopping(block._stoppers)
            if was_lost:
                # There is nothing to wait for, and without a broker the answer would take long.
                _running_loop().call_soon_threadsafe(claim._leave)
                raise LeaseEnded("it was lost before the block had ended")
            _end(claim.release())


def _finish_stopping(stoppers: list[tuple[concurrent.futures.Future[None], threading.Thread]]) -> None:
    """Run the callbacks of `on_stop` that have not run yet, and wait for all of them."""
    for lost, thread in stoppers:
        if thread is not threading.current_thread() and not sys.is_finalizing():
            lost.cancel()
            thread.join()


def _while_held(
    claiming: Callable[[], Claim],
    work: Callable[[Claim], T],
    forgiven: type[Exception] = RaftError,
    keep: Callable[[Claim], None] | None = None,
) -> T:
    """Run work while a claim is held, as :func:`_state.while_held`."""
    check_plain_function(work, "work")
    while True:
        _wait(handlers.unless_ending())
        claim, keeps = claiming(), False
        inner = claim._first
        inner._begin_work()
        try:
            with handlers.working(inner._interrupt):
                try:
                    done = work(claim)
                    keeps = keep is not None and inner._holds()
                finally:
                    if not keeps:
                        _finish_stopping(claim._stoppers)
            if keep is not None and keeps:
                keep(claim)
            if keeps or not inner._repeats(None, was_interrupted=keep is not None or not inner._holds()):
                return done
        except Exception as error:
            # What was lost may be why. One outage ends several claims, a little apart.
            end = time.monotonic() + (_state._APART if is_lease_end(error) else 0)
            while inner._holds() and time.monotonic() < end:
                time.sleep(0.05)
            is_lost = not inner._holds()
            failure = None if is_lost and is_of_kind(error, LeaseEnded) else error
            if not (inner._repeats(failure, was_interrupted=is_lost) and is_of_kind(error, forgiven)):
                inner._ends_with(error)
                raise
        except BaseException as error:
            inner._ends_with(error)
            raise
        finally:
            inner._end_work(keeps=keeps)
            if not keeps:
                # What cannot be released now ends with its lease.
                with contextlib.suppress(RaftError):
                    claim.release()


async def _on_own_thread(call: Callable[[], T]) -> T:
    """Like `asyncio.to_thread`, but the process does not wait for this thread at its end."""
    result: concurrent.futures.Future[T] = concurrent.futures.Future()

    def run() -> None:
        try:
            result.set_result(call())
        except Exception as error:
            result.set_exception(error)

    threading.Thread(target=run, name="raft-over-mqtt-work", daemon=True).start()
    return await asyncio.wrap_future(result)


class Candidate:
    """A candidate of a service, as :class:`raft_over_mqtt.Candidate`. Its work has to look at `is_held`."""

    def __init__(self, candidate: _state.Candidate) -> None:
        """For one of the event loop's."""
        self._candidate = candidate

    def campaign(self) -> Claim:
        """Stand until it has won."""
        return _reusable(self._candidate.campaign)

    def while_elected(self, work: Callable[[Claim], T]) -> T:
        """Run `work` when it is the winner, and anew if it has lost or given way meanwhile."""
        return _while_held(lambda: _claim(self._candidate._campaign(patient=True))[0], work)

    def set_unfit(self, why: str | Exception) -> None:
        """Give way, and win no more until `set_fit`. Operators see the reason."""
        _wait(self._candidate.set_unfit(why))

    def set_fit(self) -> None:
        """Take part again."""
        _wait(self._candidate.set_fit())

    def step_down(self) -> None:
        """Give way, and let others come first for a minute. If there is no other, it wins again."""
        _wait(self._candidate.step_down())


class _Changes(Iterator[Change]):
    """Changes, each once and in order."""

    def __init__(self, watch: _state.Watch) -> None:
        """For a watch of the event loop's."""
        self._watch = watch
        self._lock = threading.Lock()
        self._next: concurrent.futures.Future[Change] | None = None

    def __next__(self) -> Change:
        """The next change, as soon as there is one. Where Ctrl-C ends the wait, the next call gets it."""
        with self._lock:
            if self._next is None:
                self._next = _begin(self._watch.__anext__())
            _until_done(self._next)
            change, self._next = self._next, None
        return change.result()

    def __del__(self) -> None:
        """Ends the watch."""
        if self._next is not None:
            self._next.cancel()


class Subscription(Iterator[Message]):
    """The messages that match one filter: `for message in subscription`."""

    def __init__(self, subscription: _messaging.Subscription) -> None:
        """Wrap a subscription of the event loop."""
        self._subscription = subscription

    def __next__(self) -> Message:
        """Wait for the next message."""
        try:
            return _wait(self._subscription.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None

    def unsubscribe(self) -> None:
        """End the subscription, and any loop over it."""
        _end(self._subscription.unsubscribe())


class Output:
    """The second argument of a consumer's handler, as :class:`raft_over_mqtt.Output`."""

    def __init__(self, out: _messaging.Output) -> None:
        """Wrap an output of the event loop."""
        self._out = out
        #: The leader's fencing token.
        self.token = out.token
        #: The keys, with writes that are refused once the lead is lost.
        self.kv = Kv(out.kv)

    @property
    def is_active(self) -> bool:
        """Whether the consumer still has its connection and the lead. Check it between the steps of long work."""
        return self._out.is_active

    def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> None:
        """Queue a message. This fails once the lead is lost."""
        _wait(self._out.publish(topic, payload, qos=qos, retain=retain, **properties))

    def reply(self, request: Message, payload: Data, **properties: Unpack[Properties]) -> None:
        """Publish on the response topic of `request`, with its correlation data."""
        _wait(self._out.reply(request, payload, **properties))


class _State(Kv, Generic[Of]):
    """The calls that nodes and clients share."""

    _inner: Of

    # Messages

    def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> None:
        """Publish an MQTT message, and with QoS 1 wait for the broker's acknowledgement, also through an outage."""
        _wait(self._inner.publish(topic, payload, qos=qos, retain=retain, **properties))

    def reply(self, request: Message, payload: Data, **properties: Unpack[Properties]) -> None:
        """Publish on the response topic of `request`, with its correlation data."""
        _wait(self._inner.reply(request, payload, **properties))

    def set_will(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, birth: Data | None = None
    ) -> None:
        """Set the message that the broker publishes if this process dies or is cut off.

        `birth` is published on the same topic after each connect. Closing then publishes the will too.
        """
        _wait(self._inner.set_will(topic, payload, qos=qos, retain=retain, birth=birth))

    def subscribe(self, filter: str, *, qos: int = 1) -> Subscription:
        """Subscribe to a topic filter. It misses what is published while the connection is down."""
        return Subscription(_wait(self._inner.subscribe(filter, qos=qos)))

    # Watches and leases

    def watch(self, keys: Data | Prefix, *, since: int | None = None, current: bool = False) -> Iterator[Change]:
        """Tell every change after this call, or from the revision `since` on."""

        async def begin() -> _state.Watch:
            watch = self._inner.watch(keys, since=since, current=current)
            await watch.begun()
            return watch

        return _Changes(_wait(begin()))

    def grant(self, ttl: float) -> int:
        """Begin a lease of so many seconds, with which keys go when it ends."""
        return _wait(self._inner.grant(ttl))

    def keep_alive(self, lease: int) -> None:
        """Let a lease live for its whole time again."""
        _wait(self._inner.keep_alive(lease))

    def revoke(self, lease: int) -> None:
        """End a lease and remove what goes with it."""
        _wait(self._inner.revoke(lease))

    # Locks and named elections

    def lock(self, name: str, *, permits: int | None = None, ttl: float | None = None) -> Claim:
        """Wait for a lock: `with node.lock("press-7")`."""
        return _reusable(lambda: self._inner.lock(name, permits=permits, ttl=ttl))

    def try_lock(self, name: str, *, permits: int | None = None, ttl: float | None = None) -> Claim | None:
        """Take a lock if it is free."""
        return next(iter(_claim(self._inner.try_lock(name, permits=permits, ttl=ttl))), None)

    def while_elected(
        self,
        name: str,
        value: Data,
        work: Callable[[Claim], T],
        *,
        ttl: float | None = None,
        priority: int | None = None,
        failback: float | None = None,
    ) -> T:
        """Run `work` on this thread whenever this process wins, as :meth:`raft_over_mqtt.RaftNode.while_elected`.

        It cannot be interrupted, so it has to check `claim.is_held` before each step.
        """
        if priority is not None or failback is not None:
            return self.candidate(name, value, priority=priority, failback=failback, ttl=ttl).while_elected(work)
        return _while_held(lambda: _claim(self._inner._campaign(name, value, ttl, patient=True))[0], work)

    def campaign(
        self,
        name: str,
        value: Data,
        *,
        ttl: float | None = None,
        priority: int | None = None,
        failback: float | None = None,
    ) -> Claim:
        """Stand in a named election until it is won; with `priority` or `failback` as a :meth:`candidate`."""
        return _reusable(lambda: self._inner.campaign(name, value, ttl=ttl, priority=priority, failback=failback))

    def candidate(
        self,
        name: str,
        machine: Data,
        *,
        priority: int | None = None,
        failback: float | None = None,
        permanent: bool = False,
        ttl: float | None = None,
    ) -> Candidate:
        """Make a candidate of a service, as :meth:`raft_over_mqtt.RaftNode.candidate`."""
        making = self._inner.candidate(
            name, machine, priority=priority, failback=failback, permanent=permanent, ttl=ttl
        )
        return Candidate(_wait(making))

    def elected(self, name: str) -> tuple[bytes, int] | None:
        """Tell the value and the token of a named election's winner."""
        return _wait(self._inner.elected(name))

    # The cluster

    def members(self) -> tuple[str, Members]:
        """Name the leader and all members."""
        return _wait(self._inner.members())

    def request(self, request: Mapping[str, Any]) -> dict[str, Any]:
        """Make any JSON request of docs/mqtt-api.md but `watch`. An answer with `error` is raised."""
        return _wait(self._inner.request(request))

    def transfer(self, to: str | None = None) -> str:
        """Hand the lead to a voter, or to the best one; return the new leader."""
        return _wait(self._inner.transfer(to))


class RaftClient(_State[_node.RaftClient]):
    """A process that uses a cluster without being a node, as :class:`raft_over_mqtt.RaftClient`.

    It cannot lead, so run exclusive work with :meth:`while_elected`.
    """

    @with_options_of(_node.RaftClient.__init__)
    def __init__(self, *args: Any, **options: Any) -> None:
        """Connect to the broker."""
        self._inner = _node.RaftClient(*args, **options)
        hand_over_at_end()
        _wait(self._inner.connect(), self._inner.close)

    def close(self) -> None:
        """Give up its locks and elections, send what was published, and end the connection."""
        _end(self._inner.close())

    def __enter__(self) -> RaftClient:
        """Use it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Close it."""
        self._inner._ends_with(error)
        with hiding_nothing(kind):
            self.close()


class _Callbacks:
    """Calls back on a thread of its own: on the event loop's, a callback that uses its node would wait for itself."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._run, name="raft-over-mqtt-callbacks", daemon=True)

    def start(self) -> None:
        """Begins with those that wait."""
        self._thread.start()

    def later(self, callback: Callable[..., object]) -> Callable[..., None]:
        """What has it called, after those before it."""
        return lambda *values: self._calls.put(functools.partial(callback, *values))

    def _run(self) -> None:
        while (call := self._calls.get()) is not None:
            try:
                call()
            except BaseException as error:
                context = {"message": "a callback of a RaftNode failed", "exception": error}
                _running_loop().call_exception_handler(context)

    def end(self) -> None:
        """Waits for the last one, unless that is what ends the node."""
        self._calls.put(None)
        if threading.current_thread() is not self._thread and not sys.is_finalizing():
            self._thread.join()


class RaftNode(_State[_node.RaftNode]):
    """A node of a cluster. Start one with :meth:`elect`. Its callbacks come on another thread.

    - :meth:`try_lead` runs work on one node at a time.
    - :meth:`consume` handles MQTT messages on one node, and loses none in a failover.
    - :meth:`while_elected` runs several jobs that may be on different machines, or a job in a client.
    - :meth:`lock` lets processes take turns at a resource.
    - :meth:`is_leader` tells whether this node leads right now.

    :class:`raft_over_mqtt.RaftNode` lists the other calls by subject, and explains the options and signals.
    """

    # Starting and stopping

    @with_options_of(_node.RaftNode.__init__)
    def __init__(self, *args: Any, **options: Any) -> None:
        """Start it."""
        self._start(_node.RaftNode, args, options)

    @classmethod
    @with_options_of(_node.RaftNode.__init__)
    def elect(cls, *args: Any, **options: Any) -> RaftNode:
        """Start a node for leader election and presence, as :meth:`raft_over_mqtt.RaftNode.elect`."""
        node = cls.__new__(cls)
        node._start(_node.RaftNode.elect, args, options)
        return node

    def _start(self, make: Callable[..., _node.RaftNode], args: Sequence[Any], options: dict[str, Any]) -> None:
        self._callbacks: _Callbacks | None = None
        #: The threads that are inside `consume`.
        self._consuming: set[int] = set()
        for name in _node.CALLBACKS:
            if options.get(name) is not None:
                check_plain_function(options[name], name)
                self._callbacks = self._callbacks or _Callbacks()
                options[name] = self._callbacks.later(options[name])
        self._inner = make(*args, **options)
        hand_over_at_end()
        _wait(self._inner.start(), self._inner.stop)
        if self._callbacks is not None:
            self._callbacks.start()

    def stop(self) -> None:
        """Give up its locks and elections, hand the lead over if it has it, and stop."""
        if threading.get_ident() in self._consuming:
            # Called from a handler of messages or signals. The stop waits for this thread, and `consume` for the stop.
            _begin(self._inner.stop())
            return
        _end(self._inner.stop())
        if self._callbacks is not None:
            self._callbacks.end()

    def __enter__(self) -> RaftNode:
        """Use it for a block."""
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Stop it."""
        self._inner._ends_with(error)
        with hiding_nothing(kind):
            self.stop()

    # Working as the leader

    def try_lead(self, work: Callable[[Claim], T]) -> T | None:
        """Run `work` on this thread whenever the node leads, as :meth:`raft_over_mqtt.RaftNode.try_lead`.

        It cannot be interrupted, so it has to check `lead.is_held` before each step, or register `lead.on_stop`. If it
        still runs one `stall_timeout` after its lease has ended, the process exits with code 70. Work that has returned
        and has to run again does so on a thread of its own.
        """
        check_plain_function(work, "work")

        def keep(lead: Claim) -> None:
            again = functools.partial(_on_own_thread, lambda: self.try_lead(work))
            finish = functools.partial(_on_own_thread, lambda: _finish_stopping(lead._stoppers))
            _running_loop().call_soon_threadsafe(self._inner._keep_lead, lead._first, again, finish)

        with _wait(self._inner._worker()):
            return _while_held(self.leadership, work, Exception, keep)
        return None

    def leadership(self) -> Claim:
        """Wait until this node is the only leader: `with node.leadership() as lead`.

        Prefer :meth:`try_lead`, which also waits for the next lead. The node keeps the lead if this block fails.
        """
        return _reusable(self._inner.leadership)

    def is_leader(self) -> bool:
        """Whether this node is the only leader, for certain, at this moment."""
        return self._inner.is_leader()

    def set_metric(self, metric: float) -> None:
        """Change the preference to lead: lower is better."""
        _wait(self._inner.set_metric(metric))

    def step_down(self, seconds: float = 60) -> None:
        """Leave the lead to any other node for this time. A later call replaces the time."""
        _wait(self._inner.step_down(seconds))

    # Consumers

    def consume(
        self,
        name: str,
        filters: str | Sequence[str],
        handler: Callable[[Message, Output], object],
        **options: Unpack[ConsumeOptions],
    ) -> None:
        """Call `handler` on this thread, as :meth:`raft_over_mqtt.RaftNode.consume`.

        It cannot be interrupted, so it has to check `out.is_active` between the steps of long work.
        """
        check_plain_function(handler, "handler")
        consumer = _wait(self._inner._consumer(name, filters, 1, options))
        self._run(consumer, lambda messages, out: handler(messages[0], out))

    def consume_batches(
        self,
        name: str,
        filters: str | Sequence[str],
        handler: Callable[[list[Message], Output], object],
        *,
        batch: int | None = None,
        batch_wait: float = 0,
        **options: Unpack[ConsumeOptions],
    ) -> None:
        """Like :meth:`consume`, but pass all waiting messages to one call, up to `batch`, which is 100 by default.

        A batch that is not full waits until its oldest message has waited for `batch_wait` seconds.
        """
        check_plain_function(handler, "handler")
        self._run(_wait(self._inner._consumer(name, filters, batch, options, batch_wait)), handler)

    def _run(self, consumer: _messaging.Consumer, handler: Callable[[list[Message], Output], object]) -> None:
        self._consuming.add(threading.get_ident())
        try:
            while delivery := _wait(consumer.next()):
                messages, out = delivery
                try:
                    if out.is_active:
                        with running(out._work):
                            handler(messages, Output(out))
                except Exception as error:
                    _wait(consumer.report(out, error))
                else:
                    _wait(consumer.report(out, None))
        finally:
            self._consuming.discard(threading.get_ident())
            _end(consumer._close())

    def remove_consumer(self, name: str) -> None:
        """Delete a consumer's session from the broker, with all messages that it has not handled."""
        _wait(self._inner.remove_consumer(name))

    # The cluster

    def status(self) -> Status | None:
        """How the node is; `None` unless it runs."""
        return self._inner.status()

    def nodes(self) -> Sequence[ActiveNode]:
        """The nodes that are there."""
        return self._inner.nodes()

    def health(self) -> Health:
        """Ask all nodes, and judge the cluster and its consumers as `mqraft status` does."""
        return _wait(self._inner.health())

    def wait_for_leader(self, *, timeout: float | None = None) -> str:
        """Wait until the node knows a leader, and name it."""
        return _wait(self._inner.wait_for_leader(timeout=timeout))

    def take_over(self) -> None:
        """Continue without the missing nodes, which must be off. Writes that only they have are lost."""
        _wait(self._inner.take_over())

    # Keys

    def get_stale(self, key: Data) -> bytes | None:
        """Read a key as it stands on this node: at once, and perhaps behind."""
        return _wait(self._inner.get_stale(key))
