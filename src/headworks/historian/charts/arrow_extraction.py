"""The fast path of `extraction.py`, for numeric columns of an archive: no row becomes a Python object. Pure."""

from math import nan
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from headworks.foundation.redact import Redactor
from headworks.historian.charts.extraction import Extract, Points
from headworks.historian.charts.request import NAME_CHARS_MAX, RECORD_TIME, SERIES_MAX, TIME_S_MAX, Selection
from headworks.history.series.archive_points import array_of
from headworks.model.signals.device_values import UNSET_BEFORE_MS


def extract_numbers(rows: pa.Table, selection: Selection, redactor: Redactor) -> Extract | None:
    """The result of `extract` for some rows, or None if they need its special cases."""
    types = {f"value.{field.name}": field.type for field in rows.schema}
    if selection.time != RECORD_TIME or selection.by not in ("key", "none"):
        return None
    if not all(types.get(field) in (pa.float64(), pa.float32(), pa.int64(), pa.int32()) for field in selection.fields):
        return None
    times = rows["time"].cast(pa.int64())
    if pc.min(times).as_py() < UNSET_BEFORE_MS or pc.max(times).as_py() >= TIME_S_MAX * 1000:
        return None
    is_bad = pc.equal(rows["quality"], "bad").fill_null(False) if types.get("value.quality") == pa.string() else False
    columns = {field: _numbers(rows[field.removeprefix("value.")], is_bad) for field in selection.fields}
    keys = rows["key"].fill_null("") if selection.by == "key" else pa.repeat("", len(rows))
    usable = pa.table({"key": keys, "time": times, **columns}).filter(pc.coalesce(*columns.values()).is_valid())
    names = usable["key"].unique().to_pylist()
    if max(map(len, names), default=0) > NAME_CHARS_MAX or redactor.known(text := "\0".join(names)) != text:
        return None
    names = sorted(set(selection.names).intersection(names) if selection.names else names)
    shown = usable.filter(pc.is_in(usable["key"], pa.array(names[:SERIES_MAX], pa.string())))
    series = {name: _points(shown.filter(pc.equal(shown["key"], name))) for name in names[:SERIES_MAX]}
    return Extract(series, len(rows) - len(usable), len(names) > SERIES_MAX)


def _numbers(column: pa.ChunkedArray, is_bad: Any) -> pa.ChunkedArray:
    """Null stays null."""
    numbers = column.cast(pa.float64(), safe=False)
    return pc.if_else(pc.and_not(pc.is_finite(numbers), is_bad), numbers, nan)


def _points(rows: pa.Table) -> dict[str, Points]:
    if pc.any(pc.less(rows["time"][1:], rows["time"][:-1])).as_py():
        rows = rows.sort_by("time")
    present = {field: rows.select(["time", field]).drop_null() for field in rows.column_names[2:]}
    return {
        field: Points(array_of("q", pair[0]), array_of("d", pair[1])) for field, pair in present.items() if len(pair)
    }
