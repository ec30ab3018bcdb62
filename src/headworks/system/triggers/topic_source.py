"""Topic source: one interface to the records of a topic, in the embedded broker or in an external Kafka cluster.

The files of the embedded broker are read directly (`streams/log/committed_reader.py`), so triggers need not wait for
the broker. An external cluster is read over its protocol. Both return a record only when it can no longer be revoked,
and both have an id that distinguishes a topic from an earlier one with the same name.

Who calls this: `topic_records.py`, always in a thread. Read next: `cluster_topic.py`.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Protocol

from headworks.errors import Corrupt, NotFound
from headworks.home import Layout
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
    """One topic. Partitions are named by their numbers, as text."""

    def id(self) -> str:
        """The topic's own number, with the kind of its place before it; empty when there is no such topic."""

    def partitions(self) -> list[str]:
        """Those that there are now. Ask for the id first."""

    def ends(self, partitions: Sequence[str], since_ms: int) -> dict[str, int]:
        """By partition the offset of the next record. A cluster that could not be reached at `since_ms` names the next
        record after that.
        """

    def expect(self, places: Mapping[str, int]) -> None:
        """From where on the partitions are read next."""

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """Some records from `offset` on, and where to continue; the same offset at the end. `NotFound` with `first`,
        where there is something to read: behind `offset` when records were removed, before it when the log ends
        earlier. Then it is not the log that was read up to there.
        """

    def point(self, partition: str) -> bytes:
        """Something that changes with every new record; empty when that is not known."""

    def folders(self) -> list[Path]:
        """Where something is written when records come."""

    def close(self) -> None:
        """Let go; it may be used again."""


class UnsyncedFollower(CommittedReader):
    """Reads a topic whose writers do not wait for the disk (`durability: none`), so that a recovery point comes every
    few seconds only. Whole batches count at once; they are brought to the disk here, lest a power cut takes back what a
    run was given.
    """

    def end(self) -> int:
        """The offset of the next record."""
        return next_offset(self.folder)

    def _synced(self, offset: int, bytes_max: int) -> list[ScannedBatch]:
        if found := super()._synced(offset, bytes_max):
            return found
        if not (found := self._reader.batches(offset, bytes_max)):
            return []
        fd = os.open(path_of(self.folder, self._reader.segment), os.O_RDONLY | os.O_CLOEXEC)
        try:
            os.fdatasync(fd)
            size = os.fstat(fd).st_size  # a write that fails in its middle is cut off again
        finally:
            os.close(fd)
        return [batch for batch in found if batch.position + batch.header.size <= size]


def next_offset(folder: Path) -> int:
    """What the next record of a partition will get, by its files. It never goes back while it is the same log."""
    with Reader(folder) as reader:
        return max(
            reader.next_offset(), *base_offsets(folder), 0
        )  # compaction may take the last records, not their numbers


class FileTopic:
    """A topic of the embedded broker."""

    def __init__(self, home: str, topic: str) -> None:
        self._home, self._topic = Path(home), topic
        self._kind: type[CommittedReader] = CommittedReader
        self._followers: dict[str, CommittedReader] = {}
        self._logs: dict[str, tuple[int, int]] = {}  # by partition: which folder and file were found long enough

    def id(self) -> str:
        """From the topic's description."""
        try:
            about = json.loads((self._home / Layout.TOPIC_SETTINGS / f"{self._topic}.json").read_bytes())
            kind = UnsyncedFollower if about["configs"].get("durability") == "none" else CommittedReader
            if kind is not self._kind:
                self.close()
                self._kind = kind
            return f"own:{about['id']}"
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            return ""

    def partitions(self) -> list[str]:
        """Those that were ever written to."""
        start = len(self._topic) + 1
        found = [folder.name[start:] for folder in (self._home / Layout.TOPICS).glob(f"{self._topic}-*")]
        return sorted((number for number in found if number.isdigit()), key=int)

    def ends(self, partitions: Sequence[str], since_ms: int) -> dict[str, int]:
        """As `CommittedReader.end`: files can always be reached."""
        return {partition: self._follower(partition).end() for partition in partitions}

    def expect(self, places: Mapping[str, int]) -> None:
        """Files need no notice."""

    def read(self, partition: str, offset: int) -> tuple[list[Record], int]:
        """As `Follower.read`."""
        self._check(partition, offset)
        return self._follower(partition).read(offset)

    def _check(self, partition: str, offset: int) -> None:
        """Whether this is a log that can have been read up to `offset`: it may have been moved away, or brought
        back an older one. Looked at once for each folder; before the broker has opened it there is nothing to say.
        """
        folder = self._follower(partition).folder
        try:
            log = folder.stat().st_ino, (folder / POINT_NAME).stat().st_ino
        except OSError:
            return
        if self._logs.get(partition) == log or needs_replay(self._home):  # the broker is about to restore the end
            return
        self.close()
        try:
            end = next_offset(folder)
        except Corrupt:  # the reader of that place says so
            return
        if end < offset:
            first = min(base_offsets(folder), default=0)
            raise NotFound(
                f"cannot read offset {offset} of {folder.name}: the offset is beyond the end of the log", first=first
            )
        self._logs[partition] = log

    def point(self, partition: str) -> bytes:
        """The recovery point is written with every sync, and tells of every record where writers wait for one. A
        transaction marker only changes the size of the segment.
        """
        if self._kind is UnsyncedFollower:
            return b""
        folder = self._follower(partition).folder
        try:
            data = (folder / POINT_NAME).read_bytes()
            point = decode_point(data)
            return data + b"%d" % path_of(folder, point.base_offset).stat().st_size if point else data
        except OSError:
            return b""

    def folders(self) -> list[Path]:
        """The partitions'."""
        return [follower.folder for follower in self._followers.values()]

    def close(self) -> None:
        """Give open files back."""
        for follower in self._followers.values():
            follower.close()
        self._followers = {}

    def _follower(self, partition: str) -> CommittedReader:
        if partition not in self._followers:
            self._followers[partition] = self._kind(self._folder(partition))
        return self._followers[partition]

    def _folder(self, partition: str) -> Path:
        return self._home / Layout.TOPICS / f"{self._topic}-{partition}"


class JournalFollower(CommittedReader):
    """Reads a journal of the platform, and passes over damaged records."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self._reader = JournalReader(folder)

    def _durable_bytes(self, point: RecoveryPoint) -> int:
        return point.synced


class EventsTopic(FileTopic):
    """The platform's own events (`journals/history.py`), which the system process syncs every two seconds."""

    def __init__(self, home: str, topic: str) -> None:
        super().__init__(home, topic)
        self._kind = JournalFollower

    def id(self) -> str:
        """There is only one such journal in a home."""
        return "own:events"

    def partitions(self) -> list[str]:
        """One."""
        return ["0"]

    def _folder(self, partition: str) -> Path:
        return self._home / Layout.EVENTS
