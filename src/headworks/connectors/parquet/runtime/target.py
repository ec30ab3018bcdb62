"""A directory of Parquet files as the target of a stage: `archive/plc.minutes-000000042.parquet`.

Records are buffered, compressed, until their file is due: after `every`, at the size limit, or when the stage stops.
A file is renamed into place when it is complete. Its metadata holds the stage's position, so records and position
cannot disagree after a crash. Users move files away, so a hidden file without rows repeats the newest metadata and
schema. A lock excludes other processes of the stage.

Read next: `history/files/parquet_columns.py`.
"""

from __future__ import annotations

import json
import logging
import os
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import BinaryIO

import pyarrow as pa
import pyarrow.parquet as pq

from headworks.connector_api.claims import TAG
from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.errors import Conflict, Unavailable
from headworks.foundation import files
from headworks.foundation.durations import duration
from headworks.history.coverage import joined
from headworks.history.files.handshake import Handshake
from headworks.history.files.lineage import POSITIONS
from headworks.history.files.origin import NO_TOPIC, ORIGIN, stage_origin
from headworks.history.files.original_files import (
    BYTES_MAX,
    RECORDS_MAX,
    Head,
    RecordBuffer,
    file_prefix,
)
from headworks.history.files.parquet_columns import Columns
from headworks.history.files.recorded_gaps import RECORDED_GAPS, RECORDED_GAPS_MAX, RecordedGaps
from headworks.history.files.storage import DirectoryStorage
from headworks.history.topic_coverage import TopicCoverage
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import Address
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.stage.notices import Notices
from headworks.stage.route import Route
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

EVERY_S = 3600.0
NUMBER = b"headworks.number"  # file metadata: the sequence number in the file name


