"""Finds the readings that an outage has missed, oldest first, and the parts of it that the history does not cover.

The source afterwards declares the whole outage as filled, so each such part must begin with a bad reading. A history
covers the outage if it reaches back to its start, the server has kept running, and it ends with the current value.

Read next: `history.py` for the requests, and `backfill_source.py` for the records.
"""

import heapq
from collections.abc import AsyncIterator, Sequence
from typing import NamedTuple

from headworks.connectors.opcua.runtime.history import History, HistoryRefused, Stored
from headworks.connectors.opcua.runtime.progress import Progress, epoch_ms
from headworks.connectors.opcua.runtime.session import Reading
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.stage.signals.clock_offsets import OFFSET_MS_MAX
from headworks.stage.signals.device_time import SKEW_MS_MAX, stamp

READINGS_MAX = 100_000  # in the pages of all variables
PAGE_SIZE_MIN, PAGE_SIZE_MAX = 10, 1000
# The statuses of the bad readings, besides the server's own refusals.
OVERWRITTEN, INCOMPLETE, RESTARTED = "BadDataLost", "BadNoData", "BadServerHalted"
TOO_OLD, WRONG_CLOCK = "BadNotConnected", "BadInvalidTimestamp"


class Missed(NamedTuple):
    """A reading of the history, or without a source time, the start of a gap. `place_ms` is on the server's clock."""

    place_ms: int
    time_ms: int
    variable: Variable
    reading: Reading
    is_current: bool = False


class Outage(NamedTuple):
    """The time from `progress` to `end_ms` on this machine's clock, when the server's was `ahead_ms` ahead."""

    progress: Progress
    end_ms: int
    ahead_ms: int
    length_ms_max: int
    started_ms: int = 0  # the server's start, on its own clock
    refusal: str = ""  # a status, if no history is to be read

    @property
    def start_ms(self) -> int:
        """On the server's clock."""
        return self.progress.collected_ms + self.progress.ahead_ms

    @property
    def has_clock_stepped(self) -> bool:
        """The history then has readings of two clocks."""
        return abs(self.ahead_ms - self.progress.ahead_ms) > OFFSET_MS_MAX


def corrected_ms(server_ms: int, ahead_ms: int) -> int:
    """The timestamp for a time on the server's clock, as for a live change."""
    return server_ms - ahead_ms if abs(ahead_ms) > SKEW_MS_MAX else server_ms


class VariableBackfill:
    """`current` is the first reading of the new subscription, which delivers all later ones."""

    def __init__(self, outage: Outage, variable: Variable, current: Reading | None, history: History | None) -> None:
        self._outage, self._variable, self._current, self._history = outage, variable, current, history
        self._certain_ms, self._stored_ms = outage.progress.stored_between(variable.key)
        self._known_ms = max(outage.start_ms, self._stored_ms)  # up to which the variable's validity is settled
        self._gap = ""  # the status of a gap that begins then

    async def missed(self, page_size: int) -> AsyncIterator[Missed]:
        """Oldest first."""
        try:
            async for item in self._from_history(page_size):
                yield item
        except HistoryRefused as refusal:
            self._gap = refusal.status
        if self._gap:
            yield self._gap_start(is_last=True)

    async def _from_history(self, page_size: int) -> AsyncIterator[Missed]:
        outage, history, current = self._outage, self._history, self._current
        if outage.refusal or history is None or current is None:
            raise HistoryRefused(outage.refusal or INCOMPLETE)
        if outage.has_clock_stepped:
            raise HistoryRefused(WRONG_CLOCK)
        server_end_ms = outage.end_ms + outage.ahead_ms
        until_ms = epoch_ms(current.source_time) if current.source_time else server_end_ms
        after_ms = self._stored_ms
        if (oldest_ms := server_end_ms - outage.length_ms_max) > outage.start_ms:
            after_ms, self._gap = max(after_ms, oldest_ms), TOO_OLD
        page, is_complete = await history.page(after_ms, until_ms, page_size)
        last = await history.last_until(after_ms)  # afterwards, because the server keeps overwriting
        if last is None and not (page and page[0].time_ms <= outage.start_ms):
            self._gap = self._gap or (RESTARTED if self._known_ms < outage.started_ms else OVERWRITTEN)
        elif last is not None and self._certain_ms < last.time_ms <= self._stored_ms:
            page.insert(0, last)
        while True:
            for stored in page:
                for item in self._following(stored, may_be_current=is_complete and stored is page[-1]):
                    yield item
                last = stored
            if is_complete:
                break
            page, is_complete = await history.page(page[-1].time_ms, until_ms, page_size)
        if self._known_ms < outage.started_ms:
            self._gap = self._gap or RESTARTED
        elif last is None or last.reading[:2] != current[:2]:
            self._gap = self._gap or INCOMPLETE

    def _following(self, stored: Stored, *, may_be_current: bool) -> list[Missed]:
        """A reading, and before it the gap that it ends."""
        time_ms, reading = stored
        local_ms = corrected_ms(time_ms, self._outage.ahead_ms)
        if stamp({}, local_ms, self._outage.end_ms)[1]:
            raise HistoryRefused(WRONG_CLOCK)
        if self._known_ms < self._outage.started_ms <= time_ms:
            self._gap = self._gap or RESTARTED
        items = list[Missed]()
        if self._gap and time_ms > self._known_ms:
            items.append(self._gap_start(is_last=False))
        self._known_ms = max(self._known_ms, time_ms)
        is_current = may_be_current and self._current is not None and reading[:3] == self._current[:3]
        return [*items, Missed(time_ms, local_ms, self._variable, reading, is_current)]

    def _gap_start(self, *, is_last: bool) -> Missed:
        """The last gap must precede the current value, which has its arrival time whatever the server's clock shows."""
        outage, status, place_ms = self._outage, self._gap, self._known_ms + 1
        self._gap, time_ms = "", corrected_ms(place_ms, outage.ahead_ms)
        if is_last:
            has_read = self._known_ms > outage.start_ms
            stored_ms = corrected_ms(self._stored_ms, outage.progress.ahead_ms)
            earliest_ms = time_ms - 1 if has_read else max(outage.progress.collected_ms, stored_ms)
            if stamp({}, earliest_ms, outage.end_ms, age_s_max=float("inf"))[1]:
                earliest_ms = outage.progress.collected_ms
            time_ms = min(earliest_ms + 1, outage.end_ms - 1)
        return Missed(place_ms, time_ms, self._variable, Reading(None, status))


async def in_order(backfills: Sequence[VariableBackfill]) -> AsyncIterator[Missed]:
    """Merge the variables by time, so that one time describes how far an interrupted backfill has come."""
    page_size = max(PAGE_SIZE_MIN, min(PAGE_SIZE_MAX, READINGS_MAX // max(1, len(backfills))))
    streams = [backfill.missed(page_size) for backfill in backfills]
    heads = list[tuple[int, int, Missed]]()

    async def refill(number: int) -> None:
        if (item := await anext(streams[number], None)) is not None:
            heapq.heappush(heads, (item.place_ms, number, item))

    for number in range(len(streams)):
        await refill(number)
    while heads:
        _, number, item = heapq.heappop(heads)
        yield item
        await refill(number)
