"""Finds the records that match a `data` trigger, and rereads them for a run.

The in-memory state is only an optimization: the committed state determines the offset to read from, and duplicate
reports are harmless.

Called by `input_watcher.py`, in a thread, and by `system/runs/run_input.py`. Read next: `topic_source.py`, which reads
the records.
"""

import time
from bisect import bisect_left
from collections.abc import Callable, Container, Iterable, Iterator
from fnmatch import fnmatchcase
from functools import partial
from itertools import groupby
from pathlib import Path

from headworks.errors import Error, NotFound, Refused
from headworks.host.process_log import log
from headworks.model.events import DataArrived, HistoryEvent
from headworks.model.scheduling.predicate import parse
from headworks.model.scheduling.trigger_input import INPUT_ITEMS_MAX, InputItem, TriggerInput, WatchedInput
from headworks.model.scheduling.triggers import Data
from headworks.model.stage.specs import units_of_group
from headworks.model.state import Now
from headworks.records.conversion import ReadRecords
from headworks.records.record_fields import RecordFields
from headworks.streams.client.dead_letters import recipient
from headworks.streams.log.record_batch import Record
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_source import TopicSource
from headworks.system.scheduling.trigger_offsets import committed_offsets

ROUND_RECORDS_MAX = 10_000  # per poll, so that no topic starves the others
PASSED_RECORDS_MAX = 100_000  # most non-matching records that are reread after a restart
SINCE = "@since:"  # followed by the time in ms at which the trigger was applied while the cluster was unreachable


def matches(trigger: Data, facts: RecordFields, ignored: Container[str] = ()) -> bool:
    """Whether a record matches the trigger. Events about the units in `ignored` never do."""
    if ignored and isinstance(event := facts.get("value"), dict) and event.get("about") in ignored:
        return False
    if trigger.key and not fnmatchcase(str(facts.get("key") or ""), trigger.key):
        return False
    return not trigger.where or bool(parse(trigger.where)(facts))


class AsRead:
    """Converts records to the topic's current schema version, as other readers do."""

    def __init__(self, streams: StreamsEngine, topic: str) -> None:
        self._streams, self._topic, self._records = streams, topic, ReadRecords()

    def of(self, record: Record) -> Record:
        """Return the converted record, or the original if it cannot be converted."""
        try:
            return self._records.converted(record, self._streams.declared(self._topic))
        except Refused:
            return record


class LogIsShorter(Exception):
    """A partition ends before the last read position. Reading can resume at `first`."""

    def __init__(self, place: str, first: int) -> None:
        super().__init__(place, first)
        self.place, self.first = place, first


