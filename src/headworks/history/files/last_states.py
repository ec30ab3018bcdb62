"""The last readings of each key among the rows that retention has deleted.

A device that reports only changes may have sent its current value long ago. So before files expire, the rows that hold
the last value of a key's field are added to a hidden file, as Parquet tables with their original columns.
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain
from typing import NamedTuple

import msgspec
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.external_sort import regrouped
from headworks.history.files.invalid_rows import is_retained
from headworks.history.files.parquet_columns import united_schema, with_columns
from headworks.history.files.row_groups import row_groups, within
from headworks.history.files.series_keys import series_keys
from headworks.history.files.storage import Storage, StoredFile
from headworks.model.history.reports import MEMORY_S

ROWS_MAX, BYTES_MAX = 200_000, 64 << 20  # beyond these, the oldest are dropped
BATCH_BYTES = 8 << 20
_IDENTITY = ("key", "time")


class _Stored(msgspec.Struct):
    """`before_ms` is the expiry mark up to which the `tables` are complete."""

    before_ms: int
    tables: list[bytes]


class LastStates(NamedTuple):
    """The content of the file; see `_Stored`."""

    before_ms: int
    tables: list[pa.Table]

    def encoded(self) -> bytes:
        """The file."""
        return msgspec.msgpack.encode(_Stored(self.before_ms, encoded_tables(self.tables)))


def encoded_tables(tables: Iterable[pa.Table]) -> list[bytes]:
    """A Parquet file for each."""
    contents = list[bytes]()
    for rows in tables:
        pq.write_table(rows, file := pa.BufferOutputStream(), compression="zstd")
        contents.append(file.getvalue().to_pybytes())
    return contents


def decoded_tables(contents: Iterable[bytes]) -> list[pa.Table]:
    """The inverse of `encoded_tables`."""
    return [pq.read_table(pa.BufferReader(content), use_threads=False) for content in contents]


def stored_states(storage: Storage, expired_ms: int) -> LastStates | None:
    """None if they are missing or damaged, or if an older version has since deleted rows without updating them."""
    try:
        stored = msgspec.msgpack.decode(storage.read_states(), type=_Stored)
        tables = decoded_tables(stored.tables)
    except ValueError, pa.ArrowException:
        return None
    return LastStates(stored.before_ms, tables) if stored.before_ms >= expired_ms else None


def read_last_states(storage: Storage, expired_ms: int) -> list[pa.Table] | None:
    """The tables of `stored_states`."""
    states = stored_states(storage, expired_ms)
    return None if states is None else states.tables


def update_last_states(
    storage: Storage, expiring: Iterable[StoredFile], before_ms: int, on_progress: Callable[[], None]
) -> None:
    """Add the rows of files that are about to be deleted. Repeating this after a crash changes nothing."""
    marked_ms = expired_before_ms(storage)
    before_ms = max(before_ms, marked_ms)
    remembered = remembered_before(before_ms)
    kept = [within(rows, remembered) for rows in read_last_states(storage, marked_ms) or ()]
    for file in expiring:
        groups = (within(rows, remembered) for _, rows in row_groups(storage, file))
        kept = last_readings(kept, regrouped(groups, BATCH_BYTES), on_progress)
    storage.write_states(LastStates(before_ms, kept).encoded())


def remembered_before(before_ms: int) -> range:
    """The times that a state can have."""
    return range(before_ms - MEMORY_S * 1000, before_ms)


def last_readings(
    kept: list[pa.Table], added: Iterable[pa.Table], on_progress: Callable[[], None] = lambda: None
) -> list[pa.Table]:
    """The rows that hold the last value of a key's field. At equal times, the added ones win."""
    for rows in added:
        on_progress()
        if len(readings := rows.filter(pc.and_not(rows["key"].is_valid(), is_retained(rows)))):
            kept = _last_rows(_with(kept, readings))
    return kept


def _with(tables: list[pa.Table], rows: pa.Table) -> list[pa.Table]:
    """Append rows to the first table whose columns have compatible types."""
    for number, table in enumerate(tables):
        if (schema := united_schema([table.schema, rows.schema])) is not None:
            joined = pa.concat_tables([with_columns(table, schema), with_columns(rows, schema)])
            return [*tables[:number], joined, *tables[number + 1 :]]
    return [*tables, rows]


def _last_rows(tables: list[pa.Table]) -> list[pa.Table]:
    """The last row of each series, and the last one with a value in each column."""
    numbered, offsets = list[pa.Table](), [0]
    for rows in tables:
        columns = {"series": series_keys(rows, per_node=True), "time": rows["time"].cast(pa.int64())}
        columns |= {f"has {name}": rows[name].is_valid() for name in rows.column_names if name not in _IDENTITY}
        numbered.append(pa.table(columns))
        offsets.append(offsets[-1] + len(rows))
    everything = pa.concat_tables(numbered, promote_options="default")
    ordered = everything.take(order := pc.sort_indices(everything, [("time", "ascending")])).append_column("row", order)
    needed = pa.chunked_array(
        chain.from_iterable(rows.chunks for rows in _last_of_series(ordered)), order.type
    ).unique()
    row_bytes = max(1, sum(rows.nbytes for rows in tables) // offsets[-1])
    newest = order.filter(pc.is_in(order, needed))[-min(ROWS_MAX, max(1, BYTES_MAX // row_bytes)) :]
    parts = (
        rows.take(pc.subtract(newest.filter(pc.and_(pc.greater_equal(newest, start), pc.less(newest, end))), start))
        for rows, start, end in zip(tables, offsets, offsets[1:], strict=False)
    )
    return [rows for rows in parts if len(rows)]


def _last_of_series(ordered: pa.Table) -> Iterator[pa.ChunkedArray]:
    rows = ordered.select(["series", "row"])
    presences = (ordered[name].fill_null(False) for name in ordered.column_names if name.startswith("has "))
    for candidates in chain([rows], (rows.filter(has) for has in presences if not pc.all(has).as_py())):
        yield candidates.group_by("series", use_threads=False).aggregate([("row", "last")])["row_last"]
