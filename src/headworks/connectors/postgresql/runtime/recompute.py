"""PostgreSQL tables as targets of `hw stage recompute`."""

from headworks.connectors.postgresql.runtime.writer import PostgresqlWriter
from headworks.stage.recompute.table_range import FROM_SECONDS, TableRange
from headworks.stage.route import Route

_FROM_TIMESTAMP = 'cast(round(extract(epoch from "time") * 1000) as bigint)'
_MILLISECONDS = {
    "timestamp with time zone": _FROM_TIMESTAMP,
    "timestamp without time zone": _FROM_TIMESTAMP,
    "double precision": FROM_SECONDS,
    "numeric": FROM_SECONDS,
}


def create_range(route: Route) -> TableRange:
    """See `Connector.recompute`."""
    return TableRange(PostgresqlWriter(route.target.place), route, _MILLISECONDS)