class ParquetTarget:
    """`Target` for a directory. `name` is the file name prefix, and `stopping` is set when the stage stops."""

    def __init__(
        self, directory: str, name: str, every_s: float = EVERY_S, stopping: threading.Event | None = None
    ) -> None:
        self._directory, self._name, self.delay_s, self._stopping = Path(directory), name, max(every_s, 1e-9), stopping
        self.throttled_until, self._notices, self._shown = 0.0, Notices(), directory.rstrip("/")
        self._widenings: dict[str, str] = {}  # the latest warning of each column
        self._schema = pa.schema([])  # of the newest file
        self._last = self._directory / f".{name}.last"
        self._pattern = re.compile(rf"{re.escape(name)}-(\d+)\.parquet")
        self._lock, self._number, self.takes_several = -1, 0, True
        self.written: dict[int, Position] = {}
        self._positions: dict[int, Position] = {}
        self._stored: dict[int, Position] = {}  # in a file
        self._buffer, self._since = RecordBuffer(), 0.0
        self._recorded = RecordedGaps()
        self.source_client: Callable[[], KafkaClient] | None = None
        self.maintenance: Maintenance | None = None
        self.origin = ""
        self.edition = 1
        self._handshake: Handshake | None = Handshake(DirectoryStorage(self._directory, TAG.sub("", name)))

    @property
    def warning(self) -> str:
        """Failed maintenance, the columns that this process has widened, and the values that did not fit."""
        failure = self.maintenance.warning if self.maintenance else ""
        return "; ".join(filter(None, [failure, *self._widenings.values(), str(self._notices)]))

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        self.close()
        with self._translated_errors():
            self._directory.mkdir(parents=True, exist_ok=True)
            self._lock = open_descriptor(self._directory / f".{self._name}.lock", os.O_RDWR | os.O_CREAT, 0o644)
            lock_file(self._lock, wait=False)
        return {number: position for number, position in self.load().items() if number in partitions}

    def load(self) -> dict[int, Position]:
        """Read the stored positions of all partitions, without locking the directory."""
        with self._translated_errors():
            numbers = [
                int(match[1]) for name in os.listdir(self._directory) if (match := self._pattern.fullmatch(name))
            ]
            self._number, self.written, self._schema = 0, {}, Columns(pa.schema([])).schema
            self._recorded = RecordedGaps()
            if self._last.exists():
                self._resume_from(self._last, self._last.name, 0)
            if max(numbers, default=0) > self._number:
                newest = self._path(max(numbers))
                self._resume_from(newest, newest.name, max(numbers))
            self._adopt_columns()
        self._positions, self._stored = dict(self.written), dict(self.written)
        return self.written

    def _adopt_columns(self) -> None:
        if self._handshake:
            self._schema = self._handshake.columns_after(self._name, self._number, self._schema)

    def head(self) -> Head:
        """Read the latest commit, without disturbing the writer."""
        self.load()
        return Head(self._number, self.written, self._schema)

    def _path(self, number: int) -> Path:
        return self._directory / f"{self._name}-{number:09}.parquet"

    def _resume_from(self, file: Path | BinaryIO, name: str, number: int) -> None:
        """Load the position and schema of the newest file."""
        try:
            schema = pq.read_schema(file)
            metadata = schema.metadata or {}
            self.written = {
                int(partition): Position(*fields) for partition, fields in json.loads(metadata[POSITIONS]).items()
            }
            self._number = number or int(metadata[NUMBER])
            self._recorded = RecordedGaps.of(schema)
        except (ValueError, KeyError) as error:
            problem = f"cannot resume writing to {self._shown}: {name} is corrupt or was not written by this stage"
            raise Conflict(problem, hint="move the file out of the directory") from error
        self._schema = schema

    def note_move(self, source: str, places: Mapping[int, Position]) -> None:
        """Record the gap up to these positions with the next commit."""
        offsets = {number: position.offset for number, position in places.items()}
        gaps = self._recorded.gaps
        if self.source_client is None or self.origin == NO_TOPIC or not (gaps or any(offsets.values())):
            return
        with self.source_client() as client:
            topic = TopicCoverage(client, source)
            if all(at.note == topic.id for at in self._positions.values()):
                gaps = [gap for gap in gaps if not topic.refills(gap, {**self._positions, **places})]
            added = topic.passed_over(self._positions, offsets, self._recorded.reached_ms)
        self._recorded.gaps = joined([*gaps, *added], RECORDED_GAPS_MAX)

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        if records and self.maintenance:
            self.maintenance.start()
        if not self._buffer.count:
            self._since = time.monotonic()
        if records:
            self._recorded.reached_ms = min(records[-1].timestamp_ms, round(time.time() * 1000))
        self._buffer.add(records)
        self._positions |= places
        if not self._buffer.count:  # reading these records again would make no row either
            self.written = dict(self._positions)
        if self._buffer.count >= RECORDS_MAX or self._buffer.size_bytes >= BYTES_MAX:
            self._finish()

    def tick(self) -> None:
        if self.maintenance:  # not in `open`, which commands also call
            self.maintenance.start()
        is_due = time.monotonic() - self._since >= self.delay_s
        if self._handshake:
            self._handshake.complete_commit()
            is_due |= self._handshake.take_flush_request()
        if self._buffer.count and is_due and not self._is_paused():
            self._finish()

    def _is_paused(self) -> bool:
        with self._translated_errors():
            return self._handshake is not None and self._handshake.is_paused

    def flush(self) -> None:
        """See `Target`. A position that has moved without any row goes to the hidden file."""
        if self._buffer.count:
            self._finish()
        elif self._positions != self._stored:
            self._store(self._schema.with_metadata(self._metadata(self._number)))

    def _metadata(self, number: int) -> dict[bytes, str]:
        return {
            POSITIONS: json.dumps(self._positions),
            NUMBER: str(number),
            ORIGIN: self.origin,
            RECORDED_GAPS: self._recorded.text,
        }

    def _store(self, schema: pa.Schema) -> None:
        """Write the hidden file."""
        last = pa.BufferOutputStream()
        pq.ParquetWriter(last, schema).close()
        with self._translated_errors():
            files.replace(self._last, last.getvalue().to_pybytes(), durable=True, mode=0o666)
        self._stored = dict(self._positions)

    def _finish(self) -> None:
        """Write the buffered records to the next file."""
        with ExitStack() as stack:
            if self._handshake:
                with self._translated_errors():
                    stack.enter_context(self._handshake.writing())
                    self._adopt_columns()
            self._commit()

    def _commit(self) -> None:
        columns, metadata = Columns(self._schema, self.edition), self._metadata(self._number + 1)
        path = self._path(self._number + 1)
        self._write_files(columns, metadata)
        schema = columns.schema.with_metadata(metadata)
        for field in self._schema:
            if (widened := schema.field(field.name).type) != field.type:
                warning = f"column `{field.name}` changes from {field.type} to {widened} in {path.name}"
                logging.getLogger("headworks").warning("%s", warning)
                self._widenings[field.name] = warning
        for name, value in columns.placeholders.items():
            self._notices.add(name, f"column `{name}` of {self._shown}: the placeholder {value!r} is stored as null")
        for name, companion in columns.separated.items():
            self._notices.add(name, f"column `{name}` of {self._shown}: values of another type are in `{companion}`")
        for name in columns.mixed - self._widenings.keys():
            self._notices.add(name, f"the string column `{name}` of {self._shown} receives numbers")
        self._store(schema)
        self._number += 1
        self._schema, self._buffer, self.written = schema, RecordBuffer(), dict(self._positions)

    def _write_files(self, columns: Columns, metadata: Mapping[bytes, str]) -> None:
        path, new = self._path(self._number + 1), self._directory / f".{self._name}.new"
        with self._translated_errors(), files.creating(path, mode=0o666, new=new) as file:
            self._buffer.write(file, columns, metadata)

    def close(self) -> None:
        """Buffered records are written if the stage is stopping. Otherwise they are dropped and read again."""
        try:
            if self._buffer.count and self._stopping is not None and self._stopping.is_set():
                self._finish()
        finally:
            if self._lock >= 0:
                os.close(self._lock)
            self._lock, self._buffer = -1, RecordBuffer()
            self._positions = dict(self.written)  # or `flush` would store the position after the dropped records

    @contextmanager
    def _translated_errors(self) -> Iterator[None]:
        """Raise file system errors as Unavailable."""
        try:
            yield
        except BlockingIOError as error:
            raise Unavailable(
                f"cannot write to {self._directory}: it is locked by another process of this stage"
            ) from error
        except OSError as error:
            raise Unavailable(f"cannot write to {self._directory}: {(error.strerror or str(error)).lower()}") from error


def file_settings(route: Route) -> tuple[str, float]:
    """The file name prefix, and the seconds between files."""
    every = route.target.options.get("every")
    return file_prefix(route.target_group), duration(every) if every else EVERY_S


def create_target(route: Route) -> ParquetTarget:
    """The constructor of Parquet targets."""
    name, every_s = file_settings(route)
    target = ParquetTarget(route.target.place, name, every_s, route.stopping)
    target.maintenance = Maintenance(route, DirectoryStorage(Path(route.target.place), TAG.sub("", name)), every_s)
    target.source_client = partial(route.client, route.source)
    target.origin = stage_origin(route.spec)
    target.edition = route.spec.edition
    return target


def open_archive(target: Address, directory: str, prefix: str) -> tuple[DirectoryStorage, Callable[[str], Head]]:
    """See `Connector.archive`. `directory` is the working directory of the stage."""
    root = Path(directory, target.place).resolve(strict=True)
    return DirectoryStorage(root, prefix), lambda writer: ParquetTarget(str(root), prefix + writer).head()
