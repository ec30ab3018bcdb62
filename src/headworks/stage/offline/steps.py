"""The offline counterparts of deliveries: they drive the same transforms and windows, but have no positions.

Read next: `runner.py`, which connects them.
"""

import time
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from math import inf
from typing import NamedTuple

from headworks.errors import Refused
from headworks.model.records.record_schema import record_schema
from headworks.model.signals.spans import CollectingSource
from headworks.model.specs import TopicSchema
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.sql.window_query import WindowQuery
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.capture.change_relay import ChangeRelay
from headworks.stage.interface import Batch
from headworks.stage.kafka.topics import OffsetPositions
from headworks.stage.transforms.latest_values import LatestValues
from headworks.stage.transforms.state_store import StateStore
from headworks.stage.transforms.transform import Result, Transform
from headworks.stage.windowing.overdue_devices import OverdueDevices
from headworks.stage.windowing.skipped_periods import SkippedPeriods
from headworks.stage.windowing.window_buffer import WindowBuffer
from headworks.stage.windowing.window_grid import grid_of
from headworks.stage.windowing.windows import Windows
from headworks.streams.log.record_batch import Record

Rejected = list[tuple[Record, str]]  # dead letters, each with its reason


class Processed(NamedTuple):
    """The outcome of a batch, a window or a check of timers."""

    records: list[Record]
    rejected: Rejected


def schema_fault(schema: TopicSchema | None, record: Record) -> str:
    """Why a topic with this schema refuses a record, or an empty string."""
    return record_schema(schema.text).fault(record.value) if schema and schema.violation == "refuse" else ""


def decoded(records: Sequence[Record], decoders: Sequence[Callable[[Record], Record]]) -> Processed:
    """Pass each record through all decoders."""
    if not decoders:
        return Processed(list(records), [])
    processed = Processed([], [])
    for record in records:
        try:
            result = record
            for decode in decoders:
                result = decode(result)
            processed.records.append(result)
        except Refused as error:
            processed.rejected.append((record, error.message))
    return processed


class Relayed:
    """A `Transform` that keeps captured changes valid for one target, as a delivery does."""

    def __init__(self, transform: Transform, relay: ChangeRelay) -> None:
        self._transform = transform
        self._relay = relay

    @property
    def warning(self) -> str:
        return self._transform.warning

    def apply(self, topic: str, partition: int, records: Sequence[Record]) -> Result:
        return self._relay.apply(partial(self._transform.apply, topic, partition), records)


class TransformStep:
    """A stage without a window. `schema` is that of its target; for `bisects`, see `Runner`."""

    def __init__(
        self, source: str, transform: Transform, store: StateStore, schema: TopicSchema | None, *, bisects: bool
    ) -> None:
        self._source = source
        self._transform = transform
        self._store = store
        self._schema = schema
        self._bisects = bisects

    @property
    def warning(self) -> str:
        """See `Transform`."""
        return self._transform.warning

    def apply(self, partition: int, records: list[Record], now_ms: int | None) -> Processed:
        """Transform a batch. If it is refused as a whole, bisection finds the records at fault."""
        try:
            result = self._transform.apply(self._source, partition, records)
        except Refused as error:
            if not self._bisects:
                raise
            fault = error.message
        else:
            if not (fault := self._fault(result.records)):
                self._store.commit()
                return Processed(list(result.records), [(records[at], reason) for at, reason in result.failed.items()])
        self._store.rollback()
        if len(records) == 1:
            return Processed([], [(records[0], fault)])
        middle = len(records) // 2
        first, second = (self.apply(partition, half, now_ms) for half in (records[:middle], records[middle:]))
        return Processed(first.records + second.records, first.rejected + second.rejected)

    def _fault(self, results: Sequence[Record]) -> str:
        if self._schema is None:
            return ""
        return next(filter(None, (schema_fault(self._schema, result) for result in results)), "")


class RuleStep(TransformStep):
    """An alert rule. Its transitions get the time of the runner's clock, or else that of their input."""

    def __init__(self, source: str, rule: AlertRule) -> None:
        super().__init__(source, rule, rule.store, None, bisects=True)
        self.rule = rule

    def apply(self, partition: int, records: list[Record], now_ms: int | None) -> Processed:
        transitions, rejected = super().apply(partition, records, now_ms)
        time_ms = now_ms or max((record.timestamp_ms for record in records), default=0)
        return Processed([record._replace(timestamp_ms=time_ms) for record in transitions], rejected)

    def check_timers(self, now_ms: int) -> Processed:
        """Fire the timers that are due."""
        transitions = self.rule.check_timers(self.rule.timers.now, self.rule.timers.heard_s, now_ms / 1000)
        self._store.commit()
        return Processed([record._replace(timestamp_ms=now_ms) for record in transitions], [])


