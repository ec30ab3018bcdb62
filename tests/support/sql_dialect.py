"""Runs a statement in this process, as `hw query` or a worker of the SQL endpoint does. Every table is one file."""

from collections.abc import Sequence
from functools import partial
from pathlib import Path

from headworks.historian.endpoint import dialect
from headworks.historian.endpoint.catalog import SystemCatalog
from headworks.historian.endpoint.pool import Job
from headworks.historian.endpoint.session import Session
from headworks.historian.endpoint.values import Constant
from headworks.historian.queries import engine
from headworks.historian.queries.scan import Scan
from headworks.historian.queries.tables import TableCatalog
from headworks.operations.platform_zone import PlatformZone

ZONE = "Europe/Berlin"
Row = tuple[str | None, ...]


def queried(table: Path, sql: str, session: engine.ClientSession | None = None) -> tuple[list[str], list[Row]]:
    """The names of the columns, and the rows."""

    class OneFile(TableCatalog):
        def files(self, schema: str, name: str) -> list[list[Path]]:
            return [[table]]

    names, rows = list[str](), list[Row]()

    def consume(result: engine.Result) -> None:
        names[:] = result.names
        rows[:] = result.rows

    catalog = OneFile(None, lambda *_: None, table.parent, Scan())  # type: ignore[arg-type]
    guard = None if session is None else lambda _: None
    catalog.sources_of = lambda *_: []  # type: ignore[method-assign]
    engine.run(sql, catalog, "256MB", consume, guard=guard, zone=PlatformZone(ZONE), session=session)
    return names, rows


def served(table: Path, sql: str, parameters: Sequence[Constant] = ()) -> tuple[list[str], list[Row]]:
    """Likewise, in the endpoint's dialect."""
    job = Job(sql, Session("ann", ZONE, {}).query_settings, [*parameters])
    catalog = SystemCatalog(lambda: [("", "readings")], lambda _: [("celsius", "BIGINT")])
    return queried(table, sql, engine.ClientSession(partial(dialect.rewrite, job, catalog, print), ZONE))
