"""Hides secrets that were archived as numbers. A numeric column cannot hold the mark that replaces one in a string."""

from collections.abc import Set

import pyarrow as pa
import pyarrow.compute as pc


def without_numbers(column: pa.Array, numbers: Set[float]) -> pa.Array:
    """Replace the given numbers with null, also in lists. A column of another type is returned unchanged."""
    kind = column.type
    if not numbers:
        return column
    if pa.types.is_list(kind):
        elements = without_numbers(column.values, numbers)
        offsets = pa.array(column.offsets.to_pylist(), pa.int32())  # a mask requires offsets that are not a slice
        return pa.ListArray.from_arrays(offsets, elements, type=kind, mask=column.is_null())
    if not (pa.types.is_integer(kind) or pa.types.is_floating(kind) or pa.types.is_decimal(kind)):
        return column
    exact = column.cast(pa.string()) if pa.types.is_decimal(kind) else column  # a direct cast is not rounded correctly
    is_secret = pc.is_in(exact.cast(pa.float64(), safe=False), pa.array(sorted(numbers), pa.float64()))
    return pc.if_else(is_secret, pa.scalar(None, kind), column)
