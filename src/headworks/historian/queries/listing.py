"""Lists the tables of a platform and their columns, for tools that browse them."""

import tempfile
import time
from pathlib import Path

from headworks.client import Client
from headworks.connector_api.topic_archives import topic_archives
from headworks.historian.queries import engine, platform_tables
from headworks.historian.queries.scan import Scan, TableName
from headworks.historian.queries.tables import HISTORY, REPORTS, TableCatalog
from headworks.model.stage.specs import is_topic, without_topic_options
from headworks.operations.applied_spec import applied_spec
from headworks.operations.platform_zone import PlatformZone
from headworks.roles import is_internal_topic

FUTURE_MS = 400 * 86_400_000  # a range that has no records, which is known without reading any


def table_names(client: Client) -> list[TableName]:
    """The tables that a viewer may read, except archives, which `history` includes.

    Topics have no schema. Only those are listed that are declared, or that a stage writes.
    """
    platform = applied_spec(client)
    targets = (target for unit in platform.units.values() if unit.stage for target in unit.stage.targets)
    topics = {*platform.topics, *map(without_topic_options, filter(is_topic, targets))}
    archived = filter(is_topic, topic_archives(platform.units.values()))
    return [
        *((HISTORY, topic) for topic in sorted(archived) if not is_internal_topic(topic)),
        *sorted((REPORTS, report.name) for report in platform.reports if not is_internal_topic(report.topic)),
        *((platform_tables.SCHEMA, name) for name in platform_tables.TABLES),
        *(("", topic) for topic in sorted(topics) if not is_internal_topic(topic)),
    ]


def table_columns(client: Client, table: TableName, zone: PlatformZone, scratch: Path) -> list[tuple[str, str]]:
    """The name and DuckDB type of each column, as a query with `has_stable_columns` sees them. Raises Error."""
    if table[0] == platform_tables.SCHEMA:
        return platform_tables.columns_of(table[1])
    described = list[tuple[str, str]]()

    def consume(result: engine.Result) -> None:
        described.extend((str(name), str(kind)) for name, kind in result.rows)

    name = ".".join(map(engine.quoted, filter(None, table)))
    start_ms = round(time.time() * 1000) + (-1 if table[0] == REPORTS else FUTURE_MS)
    with tempfile.TemporaryDirectory(dir=scratch) as directory:
        catalog = TableCatalog(lambda: client, lambda *_: None, Path(directory), Scan(range(start_ms, start_ms + 1)))
        catalog.has_stable_columns = True
        engine.run(f"select column_name, column_type from (describe {name})", catalog, "128MB", consume, zone=zone)
    return described