class LatestStep:
    """A stage or rule that uses `latest`. It holds records until their values are known, as `Lookahead` does."""

    def __init__(self, step: TransformStep, latest: LatestValues) -> None:
        self.step = step
        self._latest = latest
        self._held = deque[tuple[Record, Record]]()  # with an offset of this step, and as it was given
        self._offset = 0

    @property
    def warning(self) -> str:
        """See `Transform`."""
        return self.step.warning

    @property
    def complete_until(self) -> float:
        """The time before which all results have been returned."""
        return min((record.timestamp_ms for record, _ in self._held), default=inf)

    @property
    def due_ms(self) -> float:
        """After this time of the runner's clock, `expire` has work to do."""
        return self._latest.due_at * 1000

    def apply(self, partition: int, records: list[Record], now_ms: int | None) -> Processed:
        """Take a batch, and transform the records that no longer wait."""
        for record in records:
            numbered = record._replace(offset=self._offset)
            self._offset += 1
            self._held.append((numbered, record))
            self._latest.feed(numbered, (now_ms or 0) / 1000)
        return self._transform_ready(now_ms)

    def expire(self, until_ms: float, now_ms: int | None) -> Processed:
        """End the waits that would be over at a time of the runner's clock."""
        self._latest.expire(until_ms / 1000)
        return self._transform_ready(now_ms)

    def _transform_ready(self, now_ms: int | None) -> Processed:
        ready = list[Record]()
        given = dict[int, Record]()
        while self._held and not self._latest.is_waiting(self._held[0][0].offset):
            numbered, record = self._held.popleft()
            given[numbered.offset] = record
            ready.append(numbered)
        if not ready:
            return Processed([], [])
        results, rejected = self.step.apply(0, ready, now_ms)
        self._latest.forget(ready[-1].offset + 1)
        return Processed(results, [(given[record.offset], reason) for record, reason in rejected])


class WindowStep:
    """A stage with a window. `schema` is that of its target, and `sources` collected its input."""

    def __init__(
        self,
        spec: StageSpec,
        env: Mapping[str, str],
        schema: TopicSchema | None,
        sources: Sequence[CollectingSource] = (),
    ) -> None:
        self._query = WindowQuery(spec.sql, OverdueDevices(lambda: sources) if sources else None)
        self._grid = grid_of(spec.window_s, env)
        self._windows = Windows(self._grid, round(spec.late_s * 1000), {})
        self._skipped = SkippedPeriods(spec.sql, self._grid)
        self._buffer = WindowBuffer()
        self._schema = schema
        self._input_at_ms = 0

    @property
    def warning(self) -> str:
        """See `Transform`."""
        return "; ".join(filter(None, (*self._query.warnings, str(self._skipped))))

    def apply(self, partition: int, records: list[Record], now_ms: int | None) -> Processed:
        """Add records to their windows."""
        if now_ms is None:
            now_ms = int(time.time() * 1000)
        # `Windows` takes a negative offset for a record that an earlier process has dead-lettered.
        records = [record if record.offset >= 0 else record._replace(offset=0) for record in records]
        batch = Batch(partition, records, OffsetPositions(records, ""), Position(0))
        assignment = self._windows.assign(batch, Position(0), now_ms)
        for end_ms, accepted in assignment.accepted.items():
            self._buffer.add(end_ms, partition, accepted)
            self._input_at_ms = now_ms
        self._query.validity.note_late(assignment.late)
        late = [(record, "the record arrived late, after its window had closed") for record in assignment.late]
        future = [(record, "the record's timestamp is more than a day ahead") for record in assignment.future]
        return Processed([], late + future)

    def watermark(self, now_ms: int) -> int:
        """The time up to which a live stage would close its windows, if no upstream stage held it back."""
        return self._windows.watermark(now_ms, now_ms - self._input_at_ms)

    def complete_until(self, watermark_ms: float) -> float:
        """The time before which all results have been written, once the windows up to a watermark have closed."""
        return self._grid.bounds(max(0, int(watermark_ms)))[0]

    def has_due(self, watermark_ms: float) -> bool:
        """See `Windows`."""
        return self._windows.has_due(watermark_ms)

    def close_oldest(self) -> Processed:
        """Run the query on the oldest window."""
        start_ms, end_ms = self._windows.close_oldest()
        results, failed = self._query.run(self._numbered(end_ms), start_ms, end_ms)
        processed = Processed([], [])
        if failed:
            processed.rejected.extend((record, failed[at]) for at, record in self._numbered(end_ms) if at in failed)
        self._skipped.observe(start_ms, end_ms, results, self._buffer.records(end_ms))
        self._buffer.remove(end_ms)
        for result in results:
            if fault := schema_fault(self._schema, result):
                processed.rejected.append((result, fault))
            else:
                processed.records.append(result)
        return processed

    def _numbered(self, end_ms: int) -> Iterator[tuple[int, Record]]:
        return enumerate(self._buffer.records(end_ms))

    def close(self) -> None:
        """Discard the open windows."""
        self._buffer.close()


Step = TransformStep | LatestStep | WindowStep
