"""A delivery whose transform has state, and the SQL transform that reads `previous`, `last_output` and `latest`.

Read next: `state_store.py`; `alarms/alert_rule.py` for the other user of state.
"""

import time
from collections.abc import Mapping, Sequence
from typing import cast

import msgspec

from headworks.errors import Conflict, Refused
from headworks.model.records.field_types import FieldTypes
from headworks.model.signals.counters import CounterState, Reading
from headworks.model.signals.validity import GOOD, is_outage_marker
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import Outcome
from headworks.model.stage.specs import StageSpec, StateSpec
from headworks.records.doubtful_readings import rating_of, ratings_of
from headworks.records.event_order import is_late, order_ms
from headworks.records.sql.counters import Counters
from headworks.records.sql.latest import key_filter
from headworks.records.sql.record_query import RecordQuery, without_stale_schema_ids
from headworks.records.sql.state import LAST_OUTPUT, PREVIOUS
from headworks.records.truncation import is_marker, marker_indexes
from headworks.records.typed_records import decode_fields
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Batch, Ends
from headworks.stage.kafka.partition_merge import PartitionMerge, merge_of
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.notices import Notices
from headworks.stage.route import Route
from headworks.stage.signals.late_records import LateKeys, LateSeries
from headworks.stage.transforms.counter_advice import CounterAdvice, counter_label
from headworks.stage.transforms.latest_values import LatestValues
from headworks.stage.transforms.lookahead import Lookahead
from headworks.stage.transforms.state_store import Checkpoint, StateStore, remember_changelog
from headworks.stage.transforms.transform import Result, Sql, Transform
from headworks.streams.client.interface import START
from headworks.streams.log.record_batch import Record
lazy from headworks.stage.transforms.lookups import Lookups

SWEEP_GROWTH = 1.25  # expired keys are removed whenever the state has grown by this factor


def latest_of(transform: Transform) -> LatestValues | None:
    """The values of other keys that a transform reads, if any. Its caller must feed them."""
    return getattr(transform, "latest", None)


