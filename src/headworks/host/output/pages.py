"""Pages of a log, for clients that scroll through gigabytes.

A page is addressed by an offset in the instance's journal, so it costs the same anywhere in the log. A search reads
until it has enough lines or its budget is spent, and reports where it stopped.
"""

from collections.abc import Iterator
from itertools import chain
from pathlib import Path

from msgspec import UNSET, Struct, UnsetType

from headworks.errors import NotFound, Refused
from headworks.foundation.redact import Redactor
from headworks.host.output.files import directory_of
from headworks.host.output.levels import LEVELS, line_pattern
from headworks.host.output.lines import Line, join_parts
from headworks.host.output.reader import ForwardScan, LogQuery, ReadBudget, required_text
from headworks.streams.log.journal_reader import JournalReader

PART_LINES_MAX = 2000
PART_BYTES_MAX = 64 * 1024 * 1024  # the search budget for one page
TEXT_MAX = 64 * 1024  # characters of one line
STEP_LINES = 4000  # the initial step of a search …
STEP_BYTES = 8 * 1024 * 1024  # … which doubles after a step that read less than this
READ_BYTES = 1 << 20


class LogLine(Struct, frozen=True):
    """One line of output; `text` has replacement characters where the bytes are not UTF-8."""

    run: str
    stream: str
    at: float
    text: str
    offset: int = -1
    dropped: int = 0
    node: str | UnsetType = UNSET  # in merged responses


class LogPart(Struct, frozen=True):
    """The response of GET /v1/logs/{name}: all matching lines between the offsets `begin` and `end`.

    The whole log spans `first` to `last`. If a search ends early, continue with `before=begin` or `after=end`.
    """

    lines: list[LogLine]
    begin: int
    end: int
    first: int
    last: int
    schema: str = "hw.log_part/1"


class LogRange(Struct, frozen=True):
    """Selects a page: before or after an offset, since a time, or by default the end of the log."""

    before: int | None = None
    after: int | None = None
    since: float | None = None
    limit: int = 200


class LogPage(Struct, frozen=True):
    """All matching lines between the offsets `begin` and `end`, in order. The log spans `first` to `last`."""

    lines: list[Line]
    begin: int
    end: int
    first: int
    last: int


def shape(line: Line) -> LogLine:
    """Convert a line to its API form."""
    text = line.data[: 4 * TEXT_MAX].decode("utf-8", "replace")
    return LogLine(line.run, line.stream, line.at, text[:TEXT_MAX], line.offset, line.dropped)


def part_query(find: str | None, stream: str | None, level: str | None, redact: Redactor | None = None) -> LogQuery:
    """Build the query for a page. `find` is literal, because a regular expression could block the process."""
    if level and level not in LEVELS:
        raise Refused(f"cannot use level={level!r}", hint=f"use one of {', '.join(LEVELS)}")
    pattern = line_pattern(None, find, level)
    text = required_text(pattern)
    return LogQuery(grep=pattern, text=text, stream=stream or None, redact=redact, effort=ReadBudget(PART_BYTES_MAX))


def read_part(home: Path, name: str, log_query: LogQuery, log_range: LogRange) -> LogPart:
    """Read a page of an instance's log for the API and the console."""
    limit = max(1, min(log_range.limit, PART_LINES_MAX))
    if log_range.since is not None:
        page = page_after(home, name, log_query, _offset_at(home, name, log_range.since), limit)
    elif log_range.after is not None:
        page = page_after(home, name, log_query, log_range.after, limit)
    else:
        page = page_before(home, name, log_query, log_range.before, limit)
    return LogPart([shape(log_query.shown(line)) for line in page.lines], page.begin, page.end, page.first, page.last)


def page_before(home: Path, name: str, log_query: LogQuery, before: int | None, count: int) -> LogPage:
    """The last `count` matching lines before an offset, or before the end if it is None."""
    with JournalReader(directory_of(home, name) / "log") as reader:
        first, last = reader.first_offset(), reader.next_offset()
        end = last if before is None else max(first, min(before, last))
        begin, missing, parts, step = end, count, list[list[Line]](), _step(log_query, count)
        while begin > first and missing > 0:
            start, spent = max(first, begin - step), log_query.effort.bytes_spent
            matches = list(filter(log_query.matches, join_parts(_read_range(reader, log_query, start, begin))))
            parts.append(matches)
            begin, missing = start, missing - len(matches)
            step *= 2 if log_query.effort.bytes_spent - spent < STEP_BYTES else 1
            if not log_query.effort.may_continue:
                break
        lines = list(chain.from_iterable(reversed(parts)))
        if len(lines) > count:
            lines = lines[-count:]
            begin = lines[0].offset
        return LogPage(lines, begin, end, first, last)


def page_after(home: Path, name: str, log_query: LogQuery, after: int, count: int) -> LogPage:
    """The first `count` matching lines from an offset on."""
    with JournalReader(directory_of(home, name) / "log") as reader:
        first, last = reader.first_offset(), reader.next_offset()
        begin = position = max(first, min(after, last))
        lines, step = list[Line](), _step(log_query, count)
        while position < last and len(lines) < count:
            end, spent = min(last, position + step), log_query.effort.bytes_spent
            lines += filter(log_query.matches, join_parts(_read_range(reader, log_query, position, end)))
            position = end
            step *= 2 if log_query.effort.bytes_spent - spent < STEP_BYTES else 1
            if not log_query.effort.may_continue:
                break
        if len(lines) > count:
            lines = lines[:count]
            position = lines[-1].offset + 1
        return LogPage(lines, begin, position, first, last)


def _step(query: LogQuery, count: int) -> int:
    """The number of lines to read in the first step."""
    return max(count, STEP_LINES) if query.is_selective else count


def _offset_at(home: Path, name: str, at: float) -> int:
    """The offset of the first line that is not older than this time."""
    with JournalReader(directory_of(home, name) / "log") as reader:
        return reader.find(round(at * 1000))


def _read_range(reader: JournalReader, query: LogQuery, start: int, end: int) -> Iterator[Line]:
    scan = ForwardScan(reader.folder.parent, query)
    while start < end:
        try:
            batches = reader.batches(start, READ_BYTES)
        except NotFound as gone:  # deleted by retention meanwhile
            start = int(gone.detail["first"])
            continue
        if not batches:
            return
        for batch in batches:
            yield from (line for line in scan.lines(batch, start) if line.offset < end)
        start = batches[-1].header.last_offset + 1
        query.effort.spend(batches)
