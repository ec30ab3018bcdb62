"""Identifies a source database, and opens the slots of a target database."""

import os

from headworks.connectors.sqlite.runtime.database import SqliteDatabase
from headworks.stage.positions.table_slots import TableSlots
from headworks.stage.positions.writer import Location
from headworks.stage.route import Route


def locate_sqlite(route: Route) -> Location:
    """A file is identified by its resolved path."""
    return Location(os.path.realpath(route.source.place), "file")


def sqlite_slots(route: Route) -> TableSlots:
    """The slots of an SQLite target."""
    return TableSlots(SqliteDatabase(route.target.place), route)
