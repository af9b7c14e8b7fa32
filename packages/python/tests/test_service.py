"""Elections with priorities, fitness and an operator's orders."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeout

import pytest
from conftest import until
from raft_over_mqtt import LeaseEnded, OptionError, RaftClient, RaftNode, sync


def test_a_candidate_fails_back_is_unfit_and_steps_down(cluster, tmp_path):
    log = []

    async def runs_on(machine):
        end = time.monotonic() + 20
        while log[-1:] != [f"+{machine}"]:
            assert time.monotonic() < end, f"not on {machine}: {log}"
            await asyncio.sleep(0.005)

    async def main():
        async with RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path / "x") as node:

            async def work(machine):
                log.append(f"+{machine}")
                try:
                    await asyncio.Future()
                finally:
                    await node.put("last", machine)
                    log.append(f"-{machine}")

            low = asyncio.create_task(node.while_elected("pump", "low", lambda _: work("low"), priority=100))
            await runs_on("low")
            candidate = await node.candidate("pump", "high", priority=150, failback=0)
            high = asyncio.create_task(candidate.while_elected(lambda _: work("high")))
            await runs_on("high")
            await candidate.set_unfit("no adapter")
            await runs_on("low")
            await candidate.set_fit()
            await runs_on("high")
            await candidate.step_down()
            await runs_on("low")
            assert " ".join(log) == "+low -low +high -high +low -low +high -high +low"
            for task in (high, low):
                task.cancel()
                await asyncio.wait([task])
            with pytest.raises(OptionError):
                await node.campaign("pump", "x", priority=-1)

    asyncio.run(main())


def test_a_forgotten_claim_passes_on_by_itself_and_one_in_a_block_does_not(cluster, tmp_path):
    with sync.RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path / "x") as node:
        node.wait_for_leader()
        candidate = node.candidate("slow", "a")
        with pytest.raises(LeaseEnded), candidate.campaign() as claim:
            forgotten = node.campaign("forgetful", "a", priority=100)
            candidate.step_down()
            until("it is asked to end", lambda: not claim.is_held)
            node.request({"op": "stop", "name": "forgetful"})
            until("the forgotten one is released", lambda: node.elected("forgetful") is None)
            assert not forgotten.is_held
            assert node.elected("slow") == (b"a", claim.token)
        until("the end of the block releases it", lambda: node.elected("slow") is None)


@pytest.fixture
def node(cluster, tmp_path):
    """A node on another event loop than the test's."""
    with sync.RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path / "x") as node:
        node.wait_for_leader()
        yield node


def service(node):
    return node.request({"op": "services", "name": "pump"})["services"][0]


def test_a_client_that_vanishes_is_replaced_within_its_failover_time(node, cluster, run):
    program = run("candidate.py", {**cluster, "failover": 2})
    until("it has won", lambda: program.lines)
    program.process.kill()
    # Without the failover time it takes more than 3.3 s.
    until("its claim has ended", lambda: node.elected("pump") is None, deadline=3)


@pytest.mark.parametrize("priority", [None, 100])
def test_a_candidate_that_hangs_gives_way_when_it_wakes_does_no_further_step_and_stands_again(node, cluster, priority):
    log = []

    def stand_by():
        with node.campaign("pump", "b", priority=priority):
            log.append("the other works")

    async def work(claim):
        log.append("works")
        if len(log) > 1:
            return
        other = ThreadPoolExecutor().submit(stand_by)
        # It blocks this event loop until it has to give way, and a while longer.
        until("the request to give way", lambda: not claim.is_held)
        with pytest.raises(FutureTimeout):
            other.result(timeout=2)
        await asyncio.sleep(0)
        log.append("goes on")

    async def main():
        async with RaftClient(**cluster, stall_timeout=0.9) as client:
            await client.while_elected("pump", "a", work, priority=priority, ttl=60)

    asyncio.run(main())
    assert log == ["works", "the other works", "works"]


@pytest.mark.parametrize("where", ["sync work", "async work", "beside the work"])
def test_a_program_that_raises_is_reported_as_failed(node, cluster, where):
    others = []

    def fail(_claim):
        others.append(ThreadPoolExecutor().submit(node.campaign, "pump", "b", priority=100))
        until("it is listed", lambda: node.request({"op": "services"})["services"])
        until("the other waits", lambda: service(node)["standbys"])
        raise KeyError

    async def main():
        async with RaftClient(**cluster) as client:
            if where == "async work":
                await client.while_elected("pump", "a", lambda claim: asyncio.to_thread(fail, claim), priority=100)
            fail(await client.campaign("pump", "a", priority=100))

    with pytest.raises(KeyError):
        node.while_elected("pump", "a", fail, priority=100) if where == "sync work" else asyncio.run(main())
    with others[0].result(timeout=20):
        move = until("it has moved", lambda: service(node)["last_move"])
        assert move["text"] == "it was shut down on a: its program failed"
