"""The server objects of change capture: the table, its publication, and replication slots.

A published table without a usable replica identity rejects the application's own updates. The identity is therefore set
to FULL in the transaction that publishes the table. FULL needs no index, and also logs unchanged TOAST values.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from headworks.errors import Conflict, Denied, Error, Unavailable
from headworks.model.field_types import TEXT, FieldType
from headworks.stage.databases.database import quoted
from headworks.stage.databases.postgresql import qualified
from headworks.stage.databases.postgresql_reader import PostgresqlReader
from headworks.stage.positions.claims import digest

SLOT_PREFIX = "headworks_capture_"
SPARE_SLOTS = 2  # remain free for backups and standbys
VERSION_MIN, GENERATED_VERSION = 14, 18  # the latter can publish generated columns
FAILOVER_VERSION = 17  # standbys can synchronize logical slots
_UPGRADE = "for a provisioned service from an earlier version, run `hw service upgrade`"
_SERVER = """
select current_setting('server_version_num')::int / 10000, current_setting('wal_level'),
    current_setting('max_slot_wal_keep_size'), pg_is_in_recovery(), current_setting('synchronous_standby_names') <> ''
"""
_TABLE = """
select oid, format('%%s.%%I', relnamespace::regnamespace, relname), relfilenode, relreplident = 'f', case
    when relkind <> 'r' or exists (select from pg_inherits where inhparent = source.oid)
        then 'it is a view, a foreign table, or has partitions or child tables'
    when relpersistence <> 'p' then 'it is unlogged'
    when not exists (select from pg_constraint where conrelid = source.oid and contype = 'p' and not condeferrable)
        then 'it has no primary key, or a deferrable one'
    when exists (select from pg_attribute where attrelid = source.oid and attgenerated = 'v')
        then 'it has a virtual generated column'
    when relreplident <> 'f' and exists (
        select from pg_publication_tables join pg_publication publication using (pubname)
        left join pg_publication_rel member on prpubid = publication.oid and prrelid = source.oid
        where tablename = relname and quote_ident(schemaname) = relnamespace::regnamespace::text
        and (to_jsonb(member) ->> 'prattrs' is not null or to_jsonb(publication) ->> 'pubgencols' = 'n'
            and exists (select from pg_attribute where attrelid = source.oid and attgenerated <> '')))
        then 'another publication omits columns, which rules out REPLICA IDENTITY FULL' end
from pg_class source where oid = to_regclass(%s)
"""
_COLUMNS = """
select attname, attgenerated <> '', attnum, atttypid, format_type(atttypid, atttypmod), atthasmissing, xmin::text
from pg_attribute where attrelid = %s and attnum > 0 and not attisdropped order by attnum
"""
_PUBLICATION = """
select concat_ws(' ', publication.xmin, member.oid), prrelid = %s and pubinsert and pubupdate and pubdelete
    and pubtruncate and to_jsonb(member) ->> 'prattrs' is null and to_jsonb(member) ->> 'prqual' is null
from pg_publication publication join pg_publication_rel member on prpubid = publication.oid where pubname = %s
"""
_SLOT = """
select (confirmed_flush_lsn - '0/0')::bigint, (pg_current_wal_flush_lsn() - '0/0')::bigint,
    (pg_current_wal_flush_lsn() - restart_lsn)::bigint, pg_size_bytes(current_setting('max_slot_wal_keep_size')),
    to_jsonb(slot) @> '{"failover": true}'
