"""Reads logs: lines of one or many instances, merged by time. Works in every process, also without a system process.

    for line in read_logs(home, ["main/web.1"], LogQuery(since=…, grep=re.compile(rb"error"), tail=100)): …

Each instance has its own journal. A tail is read backwards, so its cost does not depend on the size of the log. Lines
that span several records are reassembled, and corrupt ones are replaced by a marker with their count. While the system
process is down, the newest lines may still be in the raw files; `LogQuery(unread=True)` includes them exactly once.

Record format: `lines.py`. Following new lines: `follower.py`.
"""

import heapq
import math
import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import chain, groupby
from operator import attrgetter
from pathlib import Path

from msgspec import Struct, field
from msgspec.structs import replace

from headworks.errors import NotFound
from headworks.foundation.redact import MARK, Redactor
from headworks.host.output.files import (
    STDERR,
    RawFile,
    directory_of,
    has_directory,
    has_raw_bytes,
    instance_in,
    instances,
    raw_files,
)
from headworks.host.output.kept_runs import lines_of_kept
from headworks.host.output.levels import LevelPattern, TextPattern, fold_bytes
from headworks.host.output.lines import Line, decode_read, finds, join_parts, lines_in, text_of_damage
from headworks.host.output.sparse_files import data_from
from headworks.host.output.stream_order import in_write_order
from headworks.names import run_number
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import HEADER_SIZE, BatchHeader, first_key, unpack
from headworks.streams.log.recovery.inventory import POINT_NAME
from headworks.streams.log.recovery.scan import CHUNK_BYTES, ScannedBatch
from headworks.streams.log.segment import base_offsets

UNREAD_BYTES_MAX = 8 * 1024 * 1024  # of one raw file
MERGED_BYTES_MAX = 128 * 1024 * 1024  # total read-ahead across instances
_TOKEN = re.compile(rb"(\\?.)([*?+]*)", re.DOTALL)  # an atom and its quantifier
_NOT_LITERAL = frozenset({b".", b"^", b"$", rb"\d", rb"\D", rb"\w", rb"\W", rb"\s", rb"\S", rb"\b", rb"\B"})
# The last two headers of a batch whose last line continues, encoded.
_MORE_HEADER, _READ_HEADER = b"\x08more\x00", b"\x08read"


class ReadBudget:
    """A limit for the bytes that a search may read. Another thread may end the search."""

    def __init__(self, bytes_max: float = math.inf) -> None:
        self._bytes_left = bytes_max
        self.bytes_spent = 0

    def end(self) -> None:
        """Cancel the search, as when its client disconnects."""
        self._bytes_left = 0

    @property
    def may_continue(self) -> bool:
        """Whether any budget remains."""
        return self._bytes_left > 0

    def spend(self, batches: Sequence[ScannedBatch]) -> bool:
        """Charge for these batches, and return whether the search may continue."""
        size = sum(len(batch.data) for batch in batches)
        self._bytes_left -= size
        self.bytes_spent += size
        return self.may_continue


