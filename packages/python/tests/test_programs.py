"""Whole programs: those of the README, and how programs end."""

import contextlib
import json
import os
import re
import signal
import socket
import subprocess
import sys
import threading
from http.client import HTTPException
from pathlib import Path
from urllib.request import urlopen

import pytest
from conftest import until
from raft_over_mqtt import generate_key
from raft_over_mqtt.sync import RaftNode

EXAMPLES = re.findall(r"```python\n(.*?)```", (Path(__file__).parent / "README.md").read_text(), re.DOTALL)


@pytest.fixture
def python(tmp_path):
    """Runs Python with these arguments; `lines` has what it has printed."""
    started = []

    def start(*arguments, stderr=None):
        process = subprocess.Popen(
            [sys.executable, *arguments],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
            stderr=stderr,
            text=True,
            start_new_session=True,
        )
        process.lines = []
        threading.Thread(target=lambda: [process.lines.append(line) for line in process.stdout], daemon=True).start()
        started.append(process)
        return process

    yield start
    for process in started:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


@pytest.fixture
def readme(own_broker, tmp_path):
    """The README's programs as files, with a broker and a cluster key."""
    (tmp_path / "cluster.key").write_text(generate_key())
    named = {found[1]: text for text in EXAMPLES if (found := re.match(r"# (\S+\.py)\n", text))}
    for name, text in {"service.py": EXAMPLES[0], **named}.items():
        (tmp_path / name).write_text(text.replace("mqtt://localhost", own_broker.url))
    return own_broker


def next_line(process):
    count = len(process.lines)
    return until("it prints", lambda: process.lines[count:], 40)[0]


def prints(process, start):
    until(start, lambda: any(line.startswith(start) for line in process.lines), 40)


def test_the_first_example_shows_presence_and_leads_down_to_the_last_node(readme, python):
    worse = python("service.py", "gw-2", "20")
    prints(worse, "gw-2 leads,")
    better = python("service.py", "gw-1", "10")
    prints(worse, "gw-1 arrived")
    prints(better, "gw-1 leads,")
    readme.stop()
    readme.start()
    better.lines.clear()
    prints(better, "gw-1 leads,")
    worse.lines.clear()
    better.kill()
    prints(worse, "gw-1 departed")
    prints(worse, "gw-2 leads,")


def test_the_state_outlives_its_program(readme, python):
    for count in (1, 2):
        program = python("count.py")
        prints(program, f"count {count}")
        assert program.wait(20) == 0


def test_flask_has_a_node_before_and_after_a_reload(readme, python, tmp_path):
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]

    def answer():
        with contextlib.suppress(OSError, HTTPException), urlopen(f"http://127.0.0.1:{port}/", timeout=5) as response:
            return json.load(response)

    python("-m", "flask", "run", "--debug", "--port", str(port))
    until("it leads", lambda: answer() == {"leads": True}, 40)
    app = tmp_path / "app.py"
    app.write_text(app.read_text().replace('"leads"', '"reloaded"'))
    until("it leads with the new code", lambda: answer() == {"reloaded": True}, 40)


@pytest.mark.parametrize(
    "server", ["gunicorn --preload --bind unix:socket wsgiref.simple_server:demo_app", "uvicorn --uds socket web:app"]
)
def test_one_of_several_workers_runs_the_job_despite_outages_and_errors(readme, python, server, tmp_path):
    for recipe in (tmp_path / "gunicorn.conf.py", tmp_path / "web.py"):
        recipe.write_text(recipe.read_text().replace('print(f"job', 'os.stat("database"); print(f"job'))

    def serves():
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as web:
            web.settimeout(5)
            web.connect(str(tmp_path / "socket"))
            web.sendall(b"GET / HTTP/1.0\r\nHost: localhost\r\n\r\n")
            return web.recv(4096).startswith(b"HTTP/")

    readme.stop()
    log = tmp_path / "log"
    with log.open("w") as stderr:
        workers = python("-m", *server.split(), "--workers", "2", "--log-level", "warning", stderr=stderr)
    until("it serves without a broker", serves, 40)
    readme.start()
    python("node.py")
    until("a worker has failed twice", lambda: log.read_text().count("\nFileNotFoundError") > 2, 40)
    (tmp_path / "database").touch()
    assert next_line(workers) == next_line(workers)
    readme.stop()
    readme.start()
    holder = next_line(workers)
    os.kill(int(holder.split()[-1]), signal.SIGTERM)
    until("another runs it", lambda: workers.lines[-1] != holder, 40)


@pytest.fixture
def client_program(cluster, tmp_path, python):
    """A node, and a way to run programs in which `client` is a client of its cluster."""
    # Under nohup the programs would inherit that SIGHUP is ignored.
    head = "import signal\nsignal.signal(signal.SIGHUP, signal.SIG_DFL)\n"
    head += f"from raft_over_mqtt.sync import RaftClient\nclient = RaftClient(**{cluster!r})\n"
    with RaftNode(id="x", voters=["x"], data_dir=tmp_path / "x", **cluster) as node:
        node.wait_for_leader()
        yield node, lambda body: python("-c", head + body)


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_client_that_is_ended_gives_up_its_election_and_its_place(client_program, number):
    node, start = client_program
    body = """import threading
stop = threading.Event()
client.while_elected('job', 'a', lambda claim: claim.on_stop(stop.set) or stop.wait(), ttl=60)"""

    def leases():
        return node.request({"op": "leases"})["leases"]

    winner = start(body)
    until("it has won", lambda: node.elected("job"))
    standby = start(body)
    # Until a lease has its key, its client may not have heard of it, and cannot revoke it.
    until("the other stands", lambda: [lease["keys"] for lease in leases()] == [1, 1])
    for process, left in [(standby, 1), (winner, 0)]:
        process.send_signal(number)
        assert process.wait(20) == -number
        until("its lease has ended", lambda left=left: len(leases()) == left, 5)


def test_sigterm_ends_a_program_that_hangs_in_an_extension(client_program):
    _, start = client_program
    # The second lock of a mutex waits for good, whatever signal comes.
    body = """import ctypes
libc, mutex = ctypes.PyDLL(None), ctypes.create_string_buffer(128)
libc.pthread_mutex_lock(mutex)
print('hangs', flush=True)
libc.pthread_mutex_lock(mutex)"""
    process = start(body)
    until("it hangs", lambda: process.lines)
    process.terminate()
    assert process.wait(20) == -signal.SIGTERM


def test_a_program_with_its_own_handler_finishes_its_work(client_program):
    node, start = client_program
    body = """import signal, time
def finish(*_):
    time.sleep(1.5)  # longer than a program that hangs may take
    client.put('drained', 'yes')
    raise SystemExit(0)
signal.signal(signal.SIGTERM, finish)
print('waits', flush=True)
while True:  # Python does not wake for a signal that arrives just before it begins to sleep.
    time.sleep(0.1)"""
    process = start(body)
    until("it waits", lambda: process.lines)
    process.terminate()
    assert process.wait(20) == 0
    assert node.get("drained") == b"yes"


def test_sigterm_ends_a_forked_child_and_not_its_parent(client_program):
    _, start = client_program
    body = """import os, signal, time
child = os.fork()
if child == 0:
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(60)
print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), client.add('count'), flush=True)"""
    process = start(body)
    assert process.wait(20) == 0
    assert until("it has printed", lambda: process.lines) == [f"{-signal.SIGTERM} 1\n"]
