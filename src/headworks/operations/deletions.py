"""Measures the stored data that a change of the configuration would delete. Nothing is changed.

`config/differences/risks.py` names the settings that can delete. Data that exists but cannot be measured from here
counts as deleted.

`hw up` calls this for a stopped platform. The system process runs it as a program, because it reads archives
(`system/api/deployment/deletions.py`).
"""

import math
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from headworks.config.differences.history_risks import detached_topic
from headworks.config.differences.risks import Store, shortened_targets, stores_at_risk
from headworks.connector_api.registry import ARCHIVE_KINDS, LOCAL_ARCHIVE_KINDS, parse_address
from headworks.connector_api.topic_archives import topic_archives
from headworks.core.cleanup import excess_bytes
from headworks.errors import Error
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.foundation.sizes import pluralize, size
from headworks.foundation.timeline import timeline_of
from headworks.home import Layout
from headworks.host.disk_usage import used_bytes
from headworks.host.offsite_status import BackupStatus, read_status
from headworks.host.output.files import directory_of
from headworks.model.changes import SettingChange
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.supervision.volumes import volume_path
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START
from headworks.streams.log.reader import Reader
from headworks.streams.log.segment import LOG, base_offsets, path_of, size_of
from headworks.streams.log.topic_metadata import partition_directories
from headworks.system.scheduling.streams_engine import StreamsEngine
lazy from headworks.history.archives import ParquetArchive, archive_of_topic
lazy from headworks.history.files.file_index import Summary

DAY_S = 86_400
BROKER_TIMEOUT_S = 5.0


class Amount(NamedTuple):
    """Data that would be deleted. `days` are counted from 1970, and `records` are those of a remote topic."""

    size_bytes: int = 0
    days: frozenset[int] = frozenset()
    records: int = 0
    is_upper_bound: bool = False
    is_unknown: bool = False

    def __str__(self) -> str:
        """Empty if nothing would be deleted."""
        if self.is_unknown:
            return "an unknown amount"
        if not (self.size_bytes or self.records):
            return ""
        volume = size(self.size_bytes) if self.size_bytes else pluralize(self.records, "record")
        volume = f"up to {volume}" if self.is_upper_bound else volume
        return f"{pluralize(len(self.days), 'day')}, {volume}" if self.days else volume


NOTHING, UNKNOWN = Amount(), Amount(is_unknown=True)


def _total(amounts: Iterable[Amount]) -> Amount:
    parts = list(amounts)
    return Amount(
        sum(part.size_bytes for part in parts),
        frozenset[int]().union(*(part.days for part in parts)),
        sum(part.records for part in parts),
        any(part.is_upper_bound for part in parts),
        any(part.is_unknown for part in parts),
    )