class TopicWatch:
    """Scans a topic for one trigger.

    `busy` means that more records are ready to be scanned. `news` holds the history events of the last poll.
    """

    def __init__(self, streams: StreamsEngine, unit: str, trigger: Data) -> None:
        self.busy = False
        self.ignored: Container[str] = ()  # see `matches`
        self._unit, self._trigger, self._kind = unit, trigger, streams.kind
        self._streams = streams
        self._source = streams.open(trigger.topic, follow=True)
        self._as_read = AsRead(streams, trigger.topic)
        self._since_ms = 0  # time of the first poll
        self._points: dict[str, tuple[bytes, int]] = {}  # each partition's point and end when it was last read to it
        self._passed: dict[str, range] = {}  # offsets from a committed position on that have no match to report
        self._last_match: InputItem | None = None  # for absence triggers: the last match not yet reported
        self._reported_at = float("-inf")
        self.reached: dict[tuple[str, int], int] = {}  # by topic and partition: the first record not passed to a run
        self._begun: tuple[WatchedInput | None, DataArrived] | None = None
        self.news: tuple[HistoryEvent, ...] = ()

    def close(self) -> None:
        """Close the topic source."""
        self._source.close()

    def folders(self) -> list[Path]:
        """Return the directories that change when records arrive."""
        return self._source.folders()

    def poll(self, watched: WatchedInput | None, now: Now) -> DataArrived | None:
        """Return what is new since `watched`, the last committed state, or None if there is nothing to report."""
        self.busy, self.news = False, ()
        self._since_ms = self._since_ms or int(now.wall * 1000)
        known = watched.places if watched is not None else {}
        before, since = marks(known)
        try:
            name = self._source.id()
        except Error:
            if since or before.startswith(f"@{self._kind}:") or self._trigger.absent_s is not None:
                raise
            return DataArrived(self._unit, self._trigger, places={f"{SINCE}{self._since_ms}": (0, 0)})
        if not name:
            has_begun = watched is not None and not since
            return None if has_begun else DataArrived(self._unit, self._trigger, gone=(since,))
        partitions = self._source.partitions()
        if f"@{name}" in known and all(partition in known for partition in partitions):
            assert watched is not None
            lost = [partition for partition, reached in known.items() if reached and partition not in partitions]
            try:
                if lost and self._source.id() == name:  # otherwise the topic is being deleted
                    raise LogIsShorter(lost[0], 0)
                return self._read(watched, now)
            except LogIsShorter as error:
                return self._once(watched, partial(self._rewind, error, known[error.place], now))
        return self._once(watched, partial(self._begin, f"@{name}", watched, now))

    def _once(self, watched: WatchedInput | None, make: Callable[[], DataArrived]) -> DataArrived:
        """Return the event for `watched` until it is committed, but build it and its news only once."""
        if self._begun is None or self._begun[0] != watched:
            self._begun = watched, make()
        return self._begun[1]

    def _rewind(self, error: LogIsShorter, reached: int, now: Now) -> DataArrived:
        """Rewind after a partition's records were moved away or replaced with an older copy."""
        partition, first = error.place, error.first
        name = f"{self._trigger.topic}-{partition}"
        self._log(f"{name} ends before the last read position {reached}; resuming from offset {first}", now)
        self._points.pop(partition, None)
        self._passed.pop(partition, None)
        return DataArrived(self._unit, self._trigger, cut={partition: first})

    def _log(self, text: str, now: Now) -> None:
        log(f"{self._unit}: {text}")
        self.news = (HistoryEvent("TopicReplaced", self._unit, now.wall, text),)

    def _begin(self, name: str, watched: WatchedInput | None, now: Now) -> DataArrived:
        """Choose the start offsets: the end of a topic that predates the trigger, and 0 for a later one.

        A trigger that comes from another task or node resumes from its offsets in the broker.
        """
        known = watched.places if watched is not None else {}
        before, since = marks(known)
        kinds = before.partition(":")[0], name.partition(":")[0]
        moved = kinds[0] not in ("", kinds[1]) and kinds != (
            "@node",
            "@own",
        )  # to or from a broker with existing records
        gone = tuple(known) if before and before != name else ()
        if gone:
            where = "the end" if moved else "the beginning"
            self._log(f"topic {self._trigger.topic} was replaced; reading from {where}", now)
            self._source.close()
            self._points, self._passed = {}, {}
        fresh = [partition for partition in self._source.partitions() if gone or partition not in known]
        since_ms = int(since.removeprefix(SINCE) or self._since_ms)
        is_new = watched is None or bool(since)
        is_older = moved or (is_new and self._trigger.start != "oldest")
        ends = self._source.ends(fresh, since_ms) if is_older and fresh else dict.fromkeys(fresh, 0)
        if is_new and not gone:
            committed = committed_offsets(self._streams, self._unit, self._trigger)
            ends = {partition: committed.get(partition, end) for partition, end in ends.items()}
        positions = {name: (0, 0), **{partition: (end, end) for partition, end in ends.items()}}
        return DataArrived(self._unit, self._trigger, places=positions, gone=gone or (since,))

    def _read(self, watched: WatchedInput, now: Now) -> DataArrived | None:
        matched: list[InputItem] = []
        positions: dict[str, tuple[int, int]] = {}
        starts = {
            partition: self._first_unscanned(partition, watched.places[partition])
            for partition in self._source.partitions()
        }
        self._source.expect(starts)
        for partition, start in starts.items():
            first = watched.places[partition]
            limit = INPUT_ITEMS_MAX - len(watched.pending) - len(matched)
            items, end = self._matching(partition, start, limit) if limit > 0 else ([], start)
            if items and self._trigger.absent_s is not None:
                self._last_match, items = items[-1], []
            if not items:
                self._passed[partition] = range(first, end)
            matched += items
            positions[partition] = (first, end)
        waiting = [*reversed(watched.pending), *reversed(matched)]
        start_offsets = {partition: end for partition, (_, end) in positions.items()} | {
            item.place: item.number for item in waiting
        }
        self.reached = {(self._trigger.topic, int(partition)): offset for partition, offset in start_offsets.items()}
        must_commit = sum(end - first for first, end in positions.values()) >= PASSED_RECORDS_MAX
        is_due = watched.silent or now.steady - self._reported_at >= quiet_s(self._trigger)
        if self._last_match is not None and (must_commit or is_due):
            matched, self._last_match, self._reported_at = [self._last_match], None, now.steady
        return DataArrived(self._unit, self._trigger, tuple(matched), positions) if matched or must_commit else None

    def _first_unscanned(self, partition: str, committed: int) -> int:
        """Skip the records that are known not to match.

        The committed position can move back: a node that receives a task begins at its last committed offset, and
        adopts the previous node's position once it has the lease.
        """
        passed = self._passed.get(partition, range(0))
        return passed.stop if committed in passed else committed

    def _matching(self, partition: str, start: int, limit: int) -> tuple[list[InputItem], int]:
        """Return at most `limit` matches from `start` on, and the offset up to which the partition was scanned."""
        point = self._source.point(partition)
        if point and self._points.get(partition) == (point, start):
            return [], start
        matched: list[InputItem] = []
        offset, latest = start, time.time()
        while offset - start < ROUND_RECORDS_MAX:
            try:
                records, following = self._source.read(partition, offset)
            except NotFound as error:
                first = int(error.detail.get("first", offset))
                if first < offset:
                    raise LogIsShorter(partition, first) from error
                offset = first
                log(
                    f"{self._unit} missed records of {self._trigger.topic}-{partition}: records before offset "
                    f"{offset} were deleted"
                )
                continue
            if following == offset:
                self._points[partition] = point, offset
                return matched, offset
            for record in records:
                if (group := recipient(record, self._trigger.topic)) and self._unit not in units_of_group(group):
                    continue  # a dead letter of another reader
                if matches(self._trigger, RecordFields(int(partition), self._as_read.of(record)), self.ignored):
                    matched.append(InputItem(partition, record.offset, min(record.timestamp_ms / 1000, latest)))
                    if len(matched) == limit and self._trigger.absent_s is None:
                        self.busy = True
                        return matched, record.offset + 1
            offset = following
        self.busy = True
        return matched, offset


