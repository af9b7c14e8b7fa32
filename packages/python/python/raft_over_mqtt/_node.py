"""Nodes, and clients of a cluster."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, TypedDict, TypeVar

from ._arguments import check_callable, milliseconds, with_options_of
from ._bridge import bridge, directories, hand_over_at_end, hiding_nothing
from ._health import Health, health_of
from ._kv import Data
from ._message import ConsumeOptions, Message, native_keywords
from ._messaging import Consumer, Output
from ._program import program_name
from ._state import Claim, Claiming, State, is_failure, is_stray_cancellation, while_held
from ._work import stopping_work
from .errors import Closed, OptionError, RaftError, error_of

if TYPE_CHECKING:
    from typing_extensions import Unpack

T = TypeVar("T")

StrPath = str | os.PathLike[str]

#: The name of a PEM file, or its content.
Pem = StrPath | bytes

CALLBACKS = ("on_leader", "on_follower", "on_presence", "on_connection", "on_error", "log")

_TIMES = (
    "request_timeout",
    "failover",
    "take_over_after",
    "election_timeout",
    "heartbeat_interval",
    "stall_timeout",
    "keep_alive",
)


class HandOver(TypedDict, total=False):
    """When a leader hands the lead to a node with a better metric."""

    #: By how much the other's metric must be better.
    hysteresis: float
    #: For how many seconds it must have been better.
    hold: float
    #: For how many seconds a node leads at least.
    tenure: float


@dataclass(frozen=True)
class Status:
    """How a node is."""

    connected: bool
    #: `learner`, `follower`, `candidate` or `leader`; `None` while the cluster is not formed.
    role: str | None
    term: int
    leader: str | None
    metric: float
    leader_metric: float | None
    voters: list[str]
    missing_voters: list[str]
    #: What an operator should look at, in words.
    trouble: str | None
    #: The leader's lease in seconds, which is about how long a failover takes; `None` while the cluster is not formed.
    lease: float | None = None


@dataclass(frozen=True)
class ActiveNode:
    """A node that is online.

    Its `metric` is `1e307` while it steps down or stops, and `1e308` while its work has failed.
    """

    name: str
    role: str
    metric: float
    tags: dict[str, str]


def _camel(name: str) -> str:
    first, *others = name.split("_")
    return first + "".join(word.capitalize() for word in others)


def _options(given: Mapping[str, object]) -> dict[str, object]:
    """What was given, by the names and types of the native part. What was not given is left to it."""
    return {_camel(name): _option(name, value) for name, value in given.items() if value is not None}


def _option(name: str, value: object) -> object:
    if name == "hand_over" and isinstance(value, list | tuple):
        raise OptionError(f"`hand_over` is a bool or a dict, not a {type(value).__name__}")
    if name == "stall_timeout" and isinstance(value, bool):
        return value
    if name in (*_TIMES, "hold", "tenure"):
        return milliseconds(value, f"`{name}`")
    if name == "hand_over" and isinstance(value, Mapping):
        return _options(value)
    return os.fspath(value) if isinstance(value, os.PathLike) else value


class RaftClient(State):
    """A process that uses a cluster and is no node of it: `async with RaftClient("mqtt://broker", …) as client`.

    It cannot lead, so run exclusive work with :meth:`while_elected`. Its options, and how it handles signals and forks,
    are those of :class:`RaftNode`. Times are in seconds.
    """

    def __init__(
        self,
        broker: str | Sequence[str],
        *,
        cluster: str | None = None,
        prefix: str | None = None,
        cluster_key: str | None = None,
        cluster_key_file: StrPath | None = None,
        insecure: bool | None = None,
        trust_broker: bool | None = None,
        request_timeout: float | None = None,
        failover: float | None = None,
        stall_timeout: float | None = None,
        stderr_warnings: bool | None = None,
        username: str | None = None,
        password: str | None = None,
        password_file: StrPath | None = None,
        ca: Pem | None = None,
        certificate: Pem | None = None,
        key: Pem | None = None,
        client_id: str | None = None,
        keep_alive: float | None = None,
        mqtt_version: str | None = None,
        alpn: str | None = None,
        proxy: str | None = None,
    ) -> None:
        """Say what to connect to; nothing is done yet."""
        # Copied first: under a debugger Python 3.12 adds to `locals()` while it is read.
        given = dict(locals())
        given = {name: value for name, value in given.items() if name not in ("self", "__class__")}
        given["broker"] = broker if isinstance(broker, str) else list(broker)
        self._given = _options(given)
        self._stall_timeout = stall_timeout
        self._prints_warnings = stderr_warnings is not False

    async def connect(self) -> None:
        """Connect to the broker."""
        way = bridge()
        way.beat_for(self._stall_timeout)
        hand_over_at_end()
        self._handle = (await way.ask("connect", options=self._given))["handle"]
        self._way = way

    async def close(self) -> None:
        """Give up its locks and elections, send what was published, and end the connection."""
        try:
            # Tasks that were created to publish get their turn first.
            await asyncio.sleep(0)
        finally:
            way, handle = self._way, self._handle
            self._handle = None
            if way is not None and handle is not None:
                await way.ask("stop", on=handle, work=stopping_work(self))

    async def __aenter__(self) -> RaftClient:
        """Connect."""
        await self.connect()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Close."""
        self._ends_with(error)
        with hiding_nothing(kind):
            await self.close()


