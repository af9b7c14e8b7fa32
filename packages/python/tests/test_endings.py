"""How work ends: the cases of `endings.txt`, calls that were not awaited, closing, and SIGTERM."""

import asyncio
import functools
import signal
import subprocess
import sys
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import until
from raft_over_mqtt import LeaseEnded, OptionError, RaftClient, RaftNode, sync

RECORD = "_/consumer/test"
CASES = [it.split() for it in Path(__file__).with_name("endings.txt").read_text().splitlines() if it[0] != "#"]


class Work:
    """The work or handler of one case."""

    def __init__(self, action):
        self.action, self.runs, self.kv, self.has_next_message = action, 0, None, False
        self.may_end = Future()
        # A running future cannot be cancelled, as it would be with the task that awaits it.
        self.may_end.set_running_or_notify_cancel()

    def is_first(self, arguments):
        self.has_next_message = getattr(arguments[0], "payload", None) == b"next"
        self.runs += not self.has_next_message
        return self.runs == 1 and not self.has_next_message

    def end(self):
        if self.action == "throws":
            raise OSError("stale token")

    def blocking(self, *arguments):
        if self.is_first(arguments):
            self.kv = arguments[-1].kv
            self.may_end.result(60)
            self.kv.put("door", "open")
            self.end()

    async def awaiting(self, *arguments):
        if not self.is_first(arguments):
            return
        self.kv = sync.Kv(arguments[-1].kv)
        # The loss of the lead cancels the work, which then cleans up.
        steps = asyncio.create_task(self.steps(arguments[-1].kv))
        try:
            await asyncio.shield(steps)
        except asyncio.CancelledError:
            await steps
            if self.action == "is-cancelled":
                raise
        self.end()

    async def steps(self, kv):
        await asyncio.wrap_future(self.may_end)
        await kv.put("door", "open")


def check(broker, folder, api, case):
    call, state, action, *expected = case
    name, log, work = "-".join([api, *case[:3]]), [], Work(action)
    options = {"cluster": name, "voters": ["a", "b"], "insecure": True, "election_timeout": 3, "log": log.append}
    with (
        ThreadPoolExecutor() as threads,
        sync.RaftNode(broker, "b", data_dir=folder / f"{name}-b", **options) as standby,
        sync.RaftNode(broker, "a", data_dir=folder / f"{name}-a", **options) as node,
    ):
        arguments = ("test", name) if call == "consume" else ()

        async def spawn():
            return asyncio.create_task(getattr(node._inner, call)(*arguments, work.awaiting))

        # The async API runs on the event loop of `sync`, so that one script drives both.
        task = sync._wait(spawn()) if api == "async" else threads.submit(getattr(node, call), *arguments, work.blocking)
        until("the lead", node.is_leader, 60)
        if call == "consume":
            next(node.watch(RECORD, current=True))
            node.publish(name, "first")
            node.publish(name, "next")
        until("the first run", lambda: work.kv)
        if state != "leading":
            threads.submit(node.stop if state == "stopping" else lambda: standby.transfer("b"))
            until("the hand-over", lambda: not node.is_leader())
        if action == "is-cancelled":
            task.get_loop().call_soon_threadsafe(task.cancel)
        work.may_end.set_result(None)
        until(f"the end of {name}", lambda: task.done() or work.has_next_message, 60)
        if state != "stopping" and case[:3] != ["try_lead", "leading", "returns"]:
            with pytest.raises(LeaseEnded):
                work.kv.put("door", "late")
    until("the result", task.done)
    result = "cancelled" if task.cancelled() else "error" if task.exception() else "ok"
    logged = "yes" if any("stale token" in it or "the work failed" in it for it in log) else "no"
    assert [result, str(work.runs), logged] == expected, name


@pytest.mark.parametrize("api", ["async", "sync"])
def test_work_ends_as_the_table_says(broker, tmp_path, api):
    cases = [it for it in CASES if api == "async" or "is-cancelled" not in it]
    with ThreadPoolExecutor(6) as threads:
        list(threads.map(functools.partial(check, broker, tmp_path, api), cases))


def test_close_sends_what_was_published_before(broker):
    async def main():
        async with RaftClient(broker, insecure=True) as client:
            sent = asyncio.gather(*(client.publish("out", str(number)) for number in range(200)))
        await sent

    asyncio.run(asyncio.wait_for(main(), 60))


