"""Locks, elections and watches when a wait is cancelled, and when the broker is away."""

import asyncio
import contextlib
import gc
import time

import pytest
from raft_over_mqtt import LeaseEnded, RaftClient, RaftNode, Refused, TimedOut


def alone(cluster, tmp_path, **more):
    return RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path / "x", **more)


def soon(doing, seconds=5):
    async def awaited():
        return await doing

    return asyncio.wait_for(awaited(), seconds)


async def first_answer(client):
    """Waits until the cluster answers. Connecting can take longer than a short `request_timeout`."""
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with contextlib.suppress(TimedOut):
            return await client.get("door")
    raise AssertionError("the cluster does not answer")


def hang(seconds=0.5):
    """Lets something happen that the event loop does not see."""
    time.sleep(seconds)


async def cancel_when_answered(doing, moment):
    """Cancels a wait whose answer has come, before it goes on: a timeout can end just then."""
    task = asyncio.ensure_future(doing)
    await asyncio.sleep(0)  # It asks.
    hang()
    if moment == "queued":
        task.cancel()
    else:
        asyncio.get_running_loop().call_later(0, task.cancel)  # After what is readable.
    await asyncio.wait([task])
    assert task.cancelled()


moments = pytest.mark.parametrize("moment", ["queued", "taken"])


@moments
def test_a_cancelled_wait_leaves_nothing_held(cluster, tmp_path, moment):
    async def main():
        async with alone(cluster, tmp_path) as node:
            await node.wait_for_leader()
            for claim in (lambda: node.lock("press-7"), lambda: node.campaign("controller", "x")):

                async def held(claim=claim):
                    async with claim():
                        await asyncio.sleep(60)

                await cancel_when_answered(held(), moment)
                await (await soon(claim())).release()

    asyncio.run(main())


def test_a_cancelled_release_goes_on(cluster, tmp_path):
    async def main():
        async with alone(cluster, tmp_path) as node:
            await node.wait_for_leader()
            for _ in range(20):
                release = asyncio.create_task((await soon(node.lock("press-7"))).release())
                await asyncio.sleep(0)
                release.cancel()

    asyncio.run(main())


@moments
def test_a_cancelled_wait_for_a_change_misses_none(cluster, tmp_path, moment):
    async def main():
        async with alone(cluster, tmp_path) as node:
            await node.wait_for_leader()
            changes = node.watch("door", current=True)
            await node.put("door", "0")
            assert (await soon(anext(changes))).value == b"0"
            for number in range(1, 4):
                written = asyncio.create_task(node.put("door", str(number)))
                await cancel_when_answered(anext(changes), moment)
                await written
                assert (await soon(anext(changes))).value == str(number).encode()

    asyncio.run(main())


def test_a_watch_tells_what_is_written_after_it_has_begun(cluster, tmp_path):
    async def main():
        async with alone(cluster, tmp_path) as node, RaftClient(**cluster) as client:
            for number in range(40):
                changes = client.watch("door")
                revision = await soon(changes.begun())
                assert (await node.put("door", str(number))).revision > revision
                assert (await soon(anext(changes))).value == str(number).encode()
            changes = client.watch("door", since=7)
            assert await soon(changes.begun()) == 6

    asyncio.run(main())


@moments
def test_a_cancelled_start_leaves_no_node(cluster, tmp_path, moment):
    async def main():
        await cancel_when_answered(alone(cluster, tmp_path).start(), moment)
        await asyncio.sleep(1)
        async with alone(cluster, tmp_path):  # The directory is free.
            pass

    asyncio.run(main())


def test_a_dropped_watch_warns_of_nothing(cluster, tmp_path):
    warnings = []

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _loop, context: warnings.append(context))
        async with alone(cluster, tmp_path) as node:
            async with RaftClient(**{**cluster, "cluster": "nowhere"}, request_timeout=0.2) as client:
                unused, begun = client.watch("door"), client.watch("door")
                waiting = asyncio.ensure_future(anext(begun))
                await asyncio.sleep(0.1)
                waiting.cancel()
                await asyncio.sleep(0.5)
                del unused, begun, waiting
                gc.collect()
            await node.wait_for_leader()

    asyncio.run(main())
    assert warnings == []


def test_work_of_the_elected_survives_an_outage(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}

    async def main():
        begun = asyncio.Queue()

        async def work(claim):
            begun.put_nowait(claim.token)
            await asyncio.sleep(60)

        async with (
            alone(cluster, tmp_path) as node,
            RaftClient(**cluster, request_timeout=0.5) as one,
            RaftClient(**cluster, request_timeout=0.5) as other,
        ):
            await node.wait_for_leader()
            await asyncio.gather(first_answer(one), first_answer(other))
            working = [asyncio.create_task(client.while_elected("press", "x", work, ttl=1)) for client in (one, other)]
            token = await soon(begun.get())
            own_broker.stop()
            await asyncio.sleep(4)
            assert begun.empty()
            own_broker.start()
            assert await asyncio.wait_for(begun.get(), 20) > token
            for task in working:
                assert not task.done()
                task.cancel()
            await asyncio.wait(working)

    asyncio.run(main())


