"""Collects the records of a snapshot in a table beside the replica, until the snapshot is complete.

The spool is written in the transactions that move the position, so it survives a crash. It holds records rather than
rows, so the replica's defaults, triggers and constraints later apply as they do to any record.
"""

import time
from collections.abc import Iterator, Sequence

import msgspec

from headworks.connector_api.claims import digest
from headworks.errors import Denied
from headworks.model.records.field_types import BYTES, JSON, JSON_NULL, FieldType
from headworks.records.typed_records import parse_types, raw_types
from headworks.stage.databases.database import table_name
from headworks.stage.databases.table_writer import TableWriter
from headworks.streams.log.record_batch import Record

STALLED_S = 300.0  # without further records
_decode_records = msgspec.msgpack.Decoder(list[Record]).decode


class SnapshotSpool:
    """The spool of one table and stage, with a row for each write."""

    def __init__(self, database: TableWriter, table: str, stage: str) -> None:
        schema, dot, name = table.rpartition(".")
        self._database = database
        self._name = f"{schema}{dot}headworks_snapshot_{digest(name, stage)}"
        self._quoted = table_name(database, self._name)
        self._written_at = time.monotonic()
        self.exists = False

    @property
    def is_stalled(self) -> bool:
        """Whether the rest of the snapshot is overdue."""
        return self.exists and time.monotonic() - self._written_at > STALLED_S

    def refresh(self) -> None:
        """Read `exists` from the database."""
        self.exists = bool(self._database.columns(self._name))

    def create(self) -> bool:
        """Returns False if the login may not create tables."""
        database = self._database
        binary = database.types.column_type(BYTES, None)
        database.execute("savepoint spool")
        try:
            database.execute(f"create table {self._quoted} (page bigint primary key, types {binary}, records {binary})")
            self.exists = True
        except Denied:
            database.execute("rollback to spool")
        database.execute("release spool")
        return self.exists

    def add(self, records: Sequence[Record]) -> None:
        """Append a page."""
        mark = self._database.mark
        values = map(msgspec.msgpack.encode, (list(dict.fromkeys(map(raw_types, records))), records))
        insert = f"insert into {self._quoted} values ({mark}, {mark}, {mark})"
        self._database.execute(insert, (self._page_count(), *values))
        self._written_at = time.monotonic()

    def types(self) -> dict[str, FieldType]:
        """The declared types. A single row may deviate: it declares a nested array or a JSON null differently."""
        types = dict[str, FieldType]()
        for (headers,) in self._database.select(f"select types from {self._quoted} group by types order by min(page)"):
            for header in msgspec.msgpack.decode(headers):
                for name, field_type in parse_types(header).items():
                    if types.get(name, JSON) == JSON:
                        types[name] = JSON if field_type == JSON_NULL else field_type
        return types

    def pages(self) -> Iterator[list[Record]]:
        """The records in their order."""
        query = f"select records from {self._quoted} where page = {self._database.mark}"
        for page in range(self._page_count()):
            yield _decode_records(self._database.select(query, (page,))[0][0])

    def _page_count(self) -> int:
        return int(self._database.select(f"select coalesce(max(page) + 1, 0) from {self._quoted}")[0][0])

    def drop(self) -> None:
        """Discard the records, if there are any."""
        if self.exists:
            self._database.execute(f"drop table {self._quoted}")
        self.exists = False
