"""Adds up the numeric columns of an archive, for the preview of a recompute."""

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.file_index import FileIndex
from headworks.history.files.row_groups import row_groups, within
from headworks.history.files.storage import Storage

_NUMERIC = pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_boolean


def column_sums(storage: Storage, period: range) -> dict[str, float]:
    """The sums of the columns that have a value in the period."""
    sums = dict[str, float]()
    with storage.reading():
        index = FileIndex(storage)
        for file in storage.list_files():
            if not index.summary(file).overlaps(period):
                continue
            names = [field.name for field in index.schema(file) if any(test(field.type) for test in _NUMERIC)]
            for _, group in row_groups(storage, file, ["time", *names], period):
                rows = within(group, period)
                for name in names:
                    if (total := pc.sum(rows[name].cast(pa.float64(), safe=False)).as_py()) is not None:
                        sums[name] = sums.get(name, 0.0) + total
    return sums
