"""The embedded engine: a dictionary with a snapshot on disk.

The snapshot `values.json` is replaced atomically every `SNAPSHOT_INTERVAL_S` if anything has changed. A crash of this
process therefore loses at most a few seconds of readings, and a running source resends its latest ones when it
reconnects (`headworks.unit` does). The snapshot is not synced, so after a power failure it may be stale or missing.
Readings that must not be lost belong in a topic.

The values of devices are `DerivedValues`. Those that a source has streamed instead are saved only by `close`.

docs/contributors/formats/unit-data.md specifies the file.
"""

import asyncio
import time
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from functools import cache
from heapq import merge
from itertools import count, groupby, islice, repeat, tee
from pathlib import Path
from typing import Protocol

import msgspec

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.foundation.latest_by_name import LatestByName
from headworks.model.report_limits import WHOLE_MAX, WHOLE_MIN, value_fault
from headworks.names import short, unit_of
from headworks.streams.log.journal_writer import JournalWriter
from headworks.values.types import Changes, Reading, ReadingColumns, Scalar, SetResult, Value, matcher, matching_names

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


class DerivedValues(Protocol):
    """Values that are computed on request. A stored value of the same name counts if it has a higher `seq`."""

    def names(self) -> Collection[str]:
        """All names. Some may have no value."""

    def sorted_names(self) -> Sequence[str]:
        """`names` in order."""

    def get(self, names: Iterable[str]) -> Iterator[Value | None]:
        """The value of each name, if it has one. Use them before the next `await`."""

    async def wait_until_current(self, values: Sequence[Value]) -> bool:
        """Wait if some of these values are from before a crash, and newer ones are expected. Returns whether it did."""

    def is_source(self, writer: str) -> bool:
        """Whether a writer reads devices, and so publishes its values again after a crash. Any thread may call it."""


