"""A stable sort of records in bounded memory. Unlike `files/external_sort.py`, it needs no extra."""

import heapq
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack
from operator import itemgetter
from pathlib import Path
from typing import BinaryIO

from headworks.errors import Unavailable
from headworks.records.packed_records import append_block, read_blocks
from headworks.streams.log.record_batch import Record

RUN_BYTES, BLOCK_BYTES = 32 << 20, 256 << 10  # in memory: sorted at once, and held of each run during a merge
OBJECT_BYTES = 300  # of a record or header in memory, without its data
FAN_IN = 64  # runs that are merged at once
_Entry = tuple[int, Record]
_rank = itemgetter(0)


def sorted_records(records: Iterable[Record], key: Callable[[Record], int], scratch: Path | None) -> Iterator[Record]:
    """Sorted runs are spilled to unnamed files in `scratch`, or else in `TMPDIR`."""
    with ExitStack() as opened:

        def spill(entries: Iterable[_Entry]) -> Iterator[_Entry]:
            try:
                file = opened.enter_context(tempfile.TemporaryFile(dir=scratch))
                _write(file, entries)
            except OSError as error:
                hint = f"free disk space in {scratch or tempfile.gettempdir()}"
                raise Unavailable(f"cannot sort the records: {error.strerror}", hint=hint) from error
            return _read(file)

        runs = list[tuple[int, Iterator[_Entry]]]()  # in order, each with the number of merges that made it
        for entries, is_full in _groups(((key(record), record) for record in records), RUN_BYTES):
            entries.sort(key=_rank)
            runs.append((0, spill(entries) if is_full else iter(entries)))
            while len(runs) >= FAN_IN and (level := runs[-FAN_IN][0]) == runs[-1][0]:
                runs[-FAN_IN:] = [(level + 1, spill(_merged(runs[-FAN_IN:])))]
        yield from map(itemgetter(1), _merged(runs))


def _merged(runs: Iterable[tuple[int, Iterator[_Entry]]]) -> Iterable[_Entry]:
    return heapq.merge(*(run for _, run in runs), key=_rank)


def _groups(entries: Iterable[_Entry], bytes_max: int) -> Iterator[tuple[list[_Entry], bool]]:
    """Each group, and whether it has reached the size."""
    group, size_bytes = list[_Entry](), 0
    for entry in entries:
        group.append(entry)
        key, value, headers, _, _ = entry[1]
        size_bytes += OBJECT_BYTES + len(key or b"") + len(value or b"")
        for _, header in headers:
            size_bytes += OBJECT_BYTES + len(header or b"")
        if size_bytes >= bytes_max:
            yield group, True
            group, size_bytes = [], 0
    yield group, False


def _write(file: BinaryIO, entries: Iterable[_Entry]) -> None:
    for block, _ in _groups(entries, BLOCK_BYTES):
        append_block(file.fileno(), [rank for rank, _ in block], [record for _, record in block])


def _read(file: BinaryIO) -> Iterator[_Entry]:
    with file:
        for ranks, records in read_blocks(file.fileno(), list[int]):
            yield from zip(ranks, records, strict=True)
