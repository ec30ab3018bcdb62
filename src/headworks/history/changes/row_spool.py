"""Rows in a temporary file, in numbered parts such as days."""

import os
import tempfile
from array import array
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Unavailable
from headworks.foundation.disk_space import disk_space
from headworks.history.files.day_files import day_numbers

_WRITING = pa.ipc.IpcWriteOptions(compression="lz4", use_threads=False)
_READING = pa.ipc.IpcReadOptions(use_threads=False)


class RowSpool:
    """Tables keep their order and their own schemas. `counts` has the number of rows of each part."""

    def __init__(self, directory: Path) -> None:
        self._file = tempfile.TemporaryFile(dir=directory)  # noqa: SIM115 - see `close`
        self._directory = directory
        self._offsets: dict[int, array[int]] = {}
        self.counts = Counter[int]()

    def add(self, part: int, rows: pa.Table) -> None:
        """Append rows to one part."""
        if not len(rows):
            return
        check_space(self._directory)
        self._offsets.setdefault(part, array("q")).append(self._file.seek(0, os.SEEK_END))
        with pa.ipc.new_stream(self._file, rows.schema, options=_WRITING) as writer:
            writer.write_table(rows.combine_chunks())
        self.counts[part] += len(rows)

    def distribute(self, rows: pa.Table, parts: pa.ChunkedArray) -> None:
        """Append each row to its own part."""
        numbers = parts.combine_chunks()
        if pc.any(pc.less(numbers[1:], numbers[:-1])).as_py():
            order = pc.array_sort_indices(numbers)
            rows, numbers = rows.take(order), numbers.take(order)
        runs = pc.run_end_encode(numbers)
        start = 0
        for part, end in zip(runs.values.to_pylist(), runs.run_ends.to_pylist(), strict=True):
            self.add(part, rows[start:end])
            start = end

    def add_by_day(self, rows: pa.Table) -> None:
        """Append each row to the part of its day."""
        self.distribute(rows, day_numbers(rows))

    def discard(self, part: int) -> None:
        """Empty a part."""
        self._offsets.pop(part, None)
        del self.counts[part]

    def read(self, part: int) -> Iterator[pa.Table]:
        """The rows of a part."""
        for offset in self._offsets.get(part, ()):
            self._file.seek(offset)
            yield pa.ipc.open_stream(self._file, options=_READING).read_all()

    def __iter__(self) -> Iterator[pa.Table]:
        for part in sorted(self.counts):
            yield from self.read(part)

    def record_keys(self) -> set[str]:
        """The keys of all rows."""
        return {key for rows in self for key in rows["key"].unique().drop_null().to_pylist()}

    def close(self) -> None:
        """Delete the file."""
        self._file.close()


def check_space(directory: Path) -> None:
    """Give up before the disk is so full that collection suffers."""
    if disk_space(directory).is_low:
        hint = "nothing was changed; free some space, or choose a shorter range"
        raise Unavailable("cannot change the history: its disk is almost full", hint=hint)
