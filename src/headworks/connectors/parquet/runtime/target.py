"""A directory of Parquet files as the target of a stage: `archive/plc.minutes-000000042.parquet`.

Records are buffered, compressed, until their file is due: after `every`, at the size limit, or when the stage stops.
A file is renamed into place when it is complete. Its metadata holds the stage's position, so records and position
cannot disagree after a crash. Users move files away, so a hidden file without rows repeats the newest metadata and
schema. A lock excludes other processes of the stage.

Read next: `history/files/parquet_columns.py`, and `history/files/arrow_calls.py` for why this avoids pyarrow.
"""

import json
import logging
import os
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

from headworks.connector_api.claims import TAG
from headworks.connectors.parquet.declaration import stores_decimals
from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.errors import Conflict, Unavailable
from headworks.foundation import files
from headworks.foundation.durations import duration
from headworks.history.coverage import joined
from headworks.history.files import arrow_calls
from headworks.history.files.handshake import Handshake
from headworks.history.files.lineage import POSITIONS
from headworks.history.files.origin import NO_TOPIC, ORIGIN, stage_origin
from headworks.history.files.original_files import (
    BYTES_MAX,
    RECORDS_MAX,
    Encoded,
    Footer,
    Head,
    RecordBuffer,
    file_prefix,
)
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
lazy from headworks.history.files.file_contents import schema_of

if find_spec("pyarrow") is None:  # or the stage would fail only at its first file
    raise ModuleNotFoundError("No module named 'pyarrow'", name="pyarrow")

EVERY_S = 3600.0
BUSY_S, BUSY_FILES = 120.0, 5  # an archive keeps pyarrow after this many files in a row that follow within this time
NUMBER = b"headworks.number"  # file metadata: the sequence number in the file name
NO_FOOTER = Footer(b"", {})


