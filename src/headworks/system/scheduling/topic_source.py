"""A common interface to the records of a topic, in the embedded broker or in an external Kafka cluster.

The embedded broker's files are read directly (`streams/log/committed_reader.py`), so triggers need not wait for the
broker. An external cluster is read over the Kafka protocol. Both return only committed records, and both provide an ID
that distinguishes a topic from an earlier one of the same name.

Called by `topic_records.py`, always in a thread. Read next: `cluster_topic.py`.
"""

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from headworks.errors import Corrupt, NotFound
from headworks.home import Layout
from headworks.native.files import open_descriptor, sync_data
from headworks.streams.log.committed_reader import CommittedReader
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.recovery_point import RecoveryPoint, decode_point
from headworks.streams.log.recovery.redo_replay import needs_replay
from headworks.streams.log.recovery.scan import ScannedBatch
from headworks.streams.log.segment import base_offsets, path_of


class TopicSource(Protocol):
    """One topic. Partitions are identified by their numbers, as strings."""

    def id(self) -> str:
        """Return the topic's ID, prefixed with the kind of its location; empty if the topic does not exist."""

    def partitions(self) -> list[str]:
        """Return the current partitions. Call `id` first."""

    def ends(self, partitions: Sequence[str], since_ms: int) -> dict[str, int]:
        """Return the next offset of each partition.

        For a cluster that was unreachable at `since_ms`, return the offset of the first record after that time.
        """

    def expect(self, places: Mapping[str, int]) -> None:
        """Announce the offsets at which the partitions will be read next."""

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """Return records from `offset` on, and the offset to continue at, which is `offset` itself at the end.

        Raises `NotFound` with the offset to resume at in `first`. That is greater than `offset` if records were
        deleted, and smaller if the log ends earlier, which means that it has been replaced.
        """

    def point(self, partition: str) -> bytes:
        """Return a token that changes with every new record; empty if there is none."""

    def folders(self) -> list[Path]:
        """Return the directories that change when records arrive."""

    def close(self) -> None:
        """Release resources. The source remains usable."""


class UnsyncedFollower(CommittedReader):
    """Reads a topic with `durability: none`, whose recovery point advances only every few seconds.

    Complete batches count immediately. They are synced here, so that a power failure cannot revoke a run's input.
    """

    def end(self) -> int:
        """The offset of the next record."""
        return next_offset(self.folder)

    def _synced(self, offset: int, bytes_max: int) -> list[ScannedBatch]:
        if batches := super()._synced(offset, bytes_max):
            return batches
        if not (batches := self._reader.batches(offset, bytes_max)):
            return []
        fd = open_descriptor(path_of(self.folder, self._reader.segment), os.O_RDONLY)
        try:
            sync_data(fd)
            size = os.fstat(fd).st_size  # a partial write is truncated again
        finally:
            os.close(fd)
        return [batch for batch in batches if batch.position + batch.header.size <= size]


def next_offset(directory: Path) -> int:
    """Return a partition's next offset, from its files. It never decreases within one log."""
    with Reader(directory) as reader:
        return max(
            reader.next_offset(), *base_offsets(directory), 0
        )  # compaction may remove the last records, but not their offsets


class FileTopic:
    """A topic of the embedded broker."""

    def __init__(self, home: str, topic: str) -> None:
        self._home, self._topic = Path(home), topic
        self._kind: type[CommittedReader] = CommittedReader
        self._followers: dict[str, CommittedReader] = {}
        self._logs: dict[str, tuple[int, int]] = {}  # by partition: the inodes of the log that passed `_check`

    def id(self) -> str:
        """Read the ID from the topic's settings file."""
        try:
            settings = json.loads((self._home / Layout.TOPIC_SETTINGS / f"{self._topic}.json").read_bytes())
            kind = UnsyncedFollower if settings["configs"].get("durability") == "none" else CommittedReader
            if kind is not self._kind:
                self.close()
                self._kind = kind
            return f"own:{settings['id']}"
        except OSError, ValueError, KeyError, TypeError, AttributeError:
            return ""

    def partitions(self) -> list[str]:
        """Return the partitions that have ever been written to."""
        start = len(self._topic) + 1
        suffixes = [directory.name[start:] for directory in (self._home / Layout.TOPICS).glob(f"{self._topic}-*")]
        return sorted((number for number in suffixes if number.isdigit()), key=int)

    def ends(self, partitions: Sequence[str], since_ms: int) -> dict[str, int]:
        """Return `CommittedReader.end` for each partition. Files are always reachable, so `since_ms` is ignored."""
        return {partition: self._follower(partition).end() for partition in partitions}

    def expect(self, places: Mapping[str, int]) -> None:
        """Do nothing: files need no prefetching."""

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """Read committed records, after checking that the log has not been replaced."""
        self._check(partition, offset)
        return self._follower(partition).read(offset)

    def _check(self, partition: str, offset: int) -> None:
        """Raise NotFound if the log ends before `offset`, because it was moved away or replaced with an older one.

        Checked once per directory, and only after the broker has opened it.
        """
        directory = self._follower(partition).folder
        try:
            log = directory.stat().st_ino, (directory / POINT_NAME).stat().st_ino
        except OSError:
            return
        if self._logs.get(partition) == log or needs_replay(self._home):  # the broker is about to restore the end
            return
        self.close()
        try:
            end = next_offset(directory)
        except Corrupt:  # the reader reports it
            return
        if end < offset:
            first = min(base_offsets(directory), default=0)
            raise NotFound(
                f"cannot read offset {offset} of {directory.name}: the offset is beyond the end of the log", first=first
            )
        self._logs[partition] = log

    def point(self, partition: str) -> bytes:
        """Return the recovery point and the segment size.

        The point is written with every sync, so it reflects every durable record. A transaction marker changes only the
        size.
        """
        if self._kind is UnsyncedFollower:
            return b""
        directory = self._follower(partition).folder
        try:
            data = (directory / POINT_NAME).read_bytes()
            point = decode_point(data)
            return data + b"%d" % path_of(directory, point.base_offset).stat().st_size if point else data
        except OSError:
            return b""

    def folders(self) -> list[Path]:
        """Return the directories of the open partitions."""
        return [follower.folder for follower in self._followers.values()]

    def close(self) -> None:
        """Close the open files."""
        for follower in self._followers.values():
            follower.close()
        self._followers = {}

    def _follower(self, partition: str) -> CommittedReader:
        if partition not in self._followers:
            self._followers[partition] = self._kind(self._directory(partition))
        return self._followers[partition]

    def _directory(self, partition: str) -> Path:
        return self._home / Layout.TOPICS / f"{self._topic}-{partition}"


class JournalFollower(CommittedReader):
    """Reads a platform journal, skipping corrupt records."""

    def __init__(self, directory: Path) -> None:
        super().__init__(directory)
        self._reader = JournalReader(directory)

    def _durable_bytes(self, point: RecoveryPoint) -> int:
        return point.synced


class EventsTopic(FileTopic):
    """The platform's own events (`journals/event_history.py`), which the system process syncs every two seconds."""

    def __init__(self, home: str, topic: str) -> None:
        super().__init__(home, topic)
        self._kind = JournalFollower

    def id(self) -> str:
        """Return a constant: a home has only one such journal."""
        return "own:events"

    def partitions(self) -> list[str]:
        """Return the only partition."""
        return ["0"]

    def _directory(self, partition: str) -> Path:
        return self._home / Layout.EVENTS
