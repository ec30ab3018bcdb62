"""Runs one SELECT statement in DuckDB, with a view for each table that it uses. No extension is ever downloaded."""

import json
import re
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from copy import deepcopy
from functools import partial
from itertools import chain
from typing import Any, NamedTuple

import duckdb
import pyarrow as pa

from headworks.errors import Error, Refused
from headworks.foundation.sizes import size
from headworks.historian.queries.limits import QueryLimits, deadline
from headworks.historian.queries.literals import keep_numbers_exact
from headworks.historian.queries.macros import expand_macros, restore_names
from headworks.historian.queries.narrowing import narrowed
from headworks.historian.queries.redaction import redact_files
from headworks.historian.queries.resampled import FUNCTION, replace_calls, request_of
from headworks.historian.queries.scan import (
    ALL_TIME,
    TableName,
    expressions,
    may_read_files,
    select_of,
    statement_of,
    table_name,
    unqualified,
    used_names,
)
from headworks.historian.queries.tables import Files, TableCatalog, stored_columns
from headworks.historian.queries.time_zone import measure_elapsed_time, set_zone
from headworks.history.files.parquet_columns import exact_type
from headworks.model.signals.device_values import example
from headworks.operations.platform_zone import PlatformZone

FETCH_ROWS = 2048
TIME_MS_MAX = 9 * 10**15  # DuckDB counts microseconds in 64 bits
NESTED = ("list", "array", "struct", "map")
_ORDERING = dict.fromkeys(("min", "max", "median"), 0) | dict.fromkeys(("arg_min", "arg_max", "min_by", "max_by"), 1)
CLIENT_SCHEMA = "client"  # has the tables that a `ClientSession` creates
Guard = Callable[[str], None]
_UTC = PlatformZone()
_SETTINGS = ("autoinstall_known_extensions", "autoload_known_extensions")


class Result(NamedTuple):
    """Values are in DuckDB's text form, which is exact for every type; nested values are JSON."""

    names: list[str]
    types: list[str]
    rows: Iterator[tuple[str | None, ...]]
    warnings: list[str]


class ClientSession(NamedTuple):
    """The session options of the SQL endpoint. `rewrite` changes the syntax tree before anything else reads it."""

    rewrite: Callable[[duckdb.DuckDBPyConnection, Any], None]
    zone_name: str
    only_describes: bool = False  # the result then has no rows


def run(
    sql: str,
    catalog: TableCatalog,
    memory: str,
    consume: Callable[[Result], None],
    *,
    guard: Guard | None = None,
    zone: PlatformZone = _UTC,
    limits: QueryLimits | None = None,
    on_last_row: Callable[[], None] = lambda: None,
    session: ClientSession | None = None,
) -> None:
    """Pass the result to `consume`, which must read all rows before it prints any, because reading can still fail.

    After the last row, the archives are unlocked and the deadline ends, so `consume` can wait for a slow client.
    With a `guard`, which must accept the topic or stage of each table, the statement can open no other files.
    """
    if session is not None:
        zone = PlatformZone(session.zone_name)
    with ExitStack() as running:
        running.callback(on_last_row)
        running.callback(catalog.close)
        if limits:
            running.enter_context(deadline(limits, catalog.scratch))

        def attempt(*, may_narrow: bool) -> None:
            with _session(catalog, memory, zone, limits) as database:
                result = _result(database, sql, catalog, zone, may_narrow=may_narrow, guard=guard, session=session)
                rows = _bounded(result.rows, limits.disk_bytes_in(catalog.scratch)) if limits else result.rows
                consume(result._replace(rows=chain(rows, _calling(running.close))))

        warnings = list(catalog.warnings)
        try:
            attempt(may_narrow=True)
        except Refused as error:
            if not _may_be_due_to_narrowing(error, catalog):
                raise
            catalog.may_omit_columns = False
            catalog.omitted.clear()
            catalog.narrowed, catalog.warnings = {}, warnings
            attempt(may_narrow=False)


