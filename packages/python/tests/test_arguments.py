"""Arguments of the wrong kind, secrets in the wrong place, and what editors see."""

import asyncio
import datetime
import inspect
import os

import pytest
import raft_over_mqtt
from mypy import api
from raft_over_mqtt import FileError, OptionError, generate_key, sync

KEY = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n"


async def coroutine(*_):
    pass


@pytest.fixture
def options(cluster, tmp_path):
    return {**cluster, "id": "x", "voters": ["x"], "data_dir": tmp_path}


@pytest.mark.parametrize(
    ("wrong", "message"),
    [
        ({"voters": "abc"}, "`voters`: expected a list, not text"),
        ({"expect_voters": True}, "`expect_voters`: expected a whole number"),
        ({"failover": "5"}, "`failover` is a number of seconds, not a str"),
        ({"keep_alive": True}, "not a bool"),
        ({"hand_over": {"hold": datetime.timedelta(1)}}, "`hold` is a number of seconds"),
        ({"hand_over": [1, 2, 3]}, "`hand_over` is a bool or a dict"),
        ({"log": True}, "`log` is a function"),
        ({"on_leader": coroutine}, "`on_leader` cannot be an `async def`"),
    ],
)
def test_an_option_of_the_wrong_kind_is_refused(options, wrong, message):
    with pytest.raises(OptionError, match=message):
        sync.RaftNode(**{**options, **wrong})


def test_an_argument_of_the_wrong_kind_is_refused(options):
    with sync.RaftNode(**options) as node:
        for call in [
            lambda: node.lock("a", ttl=True),
            lambda: node.get("a", timeout="5"),
            lambda: node.add("a", True),
            lambda: node.txn(conditions={}),
            lambda: node.txn(then=None),
            lambda: node.request("get"),
            lambda: node.request({"op": "get", "key": b"a"}),
            lambda: node.watch("a", since=1, current=True),
            lambda: node.try_lead(coroutine),
            lambda: node.while_elected("a", "x", None),
            lambda: node.candidate("a", "x").set_unfit(False),
        ]:
            with pytest.raises(OptionError):
                call()


def test_a_callback_that_is_a_coroutine_runs(options):
    async def main():
        tokens = asyncio.Queue()
        async with raft_over_mqtt.RaftNode(**options, on_leader=tokens.put):
            assert await asyncio.wait_for(tokens.get(), 20) > 0

    asyncio.run(main())


def test_no_error_repeats_a_secret(options):
    cluster_key = generate_key()
    tls = {"broker": "mqtts://127.0.0.1:1", "ca": KEY, "certificate": KEY}
    for wrong, message in [
        ({**tls, "key": KEY}, "the given PEM text holds no PEM certificate"),
        ({**tls, "key": KEY.encode()}, "the given PEM text holds no PEM certificate"),
        ({"cluster_key": None, "cluster_key_file": cluster_key}, "give the key itself as `cluster_key`"),
        ({"id": "mqtt://a:47114711@127.0.0.1"}, "hidden"),
        ({"username": "a", "password": 47114711}, "`password`: expected a string"),
    ]:
        with pytest.raises((FileError, OptionError), match=message) as raised:
            sync.RaftNode(**{**options, **wrong})
        assert not any(secret in str(raised.value) for secret in ("c2VjcmV0", cluster_key[-20:], "47114711"))


def test_editors_and_mypy_see_the_options_without_asyncio_too():
    for name in ("RaftNode", "RaftClient"):
        assert inspect.signature(getattr(sync, name)) == inspect.signature(getattr(raft_over_mqtt, name))
    program = """from raft_over_mqtt import sync
sync.RaftNode("mqtt://a", "a", data_dir="d", auto=True).put("a", "b")
sync.RaftNode("mqtt://a", "a", data_dir="d", voter=["a"])
sync.RaftClient("mqtt://a", insecure="yes")
sync.RaftNode.elect("mqtt://a", "a", metric=1).step_down(5)
sync.RaftNode.elect("mqtt://a", "a", metrik=1)"""
    report = api.run(["--strict", "--cache-dir", os.devnull, "-c", program])[0]
    assert [line.split(":")[1] for line in report.splitlines() if "error:" in line] == ["3", "4", "6"]
