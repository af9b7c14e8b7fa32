"""The options of a consumer, the health of its cluster, and the example that uses them."""

import asyncio
import contextlib
import json
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from conftest import until
from raft_over_mqtt import NotNow, OptionError, RaftError, RaftNode, sync


def test_an_exact_consumer_replies_with_properties(own_broker, tmp_path):
    async def answer(request, out):
        await out.kv.add("total", 1)
        # Not awaited, and sent all the same.
        out.reply(request, await out.kv.get("total"), user_properties=request.user_properties)

    async def main():
        async with RaftNode(own_broker.url, "a", voters=["a"], data_dir=tmp_path / "a", insecure=True) as node:
            with pytest.raises(OptionError, match="exactly_once"):
                await node.consume("test", "in", answer, exact=True)
            consuming = asyncio.create_task(node.consume("test", "in", answer, exactly_once=True))
            await anext(node.watch("_/consumer/test", current=True))
            replies = await node.subscribe("out")
            await node.publish("in", "", response_topic="out", correlation_data=b"7", user_properties=[("a", "b")])
            reply = await anext(replies)
            assert (reply.payload, reply.correlation_data, reply.user_properties) == (b"1", b"7", (("a", "b"),))
            await node.set_will("out", "gone", birth="here")
            assert (await anext(replies)).payload == b"here"
        await consuming

    asyncio.run(asyncio.wait_for(main(), 60))


def test_a_blocked_handler_uses_up_only_the_attempts_of_its_own_message(own_broker, tmp_path):
    answered = threading.Event()
    options = {"voters": ["a"], "data_dir": tmp_path / "a", "insecure": True, "stall_timeout": 3}
    with ThreadPoolExecutor() as pool, sync.RaftNode(own_broker.url, "a", **options) as node:
        pool.submit(node.consume, "test", "in", lambda *_: answered.wait(60), timeout=1, dead_letter="dead", attempts=1)
        until("the subscription", lambda: node.get("_/consumer/test"))
        letters = node.subscribe("dead")
        for payload in "123":
            node.publish("in", payload)
        assert json.loads(next(letters).payload)["payload"] == "1"
        until("it is reported as stuck", lambda: not node.health().node_ok)
        answered.set()
        until("the others are handled", lambda: (it := node.health()).ok and it.consumers[0].handled == 2)


def test_not_now_uses_no_attempt_and_a_dead_letter_has_all_causes(own_broker, tmp_path):
    async def main():
        calls, is_down = [], True

        def handle(messages, _out):
            calls.append(messages)
            if is_down:
                raise NotNow("no database") from ConnectionRefusedError("port 5432")
            try:
                {}["unit"]
            except KeyError as error:
                raise ValueError("bad reading") from error

        async def status_when(holds):
            while True:
                for status in filter(holds, (await node.health()).consumers):
                    return status
                await asyncio.sleep(0.05)

        async with RaftNode(own_broker.url, "a", voters=["a"], data_dir=tmp_path / "a", insecure=True) as node:
            with pytest.raises(OptionError, match="consume_batches"):
                await node.consume("test", "in", handle, batch_wait=1)
            options = {"batch_wait": 0.5, "dead_letter": "dead", "attempts": 1}
            consuming = asyncio.create_task(node.consume_batches("test", "in", handle, **options))
            await anext(node.watch("_/consumer/test", current=True))
            letters = await node.subscribe("dead")
            await node.publish("in", "1")
            status = await status_when(lambda it: len(calls) > 2 and it.state == "waiting")
            assert status.wait_cause == "no database: ConnectionRefusedError('port 5432')"
            assert (status.dead_letters, status.expired, status.caught_up) == (0, 0, False)
            assert 0.5 <= calls[0][0].waited < calls[2][0].waited < 60
            is_down = False
            assert json.loads((await anext(letters)).payload)["cause"] == "ValueError('bad reading'): KeyError('unit')"
            await status_when(lambda it: it.dead_letters == 1 and it.wait is None)
            assert 0.5 <= (await status_when(lambda it: it.caught_up)).listening < 60
        await consuming

    asyncio.run(asyncio.wait_for(main(), 60))


def test_the_writer_stores_each_reading_once_through_kills_and_an_outage(own_broker, tmp_path):
    path = tmp_path / "readings.db"
    command = [sys.executable, Path(__file__).parent / "writer.py", own_broker.url]
    cluster = "writer" if 'cluster="writer"' in command[1].read_text() else None
    copies = {name: subprocess.Popen([*command, name, path]) for name in "abc"}

    def leader():
        with contextlib.suppress(RaftError):
            return client.get("_/consumer/writer") and client.members()[0]

    def rows():
        with contextlib.closing(sqlite3.connect(path)) as database, contextlib.suppress(sqlite3.OperationalError):
            return database.execute("SELECT count(*) FROM readings").fetchone()[0]

    try:
        with sync.RaftClient(own_broker.url, cluster=cluster, insecure=True) as client:
            letters = client.subscribe("dead/writer")
            for first in (0, 300):
                name = until("a consumer", leader, 60)
                for time in range(first, first + 300):
                    if time == first + 150:
                        copies[name].kill()
                        copies[name].wait()
                    client.publish("sensors/hall", json.dumps({"time": time, "value": 1}))
                copies[name] = subprocess.Popen([*command, name, path])
                until("all readings", lambda first=first: rows() == first + 300, 60)
            with contextlib.closing(sqlite3.connect(path)) as outage:
                outage.execute("BEGIN EXCLUSIVE")
                client.publish("sensors/hall", json.dumps({"time": 600, "value": 1}))
                with sync.RaftNode.elect(own_broker.url, "watcher", cluster=cluster) as watcher:
                    until(
                        "it waits",
                        lambda: any("locked" in (it.wait_cause or "") for it in watcher.health().consumers),
                        60,
                    )
            until("the reading of the outage", lambda: rows() == 601, 60)
            client.publish("sensors/hall", "nonsense")
            assert "JSONDecodeError" in json.loads(next(letters).payload)["cause"]
    finally:
        for copy in copies.values():
            copy.kill()
            copy.wait()
