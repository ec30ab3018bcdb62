"""A delivery that groups records by event time and writes the result of a query for each complete window.

    a watermark is proposed → producers get a moment to finish → a barrier passes → windows up to the watermark close

Read next: `windows.py` for watermarks and checkpoints, `barrier.py`.
"""

import logging
import os
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from math import inf

from headworks.errors import Conflict, Refused
from headworks.foundation.timeline import timeline_of
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.model.stage.specs import stage_of_group
from headworks.records.sql.window_query import Chunk, WindowQuery, chunks_of
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Batch, Ends, RefusedWrite, RolledBack
from headworks.stage.route import Route
from headworks.stage.source_spans import fetch_sources
from headworks.stage.transforms.transform import Unchanged
from headworks.stage.windowing.barrier import pause
from headworks.stage.windowing.barrier_setup import barrier_of
from headworks.stage.windowing.overdue_devices import OverdueDevices
from headworks.stage.windowing.skipped_periods import SkippedPeriods
from headworks.stage.windowing.window_buffer import WindowBuffer
from headworks.stage.windowing.window_grid import grid_of
from headworks.stage.windowing.windows import SET_BACK_MS_MIN, Mark, Windows, split_mark
from headworks.streams.client.dead_letters import LATE_REASON, WINDOW_RESULT
from headworks.streams.log.record_batch import Record

RECORDS_MAX = 20_000_000  # in open windows
WRITE_RECORDS_MAX, WRITE_S_MAX = 500, 1.0  # no further window joins a write that has reached one of these
CLOSING_S_MAX = 3.0  # in one step, so that the stage can stop in time
SETTLE_S = 1.0  # for records that producers have not sent yet
BACKFILL_SETTLE_S = 5.0  # likewise for old timestamps, where one producer batch can span many windows
BACKFILL_AGE_MS = 60_000
BLOCKED_S = 60.0  # a longer wait for an upstream stage is reported
HANDOVER_CHECK_S = 5.0
log = logging.getLogger("headworks")


