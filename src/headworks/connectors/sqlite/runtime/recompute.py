"""SQLite tables as targets of `hw stage recompute`."""

from headworks.connectors.sqlite.runtime.writer import SqliteWriter
from headworks.stage.recompute.table_range import FROM_SECONDS, TableRange
from headworks.stage.route import Route

_MILLISECONDS = dict.fromkeys(
    ("", "real", "double", "float", "numeric", "integer", "timestamp", "datetime"), FROM_SECONDS
)


def create_range(route: Route) -> TableRange:
    """See `Connector.recompute`."""
    return TableRange(SqliteWriter(route.target.place), route, _MILLISECONDS)
