"""A stable sort of Arrow tables in bounded memory: sorted runs are spilled to files, and merged in large steps."""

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


def sorted_tables(tables: Iterable[pa.Table], by: Sequence[str], scratch: Path | None) -> Iterator[pa.Table]:
    """Sort tables of one schema by integer, timestamp or string columns. A null string counts as empty."""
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
                levels[level + 1].append(_spill(merged_runs(map(_blocks, runs), by), scratch))
                runs.clear()
    yield from merged_runs([_blocks(run) for runs in reversed(levels) for run in runs], by)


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
    """Sorting by the last column is the slowest pass, and needless if each key's readings have arrived in order."""
    *leading, last = (_ranks(table[name].combine_chunks()) for name in by)
    if leading:
        order = _order(leading)
        ordered = last.take(order)
        is_misplaced = pc.less(ordered[1:], ordered[:-1])
        for column in leading:
            ordered = column.take(order)
            is_misplaced = pc.and_(is_misplaced, pc.equal(ordered[1:], ordered[:-1]))
        if not is_misplaced.true_count:
            return table.take(order)
    return table.take(_order([*leading, last]))


def _order(columns: Sequence[pa.Array]) -> pa.Array:
    """One stable pass for each column, because Arrow sorts a single column of small integers by counting."""
    order = pc.array_sort_indices(columns[-1])
    for column in reversed(columns[:-1]):
        order = order.take(pc.array_sort_indices(column.take(order)))
    return order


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


def _blocks(file: BinaryIO) -> Iterator[pa.Table]:
    with file:
        yield from map(pa.table, pa.ipc.open_stream(file, options=pa.ipc.IpcReadOptions(use_threads=False)))


def merged_runs(runs: Iterable[Iterable[pa.Table]], by: Sequence[str]) -> Iterator[pa.Table]:
    """Merge up to `FAN_IN` sorted runs. Of equal rows, those of an earlier run come first.

    It always reads from the run that is furthest behind. No unread row precedes the last row read from that run.
    """
    readers = [filter(len, run) for run in runs]
    if len(readers) == 1:
        yield from regrouped(readers[0], RUN_BYTES)
        return
    held = [list(islice(reader, 1)) for reader in readers]
    reached = {run: _sort_key(blocks[0], by, run, -1) for run, blocks in enumerate(held) if blocks}
    while reached:
        read_bytes = 0
        while reached and read_bytes < RUN_BYTES:
            run = min(reached, key=reached.__getitem__)
            if (block := next(readers[run], None)) is None:
                del reached[run]
            else:
                held[run].append(block)
                reached[run] = _sort_key(block, by, run, -1)
                read_bytes += block.nbytes
        ready = []
        for run, blocks in enumerate(held):
            if not blocks:
                continue
            rows = pa.concat_tables(blocks)
            end = len(rows)
            if reached:
                end = bisect_right(range(end), min(reached.values()), key=partial(_sort_key, rows, by, run))
            ready.append(rows.slice(0, end))
            held[run] = [rows.slice(end)] if end < len(rows) else []
        if any(map(len, ready)):
            yield _sort(pa.concat_tables(ready), by)


def _sort_key(table: pa.Table, by: Sequence[str], run: int, row: int) -> tuple[Any, ...]:
    scalars = (table[name][row] for name in by)
    values = (scalar.value if isinstance(scalar, pa.TimestampScalar) else scalar.as_py() for scalar in scalars)
    return (*("" if value is None else value for value in values), run)
