"""A real Mosquitto, and programs of their own, for the tests of the installed package."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

import pytest
from raft_over_mqtt import generate_key

# A shell starts background jobs with SIGINT ignored, and the tests and their programs would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)


def until(what, holds, deadline=20.0):
    end = time.monotonic() + deadline
    while True:
        value = holds()
        if value:
            return value
        assert time.monotonic() < end, f"not within {deadline} s: {what}"
        time.sleep(0.005)


def _accepts(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


class Mosquitto:
    """A broker that can be away for a while."""

    def __init__(self, *lines):
        self.lines = lines
        with socket.socket() as free:
            free.bind(("127.0.0.1", 0))
            self.port = free.getsockname()[1]
        self.url = f"mqtt://127.0.0.1:{self.port}"
        self.start()

    def start(self):
        program = shutil.which("mosquitto", path=f"{os.environ['PATH']}:/usr/sbin")
        assert program, "these tests need mosquitto"
        command = [program, "-p", str(self.port)]
        if self.lines:
            settings = Path(tempfile.mkdtemp()) / "mosquitto.conf"
            settings.write_text("\n".join([f"listener {self.port} 127.0.0.1", *self.lines, ""]))
            command = [program, "-c", settings]
        self.process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        until("the broker accepts", lambda: _accepts(self.port))

    def stop(self):
        self.process.kill()
        self.process.wait()


@pytest.fixture(autouse=True)
def state_home(tmp_path, monkeypatch):
    """Keeps default data directories out of the user's home."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state"


@pytest.fixture(scope="session")
def broker():
    mosquitto = Mosquitto()
    yield mosquitto.url
    mosquitto.stop()


@pytest.fixture
def own_broker():
    mosquitto = Mosquitto()
    yield mosquitto
    mosquitto.stop()


@pytest.fixture
def strict_broker():
    """One that asks for a password."""
    mosquitto = Mosquitto("allow_anonymous false")
    yield mosquitto.url
    mosquitto.stop()


@pytest.fixture
def cluster(broker, request):
    return {"broker": broker, "cluster": request.node.name.split("[")[0][:60], "cluster_key": generate_key()}


class Program:
    """A program that prints JSON lines; `lines` has them so far."""

    def __init__(self, file, options):
        arguments = [sys.executable, str(Path(__file__).parent / file), json.dumps(options)]
        self.process = subprocess.Popen(arguments, stdout=subprocess.PIPE, stdin=subprocess.PIPE, text=True)
        self.lines = []
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self):
        for line in self.process.stdout:
            self.lines.append(json.loads(line))

    @property
    def leads(self):
        changes = [line for line in self.lines if "leader" in line]
        return bool(changes and changes[-1]["leader"])


@pytest.fixture
def run():
    programs = []

    def start(file, options):
        programs.append(Program(file, options))
        return programs[-1]

    yield start
    for program in programs:
        program.process.kill()
        program.process.wait()
