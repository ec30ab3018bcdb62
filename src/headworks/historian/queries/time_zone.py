"""Runs a query in the platform's time zone. In version 1 it runs in UTC, and a use of the calendar gets a warning."""

import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from datetime import datetime
from typing import Any

import duckdb

from headworks.errors import Refused
from headworks.historian.queries.macros import replace
from headworks.historian.queries.scan import expressions, select_of, unqualified
from headworks.operations.platform_zone import PlatformZone

_INSTANT = "TIMESTAMP WITH TIME ZONE"
_INSTANT_TYPES = {"timestamptz", _INSTANT.lower()}
_LOCAL_TYPES = {"date", "time", "timestamp", "datetime", "timestamp_s", "timestamp_ms", "timestamp_ns"}
_WITH_PART = {"date_trunc", "datetrunc", "date_part", "datepart", "date_diff", "datediff"}
_CALENDAR_FUNCTIONS = {
    *("year", "isoyear", "quarter", "month", "monthname", "week", "weekofyear", "yearweek", "last_day", "hour"),
    *("day", "dayname", "dayofmonth", "dayofweek", "dayofyear", "isodow", "weekday", "julian", "strftime"),
}
_TODAY = {"today", "current_date", "current_localtimestamp", "localtimestamp", "current_localtime", "localtime"}
_SHORT_PART = re.compile(r"epoch|(micro|milli)?sec(ond)?s?|min(ute)?s?|[mu]?s|m", re.IGNORECASE)
_WITHOUT_OFFSET = re.compile(r"\s*\d{4}-\d\d?-\d\d?([ T][\d:.]+)?\s*")

_BUCKET = "system.main.time_bucket"
_TRUNCATED = "system.main.date_trunc(part, moment)"
# In the hour that repeats, DuckDB truncates both times to the second 02:00, which is after the first 02:30.
_TRUNCATION = (
    f"(part, moment) as if(typeof(moment) = '{_INSTANT}' and {_TRUNCATED} > moment, "
    f"{_TRUNCATED} - interval 1 hour, {_TRUNCATED})"
)
_START, _END = (f"epoch(date_trunc('hour', try_cast({name} as timestamptz)))" for name in ("since", "until"))
_DIFFERENCE = (  # which has the same fault
    f"(part, since, until) as if(regexp_full_match(part, '(?i)h|hrs?|hours?') "
    f"and '{_INSTANT}' in (typeof(since), typeof(until)), "
    f"(({_END} - {_START}) / 3600)::bigint, system.main.date_diff(part, since, until))"
)
_ARE_INSTANTS = f"'{_INSTANT}' in (typeof($1), typeof($2)) and typeof($1 - $2) = 'INTERVAL'"
NESTED_DIFFERENCES_MAX = 2  # each rewrite copies its operands
_IN_UTC = " - ".join(f"make_timestamp(epoch_us(try_cast({operand} as timestamptz)))" for operand in ("$1", "$2"))
# Unlike CASE, `struct_extract` chooses when the statement is bound, so the two results may differ in type.
_ELAPSED = (
    f"struct_extract({{elapsed: if({_ARE_INSTANTS}, {_IN_UTC}, null), other: $1 - $2}}, "
    f"if({_ARE_INSTANTS}, 'elapsed', 'other'))"
)


def set_zone(database: duckdb.DuckDBPyConnection, zone: PlatformZone) -> None:
    """Set the zone of a new session."""
    name = zone.name if zone.edition >= 2 else "UTC"
    try:
        database.execute("set TimeZone = ?", [name])
    except duckdb.Error as error:
        message = f"cannot run the query: DuckDB does not have the time zone {name}"
        raise Refused(message, hint="set `zone` to the name of a city, such as Europe/Berlin") from error
    if name != "UTC":
        database.execute(f"create macro time_bucket{', '.join(_bucket_overloads())}")
        database.execute(f"create macro date_trunc{_TRUNCATION}; create macro datetrunc{_TRUNCATION}")
        database.execute(f"create macro date_diff{_DIFFERENCE}; create macro datediff{_DIFFERENCE}")


