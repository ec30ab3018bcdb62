"""Derives the named values of devices from the device table, when someone asks for them.

A stage also streams them at times (`stage/signals/named_values.py`). Each report of records without such a stream takes
a number of the engine's sequence, so the value with the higher `seq` is the current one.
"""

import asyncio
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import cache
from math import inf
from typing import NamedTuple

from headworks.model.signals.device_readings import HEARTBEAT_S, LatestRecord
from headworks.model.signals.named_values import ValueNaming, within_limits
from headworks.names import unit_of
from headworks.signals.states import StageDevices
from headworks.signals.table import DeviceTable
from headworks.values.embedded import Embedded
from headworks.values.types import Value, matcher

READER_S = 30.0  # for which a program that has read a value counts as watching its stage
RESEND_S = HEARTBEAT_S + 5.0  # after a crash, each running stage has resent its records by then
RECHECK_S = 0.05
PATTERNS_MAX = 1000  # sets of them whose result is cached


class _StageNames(NamedTuple):
    """The names that the records of a stage had at one `version`."""

    version: object
    keys: dict[str, str]  # by name
    has_match: dict[tuple[str, ...], bool]  # by the patterns of a watch


class DeviceValues:
    """Implements `values.embedded.DerivedValues`. Use it only from the event loop's thread."""

    def __init__(self, table: DeviceTable, engine: Embedded) -> None:
        self._table = table
        self._engine = engine
        self._revision = -1  # of the table, when the names were last checked
        self._stages: dict[str, _StageNames] = {}
        self._owners: dict[str, tuple[str, ...]] = {}  # by name; a device may have moved to another stage
        self._sorted: list[str] | None = None
        self._seqs: dict[str, int] = {}  # by stage
        self._read_s: dict[str, float] = {}  # by stage
        self._resent_by_s = time.monotonic() + RESEND_S
        engine.derived = self
        table.on_records = self._note_records
        table.wants_values = self._is_watched

    def sorted_names(self) -> Sequence[str]:
        """See `DerivedValues`."""
        self._refresh()
        if self._sorted is None:
            self._sorted = sorted(self._owners)
        return self._sorted

    def names(self) -> Collection[str]:
        """See `DerivedValues`."""
        self._refresh()
        return self._owners

    def get(self, names: Iterable[str]) -> Iterator[Value | None]:
        """See `DerivedValues`. It decodes each record once."""
        self._refresh()
        values_of = cache(self._values_of)
        for name in names:
            owners = self._owners.get(name, ())
            stage = self._latest_owner(name) if len(owners) > 1 else next(iter(owners), None)
            yield None if stage is None else values_of(stage, self._stages[stage].keys[name]).get(name)

    async def wait_until_current(self, values: Sequence[Value]) -> bool:
        """See `DerivedValues`."""
        if time.monotonic() > self._resent_by_s:
            return False
        writers = {value.by for value in values}
        has_waited = False
        while any(map(self._awaits_report, writers)) and time.monotonic() < self._resent_by_s:
            has_waited = True
            await asyncio.sleep(RECHECK_S)
        return has_waited

    def _awaits_report(self, name: str) -> bool:
        stage = self._table.stages.get(name)
        if stage is None or stage.has_reported or stage.status.is_stopped or stage.status.value_naming is None:
            return False
        return self._table.clock() - stage.header.sent_s > RESEND_S

    def is_source(self, writer: str) -> bool:
        """See `DerivedValues`."""
        stage = self._table.stages.get(unit_of(writer))
        return stage is not None and stage.status.is_exhaustive

    def note_read(self, values: Iterable[Value]) -> None:
        """Stream the stages of values that a program has read, so that its next reads do not wait for commits."""
        stages = {unit_of(writer) for writer in {value.by for value in values}} & self._table.stages.keys()
        self._read_s |= dict.fromkeys(stages, time.monotonic())

    def _latest_owner(self, name: str) -> str:
        return max(self._owners[name], key=lambda stage: self._record(stage, self._stages[stage].keys[name]).stored_s)

    def _record(self, stage: str, key: str) -> LatestRecord:
        """Records with other fields are from an earlier configuration, so only the newest counts."""
        return self._table.stages[stage].latest.of_key(key)[-1]

    def _values_of(self, stage: str, key: str) -> dict[str, Value]:
        naming = self._table.stages[stage].status.value_naming
        assert naming is not None
        record = self._record(stage, key)
        seq = self._seqs.get(stage, 0)
        return {
            name: Value(name, within_limits(value), at, quality, stage, seq)
            for name, (value, at, quality) in naming.readings(key, record.value, record.time_ms).items()
        }

    def _note_records(self, name: str) -> None:
        status = self._table.stages[name].status
        if status.value_naming is not None and not status.streams_values:
            self._seqs[name] = self._engine.supersede(name)

    def _is_watched(self, name: str) -> bool:
        if self._engine.on_change or time.monotonic() - self._read_s.get(name, -inf) < READER_S:
            return True
        if not (watched := self._engine.watched_patterns()):
            return False
        self._refresh()
        return name in self._stages and any(_has_match(self._stages[name], patterns) for patterns in watched)

    def _refresh(self) -> None:
        if self._revision == self._table.revision:
            return
        self._revision = self._table.revision
        stages = {}
        for name, stage in self._table.stages.items():
            if (naming := stage.status.value_naming) is not None:
                stages[name] = _names_of(stage, naming, self._stages.get(name))
        is_same = stages.keys() == self._stages.keys() and all(
            names.keys is self._stages[name].keys for name, names in stages.items()
        )
        self._stages = stages
        if not is_same:
            self._owners = _owners_of(stages)
            self._sorted = None


def _names_of(stage: StageDevices, naming: ValueNaming, known: _StageNames | None) -> _StageNames:
    """Records are decoded only if a device or a set of fields may have been added or removed."""
    version = stage.keys_version(), len(stage.latest), naming.prefix, naming.columns
    if known is not None and known.version == version:
        return known
    keys = {name: record.key for record in stage.latest for name in naming.names(record.key, record.value)}
    if known is not None and known.keys == keys:
        return known._replace(version=version)
    return _StageNames(version, keys, {})


def _owners_of(stages: dict[str, _StageNames]) -> dict[str, tuple[str, ...]]:
    owners = dict[str, tuple[str, ...]]()
    for stage, names in stages.items():
        shared = {name: (*owners[name], stage) for name in owners.keys() & names.keys.keys()}
        owners |= dict.fromkeys(names.keys, (stage,)) | shared
    return owners


def _has_match(names: _StageNames, patterns: tuple[str, ...]) -> bool:
    if patterns not in names.has_match:
        if len(names.has_match) >= PATTERNS_MAX:
            names.has_match.clear()
        names.has_match[patterns] = any(map(matcher(patterns), names.keys))
    return names.has_match[patterns]
