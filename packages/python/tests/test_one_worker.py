"""Only one process works, for programs as people write them first."""

import asyncio
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import until
from raft_over_mqtt import LeaseEnded, RaftNode, Refused, sync


def alone(cluster, folder):
    return {**cluster, "id": "a", "voters": ["a"], "data_dir": folder / "a"}


def run(code, *arguments):
    command = [sys.executable, "-c", code, *map(str, arguments)]
    return subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)


SLOW_CLEAN_UP = """
import asyncio, os, signal, sys, time
import raft_over_mqtt, raft_over_mqtt.sync
api, broker, folder = sys.argv[1:]
options = dict(broker=broker, cluster=api, id="a", voters=["a"], insecure=True, data_dir=folder)
async def awaiting(lead):
    os.kill(os.getpid(), signal.SIGTERM)
    try:
        await asyncio.Future()
    finally:
        await asyncio.sleep(3)
        print("cleaned up", flush=True)
def blocking(lead):
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(3)
    print("cleaned up", flush=True)
async def main():
    async with raft_over_mqtt.RaftNode(**options) as node:
        await node.try_lead(awaiting)
asyncio.run(main()) if api == "async" else raft_over_mqtt.sync.RaftNode(**options).try_lead(blocking)
"""


@pytest.mark.parametrize("api", ["async", "sync"])
def test_sigterm_waits_for_the_work(broker, tmp_path, api):
    ended = run(SLOW_CLEAN_UP, api, broker, tmp_path / "a")
    assert (ended.returncode, ended.stdout) == (-signal.SIGTERM, "cleaned up\n")


def test_a_block_that_outlasts_its_lock_ends_the_process(own_broker, tmp_path):
    code = """
import os, signal, sys, time
from raft_over_mqtt.sync import RaftClient
with RaftClient(sys.argv[1], insecure=True, stall_timeout=1).lock("press", ttl=2):
    os.kill(int(sys.argv[2]), signal.SIGKILL)
    time.sleep(50)
"""
    with sync.RaftNode(own_broker.url, "a", voters=["a"], insecure=True, data_dir=tmp_path / "a") as node:
        node.wait_for_leader()
        ended = run(code, own_broker.url, own_broker.process.pid)
    assert ended.returncode == 70
    assert "after its lease has ended" in ended.stderr


def test_sys_exit_with_a_message_publishes_the_will(cluster, tmp_path):
    code = """
import sys
from raft_over_mqtt.sync import RaftClient
def main():
    global client
    client = RaftClient(sys.argv[1], insecure=True)
    client.set_will("exits", sys.argv[2])
    return None if sys.argv[2] == "fine" else "no database"
sys.exit(main())
"""
    with sync.RaftNode(**alone(cluster, tmp_path)) as node, ThreadPoolExecutor() as threads:
        wills = node.subscribe("exits")
        assert [run(code, cluster["broker"], it).returncode for it in ("fine", "failed")] == [0, 1]
        first = threads.submit(next, wills)
        try:
            assert first.result(20).payload == b"failed"
        finally:
            wills.unsubscribe()


def test_a_task_that_the_work_has_started_keeps_the_lead_and_starts_again(own_broker):
    async def tick(lead):
        await lead.lost()

    async def work(lead):
        tasks.append(asyncio.create_task(tick(lead)))
        return lead

    async def main():
        async with RaftNode.elect(own_broker.url, "a", cluster="task") as node:
            assert (await node.try_lead(work)).is_held
            own_broker.stop()
            await tasks[0]
            own_broker.start()
            await asyncio.to_thread(until, "the second run", lambda: len(tasks) == 2, 50)

    tasks = []
    asyncio.run(asyncio.wait_for(main(), 90))


def test_a_thread_that_the_work_has_started_is_stopped_by_a_hand_over(cluster, tmp_path):
    stopped = threading.Event()
    with sync.RaftNode(**alone(cluster, tmp_path)) as node:
        lead = node.try_lead(lambda lead: lead.on_stop(stopped.set) or lead)
        assert lead.is_held
        assert not stopped.is_set()
    assert stopped.is_set()


@pytest.mark.skipif(sys.version_info < (3, 11), reason="it has no task groups")
def test_a_lease_that_ends_in_a_task_group_is_a_lost_lead(own_broker):
    async def report():
        own_broker.stop()
        try:
            await asyncio.sleep(600)
        finally:
            own_broker.start()
            raise LeaseEnded

    async def work(lead):
        runs.append(lead.token)
        if len(runs) == 1:
            async with asyncio.TaskGroup() as group:
                group.create_task(report())
        elif len(runs) == 2:
            async with asyncio.TaskGroup() as group:
                own_broker.stop()
                group.create_task(publish(lead))

    async def publish(lead):
        try:
            # It blocks the event loop, so that this error comes before the cancellation.
            until("the loss", lambda: not lead.is_held)
            raise LeaseEnded
        finally:
            own_broker.start()

    async def main():
        async with RaftNode.elect(own_broker.url, "a", cluster="group") as node:
            await node.try_lead(work)

    runs = []
    asyncio.run(asyncio.wait_for(main(), 90))
    assert len(runs) == 3


def test_a_write_of_blocking_work_is_tied_until_it_has_seen_the_loss(own_broker):
    def work(lead):
        if seen:
            return
        own_broker.stop()
        with pytest.raises(LeaseEnded):
            node.publish("valve", "old")
        own_broker.start()
        node.publish("valve", "clean-up")
        seen.append(lead.is_held)

    seen = []
    with sync.RaftNode.elect(own_broker.url, "a", cluster="tied") as node:
        node.try_lead(work)
    assert seen == [False]


def test_a_publish_in_a_block_is_tied_to_its_lock(own_broker, tmp_path):
    node = sync.RaftNode(own_broker.url, "a", voters=["a"], insecure=True, data_dir=tmp_path / "a")
    with node, sync.RaftClient(own_broker.url, insecure=True) as client:
        node.wait_for_leader()
        with pytest.raises(LeaseEnded, match="lock or election"), client.lock("press", ttl=2):
            own_broker.stop()
            client.publish("valve", "old")
        own_broker.start()


def test_a_lock_object_serves_many_blocks_and_threads(cluster, tmp_path):
    def increment(_):
        nonlocal count
        with guard as claim:
            before = count
            time.sleep(0.02)
            count = before + 1
            assert claim.is_held
            assert guard.token == claim.token
            return claim.token

    count = 0
    with sync.RaftNode(**alone(cluster, tmp_path)) as node, ThreadPoolExecutor(3) as threads:
        guard = node.lock("counter")
        assert len(set(threads.map(increment, range(9)))) == count == 9
        with pytest.raises(Refused, match="100 ms to 365 days"):
            node.lock("counter", ttl=0.005)


def test_a_lock_object_serves_many_tasks(cluster, tmp_path):
    async def increment(guard):
        nonlocal count
        async with guard as claim:
            before = count
            await asyncio.sleep(0.02)
            count = before + 1
            assert claim.is_held

    async def main():
        async with RaftNode(**alone(cluster, tmp_path)) as node:
            guard = node.lock("counter")
            await asyncio.gather(*(increment(guard) for _ in range(9)))

    count = 0
    asyncio.run(asyncio.wait_for(main(), 60))
    assert count == 9
