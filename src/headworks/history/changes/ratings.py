"""Keeps the ratings in the column `headers` in step with corrected values. Read first: `model/signals/validity.py`.

A new `quality` replaces the rating of its row, a new time ends the doubt about the clock, and a value ends the
invalidity of a null. Other changes keep the rating, because a bad reading is still bad in another unit.
"""

import json
from collections.abc import Iterable, Iterator, Mapping

import pyarrow as pa
import pyarrow.compute as pc

from headworks.history.files.invalid_rows import is_void
from headworks.model.signals.validity import INVALID_HEADER, QUALITY_HEADER, RATED_HEADER, UNCERTAIN_HEADER
from headworks.records.event_order import WRONG_CLOCK

STILL_BAD = "some changed rows are rated as bad, so their values do not count; if they are valid now, set `quality`"


def rerated(headers: str, *, has_new_quality: str, has_new_time: str, is_filled: Mapping[str, str]) -> str:
    """SQL for the headers of a changed row. The other arguments are conditions; `is_filled` has one for each field."""
    filled = ", ".join(f"case when {test} then {_literal(name.lower())} end" for name, test in is_filled.items())
    listed = invalid_in(headers)
    remaining = f"[field for field in {listed} if not list_contains([{filled}]::varchar[], lower(field))]"
    is_repaired = f"len({remaining}) < len({listed})"
    patches = [
        (has_new_quality, _removal_of(QUALITY_HEADER, UNCERTAIN_HEADER, RATED_HEADER)),
        (has_new_time, _removal_of(WRONG_CLOCK[0])),
        (is_repaired, f"json_object('{INVALID_HEADER}', nullif(to_json({remaining})::varchar, '[]'))"),
    ]
    cases = ", ".join(f"case when {condition} then {patch} else '{{}}' end" for condition, patch in patches)
    patched = f"nullif(json_merge_patch({headers}, {cases})::varchar, '{{}}')"
    has_patch = " or ".join(f"({condition})" for condition, _ in patches)
    is_affected = f"contains({headers}, 'hw-') and ({has_patch})"
    return f"case when {is_affected} then {patched} else {headers} end"


def invalid_in(headers: str) -> str:
    """SQL for the list of the fields that a `headers` column marks as invalid."""
    listed = f"try(json_extract_string({headers}, '$.\"{INVALID_HEADER}\"')::json::varchar[])"
    return f"coalesce(case when contains({headers}, '{INVALID_HEADER}') then {listed} end, [])"


def with_invalid(headers: str, fields: str) -> str:
    """SQL for headers that mark a list of fields as invalid."""
    header = f"json_object('{INVALID_HEADER}', to_json(list_sort(list_distinct({fields})))::varchar)"
    merged = f"json_merge_patch(coalesce({headers}, '{{}}'), {header})::varchar"
    return f"case when len({fields}) > 0 then {merged} else {headers} end"


def warning_if_bad(tables: Iterable[pa.Table], warnings: list[str]) -> Iterator[pa.Table]:
    """Pass on rows that have got new values, and add a warning if their rating hides these."""
    for rows in tables:
        if STILL_BAD not in warnings and pc.any(is_void(rows, pa.array([], pa.string()))).as_py():
            warnings.append(STILL_BAD)
        yield rows


def _removal_of(*names: str) -> str:
    return f"{_literal(json.dumps(dict.fromkeys(names)))}::json"


def _literal(text: str) -> str:
    return "'" + text.replace("'", "''") + "'"
