"""Makes futures of numbered answers, one bridge for each event loop, and has nodes hand over the lead at the end."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import re
import select
import signal
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from ._handlers import handlers
from ._native import Engine, forked, guard_signal, signal_handled
from ._program import has_failed, watch_exit
from .errors import Closed, OptionError, RaftError, error_of

# How often an event loop shows that it does not hang, in seconds.
_BEAT = 0.25

# Requests that are carried out although their caller was cancelled: else a lock or a node would be left behind.
_ENDING = ("release", "stop")

# The data of a transaction is nested deepest: request, transaction, list, action.
_MAX_DEPTH = 4

_ENDED = "the program ends, and its nodes and clients have ended"

_bridges: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, Bridge] = weakref.WeakKeyDictionary()

# Where nodes that run keep their logs: a process that is forked off would hold their locks.
directories: set[str] = set()

# The files of a store: other files in its directory are the program's.
_STORED = re.compile(r"LOCK|given-up|identity|(identity|wal|snap)\.tmp|wal-[0-9a-f]{16}|snap-[0-9a-f]{16}-[0-9a-f]{16}")


@contextlib.contextmanager
def hiding_nothing(failure: type[BaseException] | None) -> Iterator[None]:
    """For what is done at the end of a block: it may fail, but what the block has failed with says more."""
    try:
        yield
    except Exception:
        if failure is None:
            raise


class Asked(NamedTuple):
    """A request that was made."""

    number: int
    answer: asyncio.Future[Any]


class Bridge:
    """The way from one event loop to the native part and back."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        """For a loop that runs."""
        self.engine = Engine()
        self._process = os.getpid()
        self._interval = _BEAT
        # Its answers come there. Not kept by this, which lives as long as the loop.
        self._loop = weakref.ref(loop)
        self._waiting: dict[int, asyncio.Future[Any]] = {}
        self._warners: dict[int, Callable[[str], None]] = {}
        self.has_ended = False
        #: The handles of its nodes and clients that have set a Last Will.
        self.wills: set[int] = set()
        try:
            loop.add_reader(self.engine.fileno(), self._take)
        except NotImplementedError:
            # The default event loop on Windows cannot watch a socket.
            threading.Thread(target=self._watch, name="raft-answers", daemon=True).start()
        self._beat(loop)

    def _watch(self) -> None:
        """Wakes the event loop whenever there are answers, until the loop is closed."""
        taken = threading.Event()
        taken.set()
        while (loop := self._loop()) is not None and not loop.is_closed():
            if taken.wait(_BEAT) and select.select([self.engine], [], [], _BEAT)[0]:
                taken.clear()
                # The loop may have been closed meanwhile.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(self._take)
                    loop.call_soon_threadsafe(taken.set)

    def _beat(self, loop: asyncio.AbstractEventLoop) -> None:
        self.engine.beat()
        loop.call_later(self._interval, self._beat, loop)

    def beat_for(self, stall_timeout: float | None) -> None:
        """Beats often enough for a node or client that takes the loop to hang after so many seconds."""
        if stall_timeout and stall_timeout > 0:
            self._interval = min(self._interval, stall_timeout / 3)

    @property
    def is_forked(self) -> bool:
        """Whether this process was forked off from the one that it belongs to."""
        return self._process != os.getpid()

    def _take(self) -> None:
        for told in self.engine.take():
            if isinstance(told["answer"], dict) and "stillWaiting" in told["answer"]:
                if warn := self._warners.get(told["number"]):
                    warn(told["answer"]["stillWaiting"])
                continue
            future = self._waiting.pop(told["number"], None)
            if future is None or future.done():
                self._give_back(told["answer"])
            elif told["failure"]:
                _fail(future, error_of(told["failure"]))
            else:
                future.set_result(told["answer"])

    def release(self, handle: int) -> None:
        """Releases something and does not wait for that."""
        self.engine.ask({"op": "release", "on": handle})

    def _give_back(self, answer: Any) -> None:
        """Releases the lock or node of an answer whose caller was cancelled: the program would hold it to its end."""
        if isinstance(answer, dict) and answer.get("handle"):
            self.release(answer["handle"])

    def begin(self, op: str, **request: Any) -> Asked:
        """Asks; the answer is to be awaited, or given up."""
        loop = asyncio.get_running_loop()
        answer: asyncio.Future[Any] = loop.create_future()
        number = 0
        try:
            if self.has_ended:
                if op in _ENDING:
                    answer.set_result(None)
                else:
                    _fail(answer, Closed(_ENDED))
            elif loop is not self._loop() and not self.is_forked:
                _fail(answer, Closed("this node, client or lock belongs to another event loop"))
            else:
                number = self.engine.ask(_plain({"op": op, **request}))
                self._waiting[number] = answer
        except ValueError as error:
            _fail(answer, OptionError(f"{op}: {_spelled(str(error))}"))
        return Asked(number, answer)

    def give_up(self, asked: Asked) -> None:
        """Ends a request, or gives back what it has brought."""
        self._waiting.pop(asked.number, None)
        self.engine.cancel(asked.number)
        answer = asked.answer
        # It may have come in the same moment. If it is still on its way, it is given back when it is here.
        if answer.done() and not answer.cancelled() and answer.exception() is None:
            self._give_back(answer.result())

    def drop(self, asked: Asked) -> None:
        """Gives a request up, from any thread."""
        loop = asked.answer.get_loop()
        if loop.is_closed():
            self.give_up(asked)
        else:
            loop.call_soon_threadsafe(self.give_up, asked)

    async def ask(self, op: str, *, warn: Callable[[str], None] | None = None, **request: Any) -> Any:
        """Asks, and waits for the answer. `warn` learns why it takes so long."""
        asked = self.begin(op, **request)
        if warn is not None:
            self._warners[asked.number] = warn
        try:
            return await asked.answer
        except asyncio.CancelledError:
            if op in _ENDING:
                self._waiting.pop(asked.number, None)
            else:
                self.give_up(asked)
            raise
        finally:
            self._warners.pop(asked.number, None)

    def shut_down(self) -> None:
        """Stops all nodes at the end of the program. Later requests fail: no answer would come."""
        if has_failed():
            for handle in self.wills:
                self.engine.crashed(handle)
        self.engine.shut_down()
        self.has_ended = True


def _plain(value: object, depth: int = 0) -> Any:
    """Copy each buffer into the `bytes` that the native part takes."""
    if depth < _MAX_DEPTH and isinstance(value, dict):
        return {name: _plain(it, depth + 1) for name, it in value.items()}
    if depth < _MAX_DEPTH and isinstance(value, list):
        return [_plain(it, depth + 1) for it in value]
    return bytes(value) if isinstance(value, bytearray | memoryview) else value


def _spelled(message: str) -> str:
    """The message with the names of options as Python spells them."""
    return re.sub(r"`[a-z]\w*", lambda name: re.sub("([A-Z])", r"_\1", name[0]).lower(), message)


def _fail(answer: asyncio.Future[Any], error: RaftError) -> None:
    answer.set_exception(error)
    # Marks it as retrieved: a caller that was cancelled gets no warning of it.
    answer.exception()


def bridge() -> Bridge:
    """The bridge of the event loop that runs."""
    loop = asyncio.get_running_loop()
    found = _bridges.get(loop)
    if found is None:
        found = _bridges[loop] = Bridge(loop)
    return found


def _shut_down() -> None:
    for one in list(_bridges.values()):
        one.shut_down()


def _on_terminate(number: int, _frame: object) -> None:
    # The native guard stays armed meanwhile, in case a handler hangs in an extension.
    if handlers.defer(number):
        return
    signal_handled(number)
    _shut_down()
    signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)
    # The first process of a container does not end by a signal, and must not go on without its nodes.
    time.sleep(0.5)
    os._exit(128 + number)


def hand_over_at_end() -> None:
    """Has SIGTERM and SIGHUP hand over all that is held first, unless the program has its own way with them."""
    # Windows sends neither signal. Ctrl-C raises KeyboardInterrupt there too.
    if os.name == "nt" or threading.current_thread() is not threading.main_thread():
        return
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, _on_terminate)
        if signal.getsignal(number) is _on_terminate:
            # Python calls no handler while an extension hangs.
            guard_signal(number)
            # The guard would have system calls go on, and Python calls handlers only between them.
            signal.siginterrupt(number, True)


def _after_fork() -> None:
    """Close the parent's connections and locks, which would otherwise outlast its death."""
    for socket in forked():
        with contextlib.suppress(OSError):
            os.close(socket)
    handlers.reset()
    _bridges.clear()
    stores = list(directories)
    directories.clear()
    open_files = next((path for path in ("/proc/self/fd", "/dev/fd") if stores and os.path.isdir(path)), None)
    if open_files is None:
        return
    held: set[tuple[int, int]] = set()
    for store in stores:
        with contextlib.suppress(OSError), os.scandir(store) as files:
            held.update(_identity(file.stat()) for file in files if _STORED.fullmatch(file.name))
    for name in os.listdir(open_files):
        with contextlib.suppress(OSError):
            if _identity(os.fstat(int(name))) in held:
                os.close(int(name))


def _identity(file: os.stat_result) -> tuple[int, int]:
    return file.st_dev, file.st_ino


# Early, since `sys.exit(main())` looks the function up before `main` runs.
watch_exit()
atexit.register(_shut_down)
if hasattr(os, "fork"):
    os.register_at_fork(after_in_child=_after_fork)
