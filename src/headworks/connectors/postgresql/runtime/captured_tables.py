"""The definitions of captured tables, and the fingerprint by which a position detects DDL. Pure.

Some DDL alters rows without logging them: a rewrite, a new column with a default, or an attached or detached partition.
"""

import base64
import struct
import zlib
from typing import NamedTuple

from headworks.connector_api.claims import digest
from headworks.model.records.field_types import FieldType
from headworks.stage.databases.database import quoted

_TABLE_MARK = struct.Struct(">HII")  # the last column, and checksums of the column versions and of the files
_SET = "set"  # starts the fingerprint of a list of tables or of a partitioned table


class CapturedColumn(NamedTuple):
    """A captured column."""

    name: str
    type: FieldType
    number: int
    type_oid: int
    sql_type: str
    is_backfilled: bool  # it was added with a default, which existing rows got without a change in the WAL
    version: str


class Partition(NamedTuple):
    """A leaf of a partitioned table."""

    oid: int
    sql_name: str
    file: int
    is_full: bool  # its replica identity, which it does not inherit
    is_empty: bool
    attachment: str  # changes when it is detached and attached again


class CapturedTable(NamedTuple):
    """The current definition of a table. A partitioned one has no `file`."""

    name: str
    oid: int
    sql_name: str
    file: int
    columns: tuple[CapturedColumn, ...]
    key: tuple[str, ...]
    omitted: tuple[str, ...]  # generated columns that the server cannot publish
    publication_version: str  # empty unless all changes are published with complete rows
    partitions: tuple[Partition, ...]

    @property
    def publication(self) -> str:
        """The name of its publication, which all stages share."""
        return publication_name(self.sql_name)

    @property
    def query(self) -> str:
        """Selects all rows."""
        return f"select {', '.join(quoted(column.name) for column in self.columns)} from {self.sql_name}"

    @property
    def relations(self) -> set[int]:
        """The OIDs under which the server sends its changes."""
        return {self.oid} if self.file else {partition.oid for partition in self.partitions}

    @property
    def column_versions(self) -> str:
        """Changes whenever a column is altered."""
        return digest(*(column.version for column in self.columns))

    def mark(self) -> tuple[int, int, int]:
        """See `_TABLE_MARK`."""
        files = str([self.file, *(partition.file for partition in self.partitions)])
        return self.columns[-1].number, zlib.crc32(self.column_versions.encode()), zlib.crc32(files.encode())

    def definition(self, last_column: int, last_partition: int = 0) -> str:
        """A digest that ignores later columns and partitions, unless they came with values."""
        columns = [
            f"{column.number} {column.type_oid} {column.name}"
            for column in self.columns
            if column.number <= last_column or column.is_backfilled
        ]
        partitions = [
            f"{partition.oid} {partition.attachment}"
            for partition in self.partitions
            if partition.oid <= last_partition or not partition.is_empty
        ]
        return digest(self.publication_version, *self.key, *columns, *self.omitted, *partitions)


class CapturedTables(NamedTuple):
    """The tables of one slot. `is_list`: the address has `tables=`."""

    tables: tuple[CapturedTable, ...]
    is_list: bool

    def owner(self, relation: int) -> CapturedTable | None:
        """The table to which the changes of a relation belong."""
        return next((table for table in self.tables if relation in table.relations), None)

    def fingerprint(self) -> str:
        """Four fields, separated by colons. It is compact because the note of a Kafka offset is limited to 4 KB."""
        if not self.is_list and (table := self.tables[0]).file:
            last = table.columns[-1].number
            return f"{last}:{table.definition(last)}:{table.column_versions}:{table.file}"
        last_partition = max((partition.oid for table in self.tables for partition in table.partitions), default=0)
        definition = digest(*(table.definition(table.columns[-1].number, last_partition) for table in self.tables))
        marks = base64.b64encode(b"".join(_TABLE_MARK.pack(*table.mark()) for table in self.tables)).decode()
        return f"{_SET}:{definition}:{marks}:{last_partition}"

    def continues(self, fingerprint: str) -> bool:
        """Whether the WAL has all changes since then. TRUNCATE and VACUUM replace the file but alter no column."""
        if fingerprint.startswith(_SET):
            return self._set_continues(fingerprint)
        last, definition, versions, file = fingerprint.split(":")
        table = self.tables[0]
        is_rewritten = table.file != int(file) and table.column_versions != versions
        return not self.is_list and table.definition(int(last)) == definition and not is_rewritten

    def _set_continues(self, fingerprint: str) -> bool:
        _, definition, packed, last_partition = fingerprint.split(":")
        marks = list(_TABLE_MARK.iter_unpack(base64.b64decode(packed)))
        if len(marks) != len(self.tables):
            return False
        definitions = []
        for table, (last_column, versions, files) in zip(self.tables, marks, strict=True):
            _, current_versions, current_files = table.mark()
            if versions != current_versions and files != current_files:
                return False
            definitions.append(table.definition(last_column, int(last_partition)))
        return digest(*definitions) == definition


def publication_name(sql_name: str) -> str:
    """The publication of a table."""
    return f"headworks_{digest(sql_name)}"
