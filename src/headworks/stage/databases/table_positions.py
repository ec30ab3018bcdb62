"""The positions of a table target, stored beside it in the table `headworks_positions`.

    stage · partition · position · note · epoch

Each process of the stage increments the epoch when it starts, and writes only while the epoch is unchanged. A process
that was suspended therefore cannot overwrite its successor's work. If it was suspended inside a transaction, the
successor terminates that transaction where the database allows it (`Database.lock`).
"""

from collections.abc import Iterable, Mapping, Sequence

import msgspec

from headworks.errors import Conflict, Denied, Refused
from headworks.model.stage.positions import Position
from headworks.records.captured_changes import SourceColumns
from headworks.stage.databases.database import Database
from headworks.stage.route import Route

POSITIONS = "headworks_positions"
OWN_TABLE = -1  # a pseudo-partition: a stage created the table named in the note
REPLICATED = -3  # likewise: a stage with `table=*` writes to that table
SOURCE_COLUMNS = -4  # likewise: the note has the `SourceColumns` of a replica's latest snapshot
COLUMNS = (  # name and type, valid in both databases
    ("stage", "varchar(400) not null"),
    ("partition", "integer not null"),
    ("position", "bigint not null"),
    ("note", "text not null"),
    ("epoch", "bigint not null"),
)


class TablePositions:
    """The position rows of one route."""

    def __init__(self, database: Database, route: Route) -> None:
        self._database, self._table, self._group = database, route.target.name, route.target_group
        self._epochs: dict[int, int] = {}

    def claim(self, partitions: Sequence[int]) -> dict[int, Position]:
        """Fence earlier processes, commit, and return the stored positions."""
        database, mark = self._database, self._database.mark
        create_positions(database)
        database.lock(self._group, partitions, take_over=True)
        where, positions = f"where stage = {mark} and partition = {mark}", dict[int, Position]()
        for number in partitions:
            key = (self._group, number)
            increment = f"update {POSITIONS} set epoch = epoch + 1 {where}"
            if not database.execute(increment, key):
                database.execute(f"insert into {POSITIONS} values ({mark}, {mark}, -1, '', 1)", key)
            ((offset, note, epoch),) = database.select(f"select position, note, epoch from {POSITIONS} {where}", key)
            self._epochs[number] = epoch
            if offset >= 0:
                positions[number] = Position(offset, note)
        database.commit()
        return positions

    def begin(self, partitions: Iterable[int]) -> None:
        """Begin a write transaction."""
        self._database.lock(self._group, partitions)

    def advance(self, written: Mapping[int, Position], positions: Mapping[int, Position]) -> None:
        """Move the positions in the open transaction. Raises Conflict unless they are still at `written`."""
        database, mark = self._database, self._database.mark
        where = f"where stage = {mark} and partition = {mark} and epoch = {mark} and position = {mark}"
        update = f"update {POSITIONS} set position = {mark}, note = {mark} {where}"
        for number, position in positions.items():
            before = written.get(number, Position(-1)).offset  # a connection to a pool outlives a failover
            if not database.execute(update, (*position, self._group, number, self._epochs[number], before)):
                reason = "a newer process of this stage has taken over, or the database has lost its latest commits"
                raise Conflict(f"cannot write to {self._table}: {reason}")

    def created_table(self) -> bool:
        """Whether a stage created the target table, and may therefore alter it."""
        mark = self._database.mark
        query = f"select epoch from {POSITIONS} where partition = {OWN_TABLE} and (stage = {mark} or note = {mark})"
        return bool(self._database.select(query, (self._group, self._table)))

    def mark_created(self) -> None:
        """Record in the open transaction that the stage created the target table."""
        self._mark(OWN_TABLE)

    def mark_replicated(self) -> None:
        """Record that the stage writes to the table, which a claim for `table=*` does not show."""
        self._mark(REPLICATED)

    def is_shared(self) -> bool:
        """Whether another stage has called `mark_replicated` for the table."""
        mark = self._database.mark
        query = f"select 1 from {POSITIONS} where partition = {REPLICATED} and stage <> {mark} and note = {mark}"
        return bool(self._database.select(query, (self._group, self._table)))

    def swap_source_columns(self, columns: SourceColumns) -> SourceColumns | None:
        """Store the columns of a new snapshot in the open transaction, and return those of the previous one."""
        database, mark = self._database, self._database.mark
        query = f"select note from {POSITIONS} where stage = {mark} and partition = {SOURCE_COLUMNS}"
        key = f"columns:{self._group}"  # a claim must be the lowest partition of its group
        rows = database.select(query, (key,))
        insert = f"insert into {POSITIONS} values ({mark}, {SOURCE_COLUMNS}, 0, {mark}, 0)"
        upsert = f"{insert} on conflict (stage, partition) do update set note = excluded.note"
        database.execute(upsert, (key, msgspec.json.encode(columns).decode()))
        return msgspec.json.decode(rows[0][0], type=SourceColumns) if rows else None

    def _mark(self, partition: int) -> None:
        database, mark = self._database, self._database.mark
        insert = f"insert into {POSITIONS} values ({mark}, {partition}, 0, {mark}, 0) on conflict do nothing"
        database.execute(insert, (self._group, self._table))


def create_positions(database: Database) -> None:
    """Create the table if it does not exist."""
    if database.columns(POSITIONS):
        return
    columns = ", ".join(f"{name} {type}" for name, type in COLUMNS)
    statement = f"create table if not exists {POSITIONS} ({columns}, primary key (stage, partition))"
    try:
        database.execute(statement)
        database.commit()
    except Refused:  # PostgreSQL reports a duplicate key if another stage has just created the table
        database.commit()  # ends the failed transaction
        if not database.columns(POSITIONS):
            raise
    except Denied as error:
        hint = f"give the stage read and write access to this table; to create it, run as an administrator: {statement}"
        raise Denied(error.message, hint=hint) from error
