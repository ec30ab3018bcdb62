"""Slots in the table `headworks_positions`. The claim of a key is the note of its row for partition -2."""

import os

from headworks.connector_api.claims import Slot
from headworks.connector_api.registry import SCHEMES, plain_table
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import Address, stage_of_group, target_of_group
from headworks.stage.databases.database import Database
from headworks.stage.databases.table_positions import POSITIONS, create_positions
from headworks.stage.route import Route

CLAIM = -2
_CLAIM_LOCK = 2**31 - 1  # advisory locks are numbered by partition, without a sign


class TableSlots:
    """`SlotStore` for a database."""

    def __init__(self, database: Database, route: Route) -> None:
        self._database, self._default_key, self._table = database, route.target_group, plain_table(route.target)
        self._target = route.target
        self._file = route.target.place if SCHEMES[route.target.kind].is_local else ""

    def open(self, partitions: int) -> None:
        self._database.connect()
        create_positions(self._database)
        self._database.commit()

    def open_existing(self) -> bool:
        if self._file and not os.path.exists(self._file):
            return False
        self._database.connect()
        return bool(self._database.columns(POSITIONS))

    def list_keys(self) -> list[str]:
        database, prefix = self._database, f"{stage_of_group(self._default_key)}.to."
        matches = f"substr(stage, 1, {len(prefix)}) = {database.mark}"
        rows = database.select(
            f"select stage, min(partition) from {POSITIONS} where {matches} group by stage", [prefix]
        )
        keys = [key for key, lowest in rows if lowest == CLAIM or self._names_table(key)]
        database.commit()
        return sorted(keys)

    def _names_table(self, key: str) -> bool:
        """Whether an unclaimed key ends with this table, and not with its namesake in another schema."""
        scheme = SCHEMES.get(target_of_group(key).partition(".")[0], SCHEMES[self._target.kind])
        ending = f".{Address('', '', self._table, {}).label}"
        if not self._table.isascii() or not scheme.plain_name(key).endswith(ending):
            return False  # keys do not distinguish characters outside ASCII
        schema = key.removesuffix(ending).rpartition(".")[2]
        if scheme.is_local or "." in self._table or schema in ("", "public"):  # a file has no schemas
            return True
        return not self._database.columns(f"{schema}.{self._table}")

    def has_other_writers(self, table: str = "") -> bool:
        """Whether another writer has claimed a slot for this table; a restored one is the same. Does not commit."""
        rows = self._database.select(f"select stage, note from {POSITIONS} where partition = {CLAIM}")
        claims = {key: Slot(key, note, {}).claim for key, note in rows}
        name, stage = plain_table(self._target._replace(name=table or self._table)), stage_of_group(self._default_key)
        writers = {  # a claim for `table=*` counts if it is from the same stage on another node
            key: claim.first_key or key
            for key, claim in claims.items()
            if claim.target == name or (claim.target == self._table and stage_of_group(key) == stage)
        }
        return any(writer != writers.get(self._default_key) for writer in writers.values())

    def key_with(self, tag: str) -> str:
        return self._default_key + tag

    def read(self, key: str) -> Slot:
        database = self._database
        rows = database.select(
            f"select partition, position, note from {POSITIONS} where stage = {database.mark}", [key]
        )
        database.commit()
        positions = {number: Position(offset, note) for number, offset, note in rows if number >= 0 and offset >= 0}
        return Slot(key, next((note for number, _, note in rows if number == CLAIM), ""), positions)

    def swap_claim(self, key: str, expected: str, text: str) -> bool:
        database, mark = self._database, self._database.mark
        database.lock(key, [_CLAIM_LOCK], take_over=True)
        changed = database.execute(
            f"insert into {POSITIONS} values ({mark}, {CLAIM}, 0, {mark}, 0) on conflict (stage, partition) "
            f"do update set note = excluded.note where {POSITIONS}.note = {mark}",
            (key, text, expected),
        )
        database.commit()
        return bool(changed)

    def close(self) -> None:
        self._database.close()