class LogQuery(Struct, frozen=True):
    """Selects log lines. By default, all of them."""

    since: float | None = None  # seconds since the epoch
    until: float | None = None
    tail: int | None = None  # only the newest N lines, across all instances
    grep: re.Pattern[bytes] | None = None  # see `line_pattern`
    text: bytes = b""  # a lowercase literal that every match of `grep` contains
    stream: str | None = None  # stdout or stderr
    run: str | None = None  # main/web.1#12
    previous: bool = False  # the run before the newest one
    unread: bool = False  # include output that is not in the journal yet
    redact: Redactor | None = None  # applied before `grep`
    effort: ReadBudget = field(default_factory=ReadBudget)  # lines beyond the budget are omitted
    chunk_bytes: int = CHUNK_BYTES  # read-ahead per instance; below the default, the file is closed between reads

    def fits(self, line: Line) -> bool:
        """Whether a line passes all filters except `grep`, which needs complete lines."""
        return (
            (self.since is None or line.at >= self.since)
            and (self.until is None or line.at <= self.until)
            and (self.stream is None or line.stream == self.stream)
            and (self.run is None or line.run == self.run)
        )

    def fits_all(self, header: BatchHeader) -> bool:
        """Whether the header alone shows that every line of a batch fits."""
        first_ms, last_ms = header.base_timestamp_ms, header.max_timestamp_ms
        return (
            (self.since is None or first_ms / 1000 >= self.since)
            and (self.until is None or last_ms / 1000 <= self.until)
            and self.stream is None
            and self.run is None
        )

    @property
    def is_selective(self) -> bool:
        """Whether the query filters by content, stream or run."""
        return not (self.grep is None and self.stream is None and self.run is None)

    def may_match(self, batch: ScannedBatch) -> bool:
        """Whether a batch may contain `text`, and so must be unpacked. Occurrences in record keys do not count."""
        data = batch.data
        if not self.text or not batch.header.records:
            return True
        if self.redact is not None and (not self.text.isascii() or self.text in MARK.encode()):
            return True  # the text may overlap a redaction mark, which is not stored
        if data.find(b"\x1b[", HEADER_SIZE) >= 0 or data.endswith(_MORE_HEADER, 0, data.rfind(_READ_HEADER)):
            return True  # the text may be split by colour codes or across records
        pattern = self.grep.inner if isinstance(self.grep, LevelPattern) else self.grep
        lower = fold_bytes if isinstance(pattern, TextPattern) else bytes.lower
        names = (first_key(data) or b"").lower().count(self.text) * batch.header.records
        return lower(data).count(self.text) > names

    def matches(self, line: Line) -> bool:
        """Whether `grep` matches the redacted line."""
        return self.grep is None or finds(self.grep, self.shown(line).data)

    def shown(self, line: Line) -> Line:
        """Redact a line. Searches use this form, or they could reveal a secret character by character."""
        return line if self.redact is None else line._replace(data=self.redact.known_bytes(line.data))


def required_text(pattern: re.Pattern[bytes] | LevelPattern | TextPattern | None) -> bytes:
    """The longest literal that every match contains, in lower case. Empty for a pattern with groups, alternatives,
    character sets, counted repetitions or character codes.
    """
    if isinstance(pattern, LevelPattern):
        pattern = pattern.inner
    if isinstance(pattern, TextPattern):
        return pattern.folded
    if pattern is None or pattern.flags & ~re.IGNORECASE:
        return b""
    literals = [b""]
    for atom, quantifier in _TOKEN.findall(pattern.pattern):
        if atom not in _NOT_LITERAL and (atom in {b"(", b"|", b"[", b"{"} or atom[1:].isalnum()):
            return b""
        if quantifier or atom in _NOT_LITERAL:
            literals.append(b"")
        else:
            literals[-1] += atom[-1:]
    return max(literals, key=len).lower()


def read_logs(home: Path, names: Sequence[str] = (), wanted: LogQuery | None = None) -> Iterator[Line]:
    """The lines of these instances, or of all, oldest first. Raises `NotFound` for an unknown instance."""
    return merged_lines(home, _select_instances(home, names), wanted or LogQuery(), {})


def _select_instances(home: Path, names: Sequence[str]) -> list[str]:
    for name in names:
        if not has_directory(home, name):
            raise NotFound(f"cannot find logs for {name}", hint="list units with `hw ps`")
    return list(names) or instances(home)


