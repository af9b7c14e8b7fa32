"""Publishing, subscribing and consumers."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from conftest import until
from raft_over_mqtt import Message, OptionError, RaftClient, RaftNode, sync

RECORD = "_/consumer/test"


def test_publishes_keep_their_order_and_a_cancelled_wait_loses_nothing(own_broker):
    async def main():
        async with RaftClient(own_broker.url, insecure=True) as client:
            await client.publish("a/kept", b"\xff", retain=True)
            messages = await client.subscribe("a/+")
            assert await anext(messages) == Message("a/kept", b"\xff", 1, True, False)
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(messages), 0.01)
            await asyncio.gather(*(client.publish("a/b", str(number)) for number in range(600)))
            assert [int((await anext(messages)).payload) for _ in range(600)] == list(range(600))
            assert await asyncio.gather(anext(messages, "ended"), messages.unsubscribe()) == ["ended", None]
            with pytest.raises(OptionError):
                await client.publish("a/#", "")

    asyncio.run(asyncio.wait_for(main(), 60))


def test_a_failed_message_comes_again_and_its_handler_is_cancelled_with_the_lead(own_broker):
    async def main():
        steps = asyncio.Queue()

        async def hang(message, _out):
            try:
                steps.put_nowait((message.payload, message.redelivered))
                await asyncio.Future()
            finally:
                steps.put_nowait("cancelled")

        async with RaftNode.elect(own_broker.url, "a") as node:
            failing = asyncio.create_task(node.consume("test", "in", lambda message, _out: int(message.payload)))
            await anext(node.watch(RECORD, current=True))
            for payload in ("1", "x"):
                await node.publish("in", payload)
            with pytest.raises(ValueError, match="invalid literal"):
                await failing
            hanging = asyncio.create_task(node.consume("test", ["in"], hang))
            assert await steps.get() == (b"x", True)
            own_broker.stop()
            assert await steps.get() == "cancelled"
        await hanging

    asyncio.run(asyncio.wait_for(main(), 60))


def test_without_asyncio(own_broker):
    with ThreadPoolExecutor() as threads, sync.RaftNode.elect(own_broker.url, "a") as node:
        consumer = threads.submit(node.consume, "test", "in", lambda it, out: out.publish("out", str(int(it.payload))))
        messages = node.subscribe("out")
        until("the subscription", lambda: node.get(RECORD))
        node.publish("in", "007")
        assert next(messages).payload == b"7"
        node.publish("in", "x")
        assert isinstance(consumer.exception(30), ValueError)
        node.remove_consumer("test")
        assert node.get(RECORD) is None
    assert all(message.payload == b"7" for message in messages)


def test_a_stop_on_the_consumers_own_thread_lets_the_handler_finish(own_broker):
    def handle(message, out):
        node.stop()
        out.publish("out", message.payload)
        finished.append(message.payload)

    finished = []
    with ThreadPoolExecutor() as threads, sync.RaftNode.elect(own_broker.url, "a") as node:
        consumer = threads.submit(node.consume, "test", "in", handle)
        until("the subscription", lambda: node.get(RECORD))
        node.publish("in", "last", qos=0)
        consumer.result(30)
    assert finished == [b"last"]


def test_on_an_event_loop_that_cannot_watch_a_socket_as_on_windows(own_broker):
    class Loop(asyncio.SelectorEventLoop):
        def add_reader(self, *_):
            raise NotImplementedError

    async def main():
        async with RaftClient(own_broker.url, insecure=True) as client:
            messages = await client.subscribe("a")
            for number in range(20):
                await client.publish("a", str(number))
                assert int((await anext(messages)).payload) == number

    loop = Loop()
    loop.run_until_complete(asyncio.wait_for(main(), 60))
    [watcher] = (thread for thread in threading.enumerate() if thread.name == "raft-answers")
    loop.close()
    watcher.join(30)
    assert not watcher.is_alive()