from pg_replication_slots slot where slot_name = %s and database = current_database() and wal_status <> 'lost'
and confirmed_flush_lsn is not null
"""
_RELEASE = "select pg_terminate_backend(active_pid, 5000) from pg_replication_slots where slot_name = %s and active"
_OBSOLETE = """
select slot_name from pg_replication_slots
where not active and starts_with(slot_name, %s) and (slot_name = any(%s) or wal_status = 'lost')
"""
_FREE_SLOTS = "select current_setting('max_replication_slots')::int - count(*) from pg_replication_slots"


class Column(NamedTuple):
    """A captured column."""

    name: str
    type: FieldType
    number: int
    type_oid: int
    sql_type: str
    is_backfilled: bool  # it was added with a default, which existing rows got without a change in the WAL
    version: str


class Fingerprint(NamedTuple):
    """Stored in the position, to detect DDL that alters rows without logging them."""

    last_column: int = 0
    definition: str = ""
    column_versions: str = ""
    file: int = 0


class CapturedTable(NamedTuple):
    """The current definition of the table."""

    oid: int
    sql_name: str
    file: int
    columns: tuple[Column, ...]
    key: tuple[str, ...]
    omitted: tuple[str, ...]  # generated columns that the server cannot publish
    publication_version: str  # empty unless all changes are published with complete rows

    @property
    def publication(self) -> str:
        """The name of its publication, which all stages share."""
        return _publication_name(self.sql_name)

    @property
    def query(self) -> str:
        """Selects all rows."""
        return f"select {', '.join(quoted(column.name) for column in self.columns)} from {self.sql_name}"

    def fingerprint(self) -> Fingerprint:
        """See `continues`."""
        last, versions = self.columns[-1].number, digest(*(column.version for column in self.columns))
        return Fingerprint(last, self._definition(last), versions, self.file)

    def continues(self, before: Fingerprint) -> bool:
        """Whether the WAL has all changes since then. TRUNCATE and VACUUM replace the file but alter no column."""
        is_rewritten = self.file != before.file and self.fingerprint().column_versions != before.column_versions
        is_backfilled = any(column.is_backfilled for column in self.columns if column.number > before.last_column)
        return self._definition(before.last_column) == before.definition and not (is_rewritten or is_backfilled)

    def _definition(self, last: int) -> str:
        columns = [f"{item.number} {item.type_oid} {item.name}" for item in self.columns if item.number <= last]
        return digest(self.publication_version, *self.key, *columns, *self.omitted)


class SlotState(NamedTuple):
    """A usable replication slot."""

    confirmed_lsn: int
    server_lsn: int
    retained_bytes: int
    retained_bytes_max: int
    is_failover: bool


class CaptureCatalog:
    """Each method commits, because the creation of a slot waits for open transactions."""

    def __init__(self, database: PostgresqlReader, name: str) -> None:
        self._database, self._name, self._version = database, name, 0
        self._has_synchronous_standby = False

    @property
    def has_failover_slots(self) -> bool:
        """Whether the server supports them, as of `check_server`."""
        return self._version >= FAILOVER_VERSION

    @property
    def expects_failover(self) -> bool:
        """Whether a synchronous standby may take over the slot, as of `check_server`."""
        return self.has_failover_slots and self._has_synchronous_standby

    def await_standbys(self) -> None:
        """Wait until the synchronous standbys have all WAL so far, by committing a record behind it.

        `synchronized_standby_slots` would do that in the server, but it names fixed standbys and needs all of them.
        """
        self._database.execute("set local synchronous_commit = on")
        self._database.select("select pg_logical_emit_message(true, 'headworks', '')")
        self._database.commit()

    def _error(self, cause: str, hint: str = "") -> Conflict:
        return Conflict(f"cannot capture {self._name}: {cause}", hint=hint)

    def check_server(self) -> None:
        """Raise Conflict unless the server can decode its WAL, and limits how much of it a slot retains."""
        ((self._version, level, keep_size, is_standby, self._has_synchronous_standby),) = self._database.select(_SERVER)
        self._database.commit()
        if self._version < VERSION_MIN or is_standby:
            raise self._error(f"the server must be a primary with PostgreSQL {VERSION_MIN} or later")
        if level != "logical":
            raise self._error(f"wal_level is {level}", f"set it to `logical` and restart the server; {_UPGRADE}")
        if keep_size == "-1":
            hint = "run `alter system set max_slot_wal_keep_size = '10GB'` and `select pg_reload_conf()`"
            raise self._error("max_slot_wal_keep_size is unlimited, so a stopped stage could fill the disk", hint)

    def describe(self) -> CapturedTable:
        """Raises Conflict for an unsuitable table, and unpublishes it so that it keeps accepting updates."""
        table = self._describe()
        self._database.commit()
        return table

    def _describe(self) -> CapturedTable:
        database = self._database
        if not (matches := database.select(_TABLE, (qualified(self._name),))):
            raise self._error("there is no such table", "table names are case-sensitive")
        oid, sql_name, file, is_full, problem = matches[0]
        if problem:
            with suppress(Error):
                database.execute(f"drop publication if exists {_publication_name(sql_name)}")
                database.commit()
            raise self._error(problem, "change the table, or poll it with `by`")
        attributes, definition = database.select(_COLUMNS, (oid,)), database.describe(self._name)
        if database.select(_COLUMNS, (oid,)) != attributes or database.select(_TABLE, (sql_name,)) != matches:
            return self._describe()  # DDL committed between the queries
        types, key = dict(definition.columns), tuple(column.name for column in definition.primary_key)
        omitted = tuple(name for name, generated, *_ in attributes if generated and self._version < GENERATED_VERSION)
        if set(key) & set(omitted):
            raise self._error(f"a generated primary key requires PostgreSQL {GENERATED_VERSION}")
        columns = tuple(
            Column(name, types[name] or TEXT, *rest) for name, _, *rest in attributes if name not in omitted
        )
        members = database.select(_PUBLICATION, (oid, _publication_name(sql_name)))
        version = members[0][0] if is_full and len(members) == 1 and members[0][1] else ""
        return CapturedTable(oid, sql_name, file, columns, key, omitted, version)

    def publish(self) -> CapturedTable:
        """Publish the table unless it is published. The short timeout keeps queries from queuing behind the lock."""
        self._database.lock(SLOT_PREFIX, [0])
        if not (table := self._describe()).publication_version:
            options = " with (publish_generated_columns = stored)" * (self._version >= GENERATED_VERSION)
            statements = (
                f"alter table {table.sql_name} replica identity full; drop publication if exists {table.publication}; "
                f"create publication {table.publication} for table {table.sql_name}{options}"
            )
            try:
                self._database.execute(f"set local lock_timeout = '1s'; {statements}".replace("%", "%%"))
            except Denied as error:
                raise Denied(error.message, hint=f"run as the table's owner: {statements}") from error
            except Unavailable as error:
                raise Unavailable(error.message, hint=f"publishing {self._name} needs a brief lock on it") from error
        return self.describe()

    def slot(self, name: str) -> SlotState | None:
        """None if the slot is missing or has lost its WAL."""
        matches = self._database.select(_SLOT, (name,))
        self._database.commit()
        return SlotState(*matches[0]) if matches else None

    def release(self, slot: str) -> None:
        """End the session of an earlier process, which may hold the slot until a timeout."""
        self._database.execute("set local role none")  # only the login role has these privileges
        self._database.select(_RELEASE, (slot,))
        self._database.commit()

    def make_room(self, obsolete: Sequence[str]) -> None:
        """Drop these slots, and those of any stage that the server has invalidated."""
        self._database.lock(SLOT_PREFIX, [0])
        self._database.execute("set local role none")
        for row in self._database.select(_OBSOLETE, (SLOT_PREFIX, list(obsolete))):
            self._database.select("select pg_drop_replication_slot(%s)", row)
        ((free,),) = self._database.select(_FREE_SLOTS)
        self._database.commit()
        if free <= SPARE_SLOTS:
            hint = (
                f"drop the inactive {SLOT_PREFIX}… slots of removed stages with pg_drop_replication_slot, "
                "or raise max_replication_slots and max_wal_senders"
            )
            raise self._error(f"the last {SPARE_SLOTS} replication slots are left for backups and standbys", hint)

    def to_json(self, column: Column, values: Sequence[bytes | None]) -> list[tuple[str, bool]]:
        """Convert arrays and composites. Each result also shows whether the value has several dimensions."""
        value = f"value::{column.sql_type}".replace("%", "%%")
        is_nested = f"array_ndims({value}) > 1" if column.type.is_array else "false"
        query = (
            f"select coalesce(to_json({value})::text, 'null'), {is_nested} "
            "from unnest(%b::text[]) with ordinality as input (value, number) order by number"
        )
        rows = self._database.select(query, ([None if text is None else text.decode() for text in values],))
        self._database.commit()
        return rows


def _publication_name(table: str) -> str:
    return f"headworks_{digest(table)}"
