"""Summarizes the rows that a change removes and adds, so that a preview reveals a wrong scale or selection."""

import math
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.changes.columns import ArchiveColumns, is_number
from headworks.history.files.parquet_columns import field_type_of

KEYS_MAX = 10
_METADATA = ("key", "time", "headers")
_NAMED_FIELDS_MAX = 5


class ColumnEffect(msgspec.Struct):
    """`former_type` is empty for a new column. Counts omit nulls, and sums also infinities and NaN."""

    name: str
    former_type: str
    type: str
    removed_values: int
    added_values: int
    removed_sum: float | None
    added_sum: float | None


class RowTotals:
    """`keys` has the first few in alphabetical order, and `period` covers all rows."""

    def __init__(self, tables: Iterable[pa.Table]) -> None:
        self.values = Counter[str]()  # by the folded name of the column, like `sums`
        self.sums = defaultdict[str, float](float)
        self.keys = list[str]()
        times_ms = list[int]()
        for rows in tables:
            times_ms += pc.min_max(rows["time"].cast(pa.int64())).as_py().values()
            self.keys = sorted({*self.keys, *rows["key"].unique().drop_null().to_pylist()})[:KEYS_MAX]
            for name, values in zip(map(str.casefold, rows.column_names), rows.columns, strict=True):
                self.values[name] += len(values) - values.null_count
                if is_number(values.type):
                    self.sums[name] += _finite_sum(values.cast(pa.float64(), safe=False))
        self.period = range(min(times_ms, default=0), max(times_ms, default=-1) + 1)


def _finite_sum(values: pa.ChunkedArray) -> float:
    total = float(pc.sum(values, min_count=0).as_py())
    return total if math.isfinite(total) else float(pc.sum(values.filter(pc.is_finite(values)), min_count=0).as_py())


def column_effects(columns: ArchiveColumns, removed: RowTotals, added: RowTotals) -> list[ColumnEffect]:
    """The fields that have values in either set, or that are retyped."""
    former_types = {field.name: str(field_type_of(field.type)) for field in columns.before}
    effects = []
    for field in columns.after:
        folded = field.name.casefold()
        is_affected = removed.values[folded] or added.values[folded] or field.name in columns.retyped
        if is_affected and folded not in _METADATA:
            types = former_types.get(field.name, ""), str(field_type_of(field.type))
            counts = removed.values[folded], added.values[folded]
            effects.append(ColumnEffect(field.name, *types, *counts, removed.sums.get(folded), added.sums.get(folded)))
    return effects


def unmatched_fields(columns: ArchiveColumns, effects: Sequence[ColumnEffect]) -> str:
    """Some of the existing fields, if a change affects only new ones."""
    if not effects or any(effect.former_type for effect in effects):
        return ""
    return ", ".join([name for name in columns.before.names if name.casefold() not in _METADATA][:_NAMED_FIELDS_MAX])
