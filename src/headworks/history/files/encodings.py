"""Writes a merged file, with the encoding that suits each column.

Parquet's usual dictionary suits a signal with few distinct values. Counters and decimals are smaller as differences,
and noisy doubles with their bytes split into streams. A file has one encoding for each column, and its rows are sorted
by key, so its first rows say little about the others. They are therefore spooled, and some row groups are tried out.
"""

import tempfile
from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from itertools import accumulate
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.foundation import files
from headworks.history.files.decimal_columns import DecimalScales, holds_doubles, with_decimals

DICTIONARY, DELTA, SPLIT, PLAIN = "RLE_DICTIONARY", "DELTA_BINARY_PACKED", "BYTE_STREAM_SPLIT", "PLAIN"
ZSTD_LEVEL, TRIAL_ZSTD_LEVEL = 9, 1
SPOOLED_BYTES_MAX = 16 << 20  # in memory
TRIAL_VALUES_MIN = 1000  # fewer are not worth a trial
TRIALS_PER_COLUMN = 3  # row groups
SAVING_MIN = 0.05  # for which a column gives up the dictionary, which every reader supports


def write_merged(path: Path, schema: pa.Schema, groups: Iterable[pa.Table], *, stores_decimals: bool) -> None:
    """Create a durable file with a row group for each table."""
    decimals = DecimalScales(schema if stores_decimals else pa.schema([]))
    with _Spool(path.parent) as spool:
        for group in filter(len, groups):
            decimals.add(group)
            spool.add(group)
        scales = decimals.scales
        stored = with_decimals(schema.empty_table(), scales).schema
        encodings = _best_encodings(spool, stored, scales) | {"time": DELTA}  # nearly equidistant within a key
        with files.creating(path, mode=0o666) as file, _writer(file, stored, encodings, ZSTD_LEVEL) as writer:
            for number in range(len(spool.extents)):
                writer.write_table(with_decimals(spool.read(number), scales))


class _Spool:
    """The row groups of one file. `counts` has the number of values of each column in each of them."""

    def __init__(self, directory: Path) -> None:
        self._file = tempfile.SpooledTemporaryFile(SPOOLED_BYTES_MAX, dir=str(directory))  # noqa: SIM115
        self.extents = list[tuple[int, int]]()
        self.counts = defaultdict[str, list[int]](list)

    def __enter__(self) -> _Spool:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def add(self, group: pa.Table) -> None:
        start = self._file.tell()
        options = pa.ipc.IpcWriteOptions(compression="zstd" if start > SPOOLED_BYTES_MAX else None, use_threads=False)
        with pa.ipc.new_stream(output := pa.BufferOutputStream(), group.schema, options=options) as writer:
            writer.write_table(group.combine_chunks())
        self.extents.append((start, self._file.write(output.getvalue())))
        for name, column in zip(group.column_names, group.columns, strict=True):
            self.counts[name].append(len(column) - column.null_count)

    def read(self, number: int) -> pa.Table:
        start, size_bytes = self.extents[number]
        self._file.seek(start)
        options = pa.ipc.IpcReadOptions(use_threads=False)
        return pa.ipc.open_stream(self._file.read(size_bytes), options=options).read_all()


def _best_encodings(spool: _Spool, stored: pa.Schema, scales: Mapping[str, int]) -> dict[str, str]:
    """Those of the columns that are smaller without a dictionary."""
    alternatives = {field.name: _alternatives(field.type, field.name in scales) for field in stored}
    tried_in = defaultdict[int, list[str]](list)
    for name in filter(alternatives.get, alternatives):
        for number in _trial_groups(spool.counts[name]):
            tried_in[number].append(name)
    sizes = defaultdict[str, Counter[str]](Counter)
    for number, names in tried_in.items():
        own_scales = {name: scales[name] for name in names if name in scales}
        rows = with_decimals(spool.read(number).select(names), own_scales)
        for encoding in (DICTIONARY, DELTA, SPLIT, PLAIN):
            suited = [name for name in names if encoding == DICTIONARY or encoding in alternatives[name]]
            for name, size_bytes in _encoded_sizes(rows.select(suited), encoding).items():
                sizes[name][encoding] += size_bytes
    best = {name: min(by_encoding, key=by_encoding.__getitem__) for name, by_encoding in sizes.items()}
    return {
        name: encoding
        for name, encoding in best.items()
        if sizes[name][encoding] < (1 - SAVING_MIN) * sizes[name][DICTIONARY]
    }


def _alternatives(stored: pa.DataType, is_converted: bool) -> tuple[str, ...]:
    """Splitting is not tried for integers, because only recent readers support that."""
    if pa.types.is_floating(stored):
        return SPLIT, PLAIN
    return (DELTA,) if is_converted or pa.types.is_integer(stored) or pa.types.is_timestamp(stored) else ()


def _trial_groups(counts: list[int]) -> set[int]:
    """Groups that are evenly spread over a column's values. A small file has only one, to keep a load fast."""
    total = sum(counts)
    if total < TRIAL_VALUES_MIN:
        return set()
    trials = min(TRIALS_PER_COLUMN, 1 + len(counts) // 3)
    positions = [total * (2 * trial + 1) // (2 * trials) for trial in range(trials)]
    ends = list(accumulate(counts))
    return {bisect_right(ends, position) for position in positions}


def _encoded_sizes(rows: pa.Table, encoding: str) -> dict[str, int]:
    if not rows.num_columns:
        return {}
    encodings = {} if encoding == DICTIONARY else dict.fromkeys(rows.column_names, encoding)
    with _writer(output := pa.BufferOutputStream(), rows.schema, encodings, TRIAL_ZSTD_LEVEL) as writer:
        writer.write_table(rows)
    group = pq.read_metadata(pa.BufferReader(output.getvalue())).row_group(0)
    return {name: group.column(index).total_compressed_size for index, name in enumerate(rows.column_names)}


def _writer(output: Any, schema: pa.Schema, encodings: Mapping[str, str], level: int) -> pq.ParquetWriter:
    has_decimals = any(map(holds_doubles, schema))
    return pq.ParquetWriter(
        output,
        schema,
        compression="zstd",
        compression_level=level,
        use_dictionary=[name for name in schema.names if name not in encodings],
        column_encoding=dict(encodings) or None,
        store_decimal_as_integer=has_decimals,
    )
