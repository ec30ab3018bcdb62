"""The server objects of change capture: the tables, a publication for each, and replication slots.

A published table without a usable replica identity rejects the application's own updates. The identity is therefore set
to FULL in the transaction that publishes the table. FULL needs no index, and also logs unchanged TOAST values.

Partitions are published under their own names, because publishing through the root omits the TRUNCATE of a partition.
"""

import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import NamedTuple

from headworks.connector_api.table_sources import RESERVED_PREFIXES, TABLES, TABLES_MAX
from headworks.connectors.postgresql.declaration import table_names
from headworks.connectors.postgresql.runtime.captured_tables import (
    CapturedColumn,
    CapturedTable,
    CapturedTables,
    Partition,
    publication_name,
)
from headworks.connectors.postgresql.runtime.database import qualified
from headworks.connectors.postgresql.runtime.reader import PostgresqlReader
from headworks.errors import Conflict, Denied, Error, Unavailable
from headworks.model.records.field_types import TEXT
from headworks.model.stage.specs import Address

SLOT_PREFIX = "headworks_capture_"
SPARE_SLOTS = 2  # remain free for backups and standbys
RESERVATION_POLL_S = 0.2
_RESERVATION = 0x68775F73  # the advisory lock of the stage that is creating a slot
VERSION_MIN, GENERATED_VERSION = 14, 18  # the latter can publish generated columns
FAILOVER_VERSION = 17  # standbys can synchronize logical slots
_UPGRADE = "for a provisioned service from an earlier version, run `hw service upgrade`"
_SERVER = """
select current_setting('server_version_num')::int / 10000, current_setting('wal_level'),
    current_setting('max_slot_wal_keep_size'), pg_is_in_recovery(), current_setting('synchronous_standby_names') <> ''
"""
_TABLE = """
select oid, format('%%s.%%I', relnamespace::regnamespace, relname), relfilenode, relreplident = 'f', case
    when relkind <> 'p' and (relkind <> 'r' or exists (select from pg_inherits where inhparent = source.oid))
        then 'it is a view or a foreign table, or has child tables'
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
_IN_SCHEMA = """
select relname from pg_class join pg_namespace on pg_namespace.oid = relnamespace
where nspname = %s and relkind in ('r', 'p') and not relispartition
"""
# Unlike `pg_partition_tree`, this takes no locks.
_TREE = """
with recursive tree (root, member, attachment) as (
    select name, to_regclass(name)::oid, '' from unnest(%s::text[]) name
    union all
    select root, inhrelid, attachment || ' ' || pg_inherits.xmin from tree join pg_inherits on inhparent = member
)"""
_PARTITIONS = f"""{_TREE}
select oid, format('%%s.%%I', relnamespace::regnamespace, relname), relfilenode, relreplident = 'f',
    pg_relation_size(oid) = 0, attachment
from tree join pg_class on oid = member where relkind <> 'p' order by oid
"""
# Changes with every catalog row on which the description of a table depends.
_STAMPS = f"""{_TREE}
select root, string_agg(concat_ws(' ', member, attachment, (select xmin from pg_class where oid = member),
    array(select xmin from pg_attribute where attrelid = member and attnum > 0 order by attnum),
    array(select xmin from pg_constraint where conrelid = member and contype = 'p'),
    array(select concat(entry.oid, ' ', (select xmin from pg_publication where oid = prpubid))
        from pg_publication_rel entry where prrelid = member order by entry.oid)), ' ' order by member)
from tree group by root
"""
_COLUMNS = """
select attname, attgenerated <> '', attnum, atttypid, format_type(atttypid, atttypmod), atthasmissing, xmin::text
from pg_attribute where attrelid = %s and attnum > 0 and not attisdropped order by attnum
"""
_PUBLICATION = """
select concat_ws(' ', publication.xmin, member.oid), prrelid = %s and pubinsert and pubupdate and pubdelete
    and not (pubviaroot and (select relkind = 'p' from pg_class where oid = prrelid))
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
_RESERVATIONS = f"""
select count(*) from pg_locks where locktype = 'advisory' and classid = 0 and objid = {_RESERVATION} and objsubid = 1
"""


class SlotState(NamedTuple):
    """A usable replication slot."""

    confirmed_lsn: int
    server_lsn: int
    retained_bytes: int
    retained_bytes_max: int
    is_failover: bool