class ParquetTarget:
    """`Target` for a directory. `name` is the file name prefix, and `stopping` is set when the stage stops."""

    def __init__(
        self, directory: str, name: str, every_s: float = EVERY_S, stopping: threading.Event | None = None
    ) -> None:
        self._directory, self._name, self.delay_s, self._stopping = Path(directory), name, max(every_s, 1e-9), stopping
        self.throttled_until, self._notices, self._shown = 0.0, Notices(), directory.rstrip("/")
        self._widenings: dict[str, str] = {}  # the latest warning of each column
        self._footer = NO_FOOTER  # of the newest file
        self._committed_at, self._busy_files = time.monotonic(), 0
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
        self._handshake: Handshake | None = Handshake(DirectoryStorage(self._directory, TAG.sub("", name)))

    @property
    def warning(self) -> str:
        """Failed maintenance, the columns that this process has widened, and the values that did not fit."""
        failure = self.maintenance.warning if self.maintenance else ""
        return "; ".join(filter(None, [failure, *self._widenings.values(), str(self._notices)]))

    def open(self, _: str, partitions: Sequence[int]) -> dict[int, Position]:
        self.close()
        with write_errors(self._directory):
            self._directory.mkdir(parents=True, exist_ok=True)
            self._lock = open_descriptor(self._directory / f".{self._name}.lock", os.O_RDWR | os.O_CREAT, 0o644)
            lock_file(self._lock, wait=False)
        return {number: position for number, position in self.load().items() if number in partitions}

    def load(self) -> dict[int, Position]:
        """Read the stored positions of all partitions, without locking the directory."""
        with write_errors(self._directory):
            numbers = [
                int(match[1]) for name in os.listdir(self._directory) if (match := self._pattern.fullmatch(name))
            ]
            self._number, self.written, self._footer = 0, {}, NO_FOOTER
            self._recorded = RecordedGaps()
            if self._last.exists():
                self._resume_from(self._last.read_bytes(), self._last.name, 0)
            if max(numbers, default=0) > self._number:
                newest = self._path(max(numbers))
                self._resume_from(newest.read_bytes(), newest.name, max(numbers))
            self._adopt_columns()
        self._positions, self._stored = dict(self.written), dict(self.written)
        return self.written

    def _adopt_columns(self) -> None:
        if self._handshake:
            columns = self._handshake.columns_after(self._name, self._number, self._footer.columns)
            self._footer = self._footer._replace(columns=columns)

    def head(self) -> Head:
        """Read the latest commit, without disturbing the writer."""
        self.load()
        return Head(self._number, self.written, schema_of(self._footer))

    def _path(self, number: int) -> Path:
        return self._directory / f"{self._name}-{number:09}.parquet"

    def _resume_from(self, content: bytes, name: str, number: int) -> None:
        """Load the position and schema of the newest file."""
        try:
            footer = arrow_calls.read_footer(content)
            metadata = footer.metadata
            self.written = {
                int(partition): Position(*fields) for partition, fields in json.loads(metadata[POSITIONS]).items()
            }
            self._number = number or int(metadata[NUMBER])
            self._recorded = RecordedGaps.of(footer)
        except (ValueError, KeyError) as error:
            problem = f"cannot resume writing to {self._shown}: {name} is corrupt or was not written by this stage"
            raise Conflict(problem, hint="move the file out of the directory") from error
        self._footer = footer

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
            if time.monotonic() - self._since < BUSY_S:
                arrow_calls.keep_arrow()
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
        with write_errors(self._directory):
            return self._handshake is not None and self._handshake.is_paused

    def flush(self) -> None:
        """See `Target`. A position that has moved without any row goes to the hidden file."""
        if self._buffer.count:
            self._finish()
        elif self._positions != self._stored:
            self._store(self._next_footer(self._number))

    def _next_footer(self, number: int) -> Footer:
        metadata = {
            POSITIONS: json.dumps(self._positions),
            NUMBER: str(number),
            ORIGIN: self.origin,
            RECORDED_GAPS: self._recorded.text,
        }
        return Footer(self._footer.columns, {name: text.encode() for name, text in metadata.items()})

    def _store(self, footer: Footer, content: bytes = b"") -> None:
        """Write the hidden file. `content` is the footer as a file, if that is at hand."""
        with write_errors(self._directory):
            files.replace(self._last, content or arrow_calls.encode_footer(footer), durable=True, mode=0o666)
        self._stored = dict(self._positions)

    def _finish(self) -> None:
        """Write the buffered records to the next file."""
        with ExitStack() as stack:
            if self._handshake:
                with write_errors(self._directory):
                    stack.enter_context(self._handshake.writing())
                    self._adopt_columns()
            self._commit()

    def _commit(self) -> None:
        self._keep_arrow_if_busy()
        encoded = self._write_files(self._next_footer(self._number + 1))
        self._report_columns(encoded)
        self._store(encoded.footer, encoded.last)
        self._number += 1
        self._footer, self._buffer, self.written = encoded.footer, RecordBuffer(), dict(self._positions)

    def _keep_arrow_if_busy(self) -> None:
        """Files may be frequent whatever `every` is, as when the topic has a short retention."""
        now = time.monotonic()
        self._busy_files = self._busy_files + 1 if now - self._committed_at < BUSY_S else 0
        self._committed_at = now
        if self._busy_files >= BUSY_FILES:
            arrow_calls.keep_arrow()

    def _write_files(self, footer: Footer) -> Encoded:
        path, new = self._path(self._number + 1), self._directory / f".{self._name}.new"
        with write_errors(self._directory):
            encoded = arrow_calls.encode_files([self._buffer], footer)
            with files.creating(path, mode=0o666, new=new) as file:
                file.write(encoded.contents[0])
        return encoded

    def _report_columns(self, encoded: Encoded) -> None:
        for name, (old, new) in encoded.widened.items():
            warning = f"column `{name}` changes from {old} to {new} in {self._path(self._number + 1).name}"
            logging.getLogger("headworks").warning("%s", warning)
            self._widenings[name] = warning
        for name, value in encoded.placeholders.items():
            self._notices.add(name, f"column `{name}` of {self._shown}: the placeholder {value!r} is stored as null")
        for name, companion in encoded.separated.items():
            self._notices.add(name, f"column `{name}` of {self._shown}: values of another type are in `{companion}`")
        for name in encoded.mixed - self._widenings.keys():
            self._notices.add(name, f"the string column `{name}` of {self._shown} receives numbers")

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


def file_settings(route: Route) -> tuple[str, float]:
    """The file name prefix, and the seconds between files."""
    every = route.target.options.get("every")
    return file_prefix(route.target_group), duration(every) if every else EVERY_S


@contextmanager
def write_errors(directory: Path) -> Iterator[None]:
    """Raise file system errors as Unavailable."""
    try:
        yield
    except BlockingIOError as error:
        raise Unavailable(f"cannot write to {directory}: it is locked by another process of this stage") from error
    except OSError as error:
        raise Unavailable(f"cannot write to {directory}: {(error.strerror or str(error)).lower()}") from error


def create_target(route: Route) -> ParquetTarget:
    """The constructor of Parquet targets."""
    name, every_s = file_settings(route)
    if every_s < BUSY_S:
        arrow_calls.keep_arrow()
    target = ParquetTarget(route.target.place, name, every_s, route.stopping)
    storage = DirectoryStorage(
        Path(route.target.place), TAG.sub("", name), stores_decimals=stores_decimals(route.target)
    )
    target.maintenance = Maintenance(route, storage, every_s)
    target.source_client = partial(route.client, route.source)
    target.origin = stage_origin(route.spec)
    return target


def open_archive(target: Address, directory: str, prefix: str) -> tuple[DirectoryStorage, Callable[[str], Head]]:
    """See `Connector.archive`. `directory` is the working directory of the stage."""
    root = Path(directory, target.place).resolve(strict=True)
    storage = DirectoryStorage(root, prefix, stores_decimals=stores_decimals(target))
    return storage, lambda writer: ParquetTarget(str(root), prefix + writer).head()
