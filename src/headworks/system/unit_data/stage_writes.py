"""Sends a write over the open channel of a stage, and waits for its result. Without a channel, it is refused."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

lazy from starlette.websockets import WebSocketDisconnect

from headworks.model.signals.writes import OUTCOME_S_MAX, StageWrite, WriteResult

type Send = Callable[[dict[str, Any]], Awaitable[None]]
_DISCONNECTED = WriteResult("unknown", "the stage disconnected before it reported the outcome")


class _Awaited(NamedTuple):
    run: str
    result: asyncio.Future[WriteResult]


class StageWrites:
    """The channels of the runs that accept writes."""

    def __init__(self) -> None:
        self._channels: dict[str, Send] = {}  # by run
        self._awaited: dict[str, _Awaited] = {}  # by write

    def connect(self, run: str, send: Send) -> None:
        """Use this channel for the writes of a run."""
        self._channels[run] = send

    def disconnect(self, run: str, send: Send) -> None:
        """Forget a closed channel, and end the waits for its results."""
        if self._channels.get(run) == send:
            del self._channels[run]
            for id in list(self._awaited):
                self.report(run, id, _DISCONNECTED)

    def report(self, run: str, id: str, result: WriteResult) -> None:
        """Accept the result of a write from the run to which it was sent."""
        awaited = self._awaited.get(id)
        if awaited is not None and awaited.run == run and not awaited.result.done():
            awaited.result.set_result(result)

    async def send(self, run: str, write: StageWrite) -> WriteResult:
        """Make a single attempt."""
        send = self._channels.get(run)
        if send is None:
            return WriteResult("refused", "the stage is starting, or has not been restarted since an update")
        awaited = self._awaited[write.id] = _Awaited(run, asyncio.get_running_loop().create_future())
        try:
            async with asyncio.timeout(OUTCOME_S_MAX):
                await send({"type": "write", "write": write})
                return await awaited.result
        except TimeoutError:
            return WriteResult("unknown", f"the stage did not report the outcome within {OUTCOME_S_MAX:g} s")
        except WebSocketDisconnect, OSError, RuntimeError:
            return _DISCONNECTED
        finally:
            del self._awaited[write.id]
