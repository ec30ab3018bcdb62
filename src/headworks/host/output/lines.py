"""Log lines, as values and as records of a journal. Pure.

One line is one record: its key is the run (`main/web.1#12`), its value the bytes without the newline, its timestamp
the time of arrival. Headers, all of them rare:

    stream    `stderr`; a line without it came from stdout
    more      the line continues in the next record of this run and stream: it was longer than `PART_BYTES_MAX`, or
              its end came late
    dropped   a marker instead of a line: this number of bytes was lost here
    read      only on the last record of a batch: how far each raw file has been read, `name:byte name:byte`. A batch
              is written whole or not at all, so lines and position can never disagree, and no line is lost or
              duplicated when the reader dies.

Writer: `drain.py`. Reader: `reader.py`.
"""

import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache, partial
from typing import NamedTuple

from headworks.names import instance_of
from headworks.streams.log.record_batch import (
    Fields,
    Headers,
    PackedRecords,
    Record,
    pack,
    pack_alike,
    unpack_alike,
    unpack_into,
)

PART_BYTES_MAX = 256 * 1024
LINES_MAX = 4096  # in one batch
JOINED_BYTES_MAX = 64 * 1024 * 1024
_COLOURS = re.compile(rb"\x1b\[[0-9;:]*[mK]")
_STDOUT: Headers = ()
_STDERR: Headers = (("stream", b"stderr"),)


class Line(NamedTuple):
    """One line of output, or a part of a long one."""

    run: str
    stream: str  # stdout or stderr
    at: float  # arrival time, in seconds since the epoch
    data: bytes  # without the newline
    continued: bool = False  # the next part of this run and stream belongs to the same line
    offset: int = -1  # in the journal of the instance
    dropped: int = 0  # bytes lost here; if set, this is a marker and `data` describes the loss

    @property
    def instance(self) -> str:
        return instance_of(self.run)


def finds(pattern: re.Pattern[bytes], data: bytes) -> bool:
    """Whether a pattern matches a line, either as stored or with its colour codes removed."""
    return bool(pattern.search(data)) or (b"\x1b" in data and bool(pattern.search(without_colours(data))))


def without_colours(data: bytes) -> bytes:
    """Strip colour codes."""
    return _COLOURS.sub(b"", data) if b"\x1b" in data else data


def text_of_drop(size: int) -> bytes:
    """The text of a marker for dropped output."""
    return b"[%d bytes dropped: written faster than they could be kept]" % size


def text_of_damage(lines: int) -> bytes:
    """The text of a marker for corrupt lines."""
    return b"[%s damaged here]" % (b"1 line was" if lines == 1 else b"%d lines were" % lines)


def pack_lines(first: Line, values: list[bytes], read: Mapping[str, int]) -> PackedRecords:
    """Pack lines that arrived together into a batch. `read` holds the read positions after this batch.

    Run, stream and time come from `first`, as does `continued`, which applies to the last of `values`.
    """
    template = Record(
        first.run.encode(), None, _STDERR if first.stream == "stderr" else _STDOUT, round(first.at * 1000)
    )
    marks: Headers = (("more", b""),) if first.continued else ()
    if first.dropped:
        marks = (("dropped", b"%d" % first.dropped),)
    last = Record(
        template.key, values[-1], (*template.headers, *marks, ("read", encode_read(read))), template.timestamp_ms
    )
    return pack_alike(values[:-1], template, last)


def pack_mixed(lines: Sequence[Line], read: Mapping[str, int]) -> PackedRecords:
    """Pack complete lines from both streams of a run into a batch. `read` is as for `pack_lines`."""
    key = lines[0].run.encode()
    records = [
        Record(key, line.data, _STDERR if line.stream == "stderr" else _STDOUT, round(line.at * 1000)) for line in lines
    ]
    records[-1] = records[-1]._replace(headers=(*records[-1].headers, ("read", encode_read(read))))
    return pack(records)


def encode_read(read: Mapping[str, int]) -> bytes:
    """Encode read positions as `name:byte name:byte`. Raw file names contain neither spaces nor colons."""
    return " ".join([f"{name}:{position}" for name, position in read.items()]).encode()


def decode_read(record: Record) -> dict[str, int]:
    """The read positions stored in the last record of a batch."""
    data = dict(record.headers).get("read") or b""
    return {name: int(position) for name, _, position in (part.partition(":") for part in data.decode().split())}


def to_line(record: Record) -> Line:
    """Decode a log record."""
    return _line((record.key, record.value, record.headers, record.timestamp_ms, record.offset))


def lines_in(batch: bytes) -> list[Line]:
    """Decode a batch of log records."""
    alike = unpack_alike(batch)
    if alike is None:
        return unpack_into(_line, batch)
    values, last = alike
    run, at, first = _text(last.key), last.timestamp_ms / 1000, last.offset - len(values)
    lines = [_new_line((run, "stdout", at, value, False, offset, 0)) for offset, value in enumerate(values, first)]
    return [*lines, to_line(last)]


def _line(fields: Fields) -> Line:
    key, value, headers, ms, offset = fields
    if not headers:
        return _new_line((_text(key), "stdout", ms / 1000, value or b"", False, offset, 0))
    marks = dict(headers)
    stream = "stderr" if "stream" in marks else "stdout"
    return Line(_text(key), stream, ms / 1000, value or b"", "more" in marks, offset, int(marks.get("dropped") or 0))


_new_line: Callable[[tuple[str, str, float, bytes, bool, int, int]], Line] = partial(tuple.__new__, Line)


@lru_cache(maxsize=1024)
def _text(key: bytes | None) -> str:
    """Decode a run ID. Cached, because many lines share one."""
    return (key or b"").decode()


def join_parts(lines: Iterable[Line]) -> Iterator[Line]:
    """Reassemble lines from their parts. A line longer than `JOINED_BYTES_MAX` stays split."""
    waiting: dict[tuple[str, str], list[Line]] = {}
    sizes: dict[tuple[str, str], int] = {}
    for line in lines:
        if not waiting and not line.continued:
            yield line
            continue
        source = line.run, line.stream
        if line.dropped and source in waiting:
            yield _joined(waiting.pop(source))
            del sizes[source]
        if not line.continued and source not in waiting:
            yield line
            continue
        parts = waiting.setdefault(source, [])
        parts.append(line)
        sizes[source] = sizes.get(source, 0) + len(line.data)
        if not line.continued or sizes[source] >= JOINED_BYTES_MAX:
            del waiting[source], sizes[source]
            yield _joined(parts)._replace(continued=line.continued)
    for parts in waiting.values():
        yield _joined(parts)


def _joined(parts: list[Line]) -> Line:
    return parts[-1]._replace(data=b"".join([part.data for part in parts]), continued=False)


class Piece(NamedTuple):
    """The lines cut from the start of a raw buffer."""

    values: list[bytes]
    size: int  # bytes taken, newlines included
    continued: bool


def cut(data: bytes) -> Piece:
    """Take the complete lines at the start of `data`, or part of a long line. A short incomplete line is left."""
    end = data.rfind(b"\n") + 1
    if end:
        values = data[:end].split(b"\n", LINES_MAX)
        rest = values.pop()
        return Piece(values, end - len(rest), False)
    if len(data) >= PART_BYTES_MAX:
        return Piece([data], len(data), True)
    return Piece([], 0, False)