def _days(oldest_s: float, newest_s: float) -> frozenset[int]:
    return frozenset(range(int(oldest_s // DAY_S), int(newest_s // DAY_S) + 1))


def _of_files(files: Iterable[Summary]) -> Amount:
    return _total(Amount(file.size_bytes, _days(file.oldest_ms / 1000, file.newest_ms / 1000)) for file in files)


def measure_deletions(
    home: Path, old: PlatformSpec, new: PlatformSpec, settings: Iterable[SettingChange], *, is_local: bool = True
) -> list[SettingChange]:
    """The settings that delete data now, with the amounts. `is_local`: their units run only on this node."""
    stores = _Stores(home, old, new, is_local)
    deletions: list[SettingChange] = []
    for setting in settings:
        if amount := str(_total(stores.deleted_from(store, setting) for store in stores_at_risk(setting))):
            deletions.append(setting.deleting(amount))
    return deletions


class _Stores:
    def __init__(self, home: Path, old: PlatformSpec, new: PlatformSpec, is_local: bool) -> None:
        self._home, self._old, self._new, self._is_local = home, old, new, is_local
        self._now = timeline_of(home).now()

    def deleted_from(self, store: Store, setting: SettingChange) -> Amount:
        subject = setting.subject  # a topic, unit or volume
        measures: dict[Store, Callable[[], Amount]] = {
            "topic age": lambda: self._topic(store, self._new.topics[subject]),
            "topic size": lambda: self._topic(store, self._new.topics[subject]),
            "topic keys": lambda: self._topic(store, self._new.topics[subject]),
            "targets": lambda: _total(self._targets(self._new.units[subject])),
            "history": lambda: self._history(detached_topic(setting)),
            "log age": lambda: self._old_logs(self._new.units[subject]),
            "log size": lambda: self._excess_logs(self._new.units[subject]),
            "state": lambda: UNKNOWN,
            "volume": lambda: self._volume(subject),
            "backups": lambda: UNKNOWN if read_status(self._home, BackupStatus).last_at else NOTHING,
            "home": self._disk_limit,
        }
        try:
            return measures[store]()
        except Error, OSError:
            return UNKNOWN

    def _topic(self, store: Store, topic: TopicSpec) -> Amount:
        cutoff_s = self._now.cutoff(topic.retention_s) if topic.retention_s is not None else 0.0
        streams = StreamsEngine.of(str(self._home), self._new)
        if streams.is_remote:
            return _remote_records(streams, topic.name, cutoff_s if store == "topic age" else None)
        partitions = partition_directories(self._home / Layout.TOPICS, topic.name)
        if store == "topic age":
            return _total(_records_before(partition, cutoff_s) for partition in partitions)
        if store == "topic size":
            return _total(_records_beyond(partition, topic.retention_bytes or 0) for partition in partitions)
        return Amount(sum(map(size_of, partitions)), is_upper_bound=True)

    def _targets(self, unit: UnitSpec) -> Iterator[Amount]:
        """A new target counts only if it is a local archive, or every new table would need a confirmation."""
        before = self._old.units.get(unit.full_name) or self._former_stage(unit)
        assert unit.stage is not None
        old_targets = before.stage.targets if before and before.stage else ()
        for target, was_declared in shortened_targets(old_targets, unit.stage.targets).items():
            kind = ""
            with suppress(ValueError):  # a variable stands for several parts
                kind = parse_address(target).kind
            is_local_archive = self._is_local and kind in LOCAL_ARCHIVE_KINDS
            is_bucket = kind in ARCHIVE_KINDS and kind not in LOCAL_ARCHIVE_KINDS
            if is_local_archive or (is_bucket and was_declared):
                yield self._archive(unit, target, was_declared)
            elif was_declared:
                yield UNKNOWN

    def _history(self, topic: str) -> Amount:
        """The files that leave a topic's history. Without any, its records, which the archive has yet to store."""
        if not self._is_local:
            return UNKNOWN
        with suppress(FileNotFoundError):
            if archive := archive_of_topic(self._home, self._old, topic):
                archived = _of_files(file for file in archive.summaries().values() if file.rows)
                if archived.size_bytes:
                    return archived
        has_archive = topic in topic_archives(self._new.units.values())
        return NOTHING if has_archive else self._topic("topic keys", TopicSpec(topic))

    def _former_stage(self, unit: UnitSpec) -> UnitSpec | None:
        def position(other: UnitSpec) -> str:
            return other.stage.position_name(other.app, other.name) if other.stage else ""

        return next((other for other in self._old.units.values() if position(other) == position(unit)), None)

    def _archive(self, unit: UnitSpec, target: str, was_declared: bool) -> Amount:
        assert unit.stage is not None
        alone = msgspec.structs.replace(unit, stage=msgspec.structs.replace(unit.stage, targets=(target,)))
        try:
            expiring = ParquetArchive(self._home, self._new, alone).expiring(self._now)
        except FileNotFoundError:
            return NOTHING
        except Error:  # the secrets of a new stage may not exist yet
            return UNKNOWN if was_declared else NOTHING
        return _of_files(expiring)

    def _old_files(self, paths: Iterable[Path], keep_s: float) -> Amount:
        if not self._is_local:
            return UNKNOWN
        return _total(
            Amount(status.st_size, _days(status.st_mtime, status.st_mtime))
            for status in _statuses(paths)
            if self._now.age_s(max(status.st_mtime, status.st_ctime)) > keep_s
        )

    def _instances(self, unit: UnitSpec) -> Iterator[Path]:
        return directory_of(self._home, unit.full_name).parent.glob("*/")

    def _old_logs(self, unit: UnitSpec) -> Amount:
        segments = (path for instance in self._instances(unit) for path in instance.rglob(f"*{LOG}"))
        return self._old_files(segments, unit.logs.keep_s)

    def _excess_logs(self, unit: UnitSpec) -> Amount:
        if not self._is_local:
            return UNKNOWN
        sizes = (sum(file.st_size for file in _statuses(path.rglob(f"*{LOG}"))) for path in self._instances(unit))
        return Amount(sum(max(0, size_bytes - unit.logs.keep_bytes) for size_bytes in sizes))

    def _volume(self, name: str) -> Amount:
        volume = next(volume for unit in self._new.units.values() for volume in unit.volumes if volume.name == name)
        paths = (
            directory / file
            for directory, _, names in (self._home / volume_path(name)).resolve().walk()
            for file in names
        )
        return self._old_files(paths, volume.expire_s or math.inf)

    def _disk_limit(self) -> Amount:
        excess = excess_bytes(sum(used_bytes(self._home).values()), self._new.disk_limit_bytes or 0)
        return Amount(excess, is_upper_bound=True)


def _statuses(paths: Iterable[Path]) -> Iterator[os.stat_result]:
    for path in paths:
        with suppress(FileNotFoundError):
            yield path.lstat()


def _records_before(partition: Path, cutoff_s: float) -> Amount:
    """Retention deletes whole segments, so the one that reaches beyond the cutoff counts as an upper bound."""
    with Reader(partition) as reader:
        end, oldest_s = reader.find(round(cutoff_s * 1000)), _oldest_s(reader, reader.first_offset())
        is_everything = end >= reader.next_offset()
    bases = base_offsets(partition)
    segments = list(_statuses(path_of(partition, base) for base in bases if base < end))
    if not segments or oldest_s >= cutoff_s:
        return NOTHING
    size_bytes = sum(segment.st_size for segment in segments)
    return Amount(size_bytes, _days(oldest_s, cutoff_s), is_upper_bound=not (is_everything or end in bases))


def _records_beyond(partition: Path, limit_bytes: int) -> Amount:
    excess = size_of(partition) - limit_bytes
    if excess <= 0:
        return NOTHING
    days, counted = set[int](), 0
    with Reader(partition) as reader:
        for base in base_offsets(partition):
            status = path_of(partition, base).stat()
            if status.st_size and counted < excess:
                days |= _days(_oldest_s(reader, base), status.st_mtime)
            counted += status.st_size
    return Amount(excess, frozenset(days))


def _oldest_s(reader: Reader, base: int) -> float:
    """The time of a segment's first record. As in retention, one from an unset clock ages from the last write."""
    records = reader.read(base, 1)
    if not records:
        return math.inf
    recorded_s, written_s = records[0].timestamp_ms / 1000, path_of(reader.folder, base).stat().st_mtime
    return recorded_s if CLOCK_UNSET_BEFORE <= recorded_s < written_s else written_s


def _remote_records(streams: StreamsEngine, name: str, cutoff_s: float | None) -> Amount:
    """The Kafka protocol reveals offsets, but no sizes. Without a cutoff, every record may be affected."""
    with connect(streams.place(), BROKER_TIMEOUT_S) as client:
        if (topic := client.topics().get(name)) is None:
            return NOTHING
        partitions = [(name, number) for number in range(len(topic.partitions))]
        starts, ends = client.offsets(partitions, START), client.offsets(partitions, END)
        if cutoff_s is not None:
            kept = client.offsets(partitions, max(0, round(cutoff_s * 1000)))
            ends |= {partition: offset for partition, offset in kept.items() if offset >= 0}
    records = sum(max(0, ends[partition] - starts[partition]) for partition in partitions)
    return Amount(records=records, is_upper_bound=cutoff_s is None)


def main(home: str) -> None:
    """Read the arguments of `measure_deletions` as JSON, and print its result."""
    request = tuple[PlatformSpec, PlatformSpec, list[SettingChange], bool]
    old, new, settings, is_local = msgspec.json.decode(sys.stdin.buffer.read(), type=request)
    sys.stdout.buffer.write(msgspec.json.encode(measure_deletions(Path(home), old, new, settings, is_local=is_local)))


if __name__ == "__main__":
    main(sys.argv[1])
