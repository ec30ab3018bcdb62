"""Reads the next rows of one file, and derives the file's entry after each of them."""

from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from typing import BinaryIO

from headworks.connectors.lines.runtime.ledger import FileEntry, Mark, Pace, State
from headworks.connectors.lines.runtime.listing import FILES_MAX, LogFile, Replaced, short_digest
from headworks.connectors.lines.runtime.rows import ROW_BYTES_MAX, Row, RowReader, UndecodableLine
from headworks.errors import Refused
from headworks.foundation.text_encoding import line_at

MARK_BYTES = 1024  # from each end of the part that has been read
CHUNK_BYTES = 4 * ROW_BYTES_MAX


def read_at(file: BinaryIO, offset: int, count: int) -> bytes:
    """Fewer bytes at the end of the file."""
    file.seek(offset)
    return file.read(count)


def mark_at(file: BinaryIO, offset: int) -> Mark:
    """It matches no stored mark if the file is shorter."""
    count = min(offset, MARK_BYTES)
    return Mark(offset, short_digest(read_at(file, 0, count) + read_at(file, offset - count, count)))


def line_start(file: BinaryIO, offset: int) -> int:
    """The end of the last complete line before an offset."""
    start = max(0, offset - ROW_BYTES_MAX)
    before = read_at(file, start, offset - start)
    end = start + max(before.rfind(b"\n"), before.rfind(b"\r")) + 1
    has_second_byte = end % 2 == 1 and read_at(file, end, 1) == b"\0"  # as a line break has in UTF-16-LE
    return end + 1 if has_second_byte else end


def shared_bytes(file: BinaryIO, start: int, other: BinaryIO, other_start: int, count_max: int) -> int:
    """For how long two files are alike from these offsets on."""
    for done in range(0, count_max, CHUNK_BYTES):
        count = min(CHUNK_BYTES, count_max - done)
        own, others = read_at(file, start + done, count), read_at(other, other_start + done, count)
        if own != others:
            return done + next((index for index, (a, b) in enumerate(zip(own, others, strict=False)) if a != b), 0)
    return count_max


@dataclass
class Chunk:
    """`data` is the content from the offset `start` on, which includes the bytes of the entry's mark.

    `rows` have values. `last` is the last row, even if it is skipped. `problem` blocks the rows after it.
    """

    file: LogFile
    entry: FileEntry
    head: bytes
    start: int
    data: bytes
    rows: list[Row] = field(default_factory=list)
    rows_start: int = 0  # the index of `data` at which the first of them begins
    paces: dict[int, Pace] = field(default_factory=dict)  # by the end of a row
    last: Row | None = None
    has_more: bool = False  # rows can be read at once
    is_unfinished: bool = False  # a line lacks its end
    problem: Refused | None = None

    def mark(self, end: int) -> Mark:
        """The mark at an index of `data`."""
        count = min(self.start + end, MARK_BYTES)
        return Mark(self.start + end, short_digest(self.head[:count] + self.data[end - count : end]))

    def after(self, row: Row) -> FileEntry:
        """The entry once this row is stored. Headers are alike in all files, so only a record sets `first`."""
        first = self.entry.first if self.entry.read.offset else Mark()
        if not first.offset and self.rows:
            first = self.mark(self.rows[0].end)
        entry = self.entry._replace(first=first, read=self.mark(row.end), pace=self.paces.get(row.end, self.entry.pace))
        return entry.with_state(State.TORN, is_set=row.is_cut).with_state(State.REPORTED, is_set=False)

    @cached_property
    def following(self) -> FileEntry:
        """The entry after the whole chunk, once that has its `paces`."""
        entry = self.after(self.last) if self.last else self.entry
        return entry.with_state(State.UNREAD, is_set=self.has_more or self.is_unfinished or bool(self.problem))


def read_chunk(file: LogFile, entry: FileEntry, reader: RowReader, rows_max: int, *, is_settled: bool = False) -> Chunk:
    """If the file `is_settled`, its last line needs no line break. Raises Replaced or OSError."""
    offset = entry.read.offset
    start = max(0, offset - MARK_BYTES)
    with file.opened() as opened:
        data = read_at(opened, start, min(CHUNK_BYTES, file.size - start))
        head = read_at(opened, 0, min(ROW_BYTES_MAX, file.size)) if start else data[:ROW_BYTES_MAX]
        if not offset and entry.first.offset and mark_at(opened, entry.first.offset) != entry.first:
            raise Replaced(file.path)
    chunk = Chunk(file, entry, head, start, data)
    if offset and chunk.mark(offset - start) != entry.read:
        raise Replaced(file.path)
    try:
        _split(chunk, reader, rows_max, is_settled=is_settled)
    except UndecodableLine as error:
        line = _line_number(file._replace(size=0, modified_ns=0), chunk.mark(error.index))
        chunk.problem = Refused(f"line {line} is not valid UTF-8", hint=error.hint)
    except Refused as error:
        chunk.problem = error
    return chunk


def last_chunk(file: LogFile, reader: RowReader, tail_bytes: int = ROW_BYTES_MAX) -> Chunk:
    """The rows at the end of a file, of which the first may be torn. Raises Replaced or OSError."""
    entry = FileEntry(0, file.inode)
    if (offset := file.size - tail_bytes) > tail_bytes:
        with file.opened() as opened:
            entry = entry._replace(read=mark_at(opened, offset - offset % 2), state=State.TORN)
    return read_chunk(file, entry, reader, CHUNK_BYTES)


@lru_cache(maxsize=FILES_MAX)
def _line_number(file: LogFile, mark: Mark) -> int:
    """The number of the line at a mark. It is cached, because a file that waits is examined whenever it grows."""
    with file.opened() as opened:
        return line_at(opened, mark.offset)


def _split(chunk: Chunk, reader: RowReader, rows_max: int, *, is_settled: bool) -> None:
    data, index = chunk.data, chunk.entry.read.offset - chunk.start
    is_at_end = chunk.start + len(data) >= chunk.file.size
    if not (is_at_end or chunk.head.strip(b"\0") or data[index:].strip(b"\0")):  # the hole after a truncation
        chunk.last, chunk.has_more = Row(len(data), is_cut=State.TORN in chunk.entry.state), True
        return
    layout = reader.layout(chunk.head, is_final=is_settled and len(chunk.head) == chunk.file.size)
    if layout is None:
        chunk.is_unfinished = not data.rstrip(b"\0").endswith((b"\n", b"\r"))
        return
    is_torn = State.TORN in chunk.entry.state and chunk.start + index >= layout.data_offset
    index = max(index, layout.data_offset - chunk.start)
    for row in reader.rows(data, index, layout, is_torn=is_torn, is_final=is_settled and is_at_end):
        if not chunk.rows:
            chunk.rows_start = index
        chunk.last, index = row, row.end
        if row.value is not None:
            chunk.rows.append(row)
        if len(chunk.rows) >= rows_max:
            is_at_end = index == len(data) and is_at_end
            break
    chunk.has_more = not is_at_end and chunk.last is not None
    chunk.is_unfinished = not chunk.has_more and not (is_at_end and not data[index:].strip(b"\0\x1a \t"))
