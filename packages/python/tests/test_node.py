import asyncio
import os
import signal
import subprocess
import sys
import time

import pytest
import raft_over_mqtt
import uvloop
from conftest import until
from raft_over_mqtt import (
    BrokerError,
    Closed,
    LeaseEnded,
    OptionError,
    Prefix,
    RaftClient,
    RaftNode,
    generate_key,
    sync,
)

IDS = ["a", "b", "c"]


def nodes(cluster, directory, **more):
    return [RaftNode(**cluster, id=name, voters=IDS, data_dir=directory / name, **more) for name in IDS]


async def state(cluster, directory):
    a, b, c = nodes(cluster, directory)
    async with a, b, c:
        await a.wait_for_leader()
        written = await a.put("door", "open")
        assert written.applied
        assert await b.get("door") == b"open"
        entry = await b.entry("door")
        assert entry is not None and entry.modified == written.revision
        assert not (await c.cas("door", "shut", "ajar")).applied
        assert (await c.cas("window", None, b"\x00\xff")).applied
        assert await a.add("count", 5) == 5

        changes = c.watch(Prefix("lamp/"), current=True)
        await a.put("lamp/1", "on")
        await a.delete("lamp/1")
        seen = []
        async for change in changes:
            seen.append((change.kind, change.key, change.value))
            if change.kind == "delete":
                break
        assert seen[-2:] == [("put", b"lamp/1", b"on"), ("delete", b"lamp/1", None)]

        done = await b.txn(
            conditions=[{"key": "door", "value": "open"}, {"key": "order", "absent": True}],
            then=[{"put": "order", "value": "press"}, {"add": "count", "delta": -1}, {"get": "order"}],
        )
        assert done.succeeded and done.results[:2] == [None, 4]

        async with a.lock("press-7") as lock:
            assert lock.is_held
            assert await b.try_lock("press-7") is None
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(b.lock("press-7"), 0.05)
        async with b.lock("press-7") as next_lock:
            assert next_lock.token > lock.token
        async with RaftClient(**cluster) as client:
            assert await client.get("order") == b"press"
            leader, members = await client.members()
            assert [member.name for member in members] == IDS and leader in IDS


def test_state(cluster, tmp_path):
    asyncio.run(state(cluster, tmp_path))


def test_uvloop(cluster, tmp_path):
    uvloop.run(state(cluster, tmp_path))


def test_a_block_ends_when_its_lead_is_lost(cluster, tmp_path):
    async def main():
        members = nodes(cluster, tmp_path)
        async with members[0], members[1], members[2]:
            claims = [asyncio.ensure_future(node.leadership()) for node in members]
            done, others = await asyncio.wait(claims, return_when=asyncio.FIRST_COMPLETED)
            for other in others:
                other.cancel()
            await done.pop().result().release()
            leader = next(node for node in members if node.is_leader())
            following = next(name for name, node in zip(IDS, members, strict=True) if node is not leader)
            transfer = None
            with pytest.raises(LeaseEnded):
                async with leader.leadership():
                    transfer = asyncio.create_task(leader.transfer(following))
                    await asyncio.sleep(60)
            assert transfer is not None and await transfer == following

    asyncio.run(main())


def test_errors_say_what_to_do(broker, tmp_path):
    async def start(**options):
        async with RaftNode(broker, "x", voters=["x"], data_dir=tmp_path, **options):
            pass

    with pytest.raises(OptionError, match="`cluster_key`"):
        asyncio.run(start())
    with pytest.raises(OptionError, match="metric"):
        asyncio.run(start(insecure=True, metric=float("nan")))
    with pytest.raises(raft_over_mqtt.FileError, match="/nowhere"):
        asyncio.run(start(cluster_key_file="/nowhere/key"))
    with pytest.raises(TypeError, match="voterz"):
        RaftNode(broker, "x", data_dir=tmp_path, voterz=[])
    assert "fencing token" in (RaftNode.__doc__ or "")


def test_a_node_that_the_broker_refuses_says_so(strict_broker, tmp_path):
    async def main():
        told = asyncio.Queue()
        asyncio.get_running_loop().set_exception_handler(lambda _loop, context: told.put_nowait(context["exception"]))
        async with RaftNode(strict_broker, "x", voters=["x"], data_dir=tmp_path, insecure=True) as node:
            with pytest.raises(Closed, match="authori"):
                await node.put("door", "open")
            assert isinstance(await told.get(), BrokerError)
            with pytest.raises(Closed, match="authori"):
                await node.put("door", "open")

    asyncio.run(asyncio.wait_for(main(), 20))


def test_what_belongs_to_another_event_loop_says_so(cluster, tmp_path):
    node = RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path)
    client = RaftClient(**cluster)

    async def begin():
        await node.start()
        await client.connect()
        return await node.leadership()

    async def use(what):
        with pytest.raises(Closed, match="another event loop"):
            await asyncio.wait_for(what(), 5)

    lead = asyncio.run(begin())
    for what in (lead.release, lambda: node.get("door"), node.stop, client.close):
        asyncio.run(use(what))


def test_without_asyncio(cluster, tmp_path):
    with sync.RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path) as node:
        with node.leadership() as lead:
            assert lead.is_held and node.is_leader()
        node.put("door", "open")
        for change in node.watch("door", current=True):
            assert change.value == b"open"
            break
        with node.lock("press-7") as lock:
            assert lock.token > 0
        assert node.try_lead(lambda held: held.token) == lead.token