class StatefulDelivery(Delivery):
    """Commits the changes of `store` with each write. Source and target are topics of one cluster."""

    def __init__(self, name: str, ends: Ends, transform: Transform, *, route: Route, store: StateStore) -> None:
        super().__init__(name, ends, transform)
        self._route, self._store, self._topic = route, store, f"{route.target_group}.state"
        self._merge: PartitionMerge | None = None
        self._latest = latest_of(transform)
        self._lookahead: Lookahead | None = None
        if self._latest is not None:
            self.delay_s += self._latest.late_s
            self.reads_ahead = True

    def _resume(self, known: Mapping[int, Position]) -> None:
        super()._resume(known)
        checkpoint = self._store.load(self._topic_target.client, self._topic, self._route.report)
        if checkpoint is not None and (
            checkpoint.kind not in self._store.valid_kinds or self._check_rewound(checkpoint)
        ):
            self._reset_state(checkpoint)
            checkpoint = None
        self._resume_latest(checkpoint)
        if self._store.readings.has_changes or not self._store.matches(checkpoint, self._positions):
            self._commit_state([], self._positions)
        remember_changelog(self._topic)
        self._merge = self._create_merge(max(known, default=-1) + 1)

    def _resume_latest(self, checkpoint: Checkpoint | None) -> None:
        """After skipped records, a stored reading may have a successor that the stage has never seen."""
        if self._latest is None or checkpoint is None or checkpoint.positions != self._positions:
            self._store.readings.clear()
        if self._latest is not None:
            self._latest.restore(self._store.readings.entries)
            self._lookahead = Lookahead(self._source, self._positions, self._decoder, self._latest)

    def _reset_state(self, checkpoint: Checkpoint) -> None:
        """Discard state that was stored under other settings, or at a later position."""
        self._store.clear()

    def _create_merge(self, known_partitions: int) -> PartitionMerge | None:
        by_key = "key" not in dict(self._route.spec.fields)
        return merge_of(cast(TopicSource, self._source), self._positions, known_partitions, by_key=by_key)

    def _read_source(self, wait_s: float) -> list[Batch]:
        if self._lookahead is not None:
            return self._lookahead.read(wait_s)
        if self._merge is None or not self._is_resumed:  # a former source ends at agreed offsets
            return super()._read_source(wait_s)
        return self._merge.read(wait_s)

    def _check_rewound(self, checkpoint: Checkpoint) -> bool:
        """Whether the state includes records that will be read again."""
        pairs = [(at, checkpoint.positions.get(number, at)) for number, at in self._positions.items()]
        if not any(at.note == stored.note and at.offset < stored.offset for at, stored in pairs):
            return False
        starts = self._topic_target.client.offsets([(self._source.name, number) for number in self._positions], START)
        if any(self._positions[number].offset > start for (_, number), start in starts.items()):
            self._route.report("the position was moved back, so the stage continues without the state of its keys")
        return True

    def _write(self, batches: Sequence[Batch]) -> None:
        if self._latest is None:
            super()._write(batches)
            return
        position = batches[-1].following.offset
        self._latest.save(self._store.readings, position)
        self._store.is_checkpoint_due = True
        try:
            super()._write(batches)
        finally:
            self._store.readings.rollback()
        self._latest.forget(position)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        limit_bytes = (self._route.spec.state or StateSpec()).size_bytes_max
        if self._store.size_bytes + self._store.readings.size_bytes > limit_bytes:
            message = f"the state of {len(self._store.entries):,} keys exceeds {limit_bytes / 2**20:.3g} MB"
            hint = "narrow the rule with `key` or `by`, which also resets it, and set `forget_after`"
            raise Conflict(message, hint=hint if self._route.spec.rule else "set `state.expire` or `state.max_size`")
        if self._store.has_changes:
            self._commit_state(records, positions)
        else:
            super()._write_output(records, positions)

    def _commit_state(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        changes = self._store.changelog({**self._target.written, **positions}, int(time.time() * 1000))
        try:
            self._topic_target.write_with_state(records, positions, (self._topic, changes))
            self._store.commit()
        finally:
            self._store.rollback()


class KeyState(msgspec.Struct, array_like=True, gc=False):
    """Whole records are stored, so that an edited query finds all their fields."""

    partition: int
    time_ms: int
    previous: Record | None
    last_output: Record | None
    counters: dict[str, CounterState] | None = None
    before_resets: dict[str, Reading] | None = None  # by counter


_decode, _encode = msgspec.msgpack.Decoder(KeyState).decode, msgspec.msgpack.Encoder().encode


def _lacks(record: Record, fields: set[str]) -> bool:
    """Whether there are fields, and all of them are invalid."""
    if not fields:
        return False
    rating, values = rating_of(record), decode_fields(record.value) or {}
    markers = {name.casefold() for name, value in values.items() if is_outage_marker(value)}
    return rating.quality == "bad" or fields <= rating.invalid | markers


class StatefulSql(Sql):
    """A SELECT on each record and the earlier ones of its key. A record that fails leaves the state unchanged.

    Results are computed from valid readings, so an invalid one does not become `previous` or `last_output`. It does for
    a query that only compares with these, which must pass on the next valid reading even if its value has not changed.
    """

    def __init__(self, stage: StageSpec, types: FieldTypes, lookups: Lookups | None, store: StateStore) -> None:
        super().__init__(stage.sql, types, lookups)
        spec = stage.state or StateSpec()
        self._store, self._spec, self._notices = store, spec, Notices()
        self._expire_ms = spec.expire_s * 1000 or float("inf")
        self._skips_late = spec.late == "skip"
        self._late_keys, self._late_series = LateKeys(self._notices), LateSeries()
        self._counter_advice = CounterAdvice()
        self._swept_bytes = dict[int, int]()  # by partition: the size after its last sweep
        calls = self._query.state.latest
        self.latest = LatestValues(calls, stage.late_s, key_filter(stage.sql)) if calls else None
        self._is_per_key = self._query.state.is_per_key or self._skips_late
        self._inputs, self._outputs = (
            set[str]() if self._query.reads_quality else self._query.state.computed_from(table)
            for table in (PREVIOUS, LAST_OUTPUT)
        )

    def apply(self, _: str, partition: int, records: Sequence[Record]) -> Result:
        query = self._query_for(records)
        if self._is_per_key and not all(record.key for record in records):
            self._notices.add("key", "records without a key share one state; set `key` in `fields` or an earlier stage")
        self._truncated_counters = {name.replace("//", "/"): name for name in query.state.counters if "//" in name}
        is_sequential = query.state.columns_of(LAST_OUTPUT) or query.state.counters or self.latest
        if is_sequential or (outputs := self._apply_batch(query, partition, records)) is None:
            result = self._apply_each(query, partition, records)
        else:
            result = Result(outputs, outcomes=query.batch_outcomes)
        if self._spec.expire_s and records:
            self._sweep(partition, records)
        return result

    def _apply_batch(self, query: RecordQuery, partition: int, records: Sequence[Record]) -> list[Record] | None:
        if not query.prefers_batch(records) or marker_indexes(records) or (self._inputs and ratings_of(records)):
            return None
        latest, previous = dict[bytes, Record](), list[Record | None]()
        for record in records:
            key = record.key or b""
            if (earlier := latest.get(key)) is None:
                previous.append(state.previous if (state := self._state(partition, record)) else None)
                newest_ms = state.time_ms if state else 0
            else:
                newest_ms = earlier.timestamp_ms
                previous.append(earlier if record.timestamp_ms - earlier.timestamp_ms <= self._expire_ms else None)
            if self._skips_late and record.timestamp_ms < newest_ms:
                return None
            latest[key] = record
        if (outputs := query.apply_batch(records, previous)) is not None:
            for key, record in latest.items():
                self._store.put(key, _encode(KeyState(partition, record.timestamp_ms, record, None)))
                if self._skips_late:
                    self._late_keys.observe(key, is_late=False)
                    self._late_series.end(key)
        return outputs

    def _is_late(self, record: Record, newest_ms: int) -> bool:
        """False once the key's clock has evidently been set back."""
        if not is_late(max(record.timestamp_ms, order_ms(record)), newest_ms):
            self._late_series.end(record.key or b"")
            return False
        return not self._late_series.is_set_back(record, newest_ms, round(time.time() * 1000))

    def _apply_each(self, query: RecordQuery, partition: int, records: Sequence[Record]) -> Result:
        outputs, failed = list[Record](), dict[int, str]()
        outcomes = dict[Outcome, list[int]]()
        has_counters = bool(query.state.counters)
        keeps_input, keeps_output = (bool(query.state.columns_of(table)) for table in (PREVIOUS, LAST_OUTPUT))
        for number, record in enumerate(records):
            if is_marker(record):  # the rows that follow are new to the replica, even if they have not changed
                self._store.clear()
            if self.latest and record.value is not None and not self.latest.needs_values(record.key):
                outcomes.setdefault("filtered", []).append(number)  # the query need not be able to read it
                continue
            state = self._state(partition, record) or KeyState(partition, 0, None, None)
            if self._skips_late and self._is_late(record, state.time_ms):
                self._late_keys.observe(record.key or b"", is_late=True)
                if has_counters:
                    self._counter_advice.add_late(record.key)
                outcomes.setdefault("late", []).append(number)
                continue
            if has_counters:
                query.counters.states = self._by_current_name(state.counters)
                query.counters.before_resets = self._by_current_name(state.before_resets)
            try:
                latest = self.latest.values_of(record) if self.latest else ()
                results = query.apply(record, state.previous, state.last_output, latest)
            except Refused as error:
                failed[number] = error.message
                continue
            outputs += [without_stale_schema_ids(result, record) for result in results]
            previous: Record | None = record
            last_output = results[-1] if results else state.last_output
            if query.has_marker or query.rating is not GOOD:
                previous = state.previous if _lacks(record, self._inputs) else record
                last_output = state.last_output if results and _lacks(results[-1], self._outputs) else last_output
            if not results or query.miss:
                outcomes.setdefault(query.outcome(results), []).append(number)
            if self._skips_late or has_counters:
                self._late_keys.observe(record.key or b"", is_late=query.counters.was_late)
            time_ms = state.time_ms if query.counters.was_late else record.timestamp_ms  # or the key might expire
            state = KeyState(
                partition, time_ms, previous if keeps_input else None, last_output if keeps_output else None
            )
            if has_counters:
                state.counters, state.before_resets = self._advanced(query.counters)
                self._report_guesses(query.counters, record.key)
            is_kept = self._is_per_key and record.value is not None
            self._store.put(record.key or b"", _encode(state) if is_kept else None)
        return Result(outputs, failed, outcomes)

    def _by_current_name[T](self, stored: dict[str, T] | None) -> dict[str, T]:
        """A counter is stored under its expression, in which a migration may have turned `/` into `//`."""
        if not stored or not self._truncated_counters:
            return stored or {}
        return {self._truncated_counters.get(name.replace("//", "/"), name): value for name, value in stored.items()}

    def _advanced(self, counters: Counters) -> tuple[dict[str, CounterState], dict[str, Reading] | None]:
        """The `counters` and `before_resets` of a key after the query has run on its record."""
        states = {name: state for name, state in counters.states.items() if name in self._query.state.counters}
        before_resets = {name: reading for name, reading in counters.before_resets.items() if name in states}
        for name, step in counters.steps.items():
            states[name] = step.state
            if step.before_reset is None:
                before_resets.pop(name, None)
            else:
                before_resets[name] = step.before_reset
        return states, before_resets or None

    def _report_guesses(self, counters: Counters, key: bytes | None) -> None:
        if counters.was_late:
            self._counter_advice.add_late(key)
        for name, step in counters.steps.items():
            if step.guess is not None:
                self._counter_advice.add_guess(name, key, step.guess)
            if step.has_gap:
                remedy = "check the device, and `max_rate` and 'resets' in counter_delta"
                self._notices.add(
                    "gap", f"an implausible change of {counter_label(name, key)} was not counted; {remedy}"
                )

    def _state(self, partition: int, record: Record) -> KeyState | None:
        if (stored := self._store.entries.get(record.key or b"")) is None:
            return None
        state = _decode(stored)
        if state.partition != partition and record.key and record.timestamp_ms <= state.time_ms:
            self._notices.add("order", "a key occurs in several partitions, so the order of its records is undefined")
        return state if record.timestamp_ms - state.time_ms <= self._expire_ms else None

    def _sweep(self, partition: int, records: Sequence[Record]) -> None:
        """Keys stay for twice `expire`, so that the time of a sweep cannot affect records that are somewhat late."""
        store = self._store
        if store.size_bytes <= min(self._swept_bytes.get(partition, 0) * SWEEP_GROWTH, self._spec.size_bytes_max):
            return
        recent_ms = min(time.time() * 1000, *(record.timestamp_ms for record in records[-100:]))
        for key, stored in list(store.entries.items()):
            state = _decode(stored)
            if state.partition == partition and state.time_ms < recent_ms - 2 * self._expire_ms:
                store.put(key, None)
        self._swept_bytes[partition] = store.size_bytes

    @property
    def warning(self) -> str:
        of_latest = self.latest.warning if self.latest else ""
        return "; ".join(filter(None, (super().warning, of_latest, str(self._notices), str(self._counter_advice))))