class CaptureCatalog:
    """Each method commits, because the creation of a slot waits for open transactions."""

    def __init__(self, database: PostgresqlReader, address: Address) -> None:
        self._database, self._address, self._version = database, address, 0
        self._described: dict[str, tuple[str, CapturedTable]] = {}  # by name, with the stamp
        self.subject = address.options.get(TABLES, address.name)  # for messages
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

    def _error(self, cause: str, hint: str = "", table: str = "") -> Conflict:
        return Conflict(f"cannot capture {table or self.subject}: {cause}", hint=hint)

    def close(self) -> None:
        """Disconnect."""
        self._described.clear()
        self._database.close()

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

    def describe(self) -> CapturedTables:
        """Raises Conflict for an unsuitable table, and unpublishes it so that it keeps accepting updates."""
        is_list = TABLES in self._address.options
        names = self._listed_names() if is_list else [self._address.name]
        stamps = dict(self._database.select(_STAMPS, ([*map(qualified, names)],)))
        described = {}
        for name in names:
            stamp, known = stamps[qualified(name)], self._described.get(name)
            described[name] = known if known and known[0] == stamp else (stamp, self._describe(name))
        self._database.commit()
        self._described = described
        tables = tuple(table for _, table in described.values())
        relations = [relation for table in tables for relation in table.relations]
        if len(set(relations)) < len(relations):
            raise self._error("the list has both a partitioned table and its partition", "remove the partition")
        return CapturedTables(tables, is_list)

    def _listed_names(self) -> list[str]:
        options = self._address.options
        excluded = self._expand(options.get("exclude", ""))
        names = [name for name in self._expand(options[TABLES]) if name not in excluded]
        if not names:
            raise self._error("no table matches", "schema names are case-sensitive")
        if len(names) > TABLES_MAX:
            raise self._error(f"{len(names)} tables exceed the limit of {TABLES_MAX}", "divide them among stages")
        counts = Counter(name.partition(".")[2].casefold() for name in names)
        if unusable := [name for name, count in counts.items() if count > 1 or "." in name]:
            raise self._error(f"the table name {unusable[0]} is ambiguous or has a dot", "list the other tables")
        return names

    def _expand(self, option: str) -> list[str]:
        names = list[str]()
        for entry in table_names(option):
            schema, _, name = entry.partition(".")
            matches = sorted(row[0] for row in self._database.select(_IN_SCHEMA, (schema,))) if name == "*" else [name]
            names += [f"{schema}.{match}" for match in matches if not match.startswith(RESERVED_PREFIXES)]
        return list(dict.fromkeys(names))

    def _partitions(self, sql_name: str) -> tuple[tuple[Partition, ...], str]:
        """The leaves, and the first reason why one cannot be captured."""
        self._database.execute("set local lock_timeout = '5s'")  # DDL may be waiting for this stage's snapshot
        partitions = tuple(Partition(*row) for row in self._database.select(_PARTITIONS, ([sql_name],)))
        for partition in partitions:
            for *_, problem in self._database.select(_TABLE, (partition.sql_name,)):
                if problem:
                    return partitions, f"its partition {partition.sql_name} is unsuitable ({problem})"
        return partitions, ""

    def _describe(self, table: str) -> CapturedTable:
        database = self._database
        if not (matches := database.select(_TABLE, (qualified(table),))):
            raise self._error("there is no such table", "table names are case-sensitive", table)
        oid, sql_name, file, is_full, problem = matches[0]
        partitions: tuple[Partition, ...] = ()
        if not (file or problem):
            partitions, problem = self._partitions(sql_name)
        if problem:
            with suppress(Error):
                database.execute(f"drop publication if exists {publication_name(sql_name)}")
                database.commit()
            remedy = f"add `&exclude={table}`" if TABLES in self._address.options else "poll it with `by`"
            raise self._error(problem, f"change the table, or {remedy}", table)
        attributes, definition = database.select(_COLUMNS, (oid,)), database.describe(table)
        if database.select(_COLUMNS, (oid,)) != attributes or database.select(_TABLE, (sql_name,)) != matches:
            return self._describe(table)  # DDL committed between the queries
        types, key = dict(definition.columns), tuple(column.name for column in definition.primary_key)
        omitted = tuple(name for name, generated, *_ in attributes if generated and self._version < GENERATED_VERSION)
        if set(key) & set(omitted):
            raise self._error(f"a generated primary key requires PostgreSQL {GENERATED_VERSION}", table=table)
        columns = tuple(
            CapturedColumn(name, types[name] or TEXT, *rest) for name, _, *rest in attributes if name not in omitted
        )
        members = database.select(_PUBLICATION, (oid, publication_name(sql_name)))
        version = members[0][0] if is_full and len(members) == 1 and members[0][1] else ""
        return CapturedTable(table, oid, sql_name, file, columns, key, omitted, version, partitions)

    def publish(self) -> CapturedTables:
        """Publish the tables, each in its own transaction so that no lock is held while waiting for the next."""
        pending = [table for table in self.describe().tables if self._publishing(table)]
        for index, table in enumerate(pending):
            self._database.lock(SLOT_PREFIX, [0])
            try:
                self._alter(self._publishing(self._describe(table.name)))
            except Denied as error:
                statements = "; ".join(line for other in pending[index:] for line in self._publishing(other))
                raise Denied(error.message, hint=f"run as the table's owner: {statements}") from error
            except Unavailable as error:
                raise Unavailable(error.message, hint=f"publishing {table.name} needs a brief lock on it") from error
        return self.describe()

    def _publishing(self, table: CapturedTable) -> list[str]:
        statements = _full_identities(table)
        if not table.publication_version:
            options = " with (publish_generated_columns = stored)" * (self._version >= GENERATED_VERSION)
            statements += [
                f"alter table {table.sql_name} replica identity full",
                f"drop publication if exists {table.publication}",
                f"create publication {table.publication} for table {table.sql_name}{options}",
            ]
        return statements

    def _alter(self, statements: Sequence[str]) -> None:
        """The short timeout keeps queries from queuing behind the lock."""
        self._database.execute("; ".join(["set local lock_timeout = '1s'", *statements]).replace("%", "%%"))
        self._database.commit()

    def prepare_partitions(self, captured: CapturedTables) -> str:
        """Set the replica identity of new partitions. Returns a warning if that fails."""
        if statements := [statement for table in captured.tables for statement in _full_identities(table)]:
            try:
                self._alter(statements)
            except Denied, Unavailable:
                self._database.commit()  # ends the failed transaction
                return f"an update in a new partition would cause a new snapshot; run {'; '.join(statements)}"
        return ""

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

    @contextmanager
    def reserving_slot(self, obsolete: Sequence[str], stopping: threading.Event) -> Iterator[None]:
        """Reserve room for the slot that the block creates. After an error, `close` ends the reservation."""
        while not self._database.select(f"select pg_try_advisory_lock({_RESERVATION})")[0][0]:
            self._database.commit()
            if stopping.wait(RESERVATION_POLL_S):
                raise Unavailable(f"cannot capture {self.subject}: the stage is stopping")
        self._make_room(obsolete)
        yield
        self._database.select(f"select pg_advisory_unlock({_RESERVATION})")
        self._database.commit()

    def _make_room(self, obsolete: Sequence[str]) -> None:
        """Drop these slots, and those of any stage that the server has invalidated.

        An advisory lock covers one database, so the reservations in all databases count as slots. They are counted
        first, because a reservation ends only once its slot exists.
        """
        self._database.lock(SLOT_PREFIX, [0])
        self._database.execute("set local role none")
        for row in self._database.select(_OBSOLETE, (SLOT_PREFIX, list(obsolete))):
            self._database.select("select pg_drop_replication_slot(%s)", row)
        ((reserved,),) = self._database.select(_RESERVATIONS)
        ((free,),) = self._database.select(_FREE_SLOTS)
        self._database.commit()
        if free - reserved < SPARE_SLOTS:
            hint = (
                f"drop the inactive {SLOT_PREFIX}… slots of removed stages with pg_drop_replication_slot, "
                "or raise max_replication_slots and max_wal_senders"
            )
            raise self._error(f"the last {SPARE_SLOTS} replication slots are left for backups and standbys", hint)

    def to_json(self, column: CapturedColumn, values: Sequence[bytes | None]) -> list[tuple[str, bool]]:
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


def _full_identities(table: CapturedTable) -> list[str]:
    return [f"alter table {leaf.sql_name} replica identity full" for leaf in table.partitions if not leaf.is_full]