def _may_be_due_to_narrowing(error: Refused, catalog: TableCatalog) -> bool:
    """A narrowed scan can lack a column, or infer another type for it. If the statement fails, it gets a full scan.

    Likewise, the error for an unknown name must suggest the columns that were omitted.
    """
    cause = error.__cause__
    if not isinstance(cause, duckdb.Error) or isinstance(cause, duckdb.InterruptException):
        return False
    if catalog.omitted and isinstance(cause, (duckdb.BinderException, duckdb.CatalogException)):
        return True
    return catalog.has_skipped_keys or any(scan._replace(keys=()) != catalog.scan for scan in catalog.narrowed.values())


def _calling(function: Callable[[], None]) -> Iterator[Any]:
    """No items."""
    function()
    yield from ()


def _bounded(rows: Iterator[tuple[str | None, ...]], size_max: int) -> Iterator[tuple[str | None, ...]]:
    characters = 0
    for row in rows:
        characters += len(row) + sum(map(len, filter(None, row)))
        if characters > size_max:
            raise Error(f"cannot run the query: its result exceeds {size(size_max)}", hint="narrow the time range")
        yield row


def memory_bytes(memory: str) -> int:
    """Parse a memory limit as DuckDB does."""
    if not (match := re.fullmatch(r"([1-9]\d{0,5}(?:\.\d+)?) ?([MG])(i?B)?", memory, re.ASCII | re.IGNORECASE)):
        raise Refused(f"cannot parse --memory {memory[:40]!r}", hint="use a size such as 512MB or 2GB")
    base = 1024 if (match[3] or "").lower() == "ib" else 1000
    return int(float(match[1]) * base ** (2 if match[2] in "Mm" else 3))


@contextmanager
def _session(
    catalog: TableCatalog, memory: str, zone: PlatformZone, limits: QueryLimits | None
) -> Iterator[duckdb.DuckDBPyConnection]:
    """A new database, in a transaction. Translates the errors of the block."""
    memory_bytes(memory)
    config: dict[str, Any] = {"memory_limit": memory, "temp_directory": str(catalog.scratch / "spill")}
    if limits:
        config |= {"threads": 1, "max_temp_directory_size": f"{limits.disk_bytes_in(catalog.scratch)}B"}
    try:
        with closing(catalog), _connect(config | dict.fromkeys(_SETTINGS, False)) as database:
            database.execute("set enable_progress_bar = 0; set python_enable_replacements = 0")
            # Some probes, such as those of narrowing, may fail to bind. That must not abort the transaction.
            database.execute("set default_transaction_invalidation_policy = 'SYNTACTIC_ERRORS_DO_NOT_INVALIDATE'")
            set_zone(database, zone)
            database.begin()
            yield database
    except (duckdb.Error, RecursionError, MemoryError) as error:
        if isinstance(error, MemoryError) or "Out of Memory" in str(error):
            hint = "narrow the time range" if limits else "raise --memory, or narrow the time range with --from"
            message = f"cannot run the query: it needs more than {memory} of memory"
            raise Error(message, hint=hint, code="out_of_memory") from error
        cause, _, detail = str(error).partition("\n")
        hints = catalog.hints[:1] if isinstance(error, duckdb.BinderException) else []
        raise Refused(f"cannot run the query: {cause}", hint="\n".join([*hints, _without_wrapper(detail)])) from error


def _without_wrapper(detail: str) -> str:
    """An error during execution quotes the statement that converts the result, which the user has not written."""
    return re.sub(r"LINE 1: .*from query\(\?\).*\n *\^*", "", detail).strip()


