"""Programs that have their own MQTT client, their own errors and their own child processes."""

import contextlib
import os
import queue
import re
import signal
import subprocess
import sys
import threading
from pathlib import Path

import pytest
from conftest import until
from raft_over_mqtt import generate_key
from raft_over_mqtt.errors import OptionError, RaftError
from raft_over_mqtt.sync import RaftClient, RaftNode

PAGE = (Path(__file__).parent / "porting.md").read_text()


@pytest.fixture
def python(tmp_path):
    started = []

    def start(text, *arguments):
        process = subprocess.Popen(
            [sys.executable, "-c", text, *arguments],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            start_new_session=True,
        )
        process.lines = []
        threading.Thread(
            target=lambda: [process.lines.append(it.strip()) for it in process.stdout], daemon=True
        ).start()
        started.append(process)
        return process

    yield start
    for process in started:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def client(own_broker):
    with RaftClient(own_broker.url, insecure=True) as client:
        yield client


def listen(client, topic):
    messages, subscription = queue.Queue(), client.subscribe(topic)

    def read():
        with contextlib.suppress(RaftError):
            for message in subscription:
                messages.put(message)

    threading.Thread(target=read, daemon=True).start()
    return lambda: messages.get(timeout=20)


@pytest.mark.parametrize("heading", ["Paho", "aiomqtt"])
def test_a_ported_program_stops_after_a_freeze(heading, own_broker, client, python):
    diff = re.search(rf"## {heading}\n.*?```diff\n(.*?)```", PAGE, re.DOTALL)[1].splitlines()
    assert sum(line.startswith("+") for line in diff) <= 10
    text = "\n".join(line[1:] for line in diff if not line.startswith("-")).replace("1883", str(own_broker.port))
    copies = [python(text, name) for name in ("gw-1", "gw-2")]
    numbers = iter(range(10**9))

    def next_reading(among):
        """Publishes until one of these copies prints, and returns it with the topic."""
        first, seen = next(numbers), set()

        def printed():
            seen.add(topic := f"sensors/{first}/{next(numbers)}")
            client.publish(topic, "")
            return next(((it, line) for it in among for line in it.lines[-50:] if line in seen), None)

        return until("a reading", printed, 40)

    old, _ = next_reading(copies)
    [new] = [it for it in copies if it is not old]
    old.send_signal(signal.SIGSTOP)
    next_reading([new])
    old.send_signal(signal.SIGCONT)

    def is_alone():
        _, topic = next_reading(copies)
        # From either copy, since the woken one may have printed this reading as its last.
        next_reading(copies)
        return sum(topic in it.lines for it in copies) == 1

    until("one copy works", lambda: all(is_alone() for _ in range(20)), 40)
    assert all(it.poll() is None for it in copies)


def test_work_that_ignores_its_lead_cannot_publish_and_ends_its_process(own_broker, python):
    text = """
import os, sys, time
from raft_over_mqtt import LeaseEnded
from raft_over_mqtt.sync import RaftNode
def work(lead):
    lead.publish("out", "first")
    os.kill(int(sys.argv[2]), 9)
    try:
        lead.publish("out", "late")
    except LeaseEnded:
        print("refused", flush=True)
    time.sleep(600)
RaftNode.elect(sys.argv[1], "gw-1", stall_timeout=2).try_lead(work)
"""
    program = python(text, own_broker.url, str(own_broker.process.pid))
    assert program.wait(60) == 70
    until("its output", lambda: "refused" in str(program.lines))


ENDINGS = {
    "raises in the block": "with node: raise ValueError('a bug')",
    "raises without a block": "raise ValueError('a bug')",
    "leaves a forked child": "os.fork() and os.kill(os.getpid(), 9); time.sleep(600)",
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_will_follows_when_a_program(ending, own_broker, client, python):
    next_state = listen(client, "state")
    start = "import os, sys, time; from raft_over_mqtt.sync import RaftNode\n"
    # The keep-alive would publish the will too, long after this test has given up.
    start += "node = RaftNode.elect(sys.argv[1], 'gw-1', keep_alive=600); node.set_will('state', 'offline')\n"
    python(start + ENDINGS[ending], own_broker.url)
    assert next_state().payload == b"offline"


def test_signals_are_handled_during_the_start(own_broker, python):
    own_broker.process.send_signal(signal.SIGSTOP)
    text = """
import signal, sys, threading, time
from raft_over_mqtt.sync import RaftClient
def watch():
    while signal.getsignal(signal.SIGTERM) == signal.SIG_DFL: time.sleep(0.01)
    print("handled", flush=True)
threading.Thread(target=watch, daemon=True).start()
RaftClient(sys.argv[1], insecure=True, request_timeout=600)
"""
    program = python(text, own_broker.url)
    until("the handler", lambda: "handled" in program.lines)
    program.terminate()
    assert program.wait(20) == -signal.SIGTERM


def test_buffers_and_a_dict_of_properties_are_taken(client):
    next_message = listen(client, "out")
    for payload in (bytearray(b"a"), memoryview(b"a")):
        client.publish("out", payload, user_properties={"unit": "kW"})
        message = next_message()
        assert (message.payload, message.user_properties) == (b"a", (("unit", "kW"),))


def test_wrong_arguments_are_named(client, own_broker, tmp_path, python):
    for expiry in (-1, 1.5, "60", 2**32):
        with pytest.raises(OptionError, match=r"`expiry` must be a whole number of seconds, from 0 to 4294967295$"):
            client.publish("out", "", expiry=expiry)
    with pytest.raises(RaftError, match="`ca` is empty"):
        RaftClient("mqtts://127.0.0.1:1", cluster_key=generate_key(), ca=b"")
    text = "import sys, time; from raft_over_mqtt.sync import RaftNode\n"
    text += "node = RaftNode.elect(sys.argv[1], 'gw-1', data_dir='data'); print('runs', flush=True); time.sleep(600)"
    holder = python(text, own_broker.url)
    until("the other node", lambda: "runs" in holder.lines)
    with pytest.raises(RaftError, match=f"pid {holder.pid}"):
        RaftNode.elect(own_broker.url, "gw-1", data_dir=tmp_path / "data")


STOPPING = {
    "sync": """
from raft_over_mqtt.sync import RaftNode
def work(lead):
    stop = threading.Event()
    lead.on_stop(lambda: (print("stopped", node.is_leader(), flush=True), stop.set()))
    print("works", flush=True)
    stop.wait()
node = RaftNode.elect(sys.argv[1], "gw-1")
node.try_lead(work)
""",
    "async": """
from raft_over_mqtt import RaftNode
async def main():
    async def work(lead):
        try:
            print("works", flush=True)
            await asyncio.Future()
        finally:
            print("stopped", node.is_leader(), flush=True)
    async with RaftNode.elect(sys.argv[1], "gw-1") as node:
        await node.try_lead(work)
asyncio.run(main())
""",
}


@pytest.mark.parametrize("form", STOPPING)
def test_sigterm_stops_the_work_before_it_hands_over(form, own_broker, python):
    text = STOPPING[form].replace('"gw-1")', '"gw-1", election_timeout=5)')
    program = python("import asyncio, sys, threading" + text, own_broker.url)
    until("the work", lambda: "works" in program.lines, 60)
    program.terminate()
    assert program.wait(20) == -signal.SIGTERM
    until("the clean-up", lambda: "stopped True" in program.lines)
    assert program.lines.count("works") == 1
