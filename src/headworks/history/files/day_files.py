"""Writes the rows of one UTC day, sorted by key and time."""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.encodings import write_merged
from headworks.history.files.external_sort import sorted_tables
from headworks.history.files.file_names import DAY_MAX, DAY_MS
from headworks.history.files.origin import ORIGIN
from headworks.history.files.row_groups import opened
from headworks.history.files.storage import Storage, StoredFile

ORDER = ("key", "time")
BLOCK_CELLS = 32_768
GROUP_ROWS, GROUP_BYTES = 65_536, 4 << 20  # a reader of one key decodes at least one row group
FILE_GROUPS_MAX = 256  # and parses one footer
REWRITE_RATIO, REWRITE_ROWS = 4, 100_000  # existing rows that are rewritten for each new row of a day, and in any case


def day_numbers(table: pa.Table) -> pa.ChunkedArray:
    """The day of each row, counted from 1970 and clamped like `day_of`."""
    days = pc.divide(table["time"].cast(pa.int64()), DAY_MS)
    return pc.min_element_wise(pc.max_element_wise(days, 0), DAY_MAX).cast(pa.int32())


def by_key_and_time(tables: Iterable[pa.Table], scratch: Path | None) -> Iterator[pa.Table]:
    """Sort tables of one schema, in bounded memory."""
    return sorted_tables(tables, ORDER, scratch)


def sorted_blocks(storage: Storage, file: StoredFile, columns: Sequence[str] | None = None) -> Iterator[pa.Table]:
    """A merged file in small parts, as a run for `merged_runs`."""
    with opened(storage, file) as reader:
        block_rows = max(1, BLOCK_CELLS // len(columns or reader.schema_arrow))
        yield from map(pa.table, reader.iter_batches(block_rows, columns=columns, use_threads=False))


def rewrite_budget(new_rows: int) -> int:
    """How many existing rows of a day are worth rewriting, to avoid another file for its new rows."""
    return max(REWRITE_ROWS, REWRITE_RATIO * new_rows)


def write_day(
    stem: Path, first_number: int, tables: Iterable[pa.Table], origin: str, *, stores_decimals: bool = False
) -> list[Path]:
    """Write sorted tables to durable files named `STEM-NUMBER`."""
    groups, paths = _groups(tables), list[Path]()
    for number, first in enumerate(groups, first_number):
        paths.append(Path(f"{stem}-{number:09}"))
        own_groups = chain([first], islice(groups, FILE_GROUPS_MAX - 1))
        schema = first.schema.with_metadata({ORIGIN: origin})
        write_merged(paths[-1], schema, own_groups, stores_decimals=stores_decimals)
    return paths


def _groups(tables: Iterable[pa.Table]) -> Iterator[pa.Table]:
    for table in filter(len, tables):
        parts = 1 + max(len(table) // GROUP_ROWS, table.nbytes // GROUP_BYTES)
        rows = -(-len(table) // parts)
        yield from (table.slice(start, rows) for start in range(0, len(table), rows))
