"""The interface of a database connection, shared by table sources, table targets and their positions."""

from collections.abc import Iterable, Sequence
from typing import Any, Protocol

from headworks.errors import Refused

COMPUTED = "generated always"  # replaces the type of a generated column
NO_UNIQUE_INDEX = "no_unique_index"  # the code of the Conflict for an upsert whose key has no such index


class Database(Protocol):
    """A database dialect and connection. Methods raise the errors of `headworks.errors`."""

    mark: str  # the parameter placeholder

    def name(self, name: str) -> str:
        """Quote a column name, or one part of a table name."""

    def connect(self) -> None:
        """Connect unless already connected. Raises Unavailable if the address now refers to another database."""

    def lock(self, group: str, partitions: Iterable[int], *, take_over: bool = False) -> None:
        """Begin a transaction for these partitions of a stage.

        With `take_over`, terminate another process's open transaction on them, or report that it is blocking.
        """

    def execute(self, statement: str, values: Sequence[Any] = ()) -> int:
        """Run a statement, beginning a transaction if necessary. Returns the number of changed rows."""

    def select(self, statement: str, values: Sequence[Any] = ()) -> list[tuple[Any, ...]]:
        """Run a query and return its rows."""

    def columns(self, table: str) -> dict[str, str]:
        """A table's column types by name. Empty if the table does not exist."""

    def commit(self) -> None:
        """Commit the transaction. Raises Unavailable if the outcome is unknown."""

    def close(self) -> None:
        """Disconnect, rolling back any open transaction."""


def quoted(name: str) -> str:
    """Quote an identifier."""
    if "\0" in name:
        raise Refused("a field has a zero byte in its name")
    return '"' + name.replace('"', '""') + '"'


def table_name(database: Database, name: str) -> str:
    """Quote a table name, which may include a schema: `plant.readings`."""
    return ".".join(map(database.name, name.split(".")))
