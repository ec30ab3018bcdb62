"""Compares the sums of a target's numeric columns with those of the new results. Equal row counts can hide a loss."""

from collections.abc import Iterable, Mapping
from math import isfinite
from typing import Any

import msgspec

from headworks.records.sql.statements import METADATA_COLUMNS
from headworks.stage.recompute.messages import ColumnSum
from headworks.streams.log.record_batch import Record

COLUMNS_MAX = 2000
_decode = msgspec.json.Decoder(dict[str, Any]).decode


def compare_sums(stored: Mapping[str, float], results: Iterable[list[Record]]) -> list[ColumnSum]:
    """Names match regardless of case. `true` counts as 1, and a string counts if its column is numeric."""
    columns = {name.lower(): name for name in stored}
    sums = dict[str, float]()
    for records in results:
        for record in records:
            for field, value in _fields(record).items():
                column = columns.get(field.lower(), field)
                is_number = isinstance(value, int | float) and not isinstance(value, bool)
                has_room = column in sums or len(sums) < COLUMNS_MAX
                if value is not None and has_room and (is_number or column in stored):
                    try:
                        sums[column] = sums.get(column, 0.0) + float(value)
                    except ValueError, TypeError, OverflowError:
                        continue
    names = (name for name in {**stored, **sums} if name not in METADATA_COLUMNS)
    return [ColumnSum(name, _finite(stored.get(name)), _finite(sums.get(name))) for name in names]


def _fields(record: Record) -> dict[str, Any]:
    try:
        return _decode(record.value or b"")
    except ValueError, RecursionError:
        return {}


def _finite(number: float | None) -> float | None:
    return number if number is not None and isfinite(number) else None
