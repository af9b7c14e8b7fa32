"""Elections with priorities, fitness and an operator's orders."""

import asyncio
import time

import pytest
from conftest import until
from raft_over_mqtt import LeaseEnded, OptionError, RaftNode, sync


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
