"""The table function `resample`, which returns the table of an export.

DuckDB must know a function's columns before it runs a statement, and Python cannot define table functions. So each
call is evaluated beforehand, and replaced with a table. Its arguments and range can all be part of the statement, so
it needs nothing from the command line.
"""

import json
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import msgspec
import pyarrow as pa
import pyarrow.parquet as pq

from headworks.client import Client
from headworks.errors import Refused
from headworks.foundation.redact import MARK
from headworks.historian.exports.request import TIME, ExportRequest, Limits, checked
from headworks.historian.queries.scan import ALL_TIME, is_constant, nodes, select_of
from headworks.history.files import parquet_columns
from headworks.operations.applied_spec import applied_spec
lazy from headworks.historian.charts.histories import Histories
lazy from headworks.historian.exports.table import read_table
lazy from headworks.historian.reports.running import finished

FUNCTION = "resample"  # also the schema of the tables that replace its calls
CALLS_MAX = 8
TIME_MS_MAX = 10**13
LIMITS = Limits(5_000_000, 20_000_000)
PARAMETERS = ("topic", "signals", "every", "method", "since", "until", "zone")
FAILURE = f"cannot call {FUNCTION}"
USAGE = f"for example: {FUNCTION}('readings', ['tank-1.level'], every := '1m', method := 'mean', since := '1d')"
Arguments = dict[str, Any]


def replace_calls(database: duckdb.DuckDBPyConnection, tree: Any) -> dict[str, Arguments]:
    """Change a syntax tree, and return the arguments of each new table by its name."""
    calls = [node for node in nodes(tree) if node.get("type") == "TABLE_FUNCTION" and _is_ours(node["function"])]
    if len(calls) > CALLS_MAX:
        raise Refused(f"{FAILURE} more than {CALLS_MAX} times in a query", hint="list several signals in one call")
    replaced = dict[str, Arguments]()
    for number, call in enumerate(calls, 1):
        replaced[name := f"call_{number}"] = _arguments(database, call["function"])
        serialized = database.execute("select json_serialize_sql(?::varchar)", [f"from {FUNCTION}.{name}"])
        table = json.loads(serialized.fetchall()[0][0])["statements"][0]["node"]["from_table"]
        if call.get("with_ordinality") == "WITH_ORDINALITY":
            raise Refused(f"{FAILURE} with ordinality", hint="use row_number() over (order by time)")
        kept = {"alias": call["alias"] or FUNCTION, **{key: call[key] for key in ("sample", "column_name_alias")}}
        call.clear()
        call.update(table | kept)
    return replaced


def _is_ours(function: Any) -> bool:
    return bool(function.get("function_name", "").lower() == FUNCTION and not function["schema"])


def _arguments(database: duckdb.DuckDBPyConnection, function: Any) -> Arguments:
    """A null argument has its default."""
    arguments, positional = Arguments(), iter(PARAMETERS)
    for argument in function["arguments"]:
        name = argument["name"].lower() or next(positional, "another one")
        if name not in PARAMETERS or name in arguments:
            raise Refused(f"{FAILURE}: unexpected argument {name[:40]!r}", hint=f"use {', '.join(PARAMETERS)}")
        expression = argument["expression"]
        if name != "signals":
            arguments[name] = _value(database, name, expression)
        elif expression.get("function_name") == "list_value":  # whose elements may then differ in type
            arguments[name] = [_value(database, name, item["expression"]) for item in expression["arguments"]]
        elif expression["type"] == "ARRAY_CONSTRUCTOR":  # as Superset writes a list
            arguments[name] = [_value(database, name, item) for item in expression["children"]]
        else:
            arguments[name] = [_value(database, name, expression)]
    if not (arguments.get("topic") and arguments.get("signals")):
        raise Refused(f"{FAILURE}: it needs a topic and a list of signals", hint=USAGE)
    return {name: value for name, value in arguments.items() if value is not None}


def _value(database: duckdb.DuckDBPyConnection, name: str, expression: Any) -> Any:
    """Evaluate an argument to the form of an export's parameter: a string, a mapping for a struct, or None."""
    # A restricted query has not lost its access to files yet, but a constant cannot read them.
    if not is_constant(expression, ("struct_pack",)):
        raise Refused(f"{FAILURE}: `{name}` must be a constant, or a time such as now() - interval 1 day", hint=USAGE)
    subquery = f"({select_of(database, expression)})"
    type_name = database.sql(f"from {subquery}").types[0].id
    query = f"select to_json({_conversion(name, type_name)})::varchar from {subquery}"
    ((text,),) = database.execute(query).fetchall()
    return json.loads(text or "null")


def _conversion(name: str, type_name: str) -> str:
    """The SQL that converts an argument, which is in the column `bound`."""
    if type_name.startswith("timestamp"):
        return "(epoch_ms(bound::timestamptz) / 1000)::varchar"
    if type_name == "interval" and name == "every":
        calendar_periods = "when '1 month' then 'month' when '1 year' then 'year' when '7 days' then 'week'"
        return f"case bound::varchar {calendar_periods} else epoch(bound) || 's' end"
    if type_name == "struct":
        return "bound"
    return "bound::varchar"


def request_of(arguments: Arguments, period: range) -> ExportRequest:
    """`period` is the default of the range."""
    fields = {"from" if name == "since" else name: value for name, value in arguments.items() if name != "topic"}
    fields["signals"] = [_signal(arguments["topic"], item) for item in arguments["signals"]]
    for name, time_ms, unbounded in (("from", period.start, ALL_TIME.start), ("until", period.stop, ALL_TIME.stop)):
        if time_ms != unbounded:
            fields.setdefault(name, f"{min(max(0, time_ms), TIME_MS_MAX) / 1000:.3f}")
    if "from" not in fields:
        raise Refused(f"{FAILURE}: the range has no start", hint="add --from, `since := '1d'` or `where time >= …`")
    try:
        return msgspec.convert(fields, ExportRequest)
    except msgspec.ValidationError as error:
        raise Refused(f"{FAILURE}: {error}", hint=USAGE) from error


def _signal(topic: str, item: Any) -> Any:
    if isinstance(item, dict):
        return {"topic": topic} | item
    key, dot, field = str(item).rpartition(".")
    if not dot:
        raise Refused(f"{FAILURE}: the signal {field[:40]!r} is not KEY.FIELD", hint=USAGE)
    return {"topic": topic, "key": key, "field": field}


def check_not_redacted(request: ExportRequest) -> None:
    """A restricted query may have copied a redacted name from another result. No reading is stored under it."""
    for signal in request.signals:
        if MARK in (name := f"{signal.key}.{signal.field}"):
            hint = "run `hw query` as an administrator, or change the secret so that no key or field contains it"
            raise Refused(f"{FAILURE}: a part of the signal's name {name[:80]!r} is redacted", hint=hint)


def write_table(client: Client, request: ExportRequest, path: Path, progress: Callable[[str], object]) -> list[str]:
    """Write a Parquet file, and return the warnings. Other queries start faster without these modules."""
    # A condition on `time` also sets the range. It selects rows, and must not change their values.
    export = checked(request, applied_spec(client), LIMITS, time.time(), whole_intervals=True)
    table = finished(read_table(export, Histories(client).open), progress)
    types = [pa.float64() if column.texts is None else pa.string() for column in table.columns]
    schema = pa.schema([(TIME, parquet_columns.TIME), *zip(export.value_headings, types, strict=True)])
    with pq.ParquetWriter(path, schema) as writer:
        for times_ms, columns in table.parts():
            writer.write_table(pa.table([list(times_ms), *columns], schema=schema))
    return table.warnings
