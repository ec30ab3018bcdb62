"""Runs a query in the platform's time zone."""

import re
from collections.abc import Iterator, Sequence
from typing import Any

import duckdb

from headworks.errors import Refused
from headworks.historian.queries.macros import replace
from headworks.historian.queries.scan import expressions
from headworks.operations.platform_zone import PlatformZone

_INSTANT = "TIMESTAMP WITH TIME ZONE"
_INSTANT_TYPES = {"timestamptz", _INSTANT.lower()}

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
    name = zone.name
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


def _function(node: Any) -> str:
    return str(node.get("function_name", "")).lower()


def _operands(node: Any) -> Iterator[Any]:
    yield from (node[side] for side in ("left", "right", "input", "lower", "upper") if node.get(side))
    yield from (next(expressions(argument)) for argument in node.get("arguments") or node.get("children", ()))
