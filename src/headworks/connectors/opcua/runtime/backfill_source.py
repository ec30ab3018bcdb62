"""An OPC UA source with the option `backfill`: each session first stores what the previous ones have missed.

The new subscription's changes are held meanwhile, so each variable stays in order. No bad readings mark the outage in
advance, because they could not be taken back. The source reports it until the history is stored, and then as filled.

Read next: `backfill.py`, and `progress.py` for the position.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import compress, count
from typing import Any

import msgspec
from asyncua.ua.object_ids import ObjectIds

from headworks.connectors.opcua.runtime.backfill import Missed, Outage, VariableBackfill, corrected_ms, in_order
from headworks.connectors.opcua.runtime.change_records import ChangeColumns, historical_record
from headworks.connectors.opcua.runtime.history import History
from headworks.connectors.opcua.runtime.progress import Progress, epoch_ms
from headworks.connectors.opcua.runtime.session import TIMEOUT_S, OpcUaSession, Reading, Value
from headworks.connectors.opcua.runtime.source import OpcUaSource
from headworks.connectors.opcua.runtime.subscription import Updates
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.foundation.durations import duration
from headworks.foundation.sizes import first_few
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.stage.positions import Position
from headworks.stage.interface import Batch
from headworks.stage.live_source import BATCH_RECORDS_MAX, Connection
from headworks.stage.missed_input import Cause
from headworks.stage.route import Route
from headworks.stage.signals.device_time import SKEW_MS_MAX
from headworks.streams.log.record_batch import Record

HELD_MAX = 200_000  # changes; beyond them, the history is read for their time as well
ATTEMPTS_MAX = 3  # without progress, or without catching up; then the current values come first
IDLE_NOTE_MS = 30_000  # between the commits of a position while nothing changes
LATE_S = 10.0  # by which a change may arrive later than the subscription's intervals explain
POLL_S = 0.02
READING_HISTORY = "the stage is reading the server's history"
log = logging.getLogger("headworks")


def open_source(route: Route) -> OpcUaSource:
    """The source for an address."""
    return BackfillSource(route) if "backfill" in route.source.options else OpcUaSource(route)


class _Positions(Sequence[Position]):
    """The position after each record, computed on demand: only a batch that is split needs them."""

    def __init__(self, records: Sequence[Record], position_after: Callable[[Record], Position]) -> None:
        self._records, self._position_after = records, position_after

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return _Positions(self._records[index], self._position_after)
        return self._position_after(self._records[index])


class BackfillSource(OpcUaSource):
    """See `OpcUaSource` and `SessionObserver`."""

    notes_time = False

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self._subscription.observer = self
        self._length_ms_max = round(duration(route.source.options["backfill"]) * 1000)
        # The delivery's thread writes these.
        self._progress = self._following = Progress()  # before and after `_batch`
        self._batch: Sequence[Record] = ()
        self._stored_count = 0
        # The collecting thread writes these.
        self._emitted_count = self._attempts = self._waiting_count = 0
        self._heard = (0, 0)  # when the subscription last delivered while it was live, and the clock's lead then
        self._is_live = self._has_session = False
        self._follows_restart = True  # the outage to be filled began before this run
        self._waiting = list[ChangeColumns]()  # the readings of this session, until it is live
        self._current = dict[str, tuple[Value, str]]()  # by variable: its last record, unless that is historical
        self._gaps = dict[str, str]()  # by variable: the status of a gap in the latest outage

    # --- the position

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        if self._thread is None and known:
            self._progress = Progress.of_note(known[0].note)
        self.note = known[0].note if known else ""
        return super().resume(known)

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        self.note = places[0].note
        if not (batches := super().read(places, wait_s)):
            return self._idle_batches(places[0])
        records = batches[0].records
        if not self._batch:  # otherwise these are its rest, after a failed write
            self._batch, self._following = records, self._after(records)
        following = Position(batches[0].following.offset, self._following.note)
        return [Batch(0, records, _Positions(records, self._position_after), following)]

    def confirm(self) -> None:
        self._progress = self._following
        self._stored_count += len(self._batch)
        self._batch = ()

    def _idle_batches(self, position: Position) -> list[Batch]:
        """The next outage must not seem to begin with the last change."""
        heard_ms, ahead_ms = self._heard
        if not (self._is_live and self._is_stored()) or abs(heard_ms - self._progress.collected_ms) < IDLE_NOTE_MS:
            return []
        self._progress = self._progress.until(heard_ms, ahead_ms, self._delay_ms)
        return [Batch(0, [], [], position._replace(note=self._progress.note))]

    def _position_after(self, record: Record) -> Position:
        stored = self._batch[: record.offset + 1 - self._batch[0].offset]
        return Position(record.offset + 1, self._after(stored).note)

    def _after(self, records: Sequence[Record]) -> Progress:
        return self._progress.after(records, -self._server_offset_ms, self._delay_ms)

    @property
    def _delay_ms(self) -> int:
        return round((self._subscription.delay_s + LATE_S) * 1000)

    def _is_stored(self) -> bool:
        dropped = self.missed.totals.get(Cause.DROPPED_RECORDS.name.lower(), 0)
        return self._stored_count + dropped >= self._emitted_count

    async def _until_stored(self) -> None:
        while not self._is_stored():
            await asyncio.sleep(POLL_S)

    def emit(self, records: Sequence[Record]) -> None:
        self._emitted_count += len(records)
        super().emit(records)

    # --- the subscription

    def _on_connection(self, connection: Connection) -> None:
        if self._is_live:  # the session was resumed
            self.connection = connection
        self._has_session = True

    def on_message(self) -> None:
        if self._is_live:
            self._heard = _now_ms(), -self._server_offset_ms

    def on_session_lost(self) -> None:
        if self._is_live:
            self._current = {item.name: latest[:2] for item in self._subscription.variables if (latest := item.latest)}
        self._is_live = self._has_session = False
        self._waiting, self._waiting_count = [], 0

    def _store(self, changes: ChangeColumns) -> None:
        if self._is_live:
            super()._store(changes)
        elif self._has_session:
            if self._waiting_count <= HELD_MAX or not self._progress.collected_ms:
                self._waiting.append(changes)
            self._waiting_count += len(changes.variables)

    async def on_subscribed(self, session: OpcUaSession) -> None:
        if self._is_live:
            return
        await self._until_first_values()
        if server_time := await session.server_time():
            self._on_server_time(server_time, is_first=True)
        await self._until_stored()
        is_filling = bool(self._progress.collected_ms)
        for round_number in count(1) if is_filling else ():
            self._attempts += 1
            await self._fill(session, gives_up=max(round_number, self._attempts) > ATTEMPTS_MAX)
            if self._waiting_count <= HELD_MAX:
                break
            self._skip_waiting()
        connected_s = time.monotonic() - (_now_ms() - self._end_ms) / 1000
        self.connection = Connection(connected_s, "history" if is_filling else "none")
        self._release_waiting()

    async def _until_first_values(self) -> None:
        deadline = time.monotonic() + 2 * self._subscription.delay_s + TIMEOUT_S
        while self._is_starting() and time.monotonic() < deadline:
            await asyncio.sleep(POLL_S)

    @property
    def _end_ms(self) -> int:
        return self._waiting[0].arrival_ms if self._waiting else _now_ms()

    def _skip_waiting(self) -> None:
        """Begin again from the latest values."""
        variables = self._subscription.variables
        readings = [(item, item.value, item.circumstances, False) for item in variables if item.circumstances]
        updates = Updates._make(map(list, zip(*readings, strict=True)))
        self._waiting, self._waiting_count = [ChangeColumns(updates, _now_ms())], 0

    def _release_waiting(self) -> None:
        """Store the held readings, except first values that are stored already."""
        waiting, self._waiting = self._waiting, []
        for changes in waiting:
            readings = zip(changes.variables, changes.values, changes.updates.circumstances, strict=True)
            is_new = [self._current.pop(item.name, None) != (value, rest.status) for item, value, rest in readings]
            if any(is_new):
                updates = Updates._make([list(compress(column, is_new)) for column in changes.updates])
                super()._store(ChangeColumns(updates, changes.arrival_ms, self._correction_ms))
        self._heard = _now_ms(), -self._server_offset_ms
        self._attempts = self._waiting_count = 0
        self._is_live, self._follows_restart = True, False

    # --- the history

    async def _fill(self, session: OpcUaSession, *, gives_up: bool) -> None:
        """Store the readings before the first values, and wait until they are durable."""
        self._gaps = {}
        outage, firsts = await self._outage(session), self._first_values()
        if gives_up:
            outage = outage._replace(refusal="BadTimeout")
        nodes = await session.nodes_of([variable.node_id for variable, _ in firsts])
        backfills = [
            VariableBackfill(outage, variable, first, History(session, node) if node else None)
            for (variable, first), node in zip(firsts, nodes, strict=True)
        ]
        chunk = list[Missed]()
        async for item in in_order(backfills):
            chunk.append(item)
            if len(chunk) == BATCH_RECORDS_MAX:
                await self._store_missed(chunk, outage)
                chunk = []
        await self._store_missed(chunk, outage)
        self._attempts = 0
        if self._gaps:
            log.warning("%s", self.advice)
            if self._follows_restart:
                self.missed.restarted(len(self._gaps), (outage.end_ms - outage.progress.collected_ms) / 1000)
        self._follows_restart = False

    async def _outage(self, session: OpcUaSession) -> Outage:
        progress, (heard_ms, ahead_ms) = self._progress, self._heard
        if heard_ms > progress.collected_ms:
            progress = progress.until(heard_ms, ahead_ms, self._delay_ms)
        started = await session.server_time(ObjectIds.Server_ServerStatus_StartTime)
        started_ms = epoch_ms(started) if started else 0
        if started_ms > _now_ms() - self._server_offset_ms:  # its clock has been set back since
            started_ms = 0
        return Outage(progress, self._end_ms, -self._server_offset_ms, self._length_ms_max, started_ms)

    def _first_values(self) -> list[tuple[Variable, Reading | None]]:
        """Including the variables that have just left a subtree."""
        firsts: dict[str, tuple[Variable, Reading | None]] = {
            variable.name: (variable, None) for variable in self._subscription.variables
        }
        for changes in reversed(self._waiting):
            for variable, value, circumstances, _ in reversed(list(zip(*changes.updates, strict=True))):
                firsts[variable.name] = variable, Reading(value, *circumstances)
        return list(firsts.values())

    async def _store_missed(self, chunk: Sequence[Missed], outage: Outage) -> None:
        records, now_ms = list[Record](), _now_ms()
        for place_ms, time_ms, variable, reading, is_current in chunk:
            order_ms = min(corrected_ms(place_ms, outage.ahead_ms), outage.end_ms + SKEW_MS_MAX)
            variable.order.newest_ms = max(variable.order.newest_ms, outage.progress.collected_ms, order_ms)
            records.append(historical_record(variable, reading, self._headers, time_ms, now_ms, is_current=is_current))
            self._current.pop(variable.name, None)
            if is_current:
                self._current[variable.name] = reading[:2]
            if reading.source_time is None:
                self._gaps[variable.name] = reading.status
            else:
                self._attempts = 1
        self.emit(records)
        await self._until_stored()

    @property
    def advice(self) -> str:
        gaps = [f"{name} ({status})" for name, status in self._gaps.copy().items()]
        text = f"the server's history does not cover the last outage of {first_few(gaps)}" if gaps else ""
        return "; ".join(filter(None, (super().advice, text)))

    def status(self) -> SourceStatus:
        is_live, status = self._is_live, super().status()
        if is_live or status.outage or not self._progress.collected_ms:
            return status
        return msgspec.structs.replace(status, outage=READING_HISTORY, faults={})


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
