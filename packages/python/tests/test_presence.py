"""Presence events."""

import asyncio

from conftest import until
from raft_over_mqtt import RaftNode, sync


def test_a_node_hears_of_arrivals_changes_and_departures(cluster, tmp_path):
    def options(name):
        return {**cluster, "id": name, "voters": ["a"], "data_dir": tmp_path / name, "metric": 5}

    heard_by_a, heard_by_b = [], []

    async def on_presence(kind, peer):
        heard_by_b.append((kind, peer.name, peer.tags))

    async def visit():
        async with RaftNode(**options("b"), on_presence=on_presence) as node:
            await asyncio.to_thread(until, "each has heard of the other", lambda: heard_by_a and heard_by_b)
            await node.set_metric(7)
            await asyncio.to_thread(until, "the metric has changed", lambda: ("changed", "b", 7) in heard_by_a)

    def note(kind, peer):
        heard_by_a.append((kind, peer.name, peer.metric))

    with sync.RaftNode(**options("a"), tags={"room": "hall"}, on_presence=note) as first:
        first.wait_for_leader()
        asyncio.run(visit())
        until("it has departed", lambda: heard_by_a[-1][0] == "departed")
    assert heard_by_b[0] == ("arrived", "a", {"room": "hall"})
    assert [event for event in heard_by_a if event[0] != "changed"] == [("arrived", "b", 5), ("departed", "b", 7)]
