"""Applies a correction to the last states that retention has kept. Read first: `files/last_states.py`.

Reports continue from these rows. If a counter's hidden reading were not scaled with the visible ones, the difference
would count as an increase. The rows between two states have expired, so an older state must never take the place of a
newer one: the signal then has no value until its next reading.
"""

from collections.abc import Collection, Iterable, Sequence

import msgspec
import pyarrow as pa
import pyarrow.compute as pc

from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.history.changes.columns import ArchiveColumns, reading_fields
from headworks.history.database import ROW, ROW_COLUMN, RowDatabase, identifier
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.last_states import LastStates, decoded_tables, encoded_tables, last_readings, stored_states
from headworks.history.files.row_groups import is_within
from headworks.history.files.storage import Storage
from headworks.model.cluster.origin import QUALIFIED_KEY_SQL
from headworks.model.signals.device_values import example


class StatesChange(msgspec.Struct):
    """All states of the `keys`, as Parquet tables. They were complete up to `before_ms`."""

    before_ms: int = 0
    keys: list[str] = []
    before: list[bytes] = []
    after: list[bytes] = []


class StateEditor:
    """`states` is as the change leaves them. It affects the `keys`, of which the `lost_keys` lose states."""

    def __init__(self, storage: Storage, database: RowDatabase, columns: ArchiveColumns) -> None:
        self._database, self._columns = database, columns
        self._original = self.states = stored_states(storage, expired_before_ms(storage)) or LastStates(0, [])
        self.keys, self.lost_keys = set[str](), set[str]()

    @property
    def has_changed(self) -> bool:
        """Whether the file must be replaced."""
        return self.states is not self._original

    @property
    def change(self) -> StatesChange:
        """The undo record, which `undo` takes."""
        sides = (encoded_tables(_of_keys(side.tables, self.keys)) for side in (self._original, self.states))
        return StatesChange(self.states.before_ms, sorted(self.keys), *sides)

    def warnings(self) -> list[str]:
        """The counts and sums of a preview omit the states."""
        texts = []
        if changed := self.keys - self.lost_keys:
            texts.append(
                f"this also changes the last expired readings of {_named(changed)}, which reports continue from"
            )
        if self.lost_keys:
            effect = "so reports lack their values until the next reading"
            texts.append(f"this discards last expired readings of {_named(self.lost_keys)}, {effect}")
        return texts

    def select(self, period: range) -> bool:
        """Fill the table `stored` with the states of a period, unless there are none."""
        tables = self.states.tables
        if not any(pc.any(is_within(rows, period)).as_py() for rows in tables):
            return False
        self._fill("states", tables, self._schema(tables))
        is_selected = f"epoch_ms(time) >= {period.start} and epoch_ms(time) < {period.stop}"
        self._database.execute(f"create or replace table stored as from states where {is_selected}")
        return True

    def replace(self, removed: str, added: str) -> None:
        """After `select`, exchange the results of two queries. A new version of a row keeps its `ROW`."""
        database = self._database
        database.execute(f"create or replace table old_states as {removed}")
        database.execute(f"create or replace table new_states as {added}")
        old_keys = self._keys_in("old_states")
        if not (keys := old_keys | self._keys_in("new_states")):
            return
        database.execute(
            f"create or replace table kept as from states anti join old_states using ({ROW}) "
            "where key in (select key from old_states union select key from new_states) "
            f"union all by name from new_states where epoch_ms(time) < {self.states.before_ms}"
        )
        for name in reading_fields(self._schema(self.states.tables)):
            self._drop_superseded(identifier(name))
        self.lost_keys |= self._keys_in(f"old_states anti join kept using ({ROW})")
        self._set(keys, map(self._with_stored_types, database.tables(f"select * exclude ({ROW}) from kept")))

    def _drop_superseded(self, column: str) -> None:
        """Blank the older values of a series whose last one has been removed, or now has another key than they."""
        series = QUALIFIED_KEY_SQL if "headers" in self._schema(self.states.tables).names else "key"
        self._database.execute(
            f"update kept set {column} = null where {ROW} in (select older.{ROW} from "
            f"(select {ROW}, arg_max({ROW}, time) over (partition by {series}) as newest from states "
            f"where {column} is not null and key in (select key from old_states)) older "
            f"join kept own using ({ROW}) left join kept last on last.{ROW} = older.newest "
            f"where last.{column} is null or last.key <> own.key)"
        )

    def overwrite(self, tables: Iterable[pa.Table]) -> None:
        """Give states the values of loaded rows with the same key and time."""
        if not self.states.tables:
            return
        instants = pa.concat_arrays([_instants(rows).combine_chunks() for rows in self.states.tables])
        if matches := [same for rows in tables if len(same := rows.filter(pc.is_in(_instants(rows), instants)))]:
            keys = {key for rows in matches for key in rows["key"].to_pylist()}
            self._set(keys, last_readings(_of_keys(self.states.tables, keys), matches))

    def retype(self) -> None:
        """Give the retyped columns their new types."""
        if self._columns.retyped and self.states.tables:
            self.states = self.states._replace(tables=list(map(self._retyped, self.states.tables)))

    def _retyped(self, rows: pa.Table) -> pa.Table:
        """Only the values that would not convert back count as changed."""
        try_cast = self._database.try_cast
        fields = {name.casefold(): self._columns.find(name) for name in self._columns.retyped}
        for index, name in enumerate(rows.column_names):
            if (field := fields.get(name.casefold())) is None:
                continue
            values = rows.column(index)
            converted = try_cast(values, field.type)
            texts = (try_cast(side, pa.string()) for side in (values, try_cast(converted, values.type)))
            is_altered = pc.and_not(values.is_valid(), pc.equal(*texts).fill_null(False))
            self.keys.update(rows["key"].filter(is_altered).to_pylist())
            rows = rows.set_column(index, field, converted)
        return rows

    def undo(self, change: StatesChange) -> None:
        """Raises Refused if a later correction has changed the keys. If retention has, their old states are lost."""
        if not change.keys or not self.states.before_ms:
            return
        keys, after = set(change.keys), decoded_tables(change.after)
        current = _of_keys(self.states.tables, keys)
        schema = self._schema([*current, *after])
        self._fill("states", current, schema)
        self._fill("new_states", after, schema)
        sides = [f"select * exclude ({ROW}) from {table}" for table in ("states", "new_states")]
        differing = self._keys_in("(({0} except all {1}) union all ({1} except all {0}))".format(*sides))
        if differing and self.states.before_ms == change.before_ms:
            message = f"the last expired readings of {_named(differing)} have changed since"
            raise Refused(message, hint="undo the later changes first; `hw topic history` lists them")
        self._set(keys - differing, _of_keys(decoded_tables(change.before), keys - differing))
        self.discard(differing, change.before_ms)

    def discard(self, keys: Collection[str], before_ms: int) -> None:
        """Drop the states of some keys that precede a time."""
        own, outdated = _of_keys(self.states.tables, keys), range(before_ms)
        if lost := {key for rows in own for key in rows["key"].filter(is_within(rows, outdated)).to_pylist()}:
            self._set(lost, (rows.filter(pc.invert(is_within(rows, outdated))) for rows in _of_keys(own, lost)))
            self.lost_keys |= lost

    def _set(self, keys: set[str], tables: Iterable[pa.Table]) -> None:
        """Replace all states of some keys."""
        others = (rows.filter(pc.invert(_has_key(rows, keys))) for rows in self.states.tables)
        self.states = self.states._replace(tables=[rows for rows in (*others, *tables) if len(rows)])
        self.keys |= keys

    def _schema(self, tables: Sequence[pa.Table]) -> pa.Schema:
        """The columns as expressions see them, and those that only the states still have."""
        fields = dict[str, pa.Field]()
        for schema in (self._columns.before, *(rows.schema for rows in tables)):
            for field in schema:
                fields.setdefault(field.name.casefold(), field)
        return pa.schema(fields.values())

    def _fill(self, table: str, tables: Sequence[pa.Table], schema: pa.Schema) -> None:
        rows = pa.concat_tables([schema.empty_table(), *(self._converted(rows, schema) for rows in tables)])
        rows = rows.append_column(ROW_COLUMN, pa.array(range(len(rows)), pa.int64()))
        self._database.fill(table, rows.schema, [rows])

    def _converted(self, rows: pa.Table, schema: pa.Schema) -> pa.Table:
        present = dict(zip(map(str.casefold, rows.column_names), rows.columns, strict=True))
        arrays = []
        for field in schema:
            values = present.get(field.name.casefold(), pa.nulls(len(rows), field.type))
            arrays.append(values if values.type == field.type else self._database.try_cast(values, field.type))
        return pa.Table.from_arrays(arrays, schema=schema)

    def _with_stored_types(self, rows: pa.Table) -> pa.Table:
        """Widen the archive's columns as for any other row. Raises Refused if a value does not fit."""
        archived = set(self._columns.before.names)
        self._columns.admit(rows.select([name for name in rows.column_names if name in archived]))
        after = self._columns.after
        fields = (
            after.field(item.name) if item.name in archived else item for item in self._schema(self.states.tables)
        )
        return self._columns.convert(rows, pa.schema(fields))

    def _keys_in(self, source: str) -> set[str]:
        return {key for (key,) in self._database.rows(f"select distinct key from {source}")}


def _instants(rows: pa.Table) -> pa.ChunkedArray:
    return pc.binary_join_element_wise(rows["time"].cast(pa.int64()).cast(pa.string()), rows["key"], " ")


def _has_key(rows: pa.Table, keys: Collection[str]) -> pa.ChunkedArray:
    return pc.is_in(rows["key"], pa.array(list(keys), pa.string()))


def _of_keys(tables: Iterable[pa.Table], keys: Collection[str]) -> list[pa.Table]:
    selected = (rows.filter(_has_key(rows, keys)) for rows in tables)
    return [rows for rows in selected if len(rows)]


def _named(keys: Collection[str]) -> str:
    first = example(min(keys))
    return first if len(keys) == 1 else f"{pluralize(len(keys), 'key')}, such as {first}"
