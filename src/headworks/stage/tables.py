"""Tables of databases as the target of a stage.

Fields of a record's value go to the columns of the same names; `key`, `time` and `headers` too if the table has them. A
table that does not exist is created, and gets further columns when records have further fields. One transaction writes
the rows and the position, a row of the table `headworks_positions`:

    stage · partition · position · note · epoch

Each process of the stage raises the epoch when it begins, and writes only while it is still the same. So a process that
was paused for an hour cannot write over what its successor has done. If it was paused inside a transaction,
the successor ends that, where the database allows it: `Database.lock`.

Read next: `columns.py` for the names of columns; `postgresql.py` and `sqlite.py`, which know the differences.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from itertools import groupby
from typing import Any, NamedTuple, Protocol

import msgspec

from headworks.errors import Conflict, Denied, Error, Refused
from headworks.model.escaping import encode_json
from headworks.model.wire_format import without_schema_id
from headworks.stage.columns import Naming
from headworks.stage.interface import Position
from headworks.streams.log.record_batch import Record
from headworks.streams.record_sql import ALONE, OWN, SHAPES_MAX, row_of

POSITIONS = "headworks_positions"
OWN_TABLE = -1  # instead of a partition: a stage has created the table that the note names
COLUMNS_MAX = 1500  # of a table that a stage has created; PostgreSQL allows 1,600
COMPUTED = "generated always"  # instead of the type of a column that the database computes
BINARY = ("bytea", "blob")
COLUMNS = (  # name, type; both databases know these
    ("stage", "varchar(400) not null"),
    ("partition", "integer not null"),
    ("position", "bigint not null"),
    ("note", "text not null"),
    ("epoch", "bigint not null"),
)
_exact = msgspec.json.Decoder(float_hook=Decimal).decode


class Types(NamedTuple):
    """The types of columns of a table that is created."""

    text: str
    time: str
    integer: str
    number: str
    boolean: str
    exact: str | None = None  # keeps any number of digits; users choose it


class Database(Protocol):
    """What differs between databases. Its errors are those of `headworks.errors`."""

    types: Types
    naming: Naming
    mark: str  # stands for a value in a statement
    overriding: str  # lets an insert fill a column that the database would number

    def name(self, name: str) -> str:
        """A column in a statement, or a part of the name of a table."""

    def connect(self) -> None:
        """Connect, if that was not done yet. Unavailable when the address means another database by now."""

    def lock(self, group: str, partitions: Iterable[int], *, take_over: bool = False) -> None:
        """Begin a transaction for these partitions of a stage. `take_over`: end one that another process has left open
        for them, or say that it is in the way.
        """

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        """Run a statement in the open transaction, or begin one; the number of rows that it has changed."""

    def insert(self, statement: str, rows: Iterable[Sequence[Any]]) -> None:
        """Run a statement for each row."""

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """The rows that a statement finds."""

    def rows(self, table: str, by: str, where: str, values: Sequence[Any]) -> Iterator[tuple[Any, bytes]]:
        """Rows of a table as JSON, each with what it has in the column `by`, and in that order. Take all of them."""

    def columns(self, table: str) -> dict[str, str]:
        """The columns of a table and their types; nothing when there is no such table."""

    def value(self, value: Any, type: str) -> Any:
        """The value of a field as a column of this type takes it."""

    def writers(self, table: str) -> set[str]:
        """The open transactions that have written to a table, and may commit rows with lower numbers than others."""

    def commit(self) -> None:
        """End the transaction. Unavailable when it is unknown whether it counts."""

    def close(self) -> None:
        """Disconnect; what was not committed does not count."""


class TableTarget:
    """`Target` for a table. `group`: names the stage and this target."""

    def __init__(self, database: Database, table: str, group: str) -> None:
        self._database, self._table, self._group = database, table, group
        self._epochs: dict[int, int] = {}
        self.written: dict[int, Position] = {}
        self._columns: dict[str, str] = {}
        self._names: dict[tuple[str, ...], list[str]] = {}  # the columns of fields
        self.delay_s, self.takes_several, self.throttled_until = 0.0, True, 0.0
        self._is_ours = False  # the table was created for this stage, which may add columns

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`."""
        database, mark = self._database, self._database.mark
        database.connect()
        if not database.columns(POSITIONS):
            self._create_positions()
        database.lock(self._group, partitions, take_over=True)
        where, found = f"where stage = {mark} and partition = {mark}", dict[int, Position]()
        for number in partitions:
            place = (self._group, number)
            raised = f"update {POSITIONS} set epoch = epoch + 1 {where}"
            if not database.execute(raised, place):
                database.execute(f"insert into {POSITIONS} values ({mark}, {mark}, -1, '', 1)", place)
            ((offset, note, epoch),) = database.select(f"select position, note, epoch from {POSITIONS} {where}", place)
            self._epochs[number] = epoch
            if offset >= 0:
                found[number] = Position(offset, note)
        database.commit()
        self._inspect_table()
        database.commit()
        self.written = found
        return found

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        """See `Target`."""
        database, mark = self._database, self._database.mark
        try:
            database.lock(self._group, places)
            filled = [fields for record in records if (fields := self._fields(record))]
            for names, rows in groupby(filled, tuple):  # only neighbours, so that the order stays
                told, values = ", ".join(map(database.name, names)), ", ".join(mark for _ in names)
                table = table_name(database, self._table)
                statement = f"insert into {table} ({told}) {database.overriding} values ({values})"
                database.insert(statement, [list(fields.values()) for fields in rows])
            where = f"where stage = {mark} and partition = {mark} and epoch = {mark} and position = {mark}"
            moved = f"update {POSITIONS} set position = {mark}, note = {mark} {where}"
            for number, one in places.items():
                before = self.written.get(number, Position(-1)).offset  # a connection to a pool outlives a failover
                if not database.execute(moved, (*one, self._group, number, self._epochs[number], before)):
                    reason = "a newer process of this stage does, or the database has lost its last commits"
                    raise Conflict(f"cannot write to {self._table}: {reason}")
            database.commit()
            self.written |= places
        except Error:
            with suppress(Error):
                database.close()
            raise

    def tick(self) -> None:
        """See `Target`. Nothing waits here, but a file may have been moved."""
        self._database.connect()

    def flush(self) -> None:
        """See `Target`."""

    def _fields(self, record: Record) -> dict[str, Any]:
        """The columns that a record fills."""
        row, value_of = row_of(record), self._database.value
        fields = dict(row.fields.values()) if row.is_object else {ALONE: row.columns[ALONE]}
        if not self._columns:
            self._create()
        names = self._names_of(tuple(fields))
        pairs = zip(names, fields.values(), strict=True)
        if missing := {name: self._type(one) for name, one in pairs if name not in self._columns and one is not None}:
            self._add(missing)
        types = self._columns
        made = {name: one for name, one in zip(names, fields.values(), strict=True) if name in types}
        exact = self._database.types.exact
        if any(isinstance(one, float) and types[name] == exact for name, one in made.items()):
            digits = zip(names, _with_all_digits(record, fields), strict=True)
            made |= {name: one for name, one in digits if types.get(name) == exact}
        own = {name: row.columns[name] for name in OWN if name in types and made.get(name) is None}
        if record.value is None and "key" not in own:  # a tombstone says nothing but its key
            return {}
        made |= own
        if "key" in own and _is_binary(record.key, types["key"]):
            made["key"] = record.key
        plain = None if row.is_object or record.value is None else without_schema_id(record.value)
        if plain is not None and names[0] in made and _is_binary(plain, types[names[0]]):
            made[names[0]] = record.value
        return {
            name: None if one is None else value_of(one, types[name])
            for name, one in made.items()
            if types[name] != COMPUTED
        }

    def _names_of(self, fields: tuple[str, ...]) -> list[str]:
        if fields not in self._names:
            if len(self._names) >= SHAPES_MAX:
                self._names.clear()
            self._names[fields] = self._database.naming.columns(fields, self._columns)
        return self._names[fields]

    def _inspect_table(self) -> None:
        """Find out how the table is."""
        mark = self._database.mark
        self._columns, self._names = self._database.columns(self._table), {}
        mine = f"select epoch from {POSITIONS} where partition = {OWN_TABLE} and (stage = {mark} or note = {mark})"
        self._is_ours = bool(self._database.select(mine, (self._group, self._table)))

    def _create_positions(self) -> None:
        told = ", ".join(f"{name} {type}" for name, type in COLUMNS)
        statement = f"create table if not exists {POSITIONS} ({told}, primary key (stage, partition))"
        try:
            self._database.execute(statement)
            self._database.commit()
        except Denied as error:
            hint = f"the stage must be allowed to read and write this table; an administrator creates it: {statement}"
            raise Denied(error.message, hint=hint) from error

    def _type(self, value: Any) -> str:
        types = self._database.types
        kinds = ((bool, types.boolean), (int, types.integer), (float, types.number), (object, types.text))
        return next(type for kind, type in kinds if isinstance(value, kind))

    def _create(self) -> None:
        """Create the table, and remember that it is ours."""
        database, mark = self._database, self._database.mark
        columns = f"{database.name('key')} {database.types.text}, {database.name('time')} {database.types.time}"
        try:
            database.execute(f"create table {table_name(database, self._table)} ({columns})")
        except Refused as error:  # another stage does so at this moment; no record is wrong
            raise Conflict(error.message) from error
        noted = f"insert into {POSITIONS} values ({mark}, {OWN_TABLE}, 0, {mark}, 0) on conflict do nothing"
        database.execute(noted, (self._group, self._table))
        self._inspect_table()

    def _add(self, missing: Mapping[str, str]) -> None:
        """Add columns to a table that we have created."""
        database = self._database
        changes = [f"add column {database.name(name)} {type}" for name, type in missing.items()]
        statements = [f"alter table {table_name(database, self._table)} {change}" for change in changes]
        if not self._is_ours:
            told = f"cannot write to {self._table}: it has no column {', '.join(missing)}"
            raise Conflict(told, hint=f"add it: {'; '.join(statements)}".replace("%%", "%"))
        if len(self._columns) + len(missing) > COLUMNS_MAX:
            raise Refused(f"cannot add {len(missing)} columns to {self._table}: it would have more than {COLUMNS_MAX}")
        for statement in statements:
            database.execute(statement)
        self._inspect_table()

    def close(self) -> None:
        """See `Target`."""
        self._database.close()


