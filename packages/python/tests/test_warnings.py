"""A program without a logger learns on stderr why nothing happens."""

import logging
import socket
import subprocess
import sys
import threading

import pytest
from conftest import until
from raft_over_mqtt import sync

PROGRAM = """import contextlib, logging, sys
from raft_over_mqtt import RaftError
from raft_over_mqtt.sync import RaftNode
options = dict(auto=True, data_dir="data", insecure=True)
{setup}
with contextlib.suppress(RaftError), RaftNode(sys.argv[1], "a", **options) as node:
    node.wait_for_leader(timeout=3)"""


@pytest.fixture
def nowhere():
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield f"mqtt://127.0.0.1:{unused.getsockname()[1]}"


@pytest.fixture
def output(tmp_path):
    def run(broker, setup=""):
        command = [sys.executable, "-c", PROGRAM.format(setup=setup), broker]
        return subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=60, check=True)

    return run


def test_a_wrong_port_is_reported_once(output, nowhere):
    [line] = [line for line in output(nowhere).stderr.splitlines() if "refused" in line.lower()]
    assert line.startswith("raft-over-mqtt: ") and nowhere.removeprefix("mqtt://") in line


def test_a_wrong_password_is_reported(output, strict_broker):
    errors = output(strict_broker, "options.update(username='a', password='opensesame')").stderr
    assert "password" in errors and "opensesame" not in errors


@pytest.mark.parametrize("setup", ["logging.basicConfig(stream=sys.stdout)", "options['log'] = print"])
def test_a_logger_of_the_program_gets_them_in_place_of_stderr(output, nowhere, setup):
    done = output(nowhere, setup)
    assert "refused" in done.stdout.lower()
    assert done.stderr == ""


def test_they_can_be_turned_off(output, nowhere):
    assert output(nowhere, "options['stderr_warnings'] = False").stderr == ""


def test_a_client_whose_election_finds_no_cluster_says_so(cluster, tmp_path, caplog):
    won = threading.Event()
    with sync.RaftClient(**cluster, request_timeout=1) as client:
        standing = threading.Thread(target=client.while_elected, args=("job", "a", lambda _: won.set()), daemon=True)
        standing.start()
        [record, *_] = until("it says why", lambda: list(caplog.records))
        assert (record.name, record.levelno) == ("raft_over_mqtt", logging.WARNING)
        assert record.getMessage().startswith("the election keeps waiting: no answer")
        with sync.RaftNode(**cluster, id="x", voters=["x"], data_dir=tmp_path):
            standing.join(20)
            assert won.is_set()