def members(run, cluster, directory, **more):
    programs = [
        run("member.py", {**cluster, "id": name, "voters": IDS, "data_dir": str(directory / name), **more})
        for name in IDS
    ]
    leader = until("one leads", lambda: next((one for one in programs if one.leads), None))
    return leader, [one for one in programs if one is not leader]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGKILL])
def test_another_leads_when_a_program_ends(run, cluster, tmp_path, number):
    lease = 3.0  # Far longer than a hand-over takes on a busy machine.
    leader, others = members(run, cluster, tmp_path, election_timeout=lease)
    ended = time.monotonic()
    leader.process.send_signal(number)
    until("another leads", lambda: any(one.leads for one in others))
    # Unless the lead was handed over, its lease has to end first.
    limit = lease + 2 if number == signal.SIGKILL else 0.9 * lease
    assert time.monotonic() - ended < limit
    leader.process.stdin.close()  # A thread of the program reads it.
    assert leader.process.wait(10) in (-number, 130)


def test_a_program_that_hangs_gives_up_the_lead(run, cluster, tmp_path):
    leader, others = members(run, cluster, tmp_path, stall_timeout=0.6)
    leader.process.stdin.write("hang\n")
    leader.process.stdin.flush()
    until("another leads", lambda: any(one.leads for one in others), 3.8)
    told = until("it goes on", lambda: next((line for line in leader.lines if "goes_on" in line), None))
    assert told["leads"] is False


def test_programs_end_without_a_crash(run, cluster, tmp_path):
    for number in range(12):
        options = {**cluster, "id": "x", "voters": ["x"], "data_dir": str(tmp_path / "x")}
        program = run("member.py", {**options, "then": "leave" if number % 2 else "return"})
        assert program.process.wait(20) == 0


FORK = r"""
import asyncio, os, sys, time
from raft_over_mqtt import RaftNode

async def main():
    node = RaftNode(sys.argv[1], "x", voters=["x"], data_dir=os.path.basename(sys.argv[2]), insecure=True)
    os.chdir(os.path.dirname(sys.argv[2]))  # As a service does.
    async with node:
        await node.wait_for_leader()
        beside, within = open(f"{sys.argv[2]}.log", "w"), open(f"{sys.argv[2]}/notes", "w")
        child = os.fork()
        if child == 0:
            print("beside", file=beside, flush=True)
            print("within", file=within, flush=True)
            try:
                node.is_leader()
            except RuntimeError as error:
                os.write(1, f"{error}\n".encode())
            time.sleep(60)
            os._exit(0)
        os.write(1, f"{child}\n".encode())
        time.sleep(0.5)
        os._exit(0)

asyncio.run(main())
"""


def test_a_forked_process_says_so_and_holds_no_lock(broker, tmp_path):
    store = tmp_path / "gw"
    parent = subprocess.Popen([sys.executable, "-c", FORK, broker, store], stdout=subprocess.PIPE, text=True)
    assert parent.stdout is not None
    told = [parent.stdout.readline() for _ in range(2)]
    child = int(next(line for line in told if line.strip().isdigit()))
    try:
        assert any("forked" in line for line in told)
        # The program's own files are open in both.
        assert (tmp_path / "gw.log").read_text() == "beside\n" and (store / "notes").read_text() == "within\n"
        assert parent.wait(20) == 0

        async def again():
            async with RaftNode(broker, "x", voters=["x"], data_dir=store, insecure=True):
                pass

        asyncio.run(again())
    finally:
        os.kill(child, signal.SIGKILL)


def test_the_automation_acts_once(broker, tmp_path):
    key = tmp_path / "cluster.key"
    key.write_text(generate_key())
    example = os.path.join(os.path.dirname(__file__), "automation.py")
    programs = [
        subprocess.Popen([sys.executable, example, name, broker, key], cwd=tmp_path, stdout=subprocess.PIPE)
        for name in ("pi-1", "pi-2")
    ]

    async def main():
        async with RaftClient(broker, cluster="home", cluster_key_file=key) as client:
            await client.put("motion/hall", "on", timeout=20)
            async for change in client.watch("light/hall", current=True):
                return change.value

    try:
        assert asyncio.run(main()) == b"on"
    finally:
        for program in programs:
            program.kill()
            program.wait()


def test_nodes_are_made_under_a_debugger():
    def trace(frame, _event, _argument):
        assert frame.f_locals is not None  # As a debugger looks.
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        RaftNode("mqtt://127.0.0.1", "x", data_dir="x")
        RaftClient("mqtt://127.0.0.1")
    finally:
        sys.settrace(before)


def test_one_of_two_goes_on_with_a_tiebreaker(cluster, tmp_path):
    async def main():
        pair = {"voters": ["a", "b"], "tiebreaker": "broker", **cluster}
        said = []
        a, b = (RaftNode(**pair, id=name, data_dir=tmp_path / name, log=said.append) for name in "ab")
        async with b:
            async with a:
                await a.put("door", "open")
                await asyncio.to_thread(until, "both are ready", lambda: "".join(said).count("is ready") == 2)
            assert (await b.cas("door", "open", "shut")).applied

    asyncio.run(main())