def measure_elapsed_time(database: duckdb.DuckDBPyConnection, tree: Any, views: Sequence[str]) -> bool:
    """Make the difference of two instants their elapsed time, and return whether the tree has changed.

    DuckDB counts days on the local calendar. Across the change to winter time, 96 hours become "3 days 23:00:00", whose
    `epoch` is 95 hours. The candidates are found by name, and the rewritten expression then tests their real types.
    """
    differences = [node for node in expressions(tree) if _function(node) == "-" and len([*_operands(node)]) == 2]
    if not differences or database.execute("select current_setting('TimeZone')").fetchall() == [("UTC",)]:
        return False
    relations = [database.sql(f"from {view}") for view in views]
    columns = (column for relation in relations for column in zip(relation.columns, relation.types, strict=True))
    instants = {"now", "current_timestamp", "to_timestamp", *_INSTANT_TYPES}
    instants.update(name.lower() for name, kind in columns if str(kind) == _INSTANT)
    aliased = [(node["alias"].lower(), _names_in(node)) for node in expressions(tree) if node["alias"]]
    while derived := {alias for alias, names in aliased if alias not in instants and names & instants}:
        instants |= derived
    chosen = list[Any]()
    for node in reversed(differences):  # operands first
        nested = sum(part is other for part in expressions(node) for other in chosen)
        if nested < NESTED_DIFFERENCES_MAX and _names_in(node) & instants and not _subtracts_interval(node):
            chosen.append(node)
    for node in chosen:
        replace(database, node, _ELAPSED, *_operands(node))
    return bool(chosen)


def _subtracts_interval(difference: Any) -> bool:
    """`interval 1 day` is parsed as `to_days(1)`."""
    _, subtrahend = _operands(difference)
    is_cast = subtrahend.get("type_expr", {}).get("type_name", "").lower() == "interval"
    return is_cast or bool(re.fullmatch(r"to_\w+s", _function(subtrahend)))


def _names_in(expression: Any) -> set[str]:
    """Of its columns, functions and types."""
    return {
        (node.get("column_names") or [_function(node) or node.get("type_name", "")])[-1].lower()
        for node in expressions(expression)
    }


def _bucket_overloads() -> Iterator[str]:
    """DuckDB's `time_bucket` ignores the session's zone. As in the windows of stages, whole days must follow it."""
    for origin in ("", "interval", "timestamptz", "timestamp", "date"):
        parameter = f", origin {origin}" if origin else ""
        argument = ", origin" if origin else ""
        unchanged = f"{_BUCKET}(width, moment{argument})"
        local_argument = ", origin::timestamp" if origin == "timestamptz" else argument
        local = f"{_BUCKET}(width, moment::timestamp{local_argument})::timestamptz"
        yield f"(width, moment timestamptz{parameter}) as if(width::interval >= interval 1 day, {local}, {unchanged})"
        yield f"(width, moment timestamp{parameter}) as {unchanged}"
        yield f"(width, moment date{parameter}) as {unchanged}"
    yield f"(width, moment, zone) as {_BUCKET}(width, moment, zone)"


def zone_warning(database: duckdb.DuckDBPyConnection, tree: Any, views: Sequence[str], zone: PlatformZone) -> str:
    """The warning for a query whose result would probably differ in version 2, or an empty string."""
    if not zone.is_ignored:
        return ""
    offsets = [datetime(datetime.now().year, month, 1, tzinfo=zone.rules).utcoffset() for month in (1, 7)]
    if not any(offsets):
        return ""
    has_whole_hours = not any(offset.seconds % 3600 for offset in offsets if offset)
    sources = [_without_rows(database, view) for view in views]
    with database.cursor() as session:  # in which an error cannot abort the query's transaction
        uses = _ZoneUses(session, tree, sources, has_whole_hours=has_whole_hours)
        if not any(map(uses.depends_on_zone, expressions(tree))):
            return ""
    advice = f"set `version: 2`, or write `time at time zone '{zone.name}'`"
    return f"the query's dates and times are in UTC, not in {zone.name}; {advice}"


