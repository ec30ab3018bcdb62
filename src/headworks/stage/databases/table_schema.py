"""Creates and alters a target table, in the transaction that writes the rows.

Only a *managed* table, which a stage has created, is ever altered.
"""

from collections.abc import Mapping, Sequence

from headworks.connector_api.claims import digest
from headworks.errors import Conflict, Denied, Refused
from headworks.stage.databases.database import table_name
from headworks.stage.databases.table_positions import TablePositions
from headworks.stage.databases.table_writer import Table, TableWriter

COLUMNS_MAX = 1500  # of a managed table; PostgreSQL allows 1,600


class TableSchema:
    """The cached definition of a table. `table` is replaced whenever the definition is read again."""

    def __init__(self, database: TableWriter, name: str, positions: TablePositions) -> None:
        self._database, self._name, self._positions = database, name, positions
        self._quoted = table_name(database, name)
        self.table, self.is_managed = Table(name, {}), False
        self._indexed: Sequence[str] = ()

    def refresh(self) -> None:
        """Read the definition from the database."""
        self.table, self.is_managed = self._database.describe(self._name), self._positions.created_table()
        self._indexed = ()

    def create(self, types: Mapping[str, str], key: Sequence[str]) -> None:
        """Create a managed table with these columns, and a primary key unless `key` is empty."""
        self._check_width(len(types))
        definitions = self._definitions(types)
        if key:
            definitions.append(f"primary key ({', '.join(map(self._database.name, key))})")
        try:
            self._database.execute(f"create table {self._quoted} ({', '.join(definitions)})")
        except Refused as error:  # another stage is creating it; the record is not at fault
            raise Conflict(error.message) from error
        self._positions.mark_created()
        self.refresh()

    def add(self, types: Mapping[str, str]) -> None:
        """Add columns. Raises Conflict unless the table is managed."""
        statements = [f"alter table {self._quoted} add column {column}" for column in self._definitions(types)]
        if not self.is_managed:
            message = f"cannot write to {self._name}: it has no column {', '.join(types)}"
            raise Conflict(message, hint=f"add it: {'; '.join(statements)}".replace("%%", "%"))
        self._check_width(len(types))
        for statement in statements:
            self._database.execute(statement)
        self.refresh()

    def widen(self, column: str, type: str) -> None:
        """Change the type of a PostgreSQL column. A direct cast from a double would keep only 15 digits."""
        name = self._database.name(column)
        try:
            self._database.execute(f"alter table {self._quoted} alter {name} type {type} using {name}::text::{type}")
        except (Conflict, Denied) as error:  # for example, a view depends on it
            raise Refused(f"cannot widen the column {column} to {type} ({error.message})") from error
        self.refresh()

    def redefine(self, types: Mapping[str, str | None], key: Sequence[str]) -> None:
        """See `TableWriter`. Also adds the missing columns."""
        columns = self.table.columns
        if missing := {column: type for column, type in types.items() if type is not None and column not in columns}:
            self.add(missing)
        self._database.redefine(self.table, types, key)
        self.refresh()

    def index(self, columns: Sequence[str]) -> None:
        """Ensure that a managed table has an index on these columns."""
        if self.is_managed and columns != self._indexed:
            index, names = f"headworks_{digest(self._name, *columns)}", ", ".join(map(self._database.name, columns))
            table = self._database.indexed_table(self._name)
            self._database.execute(f"create index if not exists {index} on {table} ({names})")
            self._indexed = columns

    @property
    def has_record_time(self) -> bool:
        """Whether the column `time` has the type for record timestamps."""
        column = self.table.columns.get("time")
        return column is not None and column.type in (self._database.types.time_type, "timestamp with time zone")

    def index_time(self, *, expires: bool) -> None:
        """Index a new table. If rows expire, new ones reuse their pages, which would make a BRIN index useless."""
        if not self.has_record_time:
            return
        if expires or not self._database.has_block_index:
            self.index(["time"])
            return
        self._database.execute(f'create index on {self._quoted} using brin ("time") with (autosummarize = on)')

    def missing_index(self, key: Sequence[str]) -> Conflict:
        """The error for an upsert key that is not unique."""
        name = self._database.name
        index = name("_".join((self._name.rpartition(".")[2], *key, "upsert")))
        statement = f"create unique index {index} on {self._quoted} ({', '.join(map(name, key))})".replace("%%", "%")
        message = f"cannot upsert into {self._name}: it has no primary key or unique index on {', '.join(key)}"
        return Conflict(message, hint=f"add one: {statement}")

    def _definitions(self, types: Mapping[str, str]) -> list[str]:
        return [f"{self._database.name(column)} {type}".rstrip() for column, type in types.items()]

    def _check_width(self, added: int) -> None:
        if len(self.table.columns) + added > COLUMNS_MAX:
            raise Refused(f"cannot add {added} columns to {self._name}: it would have more than {COLUMNS_MAX}")