def _with_all_digits(record: Record, fields: Mapping[str, Any]) -> Iterable[Any]:
    """The values of the fields; a float has only 16 digits of its number."""
    with suppress(msgspec.DecodeError):
        found = _exact(without_schema_id(record.value or b""))
        return [found[name] if isinstance(one, float) else one for name, one in fields.items()]
    return fields.values()


def _is_binary(data: bytes | None, type: str) -> bool:
    """Whether a key or value is no text for this column, even if it happens to be valid UTF-8."""
    return data is not None and (type in BINARY or b"\0" in data)


def as_bytes(value: Any) -> bytes:
    """A field for a binary column. Rows of SQLite have `{"base64": …}`, and those of PostgreSQL hexadecimal digits."""
    with suppress(TypeError, ValueError):
        if isinstance(value, dict) and value.keys() == {"base64"}:
            return base64.b64decode(value["base64"], validate=True)
        if isinstance(value, str) and value.startswith("\\x"):
            return bytes.fromhex(value[2:])
    if isinstance(value, str):
        return value.encode()
    return value if isinstance(value, bytes) else encode_json(value)


def as_text(value: Any) -> Any:
    """Lists, objects and what is binary as JSON; other values as they are."""
    value = {"base64": base64.b64encode(value).decode()} if isinstance(value, bytes) else value
    return encode_json(value).decode() if isinstance(value, dict | list) else value


def quoted(name: str) -> str:
    """A name in a statement."""
    if "\0" in name:
        raise Refused("a field has a zero byte in its name")
    return '"' + name.replace('"', '""') + '"'


def table_name(database: Database, name: str) -> str:
    """A table in a statement, which may be in a schema: `plant.readings`."""
    return ".".join(map(database.name, name.split(".")))
