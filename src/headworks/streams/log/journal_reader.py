"""Reads journals like `reader.py`, but skips corrupt records instead of failing.

Journals hold copies, and their readers want every intact record. Each corrupt range is therefore replaced by an empty
batch that spans its offsets (`recovery/quarantine.py`). `read` skips that batch; `batches` and `backward` return it, so
that a caller can report the number of missing records.
"""

import os
from collections.abc import Iterator
from itertools import pairwise

from headworks.errors import Corrupt
from headworks.streams.log.reader import Reader
from headworks.streams.log.record_batch import Record, unpack
from headworks.streams.log.recovery.inventory import read_point
from headworks.streams.log.recovery.quarantine import TO_THE_END, DamagedRange, scan_journal
from headworks.streams.log.recovery.scan import CHUNK_BYTES, ScannedBatch
from headworks.streams.log.segment import base_offsets, boot_id, reading


class JournalReader(Reader):
    """Reads a journal, and continues after damage."""

    def read(self, offset: int, bytes_max: int = CHUNK_BYTES) -> list[Record]:
        """Like `Reader.read`, but skips the empty batches that replace corrupt ranges."""
        while batches := self.batches(offset, bytes_max):
            if records := [record for batch in batches for record in unpack(batch.data) if record.offset >= offset]:
                return records
            offset = batches[-1].header.last_offset + 1
        return []

    def next_offset(self) -> int:
        """The offset after the last batch, including corrupt ranges."""
        newest = next((block[-1] for block in self.backward() if block), None)
        return newest.header.last_offset + 1 if newest else max(base_offsets(self.folder), default=0)

    def last_batch(self) -> ScannedBatch | None:
        """The newest batch that has records."""
        return next((batch for block in self.backward() for batch in reversed(block) if batch.header.records), None)

    def last_record(self) -> Record | None:
        """The newest record."""
        last = self.last_batch()
        return unpack(last.data)[-1] if last else None

    # --- forward

    def _check_gap(self, first: int, end: int) -> None:
        """Never fails: readers of journals skip missing records."""

    def _take(self, base: int, position: int, offset: int, bytes_max: int) -> tuple[list[ScannedBatch], int]:
        try:
            batches, next_position = super()._take(base, position, offset, bytes_max)
        except Corrupt:
            return self._take_or_placeholder(base, offset)
        expected = offset
        for index, batch in enumerate(batches):
            if batch.header.base_offset > expected:  # journals have no gaps: this batch is damaged
                return (batches[:index], batch.position) if index else self._take_or_placeholder(base, offset)
            expected = batch.header.last_offset + 1
        return batches, next_position

    def _take_or_placeholder(self, base: int, offset: int) -> tuple[list[ScannedBatch], int]:
        """Return the batch that contains `offset`, or its placeholder, and the position after it."""
        fd = self._file(base)
        for piece in self._walk(fd, base):
            batch = piece.batch() if isinstance(piece, DamagedRange) else piece
            if batch.header.last_offset >= offset:
                end = piece.end if isinstance(piece, DamagedRange) else batch.position + batch.header.size
                return [batch], os.fstat(fd).st_size if end == TO_THE_END else end
        return [], os.fstat(fd).st_size

    # --- backward

    def _blocks(self, fd: int, base: int, newest: bool) -> Iterator[list[ScannedBatch]]:
        end, _, promised = self._ends(base)  # `end` is the offset after the next block, or -1 while unknown
        try:
            for block in super()._blocks(fd, base, newest):
                block_end = block[-1].header.last_offset + 1 if block else base
                if not _is_contiguous(block, end) or (end < 0 and block_end < promised):
                    break
                yield block
                end = block[0].header.base_offset if block else end
            else:
                return
        except Corrupt:
            pass
        pieces = [piece.batch() if isinstance(piece, DamagedRange) else piece for piece in self._walk(fd, base)]
        yield [piece for piece in pieces if piece.header.base_offset < end or end < 0]

    def _ends(self, base: int) -> tuple[int, int, int]:
        """Return a segment's bounds: the next segment's base offset, its guaranteed size and its guaranteed end offset.

        An absent or unknown offset is -1, and an unknown size is 0.
        """
        following = next((other for other in base_offsets(self.folder) if other > base), -1)
        if following >= 0:
            return following, 0, following
        point = read_point(self.folder)
        if point is None or point.base_offset != base:
            return -1, 0, -1
        return -1, point.trusted(base, boot_id()), point.promised_end(boot_id())

    def _walk(self, fd: int, base: int) -> Iterator[ScannedBatch | DamagedRange]:
        """Yield the batches and corrupt ranges of a segment, except a torn write at its end."""
        following, promised, end = self._ends(base)
        for piece in scan_journal(reading(fd), base, end):
            unfinished = isinstance(piece, DamagedRange) and piece.end == TO_THE_END and following < 0
            if piece.position < promised or not unfinished:
                yield piece


def _is_contiguous(block: list[ScannedBatch], end: int) -> bool:
    """Whether no offset is missing within a block, or between it and `end`."""
    contiguous = all(left.header.last_offset + 1 == right.header.base_offset for left, right in pairwise(block))
    return contiguous and (end < 0 or not block or block[-1].header.last_offset + 1 == end)