def marks(positions: Iterable[str]) -> tuple[str, str]:
    """Return the two markers among a trigger's places: the topic's ID, and the `SINCE` time of its first poll."""
    markers = sorted(key for key in positions if key.startswith("@"))
    since = next((key for key in markers if key.startswith(SINCE)), "")
    return next((key for key in markers if key != since), ""), since


def quiet_s(trigger: Data) -> float:
    """Return the minimum interval between reports to an absence trigger, since each costs a commit."""
    return (trigger.absent_s or 0.0) / 10


def reread(streams: StreamsEngine, trigger_input: TriggerInput) -> Iterator[bytes]:
    """Yield the records of a trigger input as JSON lines, skipping those that have been deleted."""
    source, as_read = streams.open(trigger_input.source), AsRead(streams, trigger_input.source)
    ordered = sorted(trigger_input.items, key=lambda item: (int(item.place), item.number))
    try:
        partitions = source.partitions() if source.id() else []
        for partition, group in groupby(ordered, lambda item: item.place):
            if partition in partitions:
                records = _records(partition, source, [item.number for item in group])
                yield from (
                    RecordFields(int(partition), as_read.of(item)).line(trigger_input.source) for item in records
                )
    finally:
        source.close()


def _records(partition: str, source: TopicSource, offsets: list[int]) -> Iterator[Record]:
    """Yield the records at the sorted offsets in `offsets`, skipping the ranges between them."""
    index = 0
    while index < len(offsets):
        try:
            records, following = source.read(partition, offsets[index])
        except NotFound as error:
            records, following = [], int(error.detail.get("first", offsets[-1] + 1))
        if following <= offsets[index]:  # an older log was restored
            return
        end = bisect_left(offsets, following)
        chosen = set(offsets[index:end])
        yield from (record for record in records if record.offset in chosen)
        index = end
