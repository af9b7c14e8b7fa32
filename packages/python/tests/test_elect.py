"""`RaftNode.elect`, and what becomes of the lead when the leader's work fails, ends or steps down."""

import asyncio
import os
import sys
import time

import pytest
from conftest import until
from raft_over_mqtt import OptionError, RaftNode, sync


def keeps_lead(node):
    """Whether the node stays the leader for longer than a better metric needs to take over."""
    end = time.monotonic() + 4.5
    until("it has lost the lead, or the time is over", lambda: not node.is_leader() or time.monotonic() > end)
    return node.is_leader()


def wait_until_best_leads(best):
    until("the best of two voters leads", lambda: best.is_leader() and len(best.status().voters) == 2, 60)
    assert 1 <= best.status().lease < 100, "in seconds"


@pytest.fixture
def other(cluster):
    """A node with a worse metric."""
    with sync.RaftNode.elect(**cluster, id="b", metric=20) as node:
        yield node


def with_best(cluster, story):
    async def main():
        async with RaftNode.elect(**cluster, id="a", metric=10) as best:
            await asyncio.to_thread(wait_until_best_leads, best)
            await story(best)

    asyncio.run(main())


def test_work_that_raises_gives_up_the_lead_until_it_is_started_again(cluster, other):
    with sync.RaftNode.elect(**cluster, id="a", metric=10) as best:
        wait_until_best_leads(best)
        with pytest.raises(ZeroDivisionError):
            best.try_lead(lambda _: 1 / 0)
        until("the other leads", other.is_leader)
        assert keeps_lead(other)
        assert best.try_lead(lambda _: "again") == "again"


def test_the_best_node_leads_only_while_it_is_in_try_lead(cluster):
    async def main():
        began, connections = asyncio.Queue(), []

        def work_on(node, name):
            async def work(_):
                began.put_nowait(name)
                await asyncio.Event().wait()

            return asyncio.create_task(node.try_lead(work))

        async with RaftNode.elect(**cluster, id="a", metric=10, on_connection=connections.append) as a:
            async with RaftNode.elect(**cluster, id="b", metric=20) as b:
                standby = work_on(b, "b")
                assert await began.get() == "b"
                best = work_on(a, "a")
                assert await began.get() == "a"
                best.cancel()
                assert await began.get() == "b"
            assert await standby is None
            assert connections == [True]

    asyncio.run(asyncio.wait_for(main(), 60))


def test_the_back_off_outlasts_a_restart(cluster):
    with pytest.raises(ZeroDivisionError), sync.RaftNode.elect(**cluster, id="a") as node:
        node.try_lead(lambda _: 1 / 0)
    with sync.RaftNode.elect(**cluster, id="a") as node:
        until("it backs off", lambda: "failed lately" in (node.status().trouble or ""))


def test_a_new_node_waits_for_stored_keys_until_it_takes_over(cluster):
    with sync.RaftNode.elect(**cluster, id="a") as old:
        until("it leads", old.is_leader)
        old.put("door", "open")
    with sync.RaftNode.elect(**cluster, id="b") as new:
        until("it names the way out", lambda: "take_over()" in (new.status().trouble or ""))
        assert not new.is_leader()
        new.take_over()
        assert new.get("door") is None


async def raises(_):
    raise ConnectionError("the port is gone")


async def awaits_something_cancelled(_):
    future = asyncio.get_running_loop().create_future()
    future.cancel()
    await future


@pytest.mark.parametrize(
    ("work", "error"),
    [
        (raises, ConnectionError),
        pytest.param(
            awaits_something_cancelled,
            asyncio.CancelledError,
            marks=pytest.mark.skipif(sys.version_info < (3, 11), reason="needs Task.cancelling"),
        ),
    ],
)
def test_a_coroutine_that_fails_gives_up_the_lead(cluster, other, work, error):
    async def story(best):
        with pytest.raises(error):
            await best.try_lead(work)
        await asyncio.to_thread(until, "the other leads", other.is_leader)

    with_best(cluster, story)


def test_a_stall_does_not_end_a_step_down(cluster, other):
    async def main():
        async with RaftNode.elect(**cluster, id="a", metric=10, stall_timeout=1) as best:
            await asyncio.to_thread(wait_until_best_leads, best)
            await best.step_down()
            until("the other leads", other.is_leader)
            assert keeps_lead(other)  # This blocks the event loop.
            assert await asyncio.to_thread(keeps_lead, other)
            await best.step_down(0)
            await asyncio.to_thread(until, "the best leads again", best.is_leader)
            with pytest.raises(OptionError):
                await best.step_down("5")

    asyncio.run(main())


def test_a_forked_child_does_not_keep_the_default_data_directory(broker, state_home):
    node = sync.RaftNode.elect(broker, "a", cluster="forks")
    assert list(state_home.glob("raft-over-mqtt/*/a/LOCK"))
    (started, tell_started), (done, tell_done) = os.pipe(), os.pipe()
    if (child := os.fork()) == 0:
        os.write(tell_started, b".")
        os.read(done, 1)
        os._exit(0)
    try:
        os.read(started, 1)
        node.stop()
        sync.RaftNode.elect(broker, "a", cluster="forks").stop()
    finally:
        os.write(tell_done, b".")
        os.waitpid(child, 0)


def test_only_elect_chooses_a_data_directory_and_only_a_local_broker_needs_no_key(broker):
    with pytest.raises(OptionError, match=r"needs a `data_dir`.*elect"):
        sync.RaftNode(broker, "a", auto=True, insecure=True)
    # Refused before any connection is made.
    with pytest.raises(OptionError, match="generate_key"):
        sync.RaftNode.elect("mqtt://broker.invalid", "a")