class RaftNode(State):
    """A node of a cluster: it votes, holds the state and may lead. Make one with :meth:`elect`.

    >>> async def work(lead):
    ...     print("the only one, with fencing token", lead.token)
    >>> async with RaftNode.elect("mqtt://localhost", "gw-1", cluster="meter") as node:
    ...     await node.try_lead(work)

    Which call to take:

    - :meth:`try_lead` runs work on one node at a time.
    - :meth:`consume` handles MQTT messages on one node, and loses none in a failover.
    - :meth:`while_elected` runs several jobs that may be on different machines, or a job in a client.
    - :meth:`lock` lets processes take turns at a resource.
    - :meth:`is_leader` tells whether this node leads right now.

    The other calls, by subject:

    - The lead: `leadership`, `set_metric`, `step_down`, `transfer`.
    - Messages: `consume_batches`, `remove_consumer`, `publish`, `reply`, `subscribe`, `set_will`.
    - Keys: `put`, `get`, `entry`, `get_stale`, `list`, `delete`, `cas`, `add`, `txn`, `watch`.
    - Leases: `grant`, `keep_alive`, `revoke`.
    - Locks and named elections: `try_lock`, `campaign`, `candidate`, `elected`.
    - The cluster: `status`, `nodes`, `health`, `wait_for_leader`, `members`, `take_over`, `request`.

    Ctrl-C, `SIGTERM`, `SIGHUP` and `sys.exit()` hand over the lead, locks and elections. `SIGTERM` first stops the work
    of :meth:`try_lead` and :meth:`while_elected` and waits for it, and gives a consumer's handler 10 s to finish. If
    you handle a signal yourself, nodes and clients work until you call :meth:`stop` or exit.

    After a `fork`, the child must start its own node or client. Using the parent's raises a `RuntimeError`.

    Times are in seconds. An option that is not given has the default of the library: docs/cli.md lists them, by the
    same names.
    """

    def __init__(
        self,
        broker: str | Sequence[str],
        id: str,
        *,
        data_dir: StrPath | None = None,
        voters: Sequence[str] | None = None,
        expect_voters: int | None = None,
        auto: bool | None = None,
        join: bool | None = None,
        replicas: int | None = None,
        single_broker: bool | None = None,
        ephemeral: bool | None = None,
        cluster: str | None = None,
        prefix: str | None = None,
        cluster_key: str | None = None,
        cluster_key_file: StrPath | None = None,
        insecure: bool | None = None,
        trust_broker: bool | None = None,
        request_timeout: float | None = None,
        metric: float | None = None,
        tags: Mapping[str, str] | None = None,
        failover: float | None = None,
        direct: str | None = None,
        tiebreaker: str | None = None,
        fence: str | None = None,
        take_over_after: float | None = None,
        election_timeout: float | None = None,
        heartbeat_interval: float | None = None,
        hand_over: bool | HandOver | None = None,
        autopilot: int | None = None,
        witness: bool | None = None,
        legacy: str | None = None,
        home_assistant: str | None = None,
        requests: bool | Sequence[str] | None = None,
        mirror: Sequence[str] | None = None,
        one_session: bool | None = None,
        stall_timeout: float | None = None,
        stderr_warnings: bool | None = None,
        username: str | None = None,
        password: str | None = None,
        password_file: StrPath | None = None,
        ca: Pem | None = None,
        certificate: Pem | None = None,
        key: Pem | None = None,
        client_id: str | None = None,
        keep_alive: float | None = None,
        mqtt_version: str | None = None,
        alpn: str | None = None,
        proxy: str | None = None,
        on_leader: Callable[[int], object] | None = None,
        on_follower: Callable[[], object] | None = None,
        on_presence: Callable[[Literal["arrived", "changed", "departed"], ActiveNode], object] | None = None,
        on_connection: Callable[[bool], object] | None = None,
        on_error: Callable[[RaftError], object] | None = None,
        log: Callable[[str], object] | None = None,
    ) -> None:
        """Say what the node is; it does not run yet. `data_dir` is required, except by :meth:`elect`.

        `voters` found the cluster and vote: the same list on each, and the first start needs all of them. With `auto`
        in its place, a node that has no data joins the cluster that it hears, or else creates one; with `join` it
        creates none. With `auto`, two can therefore lead while a broker's servers cannot reach each other, so use
        `voters` on a clustered or bridged broker. All nodes have the same `cluster_key`: :func:`generate_key` makes
        one. `failover` limits the downtime after a machine dies.

        A program that hangs for `stall_timeout` seconds (8 by default) gives up the lead, and each election in which
        another candidate waits, once its work has returned. A hang is a blocked event loop, or with `sync` an extension
        that holds the GIL. A thread that waits, as in a stuck read, is not noticed, so give such calls a timeout. Work
        that cannot be stopped ends the process with exit code 70: a minute beyond `stall_timeout` if a successor waits,
        or `stall_timeout` after its lease has ended. With 0 the work may take any time.

        One of two nodes goes on without the other with `tiebreaker="broker"`, or with a `fence` command that switches
        the other machine off. Where neither can decide, `take_over_after` lets it go on after so many seconds without a
        sign of its peer. docs/pair.md says what each trusts.

        With `direct="0.0.0.0:7374"` nodes that reach each other go on while the broker is away: docs/choosing.md.

        `on_leader` is called with the fencing token when this node has become the only leader, `on_follower` when it no
        longer is, and `on_error` when it has stopped by itself. Without `on_error` the event loop's exception handler
        is told. `on_presence` gets "arrived", "changed" or "departed" and the other node; those that are already online
        arrive first. `on_connection` learns when this node has connected, and when it has lost its connection. A
        callback that is an `async def` runs as a task.

        Log lines go to `log`, or else to the logger "raft_over_mqtt". If that has no handler, warnings go to stderr,
        unless `stderr_warnings` is false.

        `ca`, `certificate` and `key` are the names of PEM files, or their content.
        """
        # Copied first: under a debugger Python 3.12 adds to `locals()` while it is read.
        given = dict(locals())
        given = {name: value for name, value in given.items() if name not in ("self", "__class__", *CALLBACKS)}
        given["broker"] = broker if isinstance(broker, str) else list(broker)
        self._given = _options(given)
        self._stall_timeout = stall_timeout
        self._prints_warnings = stderr_warnings is not False
        self._store = ""
        self._is_stopping = False
        self._calls: dict[str, Callable[..., object] | None] = {
            "leader": on_leader,
            "follower": on_follower,
            "presence": on_presence,
            "connection": on_connection,
            "error": on_error,
            "log": log,
        }
        for name, call in self._calls.items():
            if call is not None:
                check_callable(call, name if name == "log" else f"on_{name}")
        #: Its tasks, such as callbacks that are coroutines, while they run.
        self._calling: set[asyncio.Future[object]] = set()
        self._telling: asyncio.Task[None] | None = None

    # Starting and stopping

    @classmethod
    @with_options_of(__init__)
    def elect(cls, *args: Any, **options: Any) -> RaftNode:
        """Make a node for leader election and presence: `async with RaftNode.elect("mqtt://localhost", "gw-1")`.

        The node with the lowest `metric` leads, down to the last one left. It needs no voters, a `data_dir` only if
        keys must outlast a container or a change of user, and a cluster key only if the broker is on another machine.
        The options are those of the constructor, and each overrides a default of this mode. Give all nodes the same
        `failover` and `election_timeout`, or two can lead at once.

        Give each program its own `cluster`. On a clustered or bridged broker a leader needs a majority, so set
        `replicas` there to the most processes that ever run at once. `single_broker` declares that the broker is one
        process, and `ephemeral` that the data directories end with their processes, as in a container without a volume.
        """
        node = cls(*args, **options)
        node._given["elect"] = True
        return node

    async def start(self) -> None:
        """Start it. It is there when this returns, and its cluster perhaps later: `wait_for_leader`."""
        way = bridge()
        way.beat_for(self._stall_timeout)
        hand_over_at_end()
        started = await way.ask("start", options={**self._given, "program": program_name()})
        self._way, self._handle, self._failure = way, started["handle"], None
        self._store, self._is_stopping = started["dataDir"], False
        directories.add(self._store)
        if self._calls["leader"] is not None:
            # A program that listens for the lead may act on it, like one that polls.
            self.is_leader()
        self._telling = asyncio.create_task(self._tell())

    async def _tell(self) -> None:
        """Call back with what the node tells."""
        while True:
            told = await self._ask("event")
            event = told["event"]
            if event == "ended":
                self._handle = None
                directories.discard(self._store)
                if told["code"]:
                    self._failure = {"code": told["code"], "message": told["message"], "oldest": None, "missing": []}
                    self._fail(error_of(self._failure))
                return
            if event == "presence":
                self._call(event, told["kind"], ActiveNode(**told["node"]))
            elif event == "log":
                self._log(told["line"], told["level"], told["warning"])
            else:
                values = {"leader": ("token",), "connection": ("connected",)}.get(event, ())
                self._call(event, *(told[name] for name in values))

    def _log(self, line: str, level: str, warning: str | None) -> None:
        if self._calls["log"] is None:
            super()._log(line, level, warning)
        else:
            self._call("log", line)

    def _fail(self, error: RaftError) -> None:
        """Tell why it has stopped by itself: also without `on_error`."""
        if self._calls["error"] is not None:
            self._call("error", error)
        else:
            context = {"message": "a RaftNode has stopped by itself", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)

    def _call(self, event: str, *values: object) -> None:
        call = self._calls.get(event)
        if call is None:
            return

        def report(error: BaseException) -> None:
            context = {"message": f"the callback for {event!r} of a RaftNode failed", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)

        try:
            result = call(*values)
        except Exception as error:
            return report(error)
        if inspect.iscoroutine(result):
            self._spawn(result, report)

    def _spawn(self, coroutine: Awaitable[object], report: Callable[[BaseException], None]) -> None:
        def ended(task: asyncio.Future[object]) -> None:
            self._calling.discard(task)
            if not task.cancelled() and (error := task.exception()):
                report(error)

        task = asyncio.ensure_future(coroutine)
        self._calling.add(task)
        task.add_done_callback(ended)

    def _keep_lead(
        self,
        lead: Claim,
        lead_again: Callable[[], Awaitable[object]],
        finish: Callable[[], Awaitable[object]] = lambda: asyncio.sleep(0),
    ) -> None:
        """Hold the lead for what its work has left running, and after a loss until `finish` returns.

        If those tasks notice the loss, the work has to run again.
        """

        def report(error: BaseException) -> None:
            if not isinstance(error, Closed):
                context = {"message": "the work of `try_lead` failed when it ran again", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)

        self._spawn(lead._keep(lambda: self._spawn(lead_again(), report), finish), report)

    async def stop(self) -> None:
        """Give up its locks and elections, hand the lead over if it has it, and stop."""
        if self._handle is None or self._way is None:
            return
        self._is_stopping, handle = True, self._handle
        try:
            # Tasks that were created to publish get their turn first.
            await asyncio.sleep(0)
        finally:
            await self._way.ask("stop", on=handle, work=stopping_work(self))
        if self._telling is not None and not self._way.has_ended:
            # Not awaited itself: cancelled with this, it would not tell the end.
            await asyncio.wait([self._telling])

    async def __aenter__(self) -> RaftNode:
        """Start it."""
        await self.start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        """Stop it."""
        self._ends_with(error)
        with hiding_nothing(kind):
            await self.stop()

    # Working as the leader

    async def try_lead(self, work: Callable[[Claim], Awaitable[T]]) -> T | None:
        """Run `work` whenever this node leads, until it returns by itself or the node is stopped.

        It is cancelled when the lead is lost, and a planned hand-over waits for its `finally` blocks. Until then, its
        writes and publishes through this node are tied to the lead. This returns the work's result, or `None` if the
        node was stopped. During an outage, it waits.

        After work that has succeeded, the node keeps the lead for any task that the work has started. Such a task has
        to check `lead.is_held`, or await `lead.lost()`. Once it has seen the loss, `work` runs again at the next lead.

        Call it once your program is ready. Before this call, the node leaves the lead to nodes that have work. It
        competes at once, however, if you call :meth:`is_leader` or pass `on_leader`.

        If `work` raises, so does this, and another node takes over. Call it again to become a candidate again, after a
        back-off that outlasts a restart. An error after the lead was lost is only logged, and the node stands by.
        """
        check_callable(work, "work")
        with await self._worker():
            return await while_held(
                self.leadership, work, Exception, lambda lead: self._keep_lead(lead, lambda: self.try_lead(work))
            )
        return None

    async def _worker(self) -> contextlib.AbstractContextManager[None]:
        """Declare work. The result reports how its block ends, and can be used on any thread."""
        way, _ = self._running()
        handle = (await self._ask("beginWork"))["handle"]

        @contextlib.contextmanager
        def reporting() -> Iterator[None]:
            try:
                yield
            except BaseException as error:
                is_stopped = isinstance(error, Closed) and self._is_stopping
                # A forked process has no native part, and a thread no event loop.
                with contextlib.suppress(RuntimeError):
                    if not is_stopped and (is_failure(error) or is_stray_cancellation(error)):
                        way.engine.crashed(handle)
                with contextlib.suppress(RuntimeError):
                    way.engine.close(handle)
                if not is_stopped:
                    raise
            else:
                way.release(handle)

        return reporting()

    def leadership(self) -> Claiming:
        """Wait until this node is the only leader: `async with node.leadership() as lead`.

        Prefer :meth:`try_lead`, which also waits for the next lead. The node keeps the lead if this block fails.
        """
        return Claiming(lambda: self._claim("lead"))

    def is_leader(self) -> bool:
        """Whether this node is the only leader, for certain, at this moment. From any thread."""
        way, handle = self._way, self._handle
        return way is not None and handle is not None and way.engine.is_leader(handle)

    async def set_metric(self, metric: float) -> None:
        """Change the preference to lead: lower is better."""
        await self._ask("setMetric", metric=metric)

    async def step_down(self, seconds: float = 60) -> None:
        """Leave the lead to any other node for this time. A later call replaces the time, so 0 ends the step-down."""
        await self._ask("stepDown", time=milliseconds(seconds, "`seconds`"))

    # Consumers

    async def consume(
        self,
        name: str,
        filters: str | Sequence[str],
        handler: Callable[[Message, Output], object],
        **options: Unpack[ConsumeOptions],
    ) -> None:
        """Await `handler(message, out)` for each message, on the leader only, at least once and in order.

        This returns when the node stops. The handler is cancelled if the lead is lost, but a planned hand-over lets it
        finish. :meth:`stop`, `SIGTERM` and `SIGHUP` give it up to 10 s for that.

        If the handler raises, so does this, and the next leader gets the same message. Catch the error or set
        `dead_letter` to go on. :class:`ConsumeOptions` lists the options.
        """
        check_callable(handler, "handler")
        await (await self._consumer(name, filters, 1, options)).run(lambda messages, out: handler(messages[0], out))

    async def consume_batches(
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
        check_callable(handler, "handler")
        await (await self._consumer(name, filters, batch, options, batch_wait)).run(handler)

    async def _consumer(
        self, name: str, filters: str | Sequence[str], batch: int | None, options: ConsumeOptions, batch_wait: float = 0
    ) -> Consumer:
        way, _ = self._running()
        if options.keys() & {"batch", "batch_wait"}:
            raise OptionError("`consume` takes one message at a time: call `consume_batches`")
        native = native_keywords(options, ConsumeOptions)
        native.update(batch=batch, timeout=milliseconds(options.get("timeout"), "`timeout`"))
        native.update(batchWait=milliseconds(batch_wait, "`batch_wait`"))
        made = await self._ask(
            "consume", name=name, filters=[filters] if isinstance(filters, str) else list(filters), options=native
        )
        return Consumer(way, made["handle"], self, retries=options.get("dead_letter") is not None)

    async def remove_consumer(self, name: str) -> None:
        """Delete a consumer's session from the broker, with all messages that it has not handled."""
        await self._ask("removeConsumer", name=name)

    # The cluster

    def status(self) -> Status | None:
        """How the node is; `None` unless it runs."""
        look = self._look()
        if look is None:
            return None
        names = {"leaderMetric": "leader_metric", "missingVoters": "missing_voters"}
        fields = {names.get(name, name): value for name, value in look["status"].items()}
        lease = fields.pop("lease")
        return Status(**fields, lease=None if lease is None else lease / 1000)

    def nodes(self) -> list[ActiveNode]:
        """The nodes that are there."""
        look = self._look()
        return [ActiveNode(**node) for node in look["nodes"]] if look else []

    def _look(self) -> dict[str, Any] | None:
        way, handle = self._way, self._handle
        return None if way is None or handle is None else way.engine.look(handle)

    async def health(self) -> Health:
        """Ask all nodes, and judge the cluster and its consumers as `mqraft status` does."""
        return health_of(await self._ask("health"))

    async def wait_for_leader(self, *, timeout: float | None = None) -> str:
        """Wait until the node knows a leader, and name it."""
        leader: str = await self._ask("waitForLeader", timeout=milliseconds(timeout))
        return leader

    async def take_over(self) -> None:
        """Continue without the missing nodes, which must be off. Writes that only they have are lost."""
        await self._ask("takeOver")

    # Keys

    async def get_stale(self, key: Data) -> bytes | None:
        """Read a key as it stands on this node: at once, and perhaps behind."""
        value: bytes | None = await self._ask("getStale", key=key)
        return value
