"""The files of an archive at one instant, and the records of its topic that they lack.

An archive commits its offsets together with its files. So the files up to one commit, and the topic from that commit's
offsets on, have each record exactly once, whatever their timestamps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import pyarrow as pa

from headworks.operations.topics.chunks import OffsetRanges, offset_ranges
from headworks.stage.archives.file_index import FileIndex, may_have_keys
from headworks.stage.archives.file_names import day_of
from headworks.stage.archives.maintenance import same_writers
from headworks.stage.archives.parquet import Head
from headworks.stage.archives.storage import DirectoryStorage, Storage, StoredFile
from headworks.stage.kafka.chain_state import id_of
from headworks.stage.kafka.notes import topic_id
from headworks.streams.client.interface import KafkaClient


class ArchiveSnapshot:
    """List the files within `storage.reading()`. Afterwards, a merge can delete them."""

    def __init__(self, storage: Storage, period: range) -> None:
        self.storage, self._period = storage, period
        self.files = self._listed = list[StoredFile]()
        self.index = FileIndex(storage)
        self.writer, self.head = "", Head(0, {}, pa.schema([]))

    def list_all(self) -> None:
        """Use the files of all writers."""
        self.files = self._listed = self.storage.list_files()

    def list_committed(self, cluster: KafkaClient, topic: str, head_of: Callable[[str], Head]) -> None:
        """Use only the files of the topic's writer, up to its latest commit."""
        current, _ = id_of(cluster, topic)
        writers = {"", *self.storage.writers()}
        for writer in sorted(writers, key=lambda writer: self.storage.claim(writer).generation, reverse=True):
            head = head_of(writer)
            if positions := {number: at for number, at in head.positions.items() if topic_id(at.note) == current}:
                self.writer, self.head = writer, head._replace(positions=positions)
                break
        else:  # the stage has not read this topic yet
            self.list_all()
            return
        self._listed = self.storage.list_files()
        own = same_writers(self.storage, self._listed, writer)
        self.files = [
            file
            for file in self._listed
            if file.name.writer in own
            and not (file.name.is_original and file.name.writer == writer and file.name.number > head.number)
        ]

    def topic_ranges(self, cluster: KafkaClient, topic: str) -> tuple[OffsetRanges, OffsetRanges]:
        """The offsets before the archive's oldest row, which it has skipped or deleted, and those after its end."""
        ranges, earlier, later = offset_ranges(cluster, topic, self._period.start), OffsetRanges(), OffsetRanges()
        oldest_ms = self._oldest_ms()
        archived = None if oldest_ms is None else offset_ranges(cluster, topic, oldest_ms)
        for partition, offsets in ranges.items():
            position = self.head.positions.get(partition[1])
            end = max(offsets.start, position.offset if position and archived else 0)
            earlier[partition] = range(offsets.start, min(end, archived[partition].start if archived else 0))
            later[partition] = range(end, offsets.stop)
        return earlier, later

    def _oldest_ms(self) -> int | None:
        first = min((file.name.partition for file in self.files if file.name.partition), default="")
        summaries = (self.index.summary(file) for file in self.files if file.name.partition in ("", first))
        return min((summary.oldest_ms for summary in summaries if summary.rows), default=None)

    def candidates(self) -> list[StoredFile]:
        """The files that determine the columns: in a bucket, those of the period's dates, or else the last one."""
        if isinstance(self.storage, DirectoryStorage):
            return self.files
        first, last = (f"date={day_of(time_ms)}/" for time_ms in (self._period[0], self._period[-1]))
        return [file for file in self.files if first <= (file.name.partition or first) <= last] or self.files[-1:]

    def fill_index(self) -> Iterator[None]:
        """Yields after each footer, because the first reader of an old archive reads all of them."""
        yield from self.index.fill(self.candidates())
        self.index.save(self._listed)

    def is_needed(self, file: StoredFile, key_prefixes: Sequence[str]) -> bool:
        """Whether a file may have rows of the period whose key starts with one of the prefixes."""
        summary = self.index.summary(file)
        return summary.overlaps(self._period) and may_have_keys(summary.keys, key_prefixes)
