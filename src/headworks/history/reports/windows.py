"""Finds the measures that read the results of a window stage, and refuses those that would be wrong. Pure.

A result has the time at which its window starts, unless the query selects one. That suits a mean or a sum, but a
counter's `max(kwh)` is a reading from the end of the window.
"""

import re
from collections.abc import Mapping

from headworks.errors import Refused
from headworks.model.history.reports import MeasureSpec
from headworks.records.result_fields import select_items
from headworks.records.sql.clauses import name_of
from headworks.records.sql.expressions import UNKNOWN, result_origins
from headworks.records.sql.text import normalized
from headworks.signals.collection_topics import Windows

_MINIMUM = re.compile(r"min\s*\(", re.IGNORECASE)


def windowed_measures(measured: Mapping[MeasureSpec, frozenset[str]], windows: Windows) -> set[MeasureSpec]:
    """`measured` has the fields of each measure. In a topic that also has other records, the names of these decide."""
    windowed = set[MeasureSpec]()
    for sql in map(normalized, windows.queries):
        columns = result_origins(sql, {"time": UNKNOWN}).keys()
        first_readings = {name_of(item[-1]) for item in select_items(sql) if _MINIMUM.match("".join(item))}
        for measure, fields in measured.items():
            own_fields = fields if windows.are_only_writers else fields & columns
            if own_fields:
                windowed.add(measure)
            if measure.kind == "increase" and "time" not in columns and own_fields - first_readings:
                raise Refused(
                    f"the increase `{measure.name}` would come up to one window early, because the results of a window "
                    "have the time of its start",
                    hint="use the raw readings, or add `max(time) as time` to the window's query and recompute it",
                )
    return windowed
