"""Reads the raw history of a variable (OPC 10000-11, `ReadRawModifiedDetails`).

A server has few continuation points, so none is kept between pages: the next page is a new request.
"""

from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from asyncua import ua
from asyncua.common.node import Node
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connectors.opcua.runtime.limits import status_of
from headworks.connectors.opcua.runtime.progress import epoch_ms
from headworks.connectors.opcua.runtime.session import OpcUaSession, Reading, concerns_session, decode

REQUESTS_MAX = 100  # for one page; a server that is short of time may return a continuation point without values
_EPOCH = datetime.fromtimestamp(0, UTC)


class HistoryRefused(Exception):
    """The history of a variable cannot be read. `status` is the name of a bad status code."""

    def __init__(self, status: str) -> None:
        super().__init__(status)
        self.status = status


class Stored(NamedTuple):
    """A reading in the server's history."""

    time_ms: int
    reading: Reading


class History:
    """Its methods raise `HistoryRefused`, or the failures of the session."""

    def __init__(self, session: OpcUaSession, node: Node) -> None:
        self._session, self._node = session, node

    async def last_until(self, time_ms: int) -> Stored | None:
        """The reading that was valid at a time. Not every server implements `returnBounds`, so this reads backwards."""
        readings, _ = await self._read(time_ms + 0.499, 1000, 1)
        return readings[0] if readings and readings[0].time_ms <= time_ms else None

    async def page(self, after_ms: int, until_ms: int, size: int) -> tuple[list[Stored], bool]:
        """The first readings of a period, and whether they are all. Those of one millisecond stay together."""
        if until_ms <= after_ms:
            return [], True
        readings, has_more = await self._read(after_ms + 0.5, until_ms + 1, size)
        end_ms = min(until_ms + 1, readings[-1].time_ms) if has_more and readings else until_ms + 1
        page = sorted((item for item in readings if after_ms < item.time_ms < end_ms), key=lambda item: item.time_ms)
        if not page and has_more and (end_ms <= until_ms or not readings):
            raise HistoryRefused("BadResponseTooLarge")
        return page, end_ms > until_ms

    async def _read(self, start_ms: float, end_ms: float, size: int) -> tuple[list[Stored], bool]:
        """About `size` readings, and whether there may be more. asyncua's server truncates without notice."""
        start, end = (_EPOCH + timedelta(milliseconds=time_ms) for time_ms in (start_ms, end_ms))
        details = ua.ReadRawModifiedDetails(False, start, end, size, False)
        values, point = list[ua.DataValue](), None
        for _ in range(REQUESTS_MAX):
            result = await self._request(details, point)
            values += getattr(result.HistoryData, "DataValues", None) or ()
            if not (point := result.ContinuationPoint) or len(values) >= size:
                break
        if point:
            with suppress(HistoryRefused):
                await self._request(details, point, releases=True)
        readings = (reading for reading in map(decode, values) if reading.status != "BadBoundNotFound")
        timed = [Stored(epoch_ms(reading.source_time), reading) for reading in readings if reading.source_time]
        return timed, bool(point) or len(values) >= size

    async def _request(
        self, details: ua.ReadRawModifiedDetails, point: bytes | None, *, releases: bool = False
    ) -> ua.HistoryReadResult:
        parameters = ua.HistoryReadParameters(
            HistoryReadDetails=details,
            TimestampsToReturn=ua.TimestampsToReturn.Source,
            ReleaseContinuationPoints=releases,
            NodesToRead=[ua.HistoryReadValueId(NodeId=self._node.nodeid, ContinuationPoint=point)],
        )
        try:
            results = await self._session.client.uaclient.history_read(parameters)
        except UaStatusCodeError as error:
            if concerns_session(error):
                raise
            raise HistoryRefused(status_of(error).name) from error
        if not results or results[0].StatusCode.is_bad():
            raise HistoryRefused(results[0].StatusCode.name if results else "BadNoData")
        return results[0]
