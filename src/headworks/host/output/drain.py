"""Moves output from the raw files of one instance into its log journal, a limited amount per step.

The last record of every batch holds the read position of each raw file. So the journal alone determines where to
continue, and a kill of this process at any point neither loses nor duplicates output. Bytes that were read are punched
out of the raw file from time to time; the file is removed when its run has ended and a newer run has begun.

When more than `backlog_bytes` are unread, the oldest bytes are dropped: a marker with their count replaces them, then
they are punched out. While no system process runs, boot does the same; this module then finds a hole at its read
position. Outside Linux, a file is continued in parts instead, which are read in order and removed.

Caller: `output.py`. Record format: `lines.py`.
"""

import math
import os
from collections import defaultdict
from contextlib import suppress
from itertools import accumulate, groupby
from operator import attrgetter
from pathlib import Path
from typing import NamedTuple

from headworks.errors import Conflict
from headworks.host.output.files import STDOUT, RawFile, has_raw_bytes, raw_files
from headworks.host.output.lines import (
    LINES_MAX,
    PART_BYTES_MAX,
    Line,
    Piece,
    cut,
    decode_read,
    pack_lines,
    pack_mixed,
    text_of_drop,
)
from headworks.host.output.sparse_files import end_of_gap, punch, read_to_hole
from headworks.host.output.stream_order import END, Order, Window, arrange, last_change, order_path
from headworks.host.output.write_times import WriteTimes
from headworks.model.specs import Logs
from headworks.native import IS_LINUX
from headworks.native.files import open_descriptor, read_at
from headworks.streams.log.journal import Journal, Keep
from headworks.streams.log.journal_reader import JournalReader
from headworks.streams.log.record_batch import unpack

PUNCH_BYTES = 8 * 1024 * 1024  # read bytes are punched out in pieces of this size
RETENTION_INTERVAL_S = 3600.0
UNFINISHED_S = 1.0  # an incomplete line is stored after this time without a new byte
MOVE_S_MAX = 1.0  # bytes still missing this long after their order was recorded are lost, as on a full disk
SMALL_STEP_DIVISOR = 32  # a step is small if it moves at most this fraction of the backlog limit
SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX = 1024 * 1024, 16 * 1024 * 1024


class Raw(NamedTuple):
    """An open raw file."""

    file: RawFile
    fd: int


class Step(NamedTuple):
    """The result of one step."""

    lines: list[Line]  # filled only when wanted
    more: bool  # more output is available immediately
    wait_s: float | None  # a line is incomplete: call again after this time, even without new output


