"""Identifies a source database, and opens the slots of a target database. The driver is imported on first use."""

import re
from contextlib import closing

from headworks.model.stage.home import plain_location
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.positions.writer import Location
from headworks.stage.route import Route
lazy from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase

_LOCAL_HOST = re.compile(r"(localhost|127[.\d]+|\[::1\]|%2f[^/]*|\.)?(:\d+)?(/.*)?", re.IGNORECASE)
_REMOTE_OPTION = re.compile(r"[?&]host(addr)?=(?!/|%2f|localhost|127\.|::1)", re.IGNORECASE)
_MAY_IDENTIFY = "select 1 from pg_proc where proname = 'pg_control_system' and has_function_privilege(oid, 'execute')"


def locate_postgresql(route: Route) -> Location:
    """A database is identified by its name and the system identifier, which physical replicas share."""
    url = route.source.place
    identity = plain_location(route.source)
    is_local = _LOCAL_HOST.fullmatch(identity) and not _REMOTE_OPTION.search(url)
    with closing(PostgresqlDatabase(url)) as database:
        database.connect()
        if database.select(_MAY_IDENTIFY):
            ((system, name),) = database.select("select system_identifier, current_database() from pg_control_system()")
            identity = f"{system} {name}"
    return Location(identity, "loopback" if is_local else "network")


def postgresql_slots(route: Route) -> TableSlots:
    """The slots of a PostgreSQL target."""
    return TableSlots(PostgresqlDatabase(route.target.place), route)
