"""Reads the rows of a lookup from a database table, a CSV file or a compacted topic. Read next: `lookups.py`."""

import os
import stat
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import NamedTuple, Protocol

from headworks.errors import NotFound, Refused, Unavailable
from headworks.model.stage.specs import Address
from headworks.native.files import change_time
from headworks.records.captured_changes import table_of
from headworks.records.sql.lookups import ROWS_MAX, Columns, LookupRow
from headworks.records.sql.rows import plain_value, text_or_bytes
from headworks.records.sql.statements import ALONE, columns_of
from headworks.records.truncation import is_marker
from headworks.records.typed_records import declared_types, decode_exact, decode_fields, encode_exact
from headworks.stage.databases.table_reader import Condition, OrderedTable, TableReader
from headworks.stage.kafka.fetch_buffer import read_until
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from headworks.tabular.tables import read_table

BYTES_MAX = 256 * 1024 * 1024
STABLE_S = 1.0  # a file that changed more recently may be incomplete
Clients = Callable[[Address], KafkaClient]


class Contents(NamedTuple):
    """A lookup at one moment. The rows need not be read if the `version` is unchanged."""

    version: object
    columns: Columns
    rows: Iterable[LookupRow]


class LookupSource(Protocol):
    """Holds no connection between calls."""

    def read(self, known_version: object) -> Contents | None:
        """The current contents, or None if they still have this version. Raises the errors of `headworks.errors`."""


class TableLookup:
    """A table or view, read with one statement."""

    def __init__(self, database: TableReader, name: str) -> None:
        self._database = database
        self._name = name

    def read(self, known_version: object) -> Contents | None:
        values, size_bytes = list[bytes](), 0
        with closing(self._database) as database:
            database.connect()
            if not (table := database.describe(self._name)).columns:
                raise NotFound(f"there is no table {self._name}")
            sortable = [column for column in table.columns if not (column.type and column.type.kind == "json")]
            ordered = OrderedTable(database, table, table.primary_key or sortable[:1] or table.columns)
            for row in database.rows(ordered, Condition("true"), "asc", ROWS_MAX + 1):
                if (size_bytes := size_bytes + len(row.value)) <= BYTES_MAX:
                    values.append(row.value)
        _check_size(size_bytes)
        columns = {name: kind if database.enforces_types else None for name, kind in table.columns}
        version = (columns, hash(tuple(values)))
        return None if version == known_version else Contents(version, columns, map(decode_exact, values))


class CsvLookup:
    """A file, interpreted as by `hw topic produce --csv`."""

    def __init__(self, address: Address, _: Clients) -> None:
        self._path, self._options = address.place, address.options

    def read(self, known_version: object) -> Contents | None:
        try:
            if (version := self._version()) == known_version:
                return None
            with open(self._path, "rb") as file:
                content = file.read(BYTES_MAX)
            time.sleep(min(max(0.0, version[-1] + STABLE_S - time.time()), STABLE_S))
            if self._version() != version:
                raise Unavailable(f"{self._path} is being written")
        except OSError as error:
            raise Unavailable(f"{self._path}: {error.strerror}") from error
        table = read_table(content, self._options)
        return Contents(version, dict.fromkeys(table.names), (decode_exact(encode_exact(row)) for _, row in table.rows))

    def _version(self) -> tuple[int, int, float]:
        status = os.stat(self._path)
        if not stat.S_ISREG(status.st_mode):
            raise Refused(f"{self._path} is not a regular file")
        _check_size(status.st_size)
        return status.st_ino, status.st_size, change_time(status)


class TopicLookup:
    """The latest record of each key. A refresh fetches only the new records."""

    def __init__(self, address: Address, clients: Clients) -> None:
        self._address, self._clients = address, clients
        self._origin: object = None
        self._offsets, self._records, self._size_bytes = dict[int, int](), dict[bytes, Record](), 0
        self._read_at = time.monotonic()

    def read(self, known_version: object) -> Contents | None:
        topic = self._address.name
        with self._clients(self._address) as client:
            topic_id, count = id_of(client, topic)
            partitions = [(topic, number) for number in range(count)]
            starts, ends = ({n: at for (_, n), at in client.offsets(partitions, edge).items()} for edge in (START, END))
            if (version := (topic_id, starts, ends)) == known_version:
                self._read_at = time.monotonic()
                return None
            configs = client.topic_configs(topic)
            if "compact" not in configs.get("cleanup.policy", ""):
                raise Refused(f"the records of {topic} expire", hint="declare the topic with `compact: true`")
            tombstones_s = int(configs.get("delete.retention.ms", 86_400_000)) / 1000
            if self._origin != (topic_id, starts) or time.monotonic() - self._read_at > tombstones_s / 2:
                self._origin, self._offsets, self._records, self._size_bytes = (topic_id, starts), starts, {}, 0
            for record in read_until(client, topic, self._offsets, ends):
                self._apply(record)
            self._offsets, self._read_at = ends, time.monotonic()
        columns: Columns = {"key": None}
        for record in {record.headers: record for record in self._records.values()}.values():
            types = declared_types(record)
            for name, kind in zip(columns_of(types), types.values(), strict=True):
                columns[name] = kind if columns.get(name, kind) == kind else None
        return Contents(version, columns, self._rows())

    def _apply(self, record: Record) -> None:
        if table_of(record):
            raise Refused("its topic is fed by a capture with `tables=`", hint="use a replica as the lookup")
        if is_marker(record):
            self._records, self._size_bytes = {}, 0
        key = record.key or b""
        if replaced := self._records.pop(key, None):
            self._size_bytes -= len(key) + len(replaced.value or b"")
        if record.value is not None:
            _check_size(self._size_bytes + len(key) + len(record.value))
            self._records[key] = record
            self._size_bytes += len(key) + len(record.value)

    def _rows(self) -> Iterator[LookupRow]:
        for key, record in self._records.items():
            if (fields := decode_fields(record.value)) is None:
                fields = {ALONE: plain_value(record)}
            yield {"key": text_or_bytes(key), **dict(zip(columns_of(fields), fields.values(), strict=True))}


def _check_size(size_bytes: int) -> None:
    if size_bytes > BYTES_MAX:
        raise Refused(f"it is larger than {BYTES_MAX >> 20} MB")
