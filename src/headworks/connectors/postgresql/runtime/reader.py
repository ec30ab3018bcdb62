"""The PostgreSQL dialect of table sources. It needs no privilege beyond SELECT.

Read next: `stage/databases/table_reader.py`.
"""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any

import psycopg
from psycopg.pq import TransactionStatus

from headworks.connectors.postgresql.runtime.database import PostgresqlDatabase
from headworks.errors import Conflict
from headworks.model.records.field_types import (
    FRACTIONAL,
    INTEGER_BITS,
    JSON,
    JSON_NULL,
    FieldType,
    FieldTypes,
    Kind,
    decimal_type,
)
from headworks.records.typed_records import CACHED_HEADERS_MAX, types_header
from headworks.stage.databases.database import quoted
from headworks.stage.databases.table_reader import (
    FIRST_PAGE_ROWS,
    Condition,
    OrderedTable,
    Row,
    SourceColumn,
    TableDefinition,
    Traits,
)
from headworks.stage.databases.table_source import TableSource
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Headers

CHUNK_ROWS = 100  # are received at once when rows are known to be small
KINDS: dict[str, Kind] = {
    "bool": "boolean", "int2": "int16", "int4": "int32", "int8": "int64", "float4": "float32", "float8": "float64",
    "numeric": "decimal", "bytea": "bytes", "date": "date", "time": "time", "timestamp": "timestamp",
    "timestamptz": "timestamptz", "interval": "interval", "uuid": "uuid", "json": "json", "jsonb": "json",
}  # fmt: skip
# Defaults of the server or role must not round values or make them ambiguous. `local` also works through a pool.
VALUE_SETTINGS = """
set local bytea_output = hex; set local extra_float_digits = 3; set local datestyle = iso;
set local intervalstyle = postgres; set local jit = off
"""
# Resolves domains and arrays to their base types. `row_to_json` nests composites and types with a cast to json.
_COLUMNS = """
with recursive resolved as (
    select attrelid, attnum, attname, atttypid as type, atttypmod as modifier, 0 as depth from pg_attribute
    where attrelid = to_regclass(%s) and attnum > 0 and not attisdropped
    union all
    select attrelid, attnum, attname, case typtype when 'd' then typbasetype else typelem end,
        greatest(modifier, typtypmod), depth + (typtype <> 'd')::int
    from resolved join pg_type on oid = type where typtype = 'd' or typcategory = 'A'
)
select attname, case
        when depth > 1 then 'json'
        when typtype <> 'c' and typnamespace = 'pg_catalog'::regnamespace then typname
        when typtype = 'c' or exists (select from pg_cast where castsource = type and casttarget = 'json'::regtype)
        then 'json' end,
    modifier, depth = 1,
    (select array_position(conkey, attnum) from pg_constraint where conrelid = attrelid and contype = 'p'),
    (select relkind in ('r', 'p') and has_table_privilege(oid, 'select') from pg_class where oid = attrelid)
from resolved join pg_type on oid = type where typtype <> 'd' and typcategory <> 'A' order by attnum
"""
# TRUNCATE and ALTER SEQUENCE RESTART allocate new files; a physical restore or a failover changes the start time.
_TRAITS = """
select concat_ws(' ', extract(epoch from pg_postmaster_start_time()), relfilenode, pg_relation_filenode(seqrelid),
        (select sum(pg_relation_filenode(relid)::bigint) from pg_partition_tree(attrelid))),
    relkind in ('v', 'f'),
    (select coalesce(bool_and(exists (
        select from pg_index join pg_attribute leader on leader.attrelid = indrelid and leader.attnum = indkey[0]
        where indrelid = leaf and leader.attname = source.attname and indisvalid and indpred is null
        and pg_index_column_has_property(indexrelid, 1, 'orderable'))), true)
    from (select relid::oid from pg_partition_tree(attrelid) where isleaf
        union select attrelid where relkind <> 'p') leaves (leaf)),
    seqrelid is not null, coalesce(seqcache, 1)
from pg_attribute source join pg_class on pg_class.oid = attrelid
left join pg_sequence on seqrelid = any(array(
    select objid from pg_depend where classid = 'pg_class'::regclass and refclassid = 'pg_class'::regclass
    and refobjid = attrelid and refobjsubid = attnum
    union all
    select refobjid from pg_attrdef join pg_depend on classid = 'pg_attrdef'::regclass and objid = pg_attrdef.oid
    where adrelid = attrelid and adnum = attnum))
where attrelid = %s::regclass and attname = %s order by seqcache desc, seqrelid limit 1
"""
# Every transaction locks its virtual id. A prepared transaction keeps that id, but has no process.
_TRANSACTIONS = """
select virtualtransaction, pid from pg_locks left join pg_stat_activity using (pid)
where (locktype = 'virtualxid' and datname = current_database() and usesysid is not null and pid <> pg_backend_pid()
    and pid not in (select pid from pg_stat_progress_vacuum))
or (pid is null and mode = 'RowExclusiveLock'
    and database = (select oid from pg_database where datname = current_database()))
"""
_WRITERS = """
select virtualtransaction, pid from pg_locks, pg_class source
where source.oid = to_regclass(%s) and mode = 'RowExclusiveLock'
and database = (select oid from pg_database where datname = current_database())
and (relkind = 'v' or relation = source.oid or relation in (select relid from pg_partition_tree(source.oid))
    or relation in (select objid from pg_depend where classid = 'pg_class'::regclass and refobjid = source.oid))
"""
_OPEN_AT_PRIMARY = """
select id::text, null from txid_snapshot_xmin(txid_current_snapshot()) oldest,
generate_series(oldest, oldest + age(mod(oldest, 4294967296)::text::xid) - 1) id where txid_status(id) = 'in progress'
"""


