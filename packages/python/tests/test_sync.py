"""Nodes without `asyncio`: callbacks, Ctrl-C, and the end of the program."""

import asyncio
import concurrent.futures
import signal
import subprocess
import sys
import threading
import time

import pytest
from conftest import until
from raft_over_mqtt import LeaseEnded, OptionError, TimedOut, sync


def alone(cluster, tmp_path, **more):
    return sync.RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path / "x", **more)


def hang_and_interrupt(doing):
    """Begins something, and has Ctrl-C come when it is done, before the event loop has seen that."""
    loop, main = sync._running_loop(), threading.main_thread().ident
    asyncio.run_coroutine_threadsafe(doing, loop)
    loop.call_soon_threadsafe(loop.call_soon, time.sleep, 0.6)
    threading.Timer(0.3, signal.pthread_kill, [main, signal.SIGINT]).start()


def test_a_callback_may_use_the_node(cluster, tmp_path):
    there, read = threading.Event(), []

    def on_leader(token):
        there.wait(5)
        node.put("leader", str(token))
        read.append(node.get("leader"))

    with alone(cluster, tmp_path, on_leader=on_leader) as node:
        there.set()
        until("it has written", lambda: read)
        with node.leadership() as lead:
            assert read == [str(lead.token).encode()]


def test_work_that_failed_with_its_lead_begins_anew(cluster, tmp_path):
    tokens = []

    def work(lead):
        tokens.append(lead.token)
        if len(tokens) == 1:
            lead.release()  # As if it were lost.
            raise TimedOut("no leader answers")
        if len(tokens) == 2:
            return "done"

    with alone(cluster, tmp_path) as node:
        assert node.try_lead(work) == "done"
        with pytest.raises(OptionError):
            node.try_lead(lambda _lead: node.put("door", "open", timeout=-1))


def test_work_of_the_elected_begins_anew_with_the_election(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}
    tokens = []

    def work(claim):
        tokens.append(claim.token)
        if len(tokens) == 1:
            own_broker.stop()
            until("it is lost", lambda: not claim.is_held)
            threading.Timer(4, own_broker.start).start()
        return client.elected("press")

    with alone(cluster, tmp_path) as node, sync.RaftClient(**cluster, request_timeout=2) as client:
        node.wait_for_leader()
        assert client.while_elected("press", "x", work, ttl=3) == (b"x", tokens[-1])
        assert len(tokens) == 2 and tokens[0] < tokens[1]
        assert client.elected("press") is None


def test_a_block_says_that_it_lost_its_lock(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}
    with alone(cluster, tmp_path) as node, sync.RaftClient(**cluster) as client:
        node.wait_for_leader()
        with pytest.raises(ZeroDivisionError), client.lock("of-an-error", ttl=1):
            _ = 1 / 0
        with pytest.raises(LeaseEnded), client.lock("press-7", ttl=1) as lock:
            own_broker.stop()
            until("it is lost", lambda: not lock.is_held)
            begun = time.monotonic()
        assert time.monotonic() - begun < 5  # There is nothing to wait for.
        own_broker.start()


def test_ctrl_c_leaves_a_change_to_the_next_call(cluster, tmp_path):
    with alone(cluster, tmp_path) as node:
        node.wait_for_leader()
        changes = node.watch("door", current=True)
        node.put("door", "open")
        assert next(changes).value == b"open"
        threading.Timer(0.2, hang_and_interrupt, [node._inner.put("door", "shut")]).start()
        with pytest.raises(KeyboardInterrupt):
            next(changes)
        assert next(changes).value == b"shut"


def test_a_watch_tells_what_others_write_after_it(cluster, tmp_path):
    with alone(cluster, tmp_path) as node, sync.RaftClient(**cluster) as client:
        for number in range(20):
            changes = client.watch("door")
            node.put("door", str(number))
            assert next(changes).value == str(number).encode()


def test_ctrl_c_when_a_lock_is_there_leaves_it_free(cluster, tmp_path, monkeypatch):
    result = concurrent.futures.Future.result

    def interrupted(future, timeout=None):
        result(future, timeout)
        raise KeyboardInterrupt

    with alone(cluster, tmp_path) as node:
        node.wait_for_leader()
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
            patch.setattr(concurrent.futures.Future, "result", interrupted)
            node.lock("press-7")
        taken = until("it is free", lambda: node.try_lock("press-7"), 5)
        taken.release()


LATE = """
import atexit, sys

class Service:
    def __init__(self):
        self.node = None
        if sys.argv[3] == "atexit":
            atexit.register(self.stop)

    def stop(self):
        self.node.stop()

    def __del__(self):
        self.stop()

service = Service()  # Before the package is there, so that its end comes after the package's.
from raft_over_mqtt.sync import RaftNode
options = dict(voters=["x"], data_dir=sys.argv[2], insecure=True, log=lambda line: None)
service.node = RaftNode(sys.argv[1], "x", **options)
"""


@pytest.mark.parametrize("when", ["atexit", "del"])
def test_a_program_ends_that_stops_its_node_late(broker, tmp_path, when):
    done = subprocess.run(
        [sys.executable, "-c", LATE, broker, tmp_path, when], timeout=10, capture_output=True, text=True
    )
    assert (done.returncode, done.stderr) == (0, "")


FORK = """
import os, signal, sys, warnings
from raft_over_mqtt import sync

# Since 3.12, Python warns against a fork with threads, which is the subject of this test.
warnings.filterwarnings("ignore", "This process .* is multi-threaded", DeprecationWarning)

with sync.RaftNode(sys.argv[1], "x", voters=["x"], data_dir=sys.argv[2], insecure=True) as node:
    sync._lock.acquire()  # As another thread can have it.
    child = os.fork()
    if child == 0:
        signal.alarm(10)
        with sync.RaftClient(sys.argv[1], insecure=True) as client:
            client.put("door", "open")
        sys.exit(7)
    sync._lock.release()
    ended = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    assert (ended, node.get("door")) == (7, b"open"), ended
"""


def test_a_forked_process_has_its_own_client_and_exit_code(broker, tmp_path):
    done = subprocess.run([sys.executable, "-c", FORK, broker, tmp_path], timeout=20, capture_output=True, text=True)
    assert (done.returncode, done.stderr) == (0, "")
