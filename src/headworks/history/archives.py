"""Finds the files of a stage's Parquet target, for `hw query` and for charts."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from pkgutil import resolve_name

from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS, TARGETS, parse_address
from headworks.connector_api.topic_archives import archive_targets, topic_archives
from headworks.errors import NotFound, Refused
from headworks.extras import is_installed
from headworks.foundation.durations import duration
from headworks.foundation.installer import install_command
from headworks.foundation.timeline import Moment
from headworks.history.archive_groups import archive_of
from headworks.home import Layout
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import Address, group_of, stage_in
from headworks.names import short, split_app
from headworks.streams.client.interface import KafkaClient
lazy from headworks.history.files.due_files import expired_files
lazy from headworks.history.files.file_index import TIME_MIN, FileIndex, Summary
lazy from headworks.history.files.journal import read_journal
lazy from headworks.history.files.origin import stage_origin
lazy from headworks.history.files.original_files import Head, file_prefix
lazy from headworks.history.files.row_groups import ANY_TIME
lazy from headworks.history.files.storage import Storage, StoredFile
lazy from headworks.history.snapshot import ArchiveSnapshot
lazy from headworks.system.runs.spawn_request import Installation, expand


def archive_stages(platform: PlatformSpec, kind: str = "") -> dict[str, UnitSpec]:
    """The stages with a target of this kind, or of any in `ARCHIVE_KINDS`, by short name."""
    return {
        short(key): unit for key, unit in platform.units.items() if unit.stage and archive_targets(unit.stage, kind)
    }


def archive_of_topic(home: Path, platform: PlatformSpec, topic: str) -> ParquetArchive | None:
    """The archive to which a stage copies the topic unchanged. A directory is preferred to a bucket."""
    if (chosen := topic_archives(platform.units.values()).get(topic)) is None:
        return None
    unit, target = chosen
    return ParquetArchive(home, platform, unit, target.kind)


def required_archive(home: Path, platform: PlatformSpec, topic: str) -> ParquetArchive:
    """`archive_of_topic`, which raises NotFound."""
    if (archive := archive_of_topic(home, platform, topic)) is None:
        hint = f"add `history: 730d` to the topic {topic}"
        if archived := sorted(topic_archives(platform.units.values())):
            hint = f"the archived topics are {', '.join(archived)[:500]}; for another, {hint}"
        raise NotFound(f"cannot find an archive of the topic {topic}", hint=hint)
    return archive


class ParquetArchive:
    """The first Parquet target of a stage. `warning` is set if it has others."""

    def __init__(self, home: Path, platform: PlatformSpec, unit: UnitSpec, kind: str = "") -> None:
        launch = expand(Installation(str(home), secret=b""), platform, unit, f"{unit.full_name}#0")
        stage, name = stage_in(launch.env), short(unit.full_name)
        targets = archive_targets(stage, kind)
        if not targets or TARGETS[targets[0].kind].problem(targets[0]):
            raise Refused(f"cannot read {name}: its target address is invalid", hint=f"hw why {name}")
        self.name, self._target, self._directory = name, targets[0], launch.directory
        self.is_local = self._target.kind in LOCAL_ARCHIVE_KINDS
        _check_extra(self._target)
        self._origin = stage_origin(stage)
        self._cache = home / Layout.QUERY_CACHE
        self._prefix = file_prefix(group_of(stage.position_name(*split_app(unit.full_name)), self._target))
        self.warning = f"{name} has several Parquet targets; reading {self._target.shown}" if targets[1:] else ""

    @contextmanager
    def snapshot(self, period: range) -> Iterator[ArchiveSnapshot]:
        """At least one file. Local files are neither merged nor deleted within the block."""
        storage, _ = self._open()
        with storage.reading():
            snapshot = ArchiveSnapshot(storage, period, cache=self._cache)
            snapshot.list_all()
            if not snapshot.files:
                hint = "the stage writes a file after each `every` interval (default: 1h), and when it stops"
                raise NotFound(f"cannot read {self.name}: {self._target.shown} has no files of this stage", hint=hint)
            yield snapshot

    @contextmanager
    def history(self, period: range, cluster: KafkaClient, topic: str) -> Iterator[ArchiveSnapshot]:
        """Like `snapshot`, for continuing in the archive's topic. There may be no files yet."""
        storage, head_of = self._open()
        retention = self._target.options.get("retention")
        kept_from_ms = round((time.time() - duration(retention)) * 1000) if retention else TIME_MIN
        with storage.reading():
            snapshot = ArchiveSnapshot(storage, period, self._origin, kept_from_ms, cache=self._cache)
            snapshot.list_committed(cluster, topic, head_of)
            yield snapshot

    def summaries(self) -> dict[StoredFile, Summary]:
        """The files that the stage has written."""
        storage, _ = self._open()
        with storage.reading():
            index = FileIndex(storage)
            summaries = {file: index.summary(file) for file in storage.list_files()}
        return {file: summary for file, summary in summaries.items() if summary.is_stage_output}

    def expiring(self, now: Moment) -> list[Summary]:
        """The files with rows that are beyond the target's `retention`."""
        own = self.summaries()
        expired = expired_files(own, now, duration(self._target.options["retention"]))
        return [own[file] for file in expired if own[file].rows]

    def _open(self) -> tuple[Storage, Callable[[str], Head]]:
        """The storage, and a function that reads the latest commit of a writer."""
        storage, head_of = resolve_name(TARGETS[self._target.kind].archive)(self._target, self._directory, self._prefix)
        return storage, head_of


@contextmanager
def directory_history(
    directory: str, group: str, origin: str, cluster: KafkaClient, topic: str
) -> Iterator[ArchiveSnapshot]:
    """`ParquetArchive.history` of all time, for a process without the platform's spec. The archive reads as `group`."""
    storage, head_of = _open_directory(directory, group)
    with storage.reading():
        snapshot = ArchiveSnapshot(storage, ANY_TIME, origin)
        snapshot.list_committed(cluster, topic, head_of)
        yield snapshot


def corrected_periods(directory: str, group: str) -> list[tuple[int, int]]:
    """The periods of an archive's loads and corrections that have not been undone."""
    storage, _ = _open_directory(directory, group)
    with storage.reading():
        return [(correction.start_ms, correction.end_ms) for correction in read_journal(storage).in_effect]


def _open_directory(directory: str, group: str) -> tuple[Storage, Callable[[str], Head]]:
    archive = archive_of(group)
    assert archive is not None
    target = parse_address(f"{archive[1]}:.")._replace(place=directory)
    _check_extra(target)
    storage, head_of = resolve_name(TARGETS[target.kind].archive)(target, "", file_prefix(group))
    return storage, head_of


def _check_extra(target: Address) -> None:
    extra = TARGETS[target.kind].scheme.extra
    if extra and not is_installed(extra):
        raise Refused(f"cannot read {target.shown}: the extra `{extra}` is not installed", hint=install_command(extra))