def test_who_waits_for_a_lock_waits_through_an_outage(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}

    async def main():
        async with alone(cluster, tmp_path) as node, RaftClient(**cluster, request_timeout=0.5) as client:
            await node.wait_for_leader()
            await first_answer(client)

            async def wait():
                async with client.lock("press", ttl=1):
                    return "held"

            async with node.lock("press", ttl=60):
                waiting = asyncio.create_task(wait())
                await asyncio.sleep(0.5)
                own_broker.stop()
                await asyncio.sleep(4)
                own_broker.start()
                await node.wait_for_leader()
                assert not waiting.done()
            assert await asyncio.wait_for(waiting, 20) == "held"

    asyncio.run(main())


def test_without_a_broker_a_block_fails_with_what_happened_in_it(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}

    async def main():
        async with alone(cluster, tmp_path) as node, RaftClient(**cluster, request_timeout=0.5) as client:
            await node.wait_for_leader()
            await first_answer(client)

            async def broker_is_back():
                own_broker.start()
                await first_answer(client)

            with pytest.raises(ZeroDivisionError):
                async with client.lock("of-an-error", ttl=60):
                    own_broker.stop()
                    _ = 1 / 0
            await broker_is_back()
            with pytest.raises(LeaseEnded):
                async with client.lock("of-a-wait", ttl=1):
                    own_broker.stop()
                    await asyncio.sleep(20)
            await broker_is_back()
            with pytest.raises(LeaseEnded):
                async with client.lock("of-a-program-that-hangs", ttl=1):
                    own_broker.stop()
                    hang(2)
            await broker_is_back()

            async def work(_claim):
                own_broker.stop()
                return "done"

            assert await client.while_elected("press", "x", work, ttl=60) == "done"

    asyncio.run(main())


def test_work_that_fails_by_itself_is_not_begun_anew(cluster, tmp_path):
    async def main():
        async with alone(cluster, tmp_path) as node:
            times = 0

            async def work(_claim):
                nonlocal times
                times += 1
                lease = await node.grant(60)
                await node.revoke(lease)
                await node.put("door", "open", lease=lease)

            # Each call waits for an election, and then for 2.5 s to see whether its own claim has ended too.
            with pytest.raises(LeaseEnded):
                await soon(node.try_lead(work), 30)
            with pytest.raises(LeaseEnded):
                await soon(node.while_elected("press", "x", work), 30)
            assert times == 2
            with pytest.raises(Refused):
                await soon(node.while_elected("no/name", "x", work))

    asyncio.run(main())


def test_blocks_that_are_lost_together_both_end(own_broker, tmp_path):
    cluster = {"broker": own_broker.url, "insecure": True}

    async def main():
        async with alone(cluster, tmp_path) as node, RaftClient(**cluster, request_timeout=0.5) as client:
            await node.wait_for_leader()
            await first_answer(client)

            async def work():
                async with client.lock("line", ttl=1):
                    with contextlib.suppress(LeaseEnded):
                        async with client.lock("press-7", ttl=1):
                            await asyncio.sleep(0.1)
                            own_broker.stop()
                            hang(2)
                            await asyncio.sleep(60)
                    await asyncio.sleep(1)
                    raise AssertionError("it goes on without its lock")

            with pytest.raises(LeaseEnded):
                await soon(work())

    asyncio.run(main())


def test_a_block_ends_for_its_own_loss_alone(cluster, tmp_path):
    async def main():
        async with alone(cluster, tmp_path) as node:
            press, cleaned = node.lock("press-7"), False

            async def lose():
                async with press as lock:
                    await lock.release()  # From here on it is not held.
                    await asyncio.sleep(60)

            async def work():
                nonlocal cleaned
                try:
                    await asyncio.sleep(60)
                except asyncio.CancelledError:
                    with pytest.raises(LeaseEnded):
                        await lose()
                    async with press as lock:
                        assert lock.is_held
                    cleaned = True
                    raise

            working = asyncio.create_task(work())
            await asyncio.sleep(0)
            working.cancel()
            with pytest.raises(asyncio.CancelledError):
                await soon(working)
            assert cleaned

    asyncio.run(main())


def test_a_cancelled_stop_goes_on(cluster, tmp_path):
    async def main():
        node = alone(cluster, tmp_path)
        await node.start()
        stop = asyncio.create_task(node.stop())
        await asyncio.sleep(0)
        stop.cancel()
        end = time.monotonic() + 5
        while node.status() is not None:
            assert time.monotonic() < end
            await asyncio.sleep(0.01)
        async with alone(cluster, tmp_path):  # The directory is free.
            pass

    asyncio.run(main())