class PostgresqlReader(PostgresqlDatabase):
    """`TableReader` for PostgreSQL."""

    enforces_types = True

    def _begin(self) -> None:
        if self._open.info.transaction_status == TransactionStatus.IDLE:
            self.execute(VALUE_SETTINGS)

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        self._begin()
        return super().select(statement, values)

    def describe(self, name: str) -> TableDefinition:
        columns, key, has_versions = [], {}, False
        for column, type_name, modifier, is_array, key_index, has_xmin in self.select(_COLUMNS, (_regclass(name),)):
            field_type, has_versions = FieldType(KINDS.get(type_name, "text")), has_xmin
            if field_type.kind == "decimal" and modifier >= 0:
                field_type = decimal_type(*divmod(modifier - 4, 1 << 16))  # the encoding of `atttypmod`
            columns.append(SourceColumn(column, field_type._replace(is_array=is_array)))
            if key_index is not None:
                key[key_index] = columns[-1]
        return TableDefinition(name, tuple(columns), tuple(key[index] for index in sorted(key)), has_versions)

    def traits(self, table: str, by: str) -> Traits:
        if not (matches := self.select(_TRAITS, (_regclass(table), by))):
            raise Conflict(f"cannot read {table}: it has no column {by}")
        return Traits(*matches[0])

    def key_expression(self, column: SourceColumn) -> str:
        """See `TableReader`. The server parses a string parameter as the type of the column."""
        is_number = column.type and not column.type.is_array and column.type.kind in (*INTEGER_BITS, *FRACTIONAL)
        cast = "::float8" if column.type == FieldType("float32") else "" if is_number else "::text"
        return f"source.{self.name(column.name)}{cast}"

    def is_future(self, column: SourceColumn, margin_s: int) -> str:
        """See `TableReader`. A timestamp without a zone may be in UTC or in the session's zone."""
        clocks = {
            "timestamptz": "statement_timestamp()",
            "timestamp": "greatest(statement_timestamp()::timestamp, statement_timestamp() at time zone 'UTC')",
        }
        clock = clocks.get(str(column.type))
        return f"source.{self.name(column.name)} > {clock} + interval '{margin_s} s'" if clock else "false"

    def rows(self, table: OrderedTable, where: Condition, direction: str, limit: int) -> Iterator[Row]:
        """See `TableReader`. The subquery applies the limit first, so that only the page is converted to JSON."""
        types = {name: field_type for name, field_type in table.definition.columns if field_type}
        overrides = self._type_overrides(types)

        @lru_cache(maxsize=CACHED_HEADERS_MAX)
        def headers(flags: str) -> Headers:
            applicable = zip(overrides, flags, strict=True)
            return types_header(types | {name: override for (name, override, _), flag in applicable if flag == "1"})

        flags = " || ".join(f"case when {test} then '1' else '0' end" for _, _, test in overrides) or "''"
        xmin, version = (", source.xmin", "source.xmin::text") if table.definition.has_versions else ("", "''")
        fields = ", ".join(f"source.{self.name(name)}" for name in types)
        page = table.query(fields + xmin, where, direction, limit)
        statement = (
            f"select row_to_json(fields.*)::text, {flags}, {version}, {table.sort_key} "
            f"from ({page}) as source, lateral (select {fields}) as fields {table.order_by(direction)}"
        )
        is_chunked = limit > 2 * FIRST_PAGE_ROWS and psycopg.capabilities.has_stream_chunked()
        self._begin()
        with self._translated_errors(), self._open.cursor() as cursor:
            for row in cursor.stream(statement.encode(), where.values, size=CHUNK_ROWS if is_chunked else 1):
                yield Row(row[3:], row[0].encode(), headers(row[1]), row[2])

    def _type_overrides(self, types: FieldTypes) -> list[tuple[str, FieldType, str]]:
        """Columns that have another type in some rows, each with that type and a predicate for those rows."""
        overrides = []
        for name, field_type in types.items():
            column = f"source.{self.name(name)}"
            if field_type.is_array:
                overrides.append((name, JSON, f"array_ndims({column}) > 1"))
            elif field_type == JSON:
                overrides.append((name, JSON_NULL, f"json_typeof(to_json({column})) = 'null'"))
        return overrides

    def open_transactions(self, writing_to: str | None) -> dict[str, int | None]:
        """See `TableReader`. A transaction that has taken an id holds a lock on the table or its sequence. For a view,
        every writer in the database counts. A standby sees no such locks, so every writer on the primary counts.
        """
        if self.select("select pg_is_in_recovery()") == [(True,)]:
            return dict(self.select(_OPEN_AT_PRIMARY))
        return dict(self.select(_WRITERS, (_regclass(writing_to),)) if writing_to else self.select(_TRANSACTIONS))


def _regclass(table: str) -> str:
    return ".".join(map(quoted, table.split(".")))


def create_source(route: Route) -> TableSource:
    """The constructor of PostgreSQL sources."""
    return TableSource(PostgresqlReader(route.source.place), route)
