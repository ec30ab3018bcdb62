"""Builds a report's `lookup`. The rows are stored in the spec, like its `keys`, so `sql` needs no access to files."""

import re
from datetime import datetime, time, tzinfo
from itertools import islice

from headworks.config.building.declared import Declared, KeyPath
from headworks.config.building.list_files import list_content
from headworks.config.schema.reports import ReportSettings
from headworks.connector_api.lists.dates import parse_moment
from headworks.connector_api.lists.device_lists import Row, pack, plain_cell
from headworks.connector_api.lookups import LOOKUPS, parse_lookup
from headworks.errors import Refused
from headworks.model.history.reports import LOOKUP_ROWS_MAX, LOOKUPS_MAX, LookupSpec
from headworks.model.signals.device_values import parse_zone
from headworks.model.stage.specs import Address
lazy from headworks.tabular.tables import csv_options, read_table

_TABLE = re.compile(r"(?!cells$)[a-z_][a-z0-9_]{0,63}")
_DATE_START = re.compile(r"\d{4}-\d\d-\d\d\b|\d{4}-\d\d-\d\dT|\d\d?\.\d\d?\.\d{4}\b")


def build_report_lookups(declared: Declared, report_path: KeyPath, settings: ReportSettings) -> tuple[LookupSpec, ...]:
    """The lists that can be read."""
    path, lookups = (*report_path, "lookup"), list[LookupSpec]()
    if settings.lookup and not settings.sql:
        hint = "add `sql: select * from cells left join NAME on …`"
        declared.refuse(path, "`lookup` requires `sql`", hint, key=True)
    if len(settings.lookup) > LOOKUPS_MAX:
        declared.refuse(path, f"too many lookups (the limit is {LOOKUPS_MAX})", key=True)
    for name, text in islice(settings.lookup.items(), LOOKUPS_MAX):
        if not _TABLE.fullmatch(name):
            hint = "use lower-case letters, digits and `_`; `cells` is taken"
            declared.refuse((*path, name), f"`{name}` cannot be the name of a lookup", hint, key=True)
            continue
        try:
            lookups.append(_lookup(declared, (*path, name), name, _address(text)))
        except Refused as error:
            declared.refuse((*path, name), error.message, error.hint)
    return tuple(lookups)


def _address(text: str) -> Address:
    if not text.startswith("csv:"):
        raise Refused("the lookup of a report is a CSV file", hint="write `csv:FILE`")
    try:
        address = parse_lookup(text)
    except ValueError as error:
        raise Refused(str(error)) from None
    if unused := address.options.keys() & {"every", "empty"}:
        raise Refused(f"`{min(unused)}` applies only to stages", hint="a report's list is read by `hw apply`")
    if problem := LOOKUPS["csv"].problem(address, []):
        raise Refused(problem.message, hint=problem.hint)
    return address


def _lookup(declared: Declared, path: KeyPath, name: str, address: Address) -> LookupSpec:
    content = list_content(declared, path, address)
    try:
        names, lines = read_table(content, address.options)
        rows = {
            line: {column: plain_cell(cell) for column, cell in cells.items()}
            for line, cells in islice(lines, LOOKUP_ROWS_MAX + 1)
        }
        if not 0 < len(rows) <= LOOKUP_ROWS_MAX:
            raise Refused(f"it has more than {LOOKUP_ROWS_MAX:,} rows" if rows else "it has no rows")
        strings = csv_options(address.options).with_titles(names).strings
        dated = [column for column in names if column not in strings and _has_dates(rows, column)]
        is_timed = {column: _convert_dates(rows, column, parse_zone(declared.zone)) for column in dated}
    except Refused as error:
        raise Refused(f"cannot use {address.place}: {error.message}", hint=error.hint) from error
    times = tuple(column for column in dated if is_timed[column])
    return LookupSpec(name, pack(list(rows.values())), tuple(column for column in dated if column not in times), times)


def _has_dates(rows: dict[int, Row], column: str) -> bool:
    return any(isinstance(cell := row[column], str) and _DATE_START.match(cell) for row in rows.values())


def _convert_dates(rows: dict[int, Row], column: str, zone: tzinfo) -> bool:
    """Write a column in ISO 8601, and return whether it has times of day. A mistyped date would match no period."""
    moments = dict[int, datetime]()
    for line, row in rows.items():
        if cell := row[column]:
            if (moment := parse_moment(cell, zone)) is None:
                hint = f"write 2026-02-01 or 2026-02-01 06:00; if the column is text, add the option `string={column}`"
                raise Refused(f"line {line}: `{cell[:40]}` is not a valid date", hint=hint)
            moments[line] = moment
    is_timed = any(moment.time() != time() or moment.tzinfo is not zone for moment in moments.values())
    for line, row in rows.items():
        row[column] = (moments[line] if is_timed else moments[line].date()).isoformat() if line in moments else None
    return is_timed
