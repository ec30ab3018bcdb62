"""The results of a stage in an unlinked file, which the processes of the following stages inherit."""

import os
from collections import defaultdict
from collections.abc import Iterator, Sequence

from headworks.errors import Unavailable
from headworks.records.packed_records import append_block, read_blocks
from headworks.streams.log.record_batch import Record

CHUNK_RECORDS = 2000


class Spool:
    """Compressed chunks of records, each with the targets that it is for. Only one process writes."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._buffers = defaultdict[tuple[str, ...], list[Record]](list)

    def clear(self) -> None:
        """Discard all records."""
        os.ftruncate(self._fd, 0)

    def add(self, targets: tuple[str, ...], records: Sequence[Record]) -> None:
        """Append records. They can be read after `flush`."""
        self._buffers[targets] += records
        if len(self._buffers[targets]) >= CHUNK_RECORDS:
            self.flush()

    def flush(self) -> None:
        """Write the buffered records."""
        try:
            for targets, records in self._buffers.items():
                append_block(self._fd, targets, records)
        except OSError as error:
            hint = "free disk space in the home, or choose a shorter range"
            raise Unavailable(f"cannot store the recomputed records: {error.strerror}", hint=hint) from error
        self._buffers.clear()

    def read(self, target: str) -> Iterator[list[Record]]:
        """The records for a target, in order."""
        for targets, records in read_blocks(self._fd, list[str]):
            if target in targets:
                yield list(records)
