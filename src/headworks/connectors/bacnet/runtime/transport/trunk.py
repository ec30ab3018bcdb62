"""The queue of one network behind a router, or of one device with its own IP address.

A serial trunk serves one request at a time, and also serves a needless repetition. If a request takes 1.6 s and is
repeated after 1.5 s, the next one would wait 3.2 s. So a request is repeated only when it is late by the trunk's
recent response times, and the next one waits for the second response.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable
from contextlib import AsyncExitStack

from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime.transport.calls import Expired, Read, Received, Reply, Silence, Write
from headworks.connectors.bacnet.runtime.transport.ports import Exchange, Port

SAMPLES = 16
MARGIN = 1.5  # a response is late after this multiple of the slowest recent one
ABSENCE_S = 0.3  # for which an MS/TP router waits for a dead device
PROMPT_S = 0.05
STALLED_HOLD_S_MAX = 10.0
Respond = Callable[[Reply], None]


class Trunk:
    """Requests leave in the order of their arrival."""

    def __init__(self) -> None:
        self._turn = asyncio.Lock()
        self._response_times = deque[float](maxlen=SAMPLES)
        self._silent: set[Station | None] = set()  # the devices whose last request has timed out
        self._stations: set[Station | None] = set()  # all that got a request
        self._was_repeated = False  # the last request that got a response

    async def read(self, port: Port, call: Read, respond: Respond) -> None:
        """Calls `respond` once, possibly before it returns. Raises NoConnection."""
        async with AsyncExitStack() as turn:
            await turn.enter_async_context(self._turn)
            with port.exchange(call) as exchange:
                exchange.send()
                self._stations.add(call.station)
                if len(self._silent) > 1 and self._silent == self._stations:
                    await self._probe_stalled(exchange, respond)
                elif call.station in self._silent:
                    respond(await self._probe(exchange, turn))
                else:
                    await self._complete(exchange, respond)

    async def write(self, port: Port, call: Write) -> Reply:
        """A write is never repeated. Raises NoConnection."""
        try:
            async with asyncio.timeout(call.deadline - time.monotonic()):
                await self._turn.acquire()
        except TimeoutError:
            return Expired()
        try:
            with port.exchange(call) as exchange:
                if time.monotonic() >= call.deadline:
                    return Expired()
                exchange.send()
                return await exchange.reply_by(call.timeout_s) or Silence()
        finally:
            self._turn.release()

    def _late_s(self, call: Read | Write) -> float:
        return min(MARGIN * max(self._response_times, default=0.0), call.timeout_s)

    async def _probe(self, exchange: Exchange, turn: AsyncExitStack) -> Reply:
        """A dead device gets its whole timeout, but delays the others only for about the time of a response."""
        call = exchange.call
        hold_s = max(self._late_s(call), ABSENCE_S) if self._response_times else call.timeout_s
        reply = await exchange.reply_by(min(hold_s, call.timeout_s))
        await turn.aclose()
        reply = reply or await exchange.reply_by(call.timeout_s)
        return self._probed(call, reply)

    async def _probe_stalled(self, exchange: Exchange, respond: Respond) -> None:
        """No device responds in time. The router may only be slow, so requests must not pile up in its queue."""
        call = exchange.call
        hold_s = min(2 * call.timeout_s, max(STALLED_HOLD_S_MAX, call.timeout_s))
        reply = await exchange.reply_by(call.timeout_s)
        respond(self._probed(call, reply))
        if reply is None:
            await exchange.reply_by(hold_s)

    def _probed(self, call: Read | Write, reply: Reply | None) -> Reply:
        if isinstance(reply, Received):
            self._silent.discard(call.station)
            self._response_times.append(reply.elapsed_s)
        return reply or Silence()

    async def _complete(self, exchange: Exchange, respond: Respond) -> None:
        call = exchange.call
        late_s = self._late_s(call)
        repeat_s = max(late_s, call.timeout_s / 2)
        reply = await exchange.reply_by(repeat_s)
        is_repeated = reply is None
        if is_repeated:
            exchange.send()
            reply = await exchange.reply_by(max(call.timeout_s, repeat_s + late_s))
        respond(reply or Silence())
        if reply is None:
            self._silent.add(call.station)
        if not isinstance(reply, Received):
            return
        if not is_repeated or await self._was_slow(exchange, reply.elapsed_s, repeat_s):
            self._response_times.append(reply.elapsed_s)
        self._was_repeated = is_repeated

    async def _was_slow(self, exchange: Exchange, elapsed_s: float, repeat_s: float) -> bool:
        """Whether the response to a repeated request belongs to the original, rather than that being lost."""
        is_prompt = bool(self._response_times) and elapsed_s - repeat_s < PROMPT_S
        if is_prompt and exchange.call.station is None and not self._was_repeated:
            return False
        has_second_response = await exchange.reply_by((1 + MARGIN) * elapsed_s) is not None
        return has_second_response or self._was_repeated  # some devices ignore a duplicate while they are busy