class WatchQueue:
    """The queue of one watcher: the values at the start of the watch, then each later reading.

    On overflow, the older half keeps only the newest reading of each name.
    """

    def __init__(self, values: Iterable[Value], patterns: Sequence[str], leave: Callable[[WatchQueue], None]) -> None:
        self.patterns = tuple(patterns)
        self.derived: dict[str, Value] = {}  # the initial values that a source may repeat when it begins to stream
        self._leave = leave
        self._matches = matcher(patterns)
        self._match_cache: dict[str, bool] = {}  # cache: whether a name matches
        self._waiting = deque(sorted(values, key=lambda value: value.seq))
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
            if matches and not (self.derived and self._is_repetition(value)):
                self._waiting.append(value)
        if self._waiting:
            self._wake.set()
        if len(self._waiting) > self._limit:
            self._shorten()

    def _is_repetition(self, value: Value) -> bool:
        known = self.derived.pop(value.name, None)
        return known is not None and (known.value, known.at, known.quality) == (value.value, value.at, value.quality)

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
        self._sorted: Sequence[str] | None = None  # the names of `_values`
        self._seq = copy.seq
        self._saved_units = set(map(unit_of, {value.by for value in copy.values}))
        self.derived: DerivedValues | None = None
        self._watches: set[WatchQueue] = set()
        self.on_change: list[Callable[[Sequence[Value], Sequence[str]], None]] = []  # new values, and forgotten names
        self.is_stage: Callable[[str], bool] = lambda writer: False  # only a stage may replace the value of a stage
        self.refused_s: dict[str, float] = {}  # by writer: when the limit last refused it a name (monotonic)
        self._counts = {"readings": 0, "refused": 0, "copies": 0, "copy_errors": 0}
        self._copies = JournalWriter[None](self._write_snapshot, late_s=SNAPSHOT_INTERVAL_S)
        self._is_changed = False  # since the last snapshot began
        self._final_values: Sequence[Value] | None = None
        self._snapshot_task = asyncio.get_running_loop().create_task(self._copies.run())

    async def set(self, readings: Sequence[Reading], by: str) -> SetResult:
        now, values, seq = time.time(), self._values.entries, self._seq
        refused: dict[str, str] = {}
        taken: list[Value] = []
        is_stage = self.is_stage(by)
        name_count = len(values)
        owners = {} if is_stage else self._owning_stages(readings, by)
        for reading in readings:
            name, given = reading.name, reading.value
            if owner := owners.get(name):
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
        if len(values) > name_count:
            self._sorted = None
        if refused and _full_reason() in refused.values():
            self.refused_s[by] = time.monotonic()
        self._counts["readings"] += len(taken)
        self._counts["refused"] += len(readings) - len(taken)
        for watch in self._watches:
            watch.offer(taken)
        if taken:
            self._note_write(by)
            for call in self.on_change:
                call(taken, ())
        return SetResult(len(taken), refused)

    def _owning_stages(self, readings: Sequence[Reading], by: str) -> dict[str, str]:
        """By name, the stage that has published a value which another writer wants to set."""
        names = {reading.name for reading in readings}
        writers = {name: self._values[name].by for name in names if name in self._values.entries}
        if self.derived is not None:
            known = self.derived.names()
            derived = self.derived.get([name for name in names if name in known])
            writers |= {value.name: value.by for value in derived if value is not None}
        return {name: writer for name, writer in writers.items() if writer != by and self.is_stage(writer)}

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
        self._note_write(by)
        return SetResult(len(names))

    def supersede(self, unit: str) -> int:
        """Return the `seq` of the values that can now be derived for a unit, which outdate those that it has set."""
        if unit in self._saved_units:  # or a crash would bring them back
            self._saved_units.remove(unit)
            self._changed()
        self._seq += 1
        return self._seq

    def _refusal(self, reading: Reading) -> str:
        if reason := value_fault(reading.name, reading.value):
            return reason
        is_full = reading.name not in self._values.entries and len(self._values.entries) >= NAMES_MAX
        return _full_reason() if is_full else ""

    async def get(self, names: Sequence[str]) -> list[Value]:
        return await self._read(lambda: self._current(names))

    async def _read(self, find: Callable[[], Iterator[Value]]) -> list[Value]:
        values = [*find()]
        if self.derived is not None and await self.derived.wait_until_current(values):
            return [*find()]
        return values

    def _current(self, names: Iterable[str]) -> Iterator[Value]:
        names, copies = tee(names)
        derived_values = repeat(None) if self.derived is None else self.derived.get(copies)
        for name, derived in zip(names, derived_values, strict=False):
            stored = self._values[name] if name in self._values.entries else None
            if derived is not None and (stored is None or stored.seq < derived.seq):
                yield derived
            elif stored is not None:
                yield stored

    def _matching(self, patterns: Sequence[str], after: str = "") -> Iterator[str]:
        if self._sorted is None:
            self._sorted = sorted(self._values.entries)
        derived = () if self.derived is None else self.derived.sorted_names()
        merged = merge(matching_names(self._sorted, patterns, after), matching_names(derived, patterns, after))
        return (name for name, _ in groupby(merged))

    async def names(self) -> Sequence[str]:
        return tuple({*self._values.entries, *(() if self.derived is None else self.derived.names())})

    async def list(self, patterns: Sequence[str] = (), *, after: str = "", limit: int = 1000) -> list[Value]:
        return await self._read(lambda: islice(self._current(self._matching(patterns, after)), limit))

    async def watch(self, patterns: Sequence[str] = ()) -> WatchQueue:
        values = await self._read(lambda: self._current(self._matching(patterns)))
        queue = WatchQueue(values, patterns, self._watches.discard)
        is_source = cache(self._is_source)
        queue.derived = {value.name: value for value in values if is_source(value.by)}
        self._watches.add(queue)
        return queue

    def watched_patterns(self) -> Collection[tuple[str, ...]]:
        """The patterns of each watch."""
        return {watch.patterns for watch in self._watches}

    async def forget(self, names: Sequence[str]) -> int:
        removed = [name for name in names if self._values.entries.pop(name, None) is not None]
        if removed:
            self._sorted = None
            self.refused_s.clear()
            self._seq += 1
            self._changed()
            for call in self.on_change:
                call((), removed)
        return len(removed)

    def statistics(self) -> dict[str, int]:
        return {**self._counts, "names": len(self._values.entries), "seq": self._seq, "watches": len(self._watches)}

    def _is_source(self, writer: str) -> bool:
        return self.derived is not None and self.derived.is_source(writer)

    def _note_write(self, writer: str) -> None:
        if not self._is_source(writer):
            self._changed()

    def _changed(self) -> None:
        if not self._is_changed:
            self._is_changed = True
            self._copies.put(None)

    def _write_snapshot(self, _: Sequence[None]) -> None:
        """Write the snapshot. Runs in a thread."""
        self._is_changed = False
        values = self._final_values
        if values is None:
            is_source = cache(self._is_source)
            values = [value for value in self._values.values() if not is_source(value.by)]
        try:
            write(self._path, Copy(self._seq, [*values]))
        except OSError as error:
            self._counts["copy_errors"] += 1
            self._is_changed = True
            raise Unavailable(f"cannot write {self._path}: {error.strerror}") from error
        self._counts["copies"] += 1

    async def close(self) -> None:
        for watch in self._watches:
            watch.end()
        self._snapshot_task.cancel()
        stored = self._values.values()
        if any(map(self._is_source, {value.by for value in stored})):
            current = self._current(value.name for value in stored)
            self._final_values = [value for value in current if value is self._values[value.name]]
            self._copies.put(None)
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
    return read_json(path, Copy, ignores=OSError) or Copy(0, [])


async def open_values(directory: Path) -> Embedded:
    """Open the engine whose snapshot is in this directory."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    path = directory / COPY_NAME
    return Embedded(path, await asyncio.to_thread(read, path))
