"""Finds corrupt records in topics, from their files alone and in any process.

On opening a partition, the broker checks only its tail, because a full check would add minutes to each start. `hw
doctor` and the broker verify older records here, within a time budget. The newest segments of all partitions come
first, since they matter most. Writes in progress are ignored.

Also used by clients to explain a failed read (`client/records.py`). Read next: `streams/log/reader.py`.
"""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Corrupt
from headworks.home import Layout
from headworks.streams.log.reader import Reader
from headworks.streams.log.recovery.inventory import STATE_NAME, lost_segments
from headworks.streams.log.segment import base_offsets, path_of
from headworks.streams.log.topic_metadata import (
    Topic,
    load,
    missing_directory_error,
    partition_directories,
    path_of_topic,
)

TIME_BUDGET_S = 5.0  # time budget for locating corruption for an error message


class CheckedTopics(NamedTuple):
    """The corruption found in topics, and how much of them was checked."""

    damaged: list[Corrupt]
    read_bytes: int
    whole_bytes: int


class _Segment(NamedTuple):
    changed_ns: int
    size: int
    folder: Path
    base: int


def check_topics(home: Path, should_stop: Callable[[], bool]) -> CheckedTopics:
    """Verify a home's topics until `should_stop()`. Return one error per corrupt or missing segment."""
    entries = sorted((home / Layout.TOPICS).glob("*-*"))
    directories = [directory for directory in entries if directory.name.rpartition("-")[2].isdigit()]
    segments = [segment for directory in directories for segment in _segments(directory)]
    topics, undescribed = load(home / Layout.TOPIC_SETTINGS)
    damaged, read = [*undescribed.values()], 0
    damaged += [error for topic in topics.values() for error in _removed(home, topic).values()]
    damaged += [error for directory in directories for error in _missing_segment_errors(directory)]
    for segment in sorted(segments, reverse=True):
        if should_stop():
            break
        size, error = _check_segment(home, segment, should_stop)
        read += (
            size if error is None else segment.size
        )  # the rest of a corrupt segment is never read, so it counts as checked
        if error is not None:
            damaged.append(error)
    return CheckedTopics(damaged, read, max(read, sum(segment.size for segment in segments)))


def damage_of(home: Path, topic: str) -> dict[int, list[Corrupt]]:
    """Verify a whole topic, and return its errors by partition."""
    by_partition = {
        number: [error] for number, error in _removed(home, load(home / Layout.TOPIC_SETTINGS)[0][topic]).items()
    }
    for directory in partition_directories(home / Layout.TOPICS, topic):
        errors = _missing_segment_errors(directory)
        for segment in _segments(directory):
            _, error = _check_segment(home, segment, lambda: False)
            errors += [error] if error is not None else []
        by_partition[int(directory.name.rpartition("-")[2])] = errors
    return {number: errors for number, errors in by_partition.items() if errors}


def find_damage(home: Path, topic: str, partition: int, offset: int | None = None) -> Corrupt | None:
    """Return the corruption that covers `offset`, or else any in the partition. None if none is found in time."""
    until = time.monotonic() + TIME_BUDGET_S
    directory = home / Layout.TOPICS / f"{topic}-{partition}"
    errors = _missing_segment_errors(directory)
    for segment in reversed(_segments(directory)):
        _, error = _check_segment(home, segment, lambda: time.monotonic() > until)
        errors += [error] if error is not None else []
        if error is not None and offset is None:
            break
    covering = [error for error in errors if offset in range(error.detail.get("first", 0), error.detail.get("end", 0))]
    return next(iter([*covering, *reversed(errors)]), None)


def _removed(home: Path, topic: Topic) -> dict[int, Corrupt]:
    directories = {number: home / Layout.TOPICS / f"{topic.name}-{number}" for number in range(topic.partitions)}
    missing = {
        number: missing_directory_error(directory)
        for number, directory in directories.items()
        if not directory.exists()
    }
    is_deleted = not path_of_topic(home / Layout.TOPIC_SETTINGS, topic.name).exists()  # deleted concurrently
    return {} if is_deleted else missing


def _missing_segment_errors(directory: Path) -> list[Corrupt]:
    return [lost.error(directory) for lost in lost_segments(directory).values() if lost.found < 0]


def _segments(directory: Path) -> list[_Segment]:
    segments = []
    for base in base_offsets(directory):
        try:
            stat = path_of(directory, base).stat()
        except FileNotFoundError:  # raced with retention
            continue
        segments.append(_Segment(stat.st_mtime_ns, stat.st_size, directory, base))
    return segments


def _check_segment(home: Path, segment: _Segment, should_stop: Callable[[], bool]) -> tuple[int, Corrupt | None]:
    with Reader(segment.folder) as reader:
        return reader.check_segment(segment.base, gaps=_may_have_gaps(home, segment.folder), enough=should_stop)


def _may_have_gaps(home: Path, directory: Path) -> bool:
    """Whether compaction may have left gaps in the offsets, under current or former settings."""
    try:
        metadata = json.loads(
            path_of_topic(home / Layout.TOPIC_SETTINGS, directory.name.rpartition("-")[0]).read_text()
        )
        if "compact" in str(metadata["configs"].get("cleanup.policy")):
            return True
        return int(json.loads((directory / STATE_NAME).read_text())["cleaned_to"]) > 0
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        return True  # unknown
