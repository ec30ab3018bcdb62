"""A folder of Parquet files as the target of a stage: `archive/plc.minutes-000000042.parquet`.

Records wait in the topic until their file is due: after `every` (an hour), or when many have come. A file gets its name
when it is complete. It also holds the position of the stage after it, as metadata, so records and position cannot
disagree after a crash. A lock keeps a second process away, such as one that was paused and continues.

All numbers are 64-bit floating point, so that all files of a folder have the same types, whole numbers or not.
"""

from __future__ import annotations

import fcntl
import json
import os
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.errors import Conflict, Refused, Unavailable
from headworks.files import creating
from headworks.model.escaping import encode_json
from headworks.stage.interface import Position
from headworks.streams.log.record_batch import Record
from headworks.streams.record_sql import ALONE, row_of

EVERY_S = 3600.0
RECORDS_MAX = 200_000  # of one file
BYTES_MAX = 64 * 1024 * 1024  # of the values of one file, which are in memory until then
POSITIONS = b"headworks.positions"  # the metadata of a file: by partition [offset, note]


class ParquetTarget:
    """`Target` for a folder. `name`: the source, with which the names of the files begin."""

    def __init__(self, folder: str, name: str, every_s: float = EVERY_S) -> None:
        self._folder, self._name, self.delay_s = Path(folder), name, every_s
        self._pattern = re.compile(rf"{re.escape(name)}-(\d+)\.parquet")
        self._lock, self._number = -1, 0
        self.written: dict[int, Position] = {}
        self._places: dict[int, Position] = {}
        self._rows: list[dict[str, Any]] = []
        self._bytes, self._since = 0, 0.0

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`."""
        self.close()
        with self._told():
            self._folder.mkdir(parents=True, exist_ok=True)
            self._lock = os.open(self._folder / f".{self._name}.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
            fcntl.flock(self._lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            numbers = [int(found[1]) for name in os.listdir(self._folder) if (found := self._pattern.fullmatch(name))]
            self._number = max(numbers, default=0)
            self.written = self._positions() if numbers else {}
        self._places = dict(self.written)
        return {number: one for number, one in self.written.items() if number in partitions}

    def _path(self, number: int) -> Path:
        return self._folder / f"{self._name}-{number:09}.parquet"

    def _positions(self) -> dict[int, Position]:
        """Those in the newest file."""
        told = (pq.read_metadata(self._path(self._number)).metadata or {}).get(POSITIONS)
        if told is None:
            raise Conflict(f"cannot continue in {self._folder}: {self._path(self._number).name} is not ours")
        return {int(number): Position(*one) for number, one in json.loads(told).items()}

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        """See `Target`."""
        if not self._rows:
            self._since = time.monotonic()
        self._rows += map(_row, records)
        self._bytes += sum(len(record.value or b"") for record in records)
        self._places |= places
        if len(self._rows) >= RECORDS_MAX or self._bytes >= BYTES_MAX:
            self._finish()

    def tick(self) -> None:
        """See `Target`."""
        if self._rows and time.monotonic() - self._since >= self.delay_s:
            self._finish()

    def _finish(self) -> None:
        """Make the file. Its name appears when it is complete and on the disk."""
        names = list(dict.fromkeys(name for row in self._rows for name in row))
        columns = {name: _column([row.get(name) for row in self._rows]) for name in names}
        columns["time"] = pa.array([row["time"] for row in self._rows], pa.timestamp("ms", "UTC"))
        table = pa.table(columns).replace_schema_metadata({POSITIONS: json.dumps(self._places)})
        made, path = self._folder / f".{self._name}.new", self._path(self._number + 1)
        with self._told(), creating(path, mode=0o666, new=made) as file:
            pq.write_table(table, file, compression="zstd")
        self._number += 1
        self._rows, self._bytes, self.written = [], 0, dict(self._places)

    def close(self) -> None:
        """See `Target`. What has no file yet is read again."""
        if self._lock >= 0:
            os.close(self._lock)
        self._lock, self._rows, self._bytes = -1, [], 0

    @contextmanager
    def _told(self) -> Iterator[None]:
        """Errors of the file system as ours."""
        try:
            yield
        except BlockingIOError as error:
            raise Unavailable(f"cannot write to {self._folder}: another process of this stage does") from error
        except OSError as error:
            raise Unavailable(f"cannot write to {self._folder}: {(error.strerror or str(error)).lower()}") from error


def _row(record: Record) -> dict[str, Any]:
    """A record as a row: `key`, `time`, and the fields of the value."""
    row = row_of(record)
    fields = dict(row.fields.values()) if row.is_object else {ALONE: row.columns[ALONE]}
    return {"key": row.columns["key"], "time": record.timestamp_ms, **fields}


def _column(values: Sequence[Any]) -> pa.Array:
    """The values with one type; text when they are of several."""
    kinds = {bool if isinstance(one, bool) else float if isinstance(one, int | float) else type(one) for one in values}
    kinds -= {type(None)}
    if kinds == {bool}:
        return pa.array(values, pa.bool_())
    if kinds == {float}:
        return pa.array([None if one is None else float(one) for one in values], pa.float64())
    return pa.array([None if one is None else _text(one) for one in values], pa.string())


def _text(value: Any) -> str:
    if isinstance(value, bytes):
        raise Refused("cannot write a binary value to Parquet: select it with hex()")
    return value if isinstance(value, str) else encode_json(value).decode()