class Drain:
    """Moves the output of one instance. Used by one thread at a time."""

    def __init__(self, directory: Path, instance: str, logs: Logs) -> None:
        self.folder, self.instance, self.logs = directory, instance, logs
        self.ended: set[int] = set()  # ended runs whose raw files still exist
        self.bytes_max = self.unread_max = math.inf  # tighter limits than `logs`, imposed by the disk limit
        self.lines = self.bytes = self.dropped_bytes = self.backlog_bytes = 0
        self.writes_little = True  # the last step was small, so delaying the next one loses no output
        self.requested_until = 0.0  # monotonic; a reader is waiting for new lines
        self._journal: Journal | None = None
        self._next_offset = 0  # of the journal, as last seen
        self._read: dict[str, int] | None = None  # by name of the raw file
        self._punched: dict[str, int] = {}
        self._retained = (-math.inf, 0, logs, math.inf)  # the last `retain`: its time, the next `bytes`, the limits
        self._unfinished: dict[str, tuple[int, float]] = {}  # size of a file that ends mid-line, and since when
        self._orders: dict[str, Order] = {}  # by name of the stdout file
        self._later_bytes: dict[str, int] = {}  # by name of a complete part: the size of the parts after it
        self._files: tuple[int, list[RawFile]] = (0, [])  # directory mtime and cached listing
        self._write_times = defaultdict[str, WriteTimes](WriteTimes)  # by name of the raw file

    def note_writes(self) -> None:
        """Remember the time of new output that a later step will move."""
        unread = 0
        with suppress(OSError):  # the step reports it
            for file in self._files[1]:
                status = os.stat(file.path)
                if (size := status.st_size - (self._read or {}).get(file.name, 0)) > 0:
                    self._write_times[file.name].note(status.st_size, status.st_mtime)
                    unread += size
        if unread * SMALL_STEP_DIVISOR > self._unread_max:
            self.writes_little = False

    def step(self, now: float, wanted: bool = False) -> Step:
        """Move a chunk of each raw file. Raises `Unavailable`, with nothing moved, if the journal rejects the write."""
        if self._is_untouched():
            return Step([], False, None)
        if self._journal is not None and self._journal.is_removed():  # resume from what is left, like a new process
            self.close()
            self._read = None
        files = self._list_raw_files()
        read = self._positions(files)
        if not IS_LINUX:
            files = self._oldest_parts(files)
        newest = max((file.number for file in files), default=0)
        lines: list[Line] = []
        backlog, has_more, waits, before = 0, False, list[float](), self.bytes + self.dropped_bytes
        for _, group in groupby(files, attrgetter("number")):
            run = [Raw(file, open_descriptor(file.path, os.O_RDWR)) for file in group]
            try:
                statuses = [os.fstat(raw.fd) for raw in run]
                lines += self._move_run(run, statuses, now, wanted)
                for file, fd in run:
                    self._punch_consumed(fd, file.name)
            finally:
                for raw in run:
                    os.close(raw.fd)
            for (file, _), status in zip(run, statuses, strict=True):
                unread = status.st_size - read.get(file.name, 0)
                backlog += unread + self._later_bytes.get(file.name, 0)
                self._write_times[file.name].discard(read.get(file.name, 0))
                if file.name in self._unfinished:
                    waits.append(UNFINISHED_S)
                elif unread:
                    has_more = True
                elif file.name in self._later_bytes:
                    self._remove(file)
                    has_more = True
                elif file.number in self.ended and file.number < newest:
                    self._remove(file)
        self.backlog_bytes = backlog
        self.writes_little = (
            self.bytes + self.dropped_bytes - before + backlog
        ) * SMALL_STEP_DIVISOR <= self._unread_max
        return Step(lines, has_more, min(waits, default=None))

    def _oldest_parts(self, files: list[RawFile]) -> list[RawFile]:
        """Select the oldest part of each stream, and measure the others."""
        oldest: dict[tuple[int, str], RawFile] = {}
        self._later_bytes = defaultdict(int)
        for file in files:
            first = oldest.setdefault((file.number, file.stream), file)
            if first is not file:
                self._later_bytes[first.name] += file.path.stat().st_size
        return list(oldest.values())

    def _is_untouched(self) -> bool:
        """Whether no run has written or ended yet, which is the common case during a mass start."""
        is_new = self._read is None and not self.ended and not has_raw_bytes(self.folder)
        return is_new and not os.path.exists(f"{self.folder}/log")

    def _move_run(self, run: list[Raw], statuses: list[os.stat_result], now: float, is_followed: bool) -> list[Line]:
        """Move a chunk of one run's output, interleaving the streams if both have new data."""
        read = self._read or {}
        fresh = []
        for raw, status in zip(run, statuses, strict=True):
            if status.st_size < read.get(raw.file.name, 0):  # the program truncated it by reopening /dev/stdout
                read[raw.file.name] = 0
                self._write_times.pop(raw.file.name, None)
            if status.st_size > read.get(raw.file.name, 0):
                fresh.append(raw)
        if len(fresh) == 1:
            index = run.index(fresh[0])
            if len(run) == 1 or not self._has_earlier_bytes(run, run[1 - index], now):
                return self._move(fresh[0], statuses[index], now, is_followed)
            fresh = list(run)
        lines: list[Line] = []
        if len(fresh) > 1:
            fresh.sort(key=lambda raw: raw.file.stream, reverse=True)
            fresh, lines = self._move_both(fresh, now, is_followed)
        for raw in fresh:
            lines += self._move(raw, os.fstat(raw.fd), now, is_followed)
        return lines

    def _has_earlier_bytes(self, run: list[Raw], quiet: Raw, now: float) -> bool:
        """Whether the seemingly quiet stream has bytes to interleave, written since its stat or pending in the
        collector.
        """
        last = last_change(next(raw.file.path for raw in run if raw.file.stream == STDOUT))
        position = (self._read or {}).get(quiet.file.name, 0)
        if not last or (last.out if quiet.file.stream == STDOUT else last.err) <= position:
            return False
        return abs(now - last.at) < MOVE_S_MAX or os.fstat(quiet.fd).st_size > position

    def new_run(self, number: int) -> None:
        """Register a run that is about to write output."""
        self.ended.discard(number)
        self._files = (0, [])  # two changes of a directory may have the same mtime

    def _list_raw_files(self) -> list[RawFile]:
        """The raw files, cached until the directory's mtime changes."""
        try:
            changed_at = os.stat(f"{self.folder}/stdio").st_mtime_ns
        except FileNotFoundError:
            return []
        if changed_at != self._files[0] or not IS_LINUX:  # a new part may leave the mtime unchanged
            self._files = (changed_at, raw_files(self.folder))
            self.ended &= {file.number for file in self._files[1]}
        return self._files[1]

    def drained(self, number: int) -> bool:
        """Whether all output of this ended run is in the journal."""
        read = self._read or {}
        return all(
            file.path.stat().st_size <= read.get(file.name, 0)
            for file in raw_files(self.folder)
            if file.number == number
        )

    # --- one file --------------------------------------------------------------------------------------------------

    def _move(self, raw: Raw, status: os.stat_result, now: float, is_followed: bool) -> list[Line]:
        """Move a chunk of one file, up to the size in `status`. Returns the lines only if `is_followed`."""
        assert self._read is not None
        file, fd = raw
        position = self._read.get(file.name, 0)
        line = Line(f"{self.instance}#{file.number}", file.stream, min(now, status.st_mtime), b"")
        end = status.st_size + self._later_bytes.get(file.name, 0)
        if end - position > self._unread_max:
            return self._drop(fd, file, line, min(status.st_size, end - self._unread_max * 3 // 4))[: int(is_followed)]
        data = read_to_hole(fd, position, max(0, min(PART_BYTES_MAX, status.st_size - position)))
        if not data:  # the file was just truncated
            return []
        if data[:1] == b"\0" and (begin := end_of_gap(fd, position, data)) > position:
            return self._drop(fd, file, line, begin)[: int(is_followed)]
        piece = cut(data)
        if not piece.values:
            piece = self._take_partial_line(file, data, status.st_size, now)
            if not piece.values:
                return []
        self._unfinished.pop(file.name, None)
        if (times := self._write_times[file.name]) and data[piece.size - 1 : piece.size] == b"\n":
            ends = accumulate(len(value) + 1 for value in piece.values)
            timed = [
                Line(line.run, line.stream, times.written_at(position + end, line.at), value)
                for value, end in zip(piece.values, ends, strict=True)
            ]
            return self._write_timed(timed, {file.name: piece.size}, is_followed)
        offset = self._write(file, line._replace(continued=True) if piece.continued else line, piece)
        self.lines += len(piece.values)
        self.bytes += piece.size
        if not is_followed:
            return []
        lines = [line._replace(data=value, offset=offset + n) for n, value in enumerate(piece.values)]
        lines[-1] = lines[-1]._replace(continued=piece.continued)
        return lines

    def _write_timed(self, lines: list[Line], sizes: dict[str, int], is_followed: bool) -> list[Line]:
        """Append complete lines that have their own timestamps. `sizes` has their bytes in each file."""
        assert self._read is not None
        read = self._read | {name: self._read.get(name, 0) + size for name, size in sizes.items()}
        offset = self._open().append_packed(pack_mixed(lines, read), durable=False)
        self._read.update(read)
        self.lines += len(lines)
        self.bytes += sum(sizes.values())
        return [line._replace(offset=offset + n) for n, line in enumerate(lines)] if is_followed else []

    def _move_both(self, run: list[Raw], now: float, is_followed: bool) -> tuple[list[Raw], list[Line]]:
        """Move complete lines of stdout and stderr in the order in which they were written.

        Also returns the files that continue with an incomplete line, or whose order is unknown.
        """
        assert self._read is not None
        statuses = [os.fstat(raw.fd) for raw in run]
        windows = []
        for raw, status in zip(run, statuses, strict=True):
            start = self._read.get(raw.file.name, 0)
            data = read_to_hole(raw.fd, start, min(PART_BYTES_MAX, status.st_size - start))
            windows.append(Window(start, data, status.st_size > start + len(data)))
        order = self._orders.setdefault(run[0].file.name, Order(run[0].file.path))
        changes = order.changes(*[window.start for window in windows])  # read last, to cover all these bytes
        too_much = any(s.st_size - w.start > self._unread_max for s, w in zip(statuses, windows, strict=True))
        if changes == [END] or too_much or any(window.data[:1] == b"\0" for window in windows):  # perhaps a hole
            return sorted(run, key=lambda raw: os.fstat(raw.fd).st_mtime_ns), []
        arranged = arrange((windows[0], windows[1]), changes, LINES_MAX)
        lines = self._timestamp_lines(run, arranged.lines, min(now, max(status.st_mtime for status in statuses)))
        if lines:
            names = [raw.file.name for raw in run]
            lines = self._write_timed(lines, dict(zip(names, arranged.sizes, strict=True)), is_followed)
        incomplete = []
        for raw, status, window, size in zip(run, statuses, windows, arranged.sizes, strict=True):
            if size == len(window.data) or b"\n" in window.data[size:] or (size and window.more):
                self._unfinished.pop(raw.file.name, None)
            elif (
                os.fstat(raw.fd).st_size == status.st_size
            ):  # otherwise the line may be complete by now, and must be interleaved
                incomplete.append(raw)
        return incomplete, lines

    def _timestamp_lines(self, run: list[Raw], arranged: list[tuple[int, bytes, float]], last_at: float) -> list[Line]:
        """Build lines with non-decreasing timestamps."""
        lines, latest = [], 0.0
        ends = [(self._read or {}).get(raw.file.name, 0) for raw in run]
        times = [self._write_times[raw.file.name] for raw in run]
        for stream, data, at in arranged:
            ends[stream] += len(data) + 1
            latest = max(latest, times[stream].written_at(ends[stream], min(at or last_at, last_at)))
            lines.append(Line(f"{self.instance}#{run[0].file.number}", run[stream].file.stream, latest, data))
        return lines

    def _take_partial_line(self, file: RawFile, data: bytes, size: int, now: float) -> Piece:
        """Take an incomplete line if its run has ended, or if it has been idle for a while, like a prompt."""
        if file.name in self._later_bytes:
            return Piece([data], len(data), True)
        if file.number in self.ended:
            return Piece([data], len(data), False)
        seen, since = self._unfinished.get(file.name, (-1, now))
        if seen == size and not 0 <= now - since < UNFINISHED_S:
            return Piece([data], len(data), True)
        self._unfinished[file.name] = (size, since if seen == size else now)
        return Piece([], 0, False)

    def _write(self, file: RawFile, line: Line, piece: Piece) -> int:
        """Append lines and the new read position in one batch. Returns the offset of the first line."""
        assert self._read is not None
        name = file.name
        read = {**self._read, name: self._read.get(name, 0) + piece.size}
        offset = self._open().append_packed(pack_lines(line, piece.values, read), durable=False)
        self._read[name] = read[name]
        return offset

    def _drop(self, fd: int, file: RawFile, line: Line, floor: int) -> list[Line]:
        """Drop everything before the first line that begins at or after `floor`, and leave a marker."""
        assert self._read is not None
        target = floor + read_at(fd, PART_BYTES_MAX, floor).find(b"\n") + 1
        size = target - self._read.get(file.name, 0)
        marker = line._replace(dropped=size, data=text_of_drop(size))
        offset = self._write(file, marker, Piece([marker.data], size, False))
        self.dropped_bytes += size
        return [marker._replace(offset=offset)]

    def _punch_consumed(self, fd: int, name: str) -> None:
        """Punch out the consumed bytes. Without hole punching, the space is freed only after the next run starts."""
        position, done = (self._read or {}).get(name, 0), self._punched.get(name, 0)
        if position - done >= PUNCH_BYTES:
            self._punched[name] = position if punch(fd, done, position) else 2**62

    def _remove(self, file: RawFile) -> None:
        file.path.unlink(missing_ok=True)
        if file.stream == STDOUT:
            order_path(file.path).unlink(missing_ok=True)
            self._orders.pop(file.name, None)
        self._files = (0, [])
        for known in (self._read or {}, self._punched, self._unfinished, self._write_times):
            known.pop(file.name, None)

    # --- the journal -----------------------------------------------------------------------------------------------

    def _positions(self, files: list[RawFile]) -> dict[str, int]:
        """The read positions of the raw files, loaded from the journal on first use."""
        if self._read is None:
            with JournalReader(self.folder / "log") as reader:
                last = reader.last_batch()
                self._next_offset = reader.next_offset()
            saved = decode_read(unpack(last.data)[-1]) if last else {}
            self._read = {file.name: saved.get(file.name, 0) for file in files}
        return self._read

    def _open(self) -> Journal:
        if self._journal is None:
            journal = Journal.open(self.folder / "log", self._retention())
            if journal.next_offset != self._next_offset:  # the previous system process wrote after we read
                journal.close(durable=False)
                self._read = None
                raise Conflict(f"cannot append to the log of {self.instance}: another process modified it")
            self._journal = journal
        return self._journal

    @property
    def _unread_max(self) -> int:
        return int(min(self.logs.backlog_bytes, self.unread_max))

    def _segment_bytes(self) -> int:
        return max(SEGMENT_BYTES_MIN, min(SEGMENT_BYTES_MAX, self._keep_bytes() // 4))

    def _keep_bytes(self) -> int:
        return int(min(self.logs.keep_bytes, self.bytes_max))

    def _retention(self) -> Keep:
        """The journal's retention settings."""
        return Keep(self._segment_bytes(), 24 * 3600 * 1000, self._keep_bytes(), round(self.logs.keep_s * 1000))

    @property
    def is_open(self) -> bool:
        return self._journal is not None

    def retain(self, now: float) -> None:
        """Apply retention, unless it ran recently with the same limits."""
        since, until_bytes, logs, bytes_max = self._retained
        changed = logs is not self.logs or bytes_max != self.bytes_max
        if changed or self.bytes > until_bytes or not 0 <= now - since < RETENTION_INTERVAL_S:
            self._retained = (now, self.bytes + self._segment_bytes(), self.logs, self.bytes_max)
            if (self.folder / "log").exists():
                journal = self._open()
                journal.keep = self._retention()
                journal.retain()

    def close(self) -> None:
        """Close the journal's files; the next step opens them again."""
        if self._journal is not None:
            self._next_offset = self._journal.next_offset
            self._journal.close(durable=False)
            self._journal = None
