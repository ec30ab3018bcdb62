"""A stable sort of Arrow tables in bounded memory: sorted runs are spilled to files, and merged in large steps."""

from __future__ import annotations

import tempfile
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Any, BinaryIO

import pyarrow as pa
import pyarrow.compute as pc

RUN_BYTES = 16 << 20  # sorted at once
FAN_IN = 64  # runs that are merged at once
BLOCKS_PER_RUN = 128  # a merge holds up to one unfinished block of each run
_RUN = "headworks.sort.run"  # the column that breaks ties between runs


def sorted_tables(tables: Iterable[pa.Table], by: Sequence[str], scratch: Path | None) -> Iterator[pa.Table]:
    """Sort tables of one schema by integer or string columns. A null string counts as empty."""
    levels: list[list[BinaryIO]] = [[]]  # runs of a higher level are longer and earlier
    parts = regrouped(tables, RUN_BYTES)
    first = list(islice(parts, 2))
    if len(first) == 1:
        yield _sort(first.pop(), by)
        return
    for table in chain((first.pop(0) for _ in range(len(first))), parts):
        levels[0].append(_spill([_sort(table, by)], scratch))
        for level, runs in enumerate(levels):
            if len(runs) == FAN_IN:
                if runs is levels[-1]:
                    levels.append([])
                levels[level + 1].append(_spill(_merge(runs, by), scratch))
                runs.clear()
    yield from _merge([run for runs in reversed(levels) for run in runs], by)


def regrouped(tables: Iterable[pa.Table], size_bytes: int) -> Iterator[pa.Table]:
    """Concatenate tables until they reach a size."""
    parts, held_bytes = list[pa.Table](), 0
    for table in filter(len, tables):
        parts.append(table)
        held_bytes += table.nbytes
        if held_bytes >= size_bytes:
            yield pa.concat_tables(parts)
            parts, held_bytes = [], 0
    if parts:
        yield pa.concat_tables(parts)


def _sort(table: pa.Table, by: Sequence[str]) -> pa.Table:
    """One stable pass for each column, because Arrow sorts a single column of small integers by counting."""
    order = pc.array_sort_indices(_ranks(table[by[-1]].combine_chunks()))
    for name in reversed(by[:-1]):
        order = order.take(pc.array_sort_indices(_ranks(table[name].combine_chunks()).take(order)))
    return table.take(order)


def _ranks(column: pa.Array) -> pa.Array:
    """Keys repeat, and integers are much faster to compare."""
    if column.type != pa.string():
        return column
    encoded = column.fill_null("").dictionary_encode()
    return pc.rank(encoded.dictionary).take(encoded.indices)


def _spill(tables: Iterable[pa.Table], scratch: Path | None) -> BinaryIO:
    """The file has no name, so a crash leaves nothing behind."""
    file, writer = tempfile.TemporaryFile(dir=scratch), None  # noqa: SIM115 - `_blocks` closes it
    for table in tables:
        options = pa.ipc.IpcWriteOptions(compression="zstd", use_threads=False)
        writer = writer or pa.ipc.new_stream(file, table.schema, options=options)
        writer.write_table(table, max(1, len(table) * RUN_BYTES // BLOCKS_PER_RUN // table.nbytes))
    assert writer is not None
    writer.close()
    file.seek(0)
    return file


def _blocks(file: BinaryIO, run: int) -> Iterator[pa.Table]:
    with file:
        for batch in pa.ipc.open_stream(file, options=pa.ipc.IpcReadOptions(use_threads=False)):
            yield pa.table(batch).append_column(_RUN, pa.repeat(pa.scalar(run, pa.int16()), len(batch)))


def _merge(runs: Sequence[BinaryIO], by: Sequence[str]) -> Iterator[pa.Table]:
    """Always read from the run that is furthest behind. No unread row precedes the last row read from that run."""
    order = [*by, _RUN]
    readers = [_blocks(file, run) for run, file in enumerate(runs)]
    if len(readers) == 1:
        yield from (table.drop_columns(_RUN) for table in regrouped(readers[0], RUN_BYTES))
        return
    held = [next(reader) for reader in readers]
    reached = {run: _sort_key(block, order, -1) for run, block in enumerate(held)}
    while reached:
        read_bytes = 0
        while reached and read_bytes < RUN_BYTES:
            run = min(reached, key=reached.__getitem__)
            if (block := next(readers[run], None)) is None:
                del reached[run]
            else:
                held.append(block)
                reached[run] = _sort_key(block, order, -1)
                read_bytes += block.nbytes
        table = _sort(pa.concat_tables(held), order)
        end = len(table)
        if reached:
            end = bisect_right(range(end), min(reached.values()), key=partial(_sort_key, table, order))
        held = [table.slice(end)]
        if end:
            yield table.slice(0, end).drop_columns(_RUN)


def _sort_key(table: pa.Table, order: Sequence[str], row: int) -> tuple[Any, ...]:
    values = (table[name][row].as_py() for name in order)
    return tuple("" if value is None else value for value in values)
