"""Runs a report's `sql` on its cells and its lists. The statement cannot open a file."""

from collections import Counter
from collections.abc import Iterator, Sequence

import duckdb
import pyarrow as pa

from headworks.connector_api.lists.device_lists import unpack
from headworks.errors import Refused
from headworks.history.database import RowDatabase, identifier
from headworks.history.reports.ledger import VALUES_MAX
from headworks.history.reports.table import Column, ColumnType, Table
from headworks.model.history.reports import LookupSpec, ReportSpec


def transformed(cells: Table, report: ReportSpec, database: RowDatabase) -> Table:
    """Run a report's `sql`. A column that keeps its name and type keeps its unit."""
    try:
        statements = duckdb.extract_statements(report.sql)
        if [statement.type for statement in statements] != [duckdb.StatementType.SELECT]:
            raise Refused("its `sql` is not a single SELECT statement")
        arrow = cells.to_arrow()
        database.fill("cells", arrow.schema, [arrow])
        for lookup in report.lookups:
            listed = _listed(lookup)
            database.fill(identifier(lookup.name), listed.schema, [listed])
        source = f"({statements[0].query.strip().removesuffix(';')}\n)"
        described = database.described(source)
        columns = [_column(name, kind, cells, [name for name, _ in described]) for name, kind in described]
        casts = {"time": "epoch_ms(#{}::timestamptz)", "text": "#{}::varchar"}
        selects = [casts.get(column.type, "#{}::double").format(number) for number, column in enumerate(columns, 1)]
        rows = database.rows(f"select {', '.join(selects)} from {source} limit {VALUES_MAX + 1}")
    except duckdb.Error as error:
        cause, _, detail = str(error).partition("\n")
        raise Refused(f"its `sql` failed: {cause}", hint=detail.partition("LINE ")[0].strip()) from error
    if len(rows) > VALUES_MAX:
        raise Refused(f"its `sql` returns more than {VALUES_MAX:,} rows")
    measures = {column.name for column in cells.columns if column.type == "number"}
    derived = [column.name for column in columns if column.type == "number" and column.name not in measures]
    return Table(columns, rows, {notes: [*names, *derived] for notes, names in cells.guesses.items()})


def repetitions(report: ReportSpec, cells: Table, result: Table) -> Iterator[str]:
    """A warning if a join has repeated rows. They are recognized by the columns that the statement has kept."""
    kept = [column for column in cells.columns if result.position(column.name) is not None]
    if not report.lookups or not any(column.type in ("time", "number") for column in kept):
        return

    def counts(table: Table) -> Counter[tuple[object, ...]]:
        positions = [table.position(column.name) or 0 for column in kept]
        return Counter(tuple(row[index] for index in positions) for row in table.rows)

    before = counts(cells)
    if repeated := sum(count > before[values] > 0 for values, count in counts(result).items()):
        names = " or ".join(lookup.name for lookup in report.lookups)
        yield f"`sql` repeats {repeated:,} of the rows of `cells`; check the lookup {names} for duplicates"


def _listed(lookup: LookupSpec) -> pa.Table:
    rows = unpack(lookup.rows)
    columns = {name: pa.array([row[name] for row in rows]) for name in rows[0]}
    for name in lookup.dates:
        columns[name] = columns[name].cast(pa.date32())
    for name in lookup.times:
        columns[name] = columns[name].cast(pa.timestamp("us", "UTC"))
    return pa.table(columns)


def _column(name: str, sql_type: str, cells: Table, names: Sequence[str]) -> Column:
    """A derived number is rated by the lowest coverage of its row, and is a guess if any measure is."""
    kind: ColumnType = "text"
    if sql_type == "date" or sql_type.startswith("timestamp"):
        kind = "time"
    elif sql_type in ("float", "double", "decimal") or sql_type.endswith(("int", "integer")):
        kind = "number"
    column = next((column for column in cells.columns if column.name == name), Column(name, kind))
    if column.type != kind and (column.type, kind) != ("coverage", "number"):
        column = Column(name, kind)
    if column.type == "number" and column.coverage not in names:
        column = column._replace(coverage="coverage" if "coverage" in names else "")
    return column