def _without_rows(database: duckdb.DuckDBPyConnection, view: str) -> str:
    """A FROM clause with the columns of a view. Each use of the view itself would open all of its files."""
    relation = database.sql(f"from {view}")
    names = ['"' + name.replace('"', '""') + '"' for name in relation.columns]
    columns = [f"null::{kind} as {name}" for name, kind in zip(names, relation.types, strict=True)]
    return f" from (select {', '.join(columns)})"


class _ZoneUses:
    """Finds the expressions that convert between an instant and a local time in the session's zone."""

    def __init__(
        self, database: duckdb.DuckDBPyConnection, tree: Any, sources: Sequence[str], *, has_whole_hours: bool
    ) -> None:
        self._database = database
        self._sources = sources
        self._has_whole_hours = has_whole_hours
        self._names_a_zone = any(_function(node) == "timezone" for node in expressions(tree))

    def depends_on_zone(self, node: Any) -> bool:
        if _function(node) in _TODAY or _TODAY.intersection(map(str.lower, node.get("column_names", ()))):
            return True
        if node["class"] == "CAST":
            target = node.get("type_expr", {}).get("type_name", "").lower()
            if target in _INSTANT_TYPES:
                return self._is_local(node["child"])
            return target in _LOCAL_TYPES and self._is_instant(node["child"])
        if node["type"].startswith("COMPARE_"):
            operands = list(_operands(node))
            return any(map(self._is_local, operands)) and any(map(self._is_instant, operands))
        return self._uses_calendar(node) and any(map(self._is_instant, _operands(node)))

    def _uses_calendar(self, node: Any) -> bool:
        function, arguments = _function(node), list(_operands(node))
        if function == "time_bucket":
            has_zone = len(arguments) > 2 and _text(arguments[2])
            return not has_zone and not self._is_below_a_day(arguments[0])
        if function in _WITH_PART and arguments:
            part = _text(arguments[0]).lower()
            keeps_hours = part in ("hour", "hours") and "part" not in function and self._has_whole_hours
            return not (_SHORT_PART.fullmatch(part) or keeps_hours)
        return function in _CALENDAR_FUNCTIONS

    def _is_instant(self, node: Any) -> bool:
        """The type of a subquery's column is unknown. It counts unless the query converts times itself."""
        if node["class"] == "CONSTANT":
            return False
        kind = self._type_of(node)
        return kind == _INSTANT or (not kind and not self._names_a_zone)

    def _is_local(self, node: Any) -> bool:
        if node["class"] == "CONSTANT":
            return _WITHOUT_OFFSET.fullmatch(_text(node)) is not None
        return self._type_of(node).lower() in _LOCAL_TYPES

    def _type_of(self, node: Any) -> str:
        operand = unqualified(node)
        if any(part["class"] == "SUBQUERY" for part in expressions(operand)):
            return ""
        for source in self._sources or [""]:
            with suppress(duckdb.Error):
                return str(self._database.sql(select_of(self._database, operand) + source).types[0])
        return ""

    def _is_below_a_day(self, width: Any) -> bool:
        with suppress(duckdb.Error):
            query = f"select try(bound::interval < interval 1 day) from ({select_of(self._database, width)})"
            return bool(self._database.execute(query).fetchall()[0][0])
        return False


def _function(node: Any) -> str:
    return str(node.get("function_name", "")).lower()


def _text(node: Any) -> str:
    """The value of a string constant; otherwise empty."""
    literal = node.get("literal", {})
    return str(literal["text"]) if literal.get("kind") == "STRING" else ""


def _operands(node: Any) -> Iterator[Any]:
    yield from (node[side] for side in ("left", "right", "input", "lower", "upper") if node.get(side))
    yield from (next(expressions(argument)) for argument in node.get("arguments") or node.get("children", ()))