def _result(
    database: duckdb.DuckDBPyConnection,
    sql: str,
    catalog: TableCatalog,
    zone: PlatformZone,
    *,
    may_narrow: bool,
    guard: Guard | None,
    session: ClientSession | None,
) -> Result:
    if re.search("[\ud800-\udfff]", sql):
        raise Refused("cannot run the query: it is not valid UTF-8", hint="check the encoding of your terminal")
    tree = _parse(database, sql)
    original = deepcopy(tree)
    if session is not None:
        session.rewrite(database, tree)
    expand_macros(database, tree)
    calls = replace_calls(database, tree)
    scans = narrowed(database, tree, catalog.scan)
    keep_numbers_exact(database, tree)  # after narrowing, which needs keys such as '1.5' as they are
    if tree != original:
        restore_names(database, tree, original)
        sql = statement_of(database, tree)
        tree = _parse(database, sql)
    for name, arguments in calls.items():
        catalog.resampled[name] = request_of(arguments, scans.pop((FUNCTION, name), catalog.scan).period)
    catalog.narrowed = scans if may_narrow else {}
    names = map(table_name, table_references(tree))
    tables = dict.fromkeys(name for name in names if session is None or name[0] != CLIENT_SCHEMA)
    catalog.used = used_names(tree)
    if guard is not None:
        for source in (source for table in tables for source in catalog.sources_of(*table)):
            guard(source)
    files = {table: catalog.files(*table) for table in tables}
    if not (session and session.only_describes):
        _redact(database, catalog, tree, files)
    views = [_create_view(database, catalog, *table, writers) for table, writers in files.items()]
    if guard is not None:
        paths = [quoted(str(path), "'") for writers in files.values() for path in chain(*writers)]
        database.execute(f"set allowed_paths = [{', '.join(paths)}]")
        database.execute("set enable_external_access = false; set lock_configuration = true")
    relation = database.sql(sql)
    types: list[str] = [column.id for column in relation.types]
    if session is not None and session.only_describes:
        return Result(relation.columns, types, iter(()), catalog.warnings)
    _warn_of_string_order(database, catalog, tree, views)
    if measure_elapsed_time(database, tree, views):
        sql = statement_of(database, tree)
    casts = [f"{'to_json' * (kind in NESTED)}(#{index})::varchar" for index, kind in enumerate(types, 1)]
    texts = database.execute(f"select {', '.join(casts)} from query(?)", [sql])
    rows = chain.from_iterable(iter(lambda: texts.fetchmany(FETCH_ROWS), []))
    return Result(relation.columns, types, rows, catalog.warnings)


@contextmanager
def _connect(config: dict[str, Any]) -> Iterator[duckdb.DuckDBPyConnection]:
    """A signal must also interrupt the query. Otherwise DuckDB waits for its other threads to finish it."""
    is_main = threading.current_thread() is threading.main_thread()
    handlers = {number: signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM) if is_main}
    with duckdb.connect(config=config) as database, ExitStack() as restoring:
        for number, handler in handlers.items():
            if callable(handler):
                restoring.callback(signal.signal, number, handler)
                signal.signal(number, partial(_interrupt, database, handler))
        yield database


def _interrupt(database: duckdb.DuckDBPyConnection, handler: Callable[..., object], *arguments: object) -> None:
    database.interrupt()
    handler(*arguments)


def _parse(database: duckdb.DuckDBPyConnection, sql: str) -> Any:
    statements = database.extract_statements(sql)
    tree = json.loads(database.execute("select json_serialize_sql(?::varchar)", [sql]).fetchall()[0][0])
    if len(statements) != 1 or tree["error"]:
        hint = 'for example: hw query "select * from TOPIC limit 10"; PIVOT needs an IN list'
        raise Refused("cannot run the query: it is not a single SELECT statement", hint=hint)
    return tree


def table_references(node: Any, ctes: frozenset[str] = frozenset()) -> Iterator[Any]:
    """The references to tables in a syntax tree, except those to the common table expressions in scope."""
    if isinstance(node, list):
        for child in node:
            yield from table_references(child, ctes)
    elif isinstance(node, dict):
        for entry in node.get("cte_map", {}).get("map", ()):
            yield from table_references(entry["value"], ctes)
            ctes |= {entry["key"].lower()}
        if "cte_name" in node:  # recursive
            ctes |= {node["cte_name"].lower()}
        if node.get("type") == "BASE_TABLE" and (node["schema_name"] or node["table_name"].lower() not in ctes):
            yield node
        yield from table_references([child for key, child in node.items() if key != "cte_map"], ctes)


def _redact(
    database: duckdb.DuckDBPyConnection, catalog: TableCatalog, tree: Any, files: dict[TableName, Files]
) -> None:
    if catalog.redactor is None:
        return
    reads_all = may_read_files(tree)
    for table, writers in files.items():
        where = "" if reads_all else _filter_of(catalog, table)
        for paths in writers:
            redact_files(database, paths, catalog.redactor, None if reads_all else catalog.used, where)


