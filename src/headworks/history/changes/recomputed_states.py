"""Applies a recompute to the last states that retention has kept. Pure. `states.py` does that for corrections.

If a stage's results are scaled by 1,000 but a counter's hidden reading is not, a report counts the difference as an
increase. So the states in the recomputed period are replaced. An earlier one cannot be, and is dropped if the reading
that follows it has changed. The signal then has no value until that reading.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import pyarrow as pa
import pyarrow.compute as pc

from headworks.connector_api.fields import ARRIVAL
from headworks.history.files.last_states import LastStates, last_readings, remembered_before
from headworks.history.files.parquet_columns import TIME
from headworks.history.files.row_groups import is_within, within
from headworks.history.files.series_keys import series_keys
from headworks.model.signals.validity import QUALITY_NAMES
from headworks.records.sql.statements import METADATA_COLUMNS

_Signal = tuple[str, str]  # a series, and a column in lower case


def with_results(states: LastStates, period: range, results: Iterable[pa.Table]) -> list[pa.Table]:
    """Replace the states of a period. An older one must not take the place of one that has no new result."""
    remembered = remembered_before(states.before_ms)
    if period.start >= remembered.stop:
        return states.tables
    others = [rows.filter(pc.invert(is_within(rows, period))) for rows in states.tables]
    removed = _last_values([within(rows, period) for rows in states.tables])
    others = [rows for rows in _blanked(others, removed, period.start) if len(rows)]
    return last_readings(others, (within(rows, remembered) for rows in results))


def without_contradicted(
    tables: list[pa.Table], period: range, old_rows: Iterable[pa.Table], new_rows: Iterable[pa.Table]
) -> list[pa.Table]:
    """Blank the states before a period whose signals begin it with another value than they did."""
    old, new = _first_values(old_rows), _first_values(new_rows)
    return _blanked(tables, [signal for signal, value in old.items() if new.get(signal) != value], period.start)


def _first_values(tables: Iterable[pa.Table]) -> dict[_Signal, object]:
    def reversed_in_time(rows: pa.Table) -> pa.Table:
        times = pc.negate(rows["time"].cast(pa.int64())).cast(TIME)
        return rows.set_column(rows.column_names.index("time"), "time", times)

    return _last_values(last_readings([], map(reversed_in_time, tables)))


def _last_values(tables: Sequence[pa.Table]) -> dict[_Signal, object]:
    newest = dict[_Signal, tuple[int, object]]()
    for rows in tables:
        series, times_ms = series_keys(rows, per_node=True).to_pylist(), rows["time"].cast(pa.int64()).to_pylist()
        for name in _reading_columns(rows):
            for key, time_ms, value in zip(series, times_ms, rows[name].to_pylist(), strict=True):
                signal = key, name.casefold()
                if value is not None and (signal not in newest or newest[signal][0] <= time_ms):
                    newest[signal] = time_ms, value
    return {signal: value for signal, (_, value) in newest.items()}


def _blanked(tables: list[pa.Table], signals: Iterable[_Signal], before_ms: int) -> list[pa.Table]:
    """Remove the values of some signals that precede a time."""
    by_column = defaultdict[str, list[str]](list)
    for key, name in signals:
        by_column[name].append(key)

    def blank(rows: pa.Table) -> pa.Table:
        series, is_older = series_keys(rows, per_node=True), pc.less(rows["time"].cast(pa.int64()), before_ms)
        for name in _reading_columns(rows):
            if keys := by_column.get(name.casefold()):
                is_blank = pc.and_(is_older, pc.is_in(series, pa.array(keys, pa.string())))
                values = pc.if_else(is_blank, pa.scalar(None, rows[name].type), rows[name])
                rows = rows.set_column(rows.column_names.index(name), rows.field(name), values)
        return rows

    return list(map(blank, tables))


def _reading_columns(rows: pa.Table) -> Iterator[str]:
    """Not `quality`, without which a bad reading would count."""
    ignored = {*METADATA_COLUMNS, ARRIVAL, *QUALITY_NAMES}
    return (name for name in rows.column_names if name not in ignored)
