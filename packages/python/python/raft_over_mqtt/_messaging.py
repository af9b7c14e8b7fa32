"""Subscriptions, and the loop that passes a consumer's messages to its handler."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine
from typing import TYPE_CHECKING, Any

from ._bridge import Asked, Bridge
from ._calls import Calls, HandlerKv
from ._handlers import handlers
from ._kv import Data, Kv
from ._message import Message, Properties, message_of, native_keywords, reply_to
from ._work import Work, running
from .errors import NotNow, RaftError

if TYPE_CHECKING:
    from typing_extensions import Unpack


class _Receiver:
    """A native subscription or consumer. Its request outlives a cancelled wait, so that no answer is lost."""

    def __init__(self, way: Bridge, handle: int) -> None:
        self._way = way
        self._handle = handle
        self._asked: Asked | None = None

    def _pending(self) -> asyncio.Future[Any]:
        self._asked = self._asked or self._way.begin("receive", on=self._handle)
        return self._asked.answer

    async def _receive(self) -> Any:
        """Return the next answer, or `None` once this is closed."""
        while not (answer := self._pending()).done():
            await asyncio.wait([answer])
        if answer.cancelled():
            return None
        self._asked = None
        return answer.result()

    async def _close(self) -> None:
        if self._asked is not None:
            self._way.give_up(self._asked)
            self._asked.answer.cancel()
        self._asked = Asked(0, asyncio.get_running_loop().create_future())
        self._asked.answer.cancel()
        await self._way.ask("release", on=self._handle)

    def __del__(self) -> None:
        # A forked process has no native part.
        with contextlib.suppress(RuntimeError):
            if self._asked is not None:
                self._way.drop(self._asked)
            self._way.engine.close(self._handle)


class Subscription(_Receiver, AsyncIterator[Message]):
    """The messages that match one filter: `async for message in subscription`."""

    def __init__(self, way: Bridge, handle: int) -> None:
        """Wrap a native subscription."""
        super().__init__(way, handle)
        self._messages: deque[Message] = deque()

    async def __anext__(self) -> Message:
        """Wait for the next message. Cancelling the wait loses none."""
        if not self._messages:
            self._messages.extend(message_of(message) for message in await self._receive() or ())
        if not self._messages:
            raise StopAsyncIteration
        return self._messages.popleft()

    async def unsubscribe(self) -> None:
        """End the subscription, and any loop over it. This also happens when it is garbage collected."""
        self._messages.clear()
        await self._close()


class Output:
    """The second argument of a consumer's handler. It works until the handler ends.

    If a call through it fails in a task that nothing awaits, the handler fails too.
    """

    def __init__(self, way: Bridge, consumer: int, event: dict[str, Any], node: Kv) -> None:
        """Wrap a delivery of a native consumer."""
        self._work = Work(node, consumer)
        self._way = way
        self._delivery = {"on": consumer, "delivery": event["delivery"]}
        #: The leader's fencing token.
        self.token: int = event["token"]
        self._calls = Calls()
        #: The keys, with writes that are refused once the lead is lost.
        self.kv: Kv = HandlerKv(self._calls, node._ask, self._delivery)

    @property
    def is_active(self) -> bool:
        """Whether the consumer still has its connection and the lead. If not, the message comes again."""
        is_active = self._way.engine.is_held(self._delivery["on"])
        if not is_active:
            self._work.untie()
        return is_active

    def publish(
        self, topic: str, payload: Data, *, qos: int = 1, retain: bool = False, **properties: Unpack[Properties]
    ) -> Coroutine[Any, Any, None]:
        """Queue a message. The one that is being handled is acknowledged only when the broker has accepted this one."""
        more: dict[str, Any] = native_keywords(properties, Properties) | self._delivery

        async def send() -> None:
            await self._calls.track(
                self._way.ask("publish", topic=topic, payload=payload, qos=qos, retain=retain, **more)
            )

        return self._calls.expect(send())

    def reply(self, request: Message, payload: Data, **properties: Unpack[Properties]) -> Coroutine[Any, Any, None]:
        """Publish on the response topic of `request`, with its correlation data."""
        topic, properties = reply_to(request, properties)
        return self.publish(topic, payload, **properties)


class Consumer(_Receiver):
    """The deliveries of a native consumer."""

    _error: BaseException | None = None

    def __init__(self, way: Bridge, handle: int, node: Kv, *, retries: bool) -> None:
        """Wrap a native consumer of `node`. If it `retries`, an error does not end it."""
        super().__init__(way, handle)
        self._node = node
        self._retries = retries

    async def _close(self) -> None:
        try:
            await super()._close()
        finally:
            handlers.end(self)

    async def next(self) -> tuple[list[Message], Output] | None:
        """Wait for messages, or for the node to stop. Raises the handler's error if that has ended the consumer."""
        try:
            while (event := await self._receive()) is not None:
                if "delivery" in event:
                    await handlers.start(self)
                    messages = [message_of(it) for it in event["messages"]]
                    return messages, Output(self._way, self._handle, event, self._node)
                handlers.end(self)
                self._error = None
            return None
        except RaftError as error:
            # The consumer may have gone on after the handler's last error, and ended for another reason.
            if self._error is None or error.code != "UNEXPECTED":
                raise
        raise self._error

    async def report(self, out: Output, error: BaseException | None, *, cancelled: bool = False) -> None:
        """Report how the handler has ended."""
        not_now = isinstance(error, NotNow)
        self._error = None if self._retries or not_now else error
        text = None if error is None else _describe(error)
        await self._way.ask("handled", error=text, cancelled=cancelled, notNow=not_now, **out._delivery)
        # A signal also waits until a failure has been reported.
        if self._error is None:
            handlers.end(self)

    async def run(self, handler: Callable[[list[Message], Output], object]) -> None:
        """Run `handler` for each batch. An event that comes meanwhile cancels it."""
        try:
            while delivery := await self.next():
                task = asyncio.create_task(_call(handler, *delivery))
                try:
                    await asyncio.wait([task, self._pending()], return_when=asyncio.FIRST_COMPLETED)
                finally:
                    if task.cancel():
                        delivery[1]._work.cancel()
                        await asyncio.wait([task])
                error = RuntimeError("the handler was cancelled") if task.cancelled() else task.exception()
                await self.report(delivery[1], error, cancelled=task.cancelled())
        finally:
            await self._close()


def _describe(error: BaseException) -> str:
    """Describe an exception with the chain that its traceback would show."""
    chain = [error]
    while True:
        last = chain[-1]
        cause = last.__cause__ if last.__suppress_context__ else last.__context__
        if cause is None or any(cause is it for it in chain):
            break
        chain.append(cause)
    # The library adds the words "not now" itself.
    texts = (str(it) if isinstance(it, NotNow) else repr(it) for it in chain)
    return ": ".join(filter(None, texts)).encode(errors="backslashreplace").decode()


async def _call(handler: Callable[[list[Message], Output], object], messages: list[Message], out: Output) -> None:
    # The message may have waited for a blocked event loop.
    with running(out._work):
        if out.is_active and inspect.isawaitable(result := handler(messages, out)):
            await result
        await out._calls.finish()