def test_a_failed_publish_keeps_the_message_unless_the_handler_caught_the_error(cluster, tmp_path):
    async def handle(message, out):
        seen.append(message.payload)
        task = asyncio.create_task(out.publish("not/#", ""))
        tasks.append(task)
        if message.payload == b"caught":
            await asyncio.gather(task, return_exceptions=True)
        elif len(seen) > 2:
            await asyncio.wait([task])

    async def main():
        async with RaftNode(**cluster, id="a", voters=["a"], data_dir=tmp_path) as node:
            first = asyncio.create_task(node.consume("test", "unawaited", handle))
            await anext(node.watch(RECORD, current=True))
            for payload in ("caught", "missed"):
                await node.publish("unawaited", payload)
            for consumer in (first, node.consume("test", "unawaited", handle)):
                with pytest.raises(OptionError):
                    await consumer

    seen, tasks = [], []
    asyncio.run(asyncio.wait_for(main(), 60))
    assert seen == [b"caught", b"missed", b"missed"]
    assert all(isinstance(task.exception(), OptionError) for task in tasks)


@pytest.mark.parametrize("exactly_once", [False, True])
def test_a_write_that_the_handler_did_not_await_is_made(cluster, tmp_path, exactly_once):
    def handle(message, out):
        out.kv.add("count")
        out.kv.put(message.payload, "seen")

    async def main():
        async with RaftNode(**cluster, id="a", voters=["a"], data_dir=tmp_path) as node:
            topic = f"forgotten/{exactly_once}"
            consumer = asyncio.create_task(node.consume("test", topic, handle, exactly_once=exactly_once))
            await anext(node.watch(RECORD, current=True))
            for payload in ("first", "last"):
                await node.publish(topic, payload)
            await anext(node.watch("last", current=True))
            assert await node.get("count") == b"2"
        await consumer

    asyncio.run(asyncio.wait_for(main(), 60))


TERMINATED = """
import asyncio, os, signal, sys
import raft_over_mqtt, raft_over_mqtt.sync
api, broker, folder = sys.argv[1:]
options = dict(broker=broker, id="a", voters=["a"], insecure=True, data_dir=folder)
def handle(message, out):
    os.kill(os.getpid(), signal.SIGTERM)
    print(message.payload.decode(), flush=True)
    return out.kv.add("count")
async def main():
    async with raft_over_mqtt.RaftNode(**options) as node:
        await node.consume("test", "in", handle)
asyncio.run(main()) if api == "async" else raft_over_mqtt.sync.RaftNode(**options).consume("test", "in", handle)
"""


def publish_when_subscribed(broker, count):
    def publish():
        with sync.RaftClient(broker.url, insecure=True, request_timeout=60) as client:
            until("the subscription", lambda: client.get(RECORD), 60)
            for number in range(count):
                client.publish("in", str(number))

    threading.Thread(target=publish, daemon=True).start()


def test_sigterm_lets_the_running_handler_finish_and_starts_no_other(own_broker, tmp_path):
    publish_when_subscribed(own_broker, 3)
    for number, api in enumerate(["async", "sync", "async"]):
        command = [sys.executable, "-c", TERMINATED, api, own_broker.url, tmp_path / "a"]
        ended = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=60, check=False)
        assert (ended.returncode, ended.stdout) == (-signal.SIGTERM, f"{number}\n")


TERMINATED_BEFORE_THE_COMMIT = """
import os, signal, subprocess, sys
from raft_over_mqtt.sync import RaftNode
broker, broker_pid, folder = sys.argv[1:]
def handle(message, out):
    # The commit waits until the broker has accepted the publish, as it would for a distant one.
    os.kill(int(broker_pid), signal.SIGSTOP)
    out.publish("out", message.payload)
    print(message.payload.decode(), out.kv.add("count"), flush=True)
    subprocess.Popen(f"sleep 0.3; kill -CONT {broker_pid}", shell=True)
    os.kill(os.getpid(), signal.SIGTERM)
node = RaftNode(broker=broker, id="a", voters=["a"], insecure=True, data_dir=folder)
node.consume("test", "in", handle, exactly_once=True)
"""


def test_sigterm_waits_for_the_commit_of_a_finished_handler(own_broker, tmp_path):
    publish_when_subscribed(own_broker, 3)
    command = [sys.executable, "-c", TERMINATED_BEFORE_THE_COMMIT, own_broker.url, str(own_broker.process.pid)]
    for number in range(3):
        ended = subprocess.run([*command, tmp_path / "a"], stdout=subprocess.PIPE, text=True, timeout=60, check=False)
        assert (ended.returncode, ended.stdout) == (-signal.SIGTERM, f"{number} {number + 1}\n")
