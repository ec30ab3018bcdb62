"""Detects `ALTER TYPE`, which changes the values of rows without logging them or altering their table.

The definitions are kept in the stage's memory, so a change during a stop is detected too. An added enum value or
attribute is harmless, like a column without a default.
"""

import json

from headworks.connector_api.claims import digest
from headworks.connectors.postgresql.runtime.captured_tables import CapturedTables
from headworks.connectors.postgresql.runtime.reader import PostgresqlReader
from headworks.stage import memory
from headworks.stage.route import Route

FIRST_USER_OID = 16384
TYPES_MAX = 1000  # their marks must fit one request to the system process
# The labels or attributes, oldest first, of these types and of those that they are built from.
_MEMBERS = """
with recursive used (type_oid) as (
    select unnest(%s::oid[])
    union
    select unnest(array[typelem, typbasetype] || array(select atttypid from pg_attribute where attrelid = typrelid)
        || array(select rngsubtype from pg_range where type_oid in (rngtypid, rngmultitypid)))
    from used join pg_type on oid = type_oid
)
select oid::text, format_type(oid, null),
    array(select enumlabel::text from pg_enum where enumtypid = type_oid order by pg_enum.oid)
    || array(select attname::text from pg_attribute where attrelid = typrelid and attnum > 0 order by attnum)
from used join pg_type on oid = type_oid where typtype in ('e', 'c') order by type_oid limit %s
"""


class TypeWatch:
    """Watches the enums and composite types of one capture."""

    def __init__(self, database: PostgresqlReader, route: Route) -> None:
        self._database, self._route = database, route
        self._fact = f"types:{digest(route.target_group)}"
        self._remembered = ""

    def check(self, captured: CapturedTables, slot: str, *, is_new_snapshot: bool = False) -> None:
        """Report the types that were altered since the previous check of this slot."""
        used = {column.type_oid for table in captured.tables for column in table.columns}
        if max(used) < FIRST_USER_OID:
            return
        types = self._database.select(_MEMBERS, (sorted(used), TYPES_MAX))
        self._database.commit()
        before = {} if is_new_snapshot else self._marks(slot)
        for oid, name, members in types:
            count, checksum = before.get(oid, (0, ""))
            if count and digest(*members[:count]) != checksum:
                self._route.report(
                    f"the type {name} was altered, so {self._route.target.shown} may have outdated values; "
                    "copy them again with `hw stage replay`"
                )
        self._remembered = json.dumps({slot: {oid: (len(members), digest(*members)) for oid, _, members in types}})
        memory.remember(self._fact, self._remembered)

    def _marks(self, slot: str) -> dict[str, tuple[int, str]]:
        """The number of members and their checksum, by OID."""
        return dict(json.loads(self._remembered or memory.recall(self._fact) or "{}").get(slot, {}))