def _filter_of(catalog: TableCatalog, table: TableName) -> str:
    return "" if table in catalog.unfiltered else _where(catalog.scan_of(*table).period)


def _create_view(
    database: duckdb.DuckDBPyConnection, catalog: TableCatalog, schema: str, name: str, writers: Files
) -> str:
    """Return the view's name. Where the types of writers disagree, DuckDB's common type could round a value."""
    relations = [
        database.read_parquet([*map(str, paths)], union_by_name=True, hive_partitioning=False) for paths in writers
    ]
    types = [
        {column.lower(): str(kind) for column, kind in zip(part.columns, part.types, strict=True)} for part in relations
    ]
    casts = dict[str, str]()
    for column, fields in sorted(stored_columns([*chain(*writers)]).items()):
        stored = {str(field.type) for field in fields}
        if len(stored) > 1 and ("string" in stored or len({own[column] for own in types if column in own}) > 1):
            if (exact := exact_type(fields)) is None:
                catalog.warn_mixed(name, column)
            casts[column] = "::varchar" if exact is None else f"::{_sql_type(exact)}"
    selects = []
    where = _filter_of(catalog, (schema, name))
    for paths, relation in zip(writers, relations, strict=True):
        columns = ", ".join(
            f"{quoted(column)}{casts.get(column.lower(), '')} as {quoted(column)}"
            for column in relation.columns
            if column.casefold() not in catalog.omitted
        )
        files = ", ".join(quoted(str(path), "'") for path in paths)
        selects.append(f"select {columns} from read_parquet([{files}], union_by_name=1, hive_partitioning=0) {where}")
    if schema:
        database.execute(f"create schema if not exists {quoted(schema)}")
    view = f"{quoted(schema or 'main')}.{quoted(name)}"
    database.execute(f"create view {view} as {' union all by name '.join(selects)}")
    return view


def _sql_type(number: pa.DataType) -> str:
    if pa.types.is_list(number):
        return f"{_sql_type(number.value_type)}[]"
    return f"decimal({number.precision}, {number.scale})" if pa.types.is_decimal(number) else str(number)


def _where(period: range) -> str:
    """DuckDB skips row groups only if the column itself is compared with a constant."""
    bounds = [
        f"time {operator} make_timestamptz({max(-TIME_MS_MAX, min(time_ms, TIME_MS_MAX)) * 1000})"
        for operator, time_ms in ((">=", period.start), ("<", period.stop))
        if time_ms not in (ALL_TIME.start, ALL_TIME.stop)
    ]
    return f"where {' and '.join(bounds)}" if bounds else ""


def _warn_of_string_order(
    database: duckdb.DuckDBPyConnection, catalog: TableCatalog, tree: Any, views: list[str]
) -> None:
    """Strings with numbers, as `->>` returns them, are ordered by their first digit. Other aggregates reject them."""
    for node in expressions(tree):
        function, arguments = node.get("function_name"), node.get("arguments") or node.get("children", ())
        if function not in _ORDERING or len(arguments) <= _ORDERING[function]:
            continue
        operand = unqualified(next(expressions(arguments[_ORDERING[function]])))
        is_reported = catalog.mixed.intersection(map(str.lower, operand.get("column_names", ())))
        for view in () if is_reported else views:
            if text := _number_in_string(database, operand, view):
                catalog.warn(f"{function} compares strings such as {example(text)} as text; use try_cast(… as double)")


def _number_in_string(database: duckdb.DuckDBPyConnection, expression: Any, view: str) -> str:
    with suppress(duckdb.BinderException, duckdb.CatalogException):  # it belongs to another table or to a subquery
        values = f"({select_of(database, expression)} from {view})"
        if str(database.sql(f"from {values}").types[0]) in ("VARCHAR", "JSON"):
            rows = database.execute(f"from {values} where try_cast(bound::varchar as double) is not null limit 1")
            return next((text for (text,) in rows.fetchall()), "")
    return ""


def quoted(text: str, quote: str = '"') -> str:
    """Quote an identifier, or with an apostrophe a string."""
    return quote + text.replace(quote, quote * 2) + quote