def merged_lines(home: Path, names: Sequence[str], log_query: LogQuery, ends: Mapping[str, int]) -> Iterator[Line]:
    """Merge the lines of several instances by time, each up to its offset in `ends`, if any."""
    chunk_bytes = min(CHUNK_BYTES, MERGED_BYTES_MAX // max(1, len(names)))
    log_query = replace(log_query, chunk_bytes=chunk_bytes, text=required_text(log_query.grep))
    streams = [_lines(directory_of(home, name), name, log_query, ends.get(name)) for name in names]
    merged = streams[0] if len(streams) == 1 else heapq.merge(*streams, key=attrgetter("at"))
    if log_query.tail is None:
        return merged
    return iter(list(merged)[-log_query.tail :] if log_query.tail > 0 else [])


def _lines(directory: Path, name: str, query: LogQuery, end: int | None) -> Iterator[Line]:
    # Fast path for silent units. Check the raw files first, since bytes only move from there into the journal.
    if query.run is not None and (kept := lines_of_kept(directory, query.run)) is not None:
        matches = [line for line in kept if query.fits(line) and query.matches(line)]
        return iter(matches if query.tail is None else matches[-query.tail :] if query.tail else [])
    if not (query.unread and has_raw_bytes(directory)) and not base_offsets(directory / "log"):
        return iter(())
    if query.previous:
        run = _previous_run(directory, name)
        if run is None:
            return iter(())
        query = replace(query, run=run)
    unread: list[Line] = []
    if query.unread:
        with _exclude_writers(directory) as locked:
            if locked:
                unread, end = _unread_lines(directory, name)
    if end is None:
        end = _end_offset(directory)
    unread = [line for line in unread if query.fits(line)]
    if query.tail is None:
        start, end = (0, end) if query.run is None else _span(directory, run_number(query.run), end)
        parts = _forward(directory, query, start, end)
    else:
        parts = _read_backwards(directory, query, end, query.tail - sum(map(query.matches, unread)))
    lines = join_parts(chain(parts, unread))
    return lines if query.grep is None else filter(query.matches, lines)


def _end_offset(directory: Path) -> int:
    with JournalReader(directory / "log") as reader:
        return reader.next_offset()


def _forward(directory: Path, query: LogQuery, start: int, end: int) -> Iterator[Line]:
    """Lines from `since` on, between two offsets; batches that are too new are not unpacked."""
    with JournalReader(directory / "log") as reader:
        first = reader.first_offset() if query.since is None else reader.find(round(query.since * 1000))
        offset, scan = max(start, first), ForwardScan(directory, query)
        while offset < end:
            try:
                batches = reader.batches(offset, query.chunk_bytes)
            except NotFound as gone:  # deleted by retention meanwhile
                offset = int(gone.detail["first"])
                continue
            if query.chunk_bytes < CHUNK_BYTES:
                reader.close()
            if not batches:
                return
            for batch in batches:
                if batch.header.base_offset >= end:  # written after the read began
                    return
                if query.until is None or batch.header.base_timestamp_ms <= query.until * 1000:
                    yield from scan.lines(batch, offset)
            offset = batches[-1].header.last_offset + 1
            if not query.effort.spend(batches):
                return


class ForwardScan:
    """Unpacks consecutive batches, skipping those that can neither match nor complete an earlier line."""

    def __init__(self, directory: Path, query: LogQuery) -> None:
        self._directory, self._query = directory, query
        self._unfinished: set[tuple[str, str]] = set()  # run and stream

    def lines(self, batch: ScannedBatch, offset: int) -> list[Line]:
        """The candidates for `grep` in the next batch, from `offset` on."""
        if not self._unfinished and not self._query.may_match(batch):
            return []
        lines = fitting_lines(self._directory, batch, self._query, offset)
        for line in lines[-1:]:
            (self._unfinished.add if line.continued else self._unfinished.discard)((line.run, line.stream))
        return lines


def fitting_lines(directory: Path, scanned: ScannedBatch, log_query: LogQuery, offset: int = 0) -> list[Line]:
    """The lines of a batch from `offset` on that fit, ignoring `grep`. Corrupt lines become one marker."""
    lines = lines_in(scanned.data) if scanned.header.records else [_corruption_marker(directory, scanned)]
    if scanned.header.base_offset >= offset and log_query.fits_all(scanned.header):
        return lines
    return [line for line in lines if line.offset >= offset and log_query.fits(line)]


def _corruption_marker(directory: Path, batch: ScannedBatch) -> Line:
    """The marker for corrupt lines, attributed to the following run, or else the last one."""
    header = batch.header
    with JournalReader(directory / "log") as reader:
        neighbour = next(iter(reader.read(header.last_offset + 1, 1)), None) or reader.last_record()
    run = (neighbour.key or b"").decode() if neighbour else f"{instance_in(directory)}#0"
    count = header.last_offset_delta + 1
    at = header.max_timestamp_ms / 1000
    return Line(run, "stdout", at, text_of_damage(count), offset=header.last_offset, dropped=count)


def _span(directory: Path, run: int, end: int) -> tuple[int, int]:
    """The offset range of a run's lines. Runs of an instance are consecutive, but may overlap."""
    last = 0
    with JournalReader(directory / "log") as reader:
        for block in reader.backward():
            numbers = _numbers_in(block)
            if run in numbers:
                last = last or block[-1].header.last_offset + 1
            elif numbers and max(numbers) < run:
                return block[-1].header.last_offset + 1, min(end, last)
    return 0, min(end, last)


def _numbers_in(block: list[ScannedBatch]) -> set[int]:
    """The run numbers in these batches."""
    return {_number_in(batch) for batch in block if batch.header.records}


def _number_in(batch: ScannedBatch) -> int:
    """The run number of a batch. A batch never mixes runs."""
    return run_number((first_key(batch.data) or b"").decode())


def _read_backwards(directory: Path, query: LogQuery, end: int, missing: int) -> Iterator[Line]:
    """Read backwards until `missing` lines are found, or older ones cannot match."""
    blocks: list[list[Line]] = []
    missing += 1  # the oldest line may be incomplete
    run = run_number(query.run) if query.run else -1
    with JournalReader(directory / "log") as reader:
        for block in reader.backward():
            older = [batch for batch in block if batch.header.base_offset < end and query.may_match(batch)]
            lines = [line for batch in older for line in fitting_lines(directory, batch, query)]
            blocks.append(lines)
            missing -= sum(not line.continued and query.matches(line) for line in lines)
            too_old = query.since is not None and all(b.header.max_timestamp_ms < query.since * 1000 for b in block)
            if missing <= 0 or too_old or max(_numbers_in(block), default=run) < run:
                break
            if not query.effort.spend(block):
                break
    for line in chain.from_iterable(reversed(blocks)):
        if line.continued and query.text:  # its remainder may be in a skipped batch
            yield from _forward(directory, replace(query, effort=ReadBudget()), line.offset, end)
            return
        yield line


def _previous_run(directory: Path, name: str) -> str | None:
    """The run before the newest one that was started."""
    newest = max((file.number for file in raw_files(directory)), default=-1)
    with JournalReader(directory / "log") as reader:
        for block in reader.backward():
            for number in [_number_in(batch) for batch in reversed(block) if batch.header.records]:
                if newest < 0:
                    newest = number
                if number < newest:
                    return f"{name}#{number}"
    return None


# --- output that is not in the journal yet ---------------------------------------------------------------------------


@contextmanager
def _exclude_writers(directory: Path) -> Iterator[bool]:
    """Lock out writers. Yields False if the system process has the journal open, and so will move the rest."""
    try:
        fd = open_descriptor(directory / "log" / POINT_NAME, os.O_RDONLY)
    except FileNotFoundError:
        yield True
        return
    try:
        lock_file(fd, shared=True, wait=False)
        yield True
    except BlockingIOError:
        yield False
    finally:
        os.close(fd)


def _unread_lines(directory: Path, name: str) -> tuple[list[Line], int]:
    """The lines in the raw files beyond the journal's read positions, and the journal's next offset."""
    with JournalReader(directory / "log") as reader:
        last = reader.last_batch()
    read = decode_read(unpack(last.data)[-1]) if last else {}
    unread: list[Line] = []
    for _, group in groupby(raw_files(directory), attrgetter("number")):
        files = list(group)
        lines = [line for file in files for line in _unread_of(file, name, read.get(file.path.name, 0))]
        unread += in_write_order(lines, files[-1].path) if len(files) > 1 else [line for _, _, line in lines]
    return unread, last.header.last_offset + 1 if last else 0


def _unread_of(file: RawFile, name: str, start: int) -> list[tuple[int, int, Line]]:
    """The lines of a raw file from `start` on, at most the last `UNREAD_BYTES_MAX`, as input for `in_write_order`."""
    try:
        raw = open(file.path, "rb", opener=open_descriptor)  # noqa: SIM115
    except FileNotFoundError:  # removed once it was consumed
        return []
    with raw:
        status = os.fstat(raw.fileno())
        start = min(start, status.st_size)
        position = data_from(raw.fileno(), max(start, status.st_size - UNREAD_BYTES_MAX))
        raw.seek(position)
        values = raw.read(UNREAD_BYTES_MAX).split(b"\n")
    if not values[-1]:
        values.pop()
    line = Line(f"{name}#{file.number}", file.stream, status.st_mtime, b"")
    stream = int(file.stream == STDERR)
    lines = []
    if position > start:
        cut = len(values.pop(0)) + 1 if values else 0
        size, position = position - start + cut, position + cut
        text = b"[%d bytes not shown: the system process has not read them yet]" % size
        lines.append((stream, position, line._replace(dropped=size, data=text)))
    for value in values:
        position += len(value) + 1
        lines.append((stream, position, line._replace(data=value)))
    return lines