class WindowDelivery(Delivery):
    """The delivery of a stage with a `window`."""

    def __init__(self, name: str, ends: Ends, route: Route) -> None:
        super().__init__(name, ends._replace(every_s=0.0), Unchanged())
        self._round_interval_s = ends.every_s  # reading never pauses, since it causes no writes
        self._route = route
        self._overdue = OverdueDevices(fetch_sources, reads_all=route.spec.instances == 1)
        self._query = WindowQuery(route.spec.sql, self._overdue)
        self.delay_s += route.spec.window_s + route.spec.late_s + ends.every_s
        self._grid = grid_of(route.spec.window_s, os.environ)
        self._skipped = SkippedPeriods(route.spec.sql, self._grid)
        self._late_ms = round(route.spec.late_s * 1000)
        self._barrier, self._buffer = barrier_of(route, ends.source), WindowBuffer()
        self._timeline = timeline_of(os.environ.get("HEADWORKS_HOME", ""))
        self._reset({})

    def _reset(self, marks: Mapping[int, Mark]) -> None:
        self._buffer.close()
        self.counts += RecordCounts(received=-self.counts.pending, pending=-self.counts.pending)  # read again
        self._windows, self._buffer = Windows(self._grid, self._late_ms, marks), WindowBuffer()
        self._rounds, self._awaited = self._close_in_rounds(), ""
        self._input_at = self._unblocked_at = self._handover_checked_at = time.monotonic()
        self._batches: Sequence[Batch] = ()  # of the current step
        self._needs_checkpoint = False

    @property
    def warning(self) -> str:
        warnings = [super().warning, *self._query.warnings, str(self._skipped)]
        if (group := self._awaited) and time.monotonic() - self._unblocked_at > BLOCKED_S:
            stage = stage_of_group(group).removeprefix("main.")
            warnings.append(f"windows stay open until the upstream stage {stage} has caught up (group {group})")
        if (upstream := self._barrier.upstream) and (nodes := upstream.skipped_nodes):
            names = ", ".join(nodes)
            warnings.append(f"windows close without {names}, and need a recompute once the backlog has arrived")
        if self._windows.closed_ms > _now_ms() + SET_BACK_MS_MIN:
            closed = _time_text(self._windows.closed_ms)
            warnings.append(f"the clock is behind the closed windows, so records before {closed} are late")
        return "; ".join(filter(None, warnings))

    def _resume(self, known: Mapping[int, Position]) -> None:
        """The records of open windows are read again. Closed windows reopen only if the stage was rewound."""
        stored = {partition: split_mark(position) for partition, position in known.items()}
        super()._resume({partition: position for partition, (position, _) in stored.items()})
        marks = {partition: mark for partition, (_, mark) in stored.items() if mark is not None}
        for partition, (before, _) in stored.items():
            position = self._positions.get(partition, before)
            if position.offset < before.offset or position.note != before.note:
                marks = {}
        if marks and self._route.spec.instances == 1:  # an added partition must not reopen windows
            added = Mark(min(mark.closed_ms for mark in marks.values()))
            marks |= dict.fromkeys(self._positions.keys() - known.keys(), added)
        self._reset(marks)
        self._overdue.refresh()  # in case the system process is unavailable when the first window closes
        if marks and self._windows.checkpoint(self._positions) != self._target.written:
            self._commit([])

    def _reached(self) -> dict[int, int]:
        """Closed windows may have records that follow the first one of an open window."""
        return {
            number: max(position.offset, self._windows.seen(number)) for number, position in self._positions.items()
        }

    def _flush(self) -> None:
        """Close all windows for a change of the chain. Their remaining records will form second results."""
        while self._windows.has_due(inf):
            self._write_windows(inf)
        self._target.write([], self._positions)
        self._reset({})
        super()._flush()

    def _close(self, *, will_retry: bool = False) -> None:
        self._barrier.close()
        super()._close(will_retry=will_retry)

    # --- input

    def _deliver_all(self, batches: Sequence[Batch]) -> None:
        """Add records to their windows."""
        self._batches, clock = batches, self._timeline.now()
        self._windows.follow_clock(clock)
        for batch in batches:
            position = self._positions[batch.partition]
            accepted, late, future = self._windows.assign(batch, position, int(clock.wall * 1000), clock)
            for end_ms, records in accepted.items():
                self._buffer.add(end_ms, batch.partition, records)
                self._input_at = time.monotonic()
            pending = sum(map(len, accepted.values()))
            self.counts += RecordCounts(received=pending, pending=pending)
            if late or future:
                self._reject(batch.partition, late, future)
        self._needs_checkpoint |= not self._buffer.count

    def _reject(self, partition: int, late: Sequence[Record], future: Sequence[Record]) -> None:
        closed = _time_text(self._windows.closed_ms)
        failures = [(record, f"{LATE_REASON}, after the windows up to {closed} had closed") for record in late]
        failures += [
            (record, "the record's timestamp is more than a day ahead of the system clock") for record in future
        ]
        self._dead_letter(partition, failures)
        self._query.validity.note_late(late)
        self.counts += RecordCounts(received=len(failures), late=len(late), dead=len(future))
        self._update_progress(late=self.progress.late + len(late))
        self._needs_checkpoint = True  # or a restart would reject them again

    # --- watermarks

    def _write_due(self) -> None:
        """Close complete windows."""
        self._barrier.advance(self._positions, self._batches)
        self._batches = ()
        if not self._follow_clock():
            super()._write_due()
            return
        if self._is_resumed:  # otherwise it is draining a former source, which ends with `_flush`
            self._awaited = next(self._rounds)
            if self._awaited and self._blocks_handover():
                self._flush()
        with self._writing():
            self._enforce_limit()
        if self._needs_checkpoint:
            self._commit([])
        super()._write_due()

    def _follow_clock(self) -> bool:
        """Recover from a clock that was ahead. Returns false while the records of open windows are being read again."""
        self._windows.follow_clock(self._timeline.now())
        if (stranded := self._windows.close_stranded(self._positions)) is not None:
            self._rounds = self._close_in_rounds()  # its proposal is from the wrong clock
            with self._writing():
                self._write_results(stranded, [])
            log.warning("%s: the clock was set back; closed %s windows in the future", self.name, len(stranded))
        return not self._windows.is_rewinding

    def _trusted_now_ms(self) -> int:
        """The clock, but 0 while a step forward may yet be undone: a closed window would lose its later records."""
        clock = self._timeline.now()
        is_in_doubt = clock.jump and clock.jump.by_s > 0 and not clock.jump.at_boot and clock.settles_in_s
        return 0 if is_in_doubt else int(clock.wall * 1000)

    def _close_in_rounds(self) -> Iterator[str]:
        """Runs a little in each step. Yields the upstream group that it is waiting for, if any."""
        limited_by = ""
        while True:
            now_ms, input_at = self._trusted_now_ms(), self._input_at
            by_events_ms = self._windows.watermark(now_ms)
            if_idle_ms = self._windows.watermark(now_ms, round((time.monotonic() - input_at) * 1000))
            if not self._windows.has_due(if_idle_ms):
                self._unblocked_at, limited_by = time.monotonic(), ""
                yield ""
                continue
            is_backfill = now_ms - self._late_ms - by_events_ms > BACKFILL_AGE_MS
            yield from pause(BACKFILL_SETTLE_S if is_backfill else SETTLE_S, limited_by)
            complete_ms = yield from self._barrier.wait(self._route.spec.window_s / 10)
            proposed_ms = if_idle_ms if self._input_at == input_at else by_events_ms
            yield from self._close_until(min(proposed_ms, complete_ms))
            upstream = self._barrier.upstream
            limited_by = upstream.limited_by if upstream and self._windows.has_due(proposed_ms) else ""
            yield limited_by
            yield from pause(self._round_interval_s)
            self._unblocked_at += self._round_interval_s

    def _close_until(self, watermark_ms: float) -> Iterator[str]:
        resumed_at = time.monotonic()
        while self._windows.has_due(watermark_ms):
            with self._writing():
                self._write_windows(watermark_ms)
            self._unblocked_at = time.monotonic()
            if self._unblocked_at - resumed_at > CLOSING_S_MAX:
                yield ""
                resumed_at = time.monotonic()

    def _blocks_handover(self) -> bool:
        """Whether upstream stages have paused for a change of the chain that waits for this stage's open windows."""
        upstream, now = self._barrier.upstream, time.monotonic()
        if upstream is None or now - max(self._handover_checked_at, self._unblocked_at) < HANDOVER_CHECK_S:
            return False
        self._handover_checked_at = now
        is_awaited = upstream.is_paused_for(self._route.source_group)
        return is_awaited and not any(self._source.behind(self._positions).values())

    def _enforce_limit(self) -> None:
        """Close the oldest windows of a very large backlog without a barrier."""
        if self._buffer.count <= RECORDS_MAX:
            return
        watermark_ms = self._windows.partition_watermark(self._source.behind(self._positions))
        while self._buffer.count > RECORDS_MAX:
            if not self._windows.has_due(watermark_ms):
                hint = "choose a shorter `window:`, or aggregate in two steps: by minute, then by day"
                raise Conflict(f"the open windows have more than {RECORDS_MAX:,} records", hint=hint)
            self._write_windows(watermark_ms)

    # --- output

    def _write_windows(self, watermark_ms: float) -> None:
        """Close some of the oldest windows in one transaction."""
        results, until = list[Record](), time.monotonic() + WRITE_S_MAX

        def due() -> Iterator[tuple[int, int]]:
            while self._windows.has_due(watermark_ms) and len(results) < WRITE_RECORDS_MAX and time.monotonic() < until:
                yield self._windows.close_oldest()

        self._write_results(due(), results)

    def _write_results(self, windows: Iterable[tuple[int, int]], results: list[Record]) -> None:
        """Run the query on closed windows, and commit their `results` in one transaction."""
        counts = RecordCounts()
        for start_ms, end_ms in windows:
            undecodable = dict[int, str]()
            records, failed = self._query.run_chunks(self._decoded(end_ms, undecodable), start_ms, end_ms)
            if failed := failed | undecodable:
                self._reject_failed(end_ms, failed)
            self._skipped.observe(start_ms, end_ms, records, self._buffer.records(end_ms))
            results += records
            closed, filtered = self._buffer.remove(end_ms), self._query.filtered
            delivered = closed - filtered - len(failed)
            counts += RecordCounts(delivered=delivered, filtered=filtered, dead=len(failed), pending=-closed)
        self._commit(results)
        self._dead_lettered.clear()
        self.counts += counts
        self._update_progress(delivered=self.progress.delivered + counts.delivered + counts.filtered)

    def _decoded(self, end_ms: int, failed: dict[int, str]) -> Iterator[Chunk]:
        """The numbered records of a window, in chunks. Adds those that cannot be decoded to `failed`."""
        first = 0
        for _, records in self._buffer.read(end_ms):
            decode = self._decoder.for_batch(self._source.name, records) if self._decoder else None
            if decode:
                yield from chunks_of(_decodable(enumerate(records, first), decode, failed))
            else:
                yield Chunk(range(first, first + len(records)), records)
            first += len(records)

    def _reject_failed(self, end_ms: int, failed: Mapping[int, str]) -> None:
        first = 0
        for partition, records in self._buffer.read(end_ms):
            numbered = enumerate(records, first)
            self._dead_letter(partition, [(record, failed[number]) for number, record in numbered if number in failed])
            first += len(records)

    def _commit(self, results: Sequence[Record]) -> None:
        """Write results and the checkpoint in one transaction, without the results that the target refuses."""
        self._before_writing(results)
        while True:
            try:
                self._target.write(results, self._windows.checkpoint(self._positions))
                break
            except RefusedWrite as error:
                if not isinstance(error, RolledBack):
                    self._reopen()
                if not (results and (rejected := error.find_rejected([[result] for result in results]))):
                    raise
            self._reject_results([(results[index], reason) for index, reason in rejected.items()])
            results = [result for index, result in enumerate(results) if index not in rejected]
        self._needs_checkpoint = False

    def _reject_results(self, failures: Sequence[tuple[Record, str]]) -> None:
        header = (WINDOW_RESULT, b"true")
        letters = [(result._replace(headers=(*result.headers, header)), reason) for result, reason in failures]
        self._dead_letters.add(self._source.name, 0, letters)
        self._update_progress(dead=self.progress.dead + len(letters))
        log.error(
            "%s rejected window results, which were dead-lettered (%s): %s", self.name, len(letters), letters[0][1]
        )


def _decodable(
    numbered: Iterable[tuple[int, Record]], decode: Callable[[Record], Record], failed: dict[int, str]
) -> Iterator[tuple[int, Record]]:
    for number, record in numbered:
        try:
            yield number, decode(record)
        except Refused as error:
            failed[number] = error.message


def _time_text(time_ms: int) -> str:
    return datetime.fromtimestamp(time_ms / 1000, UTC).isoformat(timespec="seconds")


def _now_ms() -> int:
    return int(time.time() * 1000)
