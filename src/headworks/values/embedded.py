"""The embedded engine: a dictionary with a snapshot on disk.

The snapshot `values.json` is replaced atomically every `SNAPSHOT_INTERVAL_S` if anything has changed. A crash of this
process therefore loses at most a few seconds of readings, and a running source resends its latest ones when it
reconnects (`headworks.unit` does). The snapshot is not synced, so after a power failure it may be stale or missing.
Readings that must not be lost belong in a topic.

docs/contributors/formats/unit-data.md specifies the file.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from heapq import nsmallest
from itertools import count, repeat
from pathlib import Path

import msgspec

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.latest_by_name import LatestByName
from headworks.model.report_limits import WHOLE_MAX, WHOLE_MIN, value_fault
from headworks.names import short
from headworks.streams.log.journal_writer import JournalWriter
from headworks.values.types import Changes, Reading, ReadingColumns, Scalar, SetResult, Value, matcher

COPY_NAME = "values.json"
SNAPSHOT_INTERVAL_S = 5.0
NAMES_MAX = 200_000
WAITING_MAX = 10_000  # queued readings per watcher
BATCH_MAX = 2_000  # values per call of `next`
_ALWAYS_VALID = frozenset({float, bool, type(None)})


class Copy(msgspec.Struct, frozen=True):
    """The content of the snapshot file."""

    seq: int
    values: list[Value]
    schema: str = "hw.values/1"


class WatchQueue:
    """The queue of one watcher: the values at the start of the watch, then each later reading.

    On overflow, the older half keeps only the newest reading of each name.
    """

    def __init__(self, values: Iterable[Value], patterns: Sequence[str], leave: Callable[[WatchQueue], None]) -> None:
        self._leave = leave
        self._matches = matcher(patterns)
        self._match_cache: dict[str, bool] = {}  # cache: whether a name matches
        self._waiting = deque(
            sorted((value for value in values if self._matches(value.name)), key=lambda value: value.seq)
        )
        self._limit = max(WAITING_MAX, 2 * len(self._waiting))
        self._dropped = 0
        self._closed = False
        self._wake = asyncio.Event()
        self._wake.set()  # the first `next` returns at once, also without values

    def offer(self, values: Sequence[Value]) -> None:
        """Queue the matching values."""
        cache = self._match_cache
        for value in values:
            matches = cache.get(value.name)
            if matches is None:
                if len(cache) >= 2 * NAMES_MAX:
                    cache.clear()
                matches = cache[value.name] = self._matches(value.name)
            if matches:
                self._waiting.append(value)
        if self._waiting:
            self._wake.set()
        if len(self._waiting) > self._limit:
            self._shorten()

    def _shorten(self) -> None:
        before, first_recent = len(self._waiting), len(self._waiting) - self._limit // 2
        newest = {value.name: value.seq for value in self._waiting}
        self._waiting = deque(
            value
            for index, value in enumerate(self._waiting)
            if index >= first_recent or newest[value.name] == value.seq
        )
        self._dropped += before - len(self._waiting)
        self._limit = max(WAITING_MAX, 2 * len(self._waiting))

    async def next(self) -> Changes:
        await self._wake.wait()
        if self._closed:
            raise Unavailable("cannot watch values: the value store is closed")
        values = [self._waiting.popleft() for _ in range(min(BATCH_MAX, len(self._waiting)))]
        if not self._waiting:
            self._wake.clear()
        lost, self._dropped = self._dropped, 0
        return Changes(values, lost)

    def end(self) -> None:
        """End the watch, and wake its waiting callers."""
        self._closed = True
        self._wake.set()

    def close(self) -> None:
        self._leave(self)
        self.end()


class Embedded:
    """The in-memory implementation of `values.Engine`."""

    def __init__(self, path: Path, copy: Copy) -> None:
        self._path = path
        self._values = LatestByName[Value]()
        self._values.entries.update({value.name: value for value in copy.values})
        self._seq = copy.seq
        self._watches: set[WatchQueue] = set()
        self.on_change: list[Callable[[Sequence[Value], Sequence[str]], None]] = []  # new values, and forgotten names
        self.is_stage: Callable[[str], bool] = lambda writer: False  # only a stage may replace the value of a stage
        self.refused_s: dict[str, float] = {}  # by writer: when the limit last refused it a name (monotonic)
        self._counts = {"readings": 0, "refused": 0, "copies": 0, "copy_errors": 0}
        self._copies = JournalWriter[None](self._write_snapshot, late_s=SNAPSHOT_INTERVAL_S)
        self._is_changed = False  # since the last snapshot began
        self._snapshot_task = asyncio.get_running_loop().create_task(self._copies.run())

    async def set(self, readings: Sequence[Reading], by: str) -> SetResult:
        now, values, seq = time.time(), self._values.entries, self._seq
        refused: dict[str, str] = {}
        taken: list[Value] = []
        is_stage = self.is_stage(by)
        for reading in readings:
            name, given = reading.name, reading.value
            if not is_stage and name in values and (owner := self._values[name].by) != by and self.is_stage(owner):
                refused[name] = f"the stage {short(owner)} owns this value; to change a device, use `hw values write`"
                continue
            if (name not in values or not _is_plain(given)) and (reason := self._refusal(reading)):
                refused[name[:200]] = reason
                continue
            seq += 1
            at = now if reading.at is None else reading.at
            value = values[name] = Value(name, given, at, reading.quality, by, seq)
            taken.append(value)
        self._seq = seq
        if refused and _full_reason() in refused.values():
            self.refused_s[by] = time.monotonic()
        self._counts["readings"] += len(taken)
        self._counts["refused"] += len(readings) - len(taken)
        for watch in self._watches:
            watch.offer(taken)
        if taken:
            self._changed()
            for call in self.on_change:
                call(taken, ())
        return SetResult(len(taken), refused)

    async def set_columns(self, readings: ReadingColumns, by: str) -> SetResult:
        """Like `set`. Valid readings of known names become values only when someone reads them."""
        names, first_seq = readings.names, self._seq + 1

        def values() -> Iterable[Value]:
            return map(Value, *readings.fields(), repeat(by), count(first_seq))

        may_wait = names and not (self._watches or self.on_change) and _are_valid(readings)
        if not (may_wait and self._values.replace(names, values)):
            return await self.set(list(map(Reading, *readings.fields())), by)
        self._seq += len(names)
        self._counts["readings"] += len(names)
        self._changed()
        return SetResult(len(names))

    def _refusal(self, reading: Reading) -> str:
        if reason := value_fault(reading.name, reading.value):
            return reason
        is_full = reading.name not in self._values.entries and len(self._values.entries) >= NAMES_MAX
        return _full_reason() if is_full else ""

    async def get(self, names: Sequence[str]) -> list[Value]:
        return [self._values[name] for name in names if name in self._values.entries]

    async def names(self) -> Sequence[str]:
        return tuple(self._values.entries)

    async def list(self, patterns: Sequence[str] = (), *, after: str = "", limit: int = 1000) -> list[Value]:
        matches = matcher(patterns)
        names = nsmallest(limit, (name for name in self._values.entries if name > after and matches(name)))
        return [self._values[name] for name in names]

    async def watch(self, patterns: Sequence[str] = ()) -> WatchQueue:
        queue = WatchQueue(self._values.values(), patterns, self._watches.discard)
        self._watches.add(queue)
        return queue

    async def forget(self, names: Sequence[str]) -> int:
        removed = [name for name in names if self._values.entries.pop(name, None) is not None]
        if removed:
            self.refused_s.clear()
            self._seq += 1
            self._changed()
            for call in self.on_change:
                call((), removed)
        return len(removed)

    def statistics(self) -> dict[str, int]:
        return {**self._counts, "names": len(self._values.entries), "seq": self._seq, "watches": len(self._watches)}

    def _changed(self) -> None:
        if not self._is_changed:
            self._is_changed = True
            self._copies.put(None)

    def _write_snapshot(self, _: Sequence[None]) -> None:
        """Write the snapshot. Runs in a thread."""
        self._is_changed = False
        values = self._values.values()
        try:
            write(self._path, Copy(self._seq, values))
        except OSError as error:
            self._counts["copy_errors"] += 1
            self._is_changed = True
            raise Unavailable(f"cannot write {self._path}: {error.strerror}") from error
        self._counts["copies"] += 1

    async def close(self) -> None:
        for watch in self._watches:
            watch.end()
        self._snapshot_task.cancel()
        await asyncio.to_thread(self._copies.close)


def _are_valid(readings: ReadingColumns) -> bool:
    """Whether the values are within their limits."""
    if _ALWAYS_VALID.issuperset(map(type, readings.values)):
        return True
    pairs = zip(readings.names, readings.values, strict=True)
    return not any(value_fault(name, value) for name, value in pairs if not _is_plain(value))


def _is_plain(value: Scalar) -> bool:
    return type(value) in _ALWAYS_VALID or (isinstance(value, int) and WHOLE_MIN <= value <= WHOLE_MAX)


def _full_reason() -> str:
    return f"the limit of {NAMES_MAX} names is reached"


def write(path: Path, copy: Copy) -> None:
    """Replace the snapshot atomically."""
    files.replace(path, msgspec.json.encode(copy), durable=False)


def read(path: Path) -> Copy:
    """Read the snapshot. One that is missing, or truncated by a power failure, counts as empty."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=Copy)
    except OSError, msgspec.DecodeError, UnicodeDecodeError:
        return Copy(0, [])


async def open_values(directory: Path) -> Embedded:
    """Open the engine whose snapshot is in this directory."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = directory / COPY_NAME
    return Embedded(path, await asyncio.to_thread(read, path))
