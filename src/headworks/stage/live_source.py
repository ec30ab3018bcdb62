"""The shared part of sources that cannot be replayed, such as subscriptions and pollers.

The position only counts records. A batch stays in memory until the topic has it, so a failed write neither loses nor
duplicates it.

Each commit costs a sync, here and in every later stage. So records are held until the commit interval has passed
since the previous batch, which delays none after a quiet period. Receiving continues meanwhile.

Input that waits in a file, a socket or a broker is a backlog too. A subclass reports it in `unread`, and passes such
records through `as_queued` once it reads them.
"""

import re
import time
from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import NamedTuple

from headworks.connector_api.declaration import COMMIT_INTERVAL_S
from headworks.connector_api.registry import commit_interval_s
from headworks.errors import Refused
from headworks.foundation.durations import span
from headworks.model.signals.device_readings import SourceStatus
from headworks.model.signals.validity import Recovery
from headworks.model.stage.positions import Position
from headworks.records.event_order import QUEUED_HEADER, RETAINED
from headworks.records.frames import Frame, value_bytes
from headworks.stage.interface import Backlog, Batch
from headworks.stage.kafka.topics import OffsetPositions
from headworks.stage.missed_input import MissedInput
from headworks.stage.notices import Notices
from headworks.stage.route import Route
from headworks.stage.tick.slots import next_slot
from headworks.streams.log.record_batch import Headers, Record
lazy from headworks.stage.signals.named_values import NamedValues

MALFORMED = "hw-malformed"
DRAIN_S_MAX = 60.0  # after an outage, a source that is still at its limit is presumed to be busy
BATCH_RECORDS_MAX, BATCH_BYTES_MAX = 1000, 1 << 20  # such a batch is committed at once
OUTAGE_S_MIN = 20.0
MARKED_OUTAGE_S_MIN = 5.0  # a shorter pause may be a slow commit
UNKNOWN_OUTAGE_S = 7 * 86_400.0  # presumed if the previous run has left no usable time
BURST_S, BURST_RECORDS_MIN = 1.0, 2  # after an outage, so many records were queued
DELAYED_S = 10.0  # beyond the commit interval; input that is unread for longer makes its devices stale
ANY_DEVICE = None  # in place of a key, for a queue that all devices share
_TIME_NOTE = re.compile(r"at=([0-9]{1,15})")


def malformed(record: Record, reason: str) -> Record:
    """Mark a received record as a dead letter."""
    return record._replace(headers=((MALFORMED, reason.encode()),))


class Connection(NamedTuple):
    """The monotonic time from which a source has been collecting, or 0, and what it regained of the outage before."""

    since_s: float = 0.0
    recovery: Recovery = "none"


class Unread(NamedTuple):
    """Input that a source has yet to read: an estimate of its records, and the monotonic time since which it waits."""

    records: int
    since_s: float


class LiveSource:
    """`Source`, `Acknowledging`, `Holding` and `Decoder`. Subclasses implement `receive`, and may store a `note` with
    the position; it must not contain spaces or slashes.
    """

    has_sender_queue = False  # the sender keeps messages while the stage does not receive
    has_own_thread = False  # it is a `BackgroundSource`
    is_in_tick = False  # it keeps to the grid of the worker's other sources, so that they share their commits
    has_fixed_fields = False  # all records of a key have the same fields, in the same order
    named_values: NamedValues | None = None
    notes_time = False  # the note is the time of the last batch, from which the next run measures its gap

    def __init__(self, route: Route) -> None:
        self.name = route.target.name  # dead letters go to TARGET.dlq
        self.lost, self.warning, self.note = 0, "", ""
        self.interval_s = commit_interval_s(route.source, route.target)
        self._stopping = route.stopping
        self.missed = MissedInput()
        self.units = dict(route.spec.units)
        # The current and the previous summary of a list's faults, because another thread compares `warning` with them.
        self.device_warnings = ("", "")
        self.previous_run_at = 0.0  # the Unix time of the previous run's last batch, if it is known
        self._pending: Sequence[Record] = []  # passed to the delivery, but not durable yet
        self._held: list[Sequence[Record]] = []  # none is empty
        self._held_count = 0
        self._held_bytes, self._commit_at = 0, -inf
        has_device_time = "time" in dict(route.spec.fields) or route.spec.payload_format == "influx"
        has_device_time |= bool(re.search(r"\bas\s+\W?time\b", route.spec.sql, re.IGNORECASE))
        self.has_device_time = has_device_time
        self.connection = Connection()  # subclasses replace it, with a time before its first record
        # By record key. Replace it as a whole, because other threads read it.
        self.unread: Mapping[str | None, Unread] = {}
        self.time_notices = Notices()
        self._queue = DrainedQueue(self.time_notices) if self.has_sender_queue and not has_device_time else None

    @property
    def time_warning(self) -> str:
        """A warning that records have misleading timestamps."""
        return str(self.time_notices)

    @property
    def advice(self) -> str:
        """A note for the status that does not make the stage unhealthy."""
        return ""

    @property
    def is_holding(self) -> bool:
        return bool(self._held)

    def status(self) -> SourceStatus:
        """What the source has found out about its devices. Called from the reporting thread."""
        return SourceStatus()

    def delayed_keys(self, delay_s: float = DELAYED_S) -> set[str | None]:
        """The keys in `unread` that have waited for unusually long. Called from the reporting thread."""
        before_s = time.monotonic() - self.interval_s - delay_s
        return {key for key, unread in self._all_unread() if unread.since_s < before_s}

    def _all_unread(self) -> list[tuple[str | None, Unread]]:
        return list(self.unread.items())

    def as_queued(self, records: Sequence[Record], since_s: float) -> Sequence[Record]:
        """Mark records with their arrival time that may have been waiting since this monotonic time."""
        waited_s = time.monotonic() - since_s
        if waited_s < MARKED_OUTAGE_S_MIN or self.has_device_time:
            return records
        if waited_s >= OUTAGE_S_MIN and len(records) >= BURST_RECORDS_MIN:
            _warn_of_arrival_times(self.time_notices, waited_s)
        return _queued(records, waited_s)

    def note_device_warning(self, warning: str) -> None:
        """Mark a warning as the summary of faults that `status` reports individually."""
        if warning != self.device_warnings[0]:
            self.device_warnings = (warning, self.device_warnings[0])

    def count_restart_gap(self, every_s: float, devices: int = 1) -> None:
        """Count the polls between the previous run and this one. Only the first call has an effect."""
        if self.previous_run_at:
            gap_s = time.time() - self.previous_run_at - every_s
            self.missed.restarted(int(gap_s // every_s) * devices, gap_s)
            self.previous_run_at = 0.0

    def note_empty_queue(self) -> None:
        """The sender has kept nothing from the outage that has just ended."""
        if self._queue:
            self._queue.skip_outage()

    def note_outage(self, since_s: float) -> None:
        """The connection has failed. It last worked at this monotonic time."""
        if self._queue:
            self._queue.backdate_outage(since_s)

    def note_time(self) -> None:
        """Put the current time into the note. A subclass with a note of its own also sets `previous_run_at`."""
        self.note = f"at={time.time_ns() // 1_000_000}"

    def sender_blocked_at(self) -> float:
        """The monotonic time from which the sender is presumed to wait for `confirm`."""
        return inf

    def receive(self, wait_s: float) -> Sequence[Record]:
        """Wait up to `wait_s` for new records. Not called while a batch is being written."""
        raise NotImplementedError

    def confirm(self) -> None:
        """Called when all received records are durable."""

    def open(self) -> list[int]:
        return [0]

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        offset = known[0].offset if known else 0
        if self.notes_time and known and not self.note and (match := _TIME_NOTE.fullmatch(known[0].note)):
            self.note = match[0]
            self.previous_run_at = int(match[1]) / 1000
        self._commit_at = -inf  # held records must not wait for a sender that has failed
        if self._pending and offset <= self._pending[-1].offset + 1:  # otherwise another process has moved it
            self._pending = [record for record in self._pending if record.offset >= offset]
            if not self._pending:  # the commit succeeded, but its response was lost
                self.confirm()
        return {0: Position(offset, self.note)}

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        self._pending = records = Frame.of(self._pending or self._next_batch(wait_s)).numbered(places[0].offset)
        following = Position(places[0].offset + len(records), self.note)
        return [Batch(0, records, OffsetPositions(records, self.note), following)] if following != places[0] else []

    def _next_batch(self, wait_s: float) -> Sequence[Record]:
        """Receive for up to `wait_s`, and return the held records if they are due."""
        deadline = time.monotonic() + wait_s
        while (due_at := self.batch_due_at()) > (now := time.monotonic()):
            records = self.receive(max(0.0, min(deadline, due_at) - now))
            if self._queue:
                self._queue.observe(records, wait_s, self.previous_run_at)
                is_limited = self._held_count + len(records) >= BATCH_RECORDS_MAX or self.sender_blocked_at() <= now
                records = self._queue.marked(records, is_limited=is_limited)
            if records and not self._held:
                self._commit_at = max(self._commit_at, time.monotonic())
            if records:
                self._held.append(records)
            self._held_count += len(records)
            self._held_bytes += value_bytes(records)
            now = time.monotonic()
            if (now >= deadline or self._stopping.is_set()) and self.batch_due_at() > now:
                return []
        on_time = 0 <= now - self._commit_at < self.interval_s / 10  # keeps a poller of the same period in step
        self._commit_at = (self._commit_at if on_time else now) + self.interval_s
        if self.is_in_tick and self.interval_s <= COMMIT_INTERVAL_S:
            self._commit_at = next_slot(now, self.interval_s)
        if self.notes_time and not (self._queue and self._queue.is_draining):  # the rest of a queue is older
            self.note_time()
        batch, self._held = Frame.joined(self._held), []
        self._held_count = self._held_bytes = 0
        return batch

    def batch_due_at(self) -> float:
        """The monotonic time from which `read` returns the held records."""
        if not self._held:
            return inf
        if self._held_count >= BATCH_RECORDS_MAX or self._held_bytes >= BATCH_BYTES_MAX or self._stopping.is_set():
            return -inf
        return min(self._commit_at, self.sender_blocked_at())

    def payloads(self, start: int, end: int) -> list[Record]:
        """The well-formed records between two offsets of the batch that is being written."""
        records = (record for record in self._pending if start <= record.offset < end)
        return [record for record in records if MALFORMED not in dict(record.headers)]

    def acknowledge(self, places: Mapping[int, Position]) -> None:
        if self._pending and places[0].offset > self._pending[-1].offset:
            self._pending = []
            self.confirm()

    def for_batch(self, source: str, records: Sequence[Record]) -> Callable[[Record], Record] | None:
        return _reject_malformed if MALFORMED in Frame.of(records).header_names else None

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {0: bool(self._pending or self._held)}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`. It includes the unread input."""
        received = self._received_backlog()
        if not (unread := [item for _, item in self._all_unread()]):
            return received
        waited_s = time.monotonic() - min(item.since_s for item in unread)
        count = received.records + sum(max(1, item.records) for item in unread)
        return Backlog(count, time.time() - waited_s, waited_s > self.interval_s + DELAYED_S)

    def _received_backlog(self) -> Backlog:
        if self._pending:
            return Backlog(len(self._pending), self._pending[0].timestamp_ms / 1000)
        return Backlog(self._held_count, self._held[0][0].timestamp_ms / 1000 if self._held else 0.0)

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`. Only the target stores the position."""

    def close(self) -> None:
        """Disconnect. A no-op unless a subclass holds a connection."""


class DrainedQueue:
    """Detects messages that a sender has queued during an outage, and that all get the time at which it ends.

    An outage is a pause in receiving. Before the first read, it began with the last batch of the previous run.
    Retained messages have not been queued.
    """

    def __init__(self, notices: Notices) -> None:
        self._notices = notices
        self._received_at: float | None = None
        self._outage_s, self._burst_until, self._count = 0.0, 0.0, 0
        self._waited_s = 0.0
        self._marked_until = self._drained_by = 0.0

    @property
    def is_draining(self) -> bool:
        """Whether the sender may have more messages from the outage."""
        return time.monotonic() < self._marked_until

    def observe(self, records: Sequence[Record], wait_s: float, previous_run_at: float) -> None:
        """Account for a read that has waited up to `wait_s`. An outage of unknown length causes no warning."""
        now, is_known = time.monotonic(), True
        if self._received_at is not None:
            pause_s = now - self._received_at - wait_s
        else:
            is_known = 0 < previous_run_at <= time.time()
            pause_s = time.time() - previous_run_at if is_known else UNKNOWN_OUTAGE_S
        self._received_at = now
        if pause_s >= MARKED_OUTAGE_S_MIN:
            self._waited_s = pause_s
            self._marked_until = now + BURST_S
            self._drained_by = now + min(pause_s, DRAIN_S_MAX)
        if pause_s >= OUTAGE_S_MIN and is_known:
            self._outage_s, self._burst_until, self._count = pause_s, now + BURST_S, 0
        if now >= self._burst_until:
            return
        self._count += sum(RETAINED not in record.headers for record in records)
        if self._count >= BURST_RECORDS_MIN:
            self._burst_until = 0.0
            _warn_of_arrival_times(self._notices, self._outage_s)

    def backdate_outage(self, since_s: float) -> None:
        """The reads after this monotonic time have waited on a dead connection."""
        if self._received_at is not None:
            self._received_at = min(self._received_at, since_s)

    def skip_outage(self) -> None:
        """The next records are current."""
        self._received_at = time.monotonic()

    def marked(self, records: Sequence[Record], *, is_limited: bool) -> Sequence[Record]:
        """Add `QUEUED_HEADER` to the burst that ends an outage. It lasts while the sender has more than fits."""
        if not self.is_draining:
            return records
        if is_limited:
            self._marked_until = min(time.monotonic() + BURST_S, self._drained_by)
        return _queued(records, self._waited_s)


def _warn_of_arrival_times(notices: Notices, waited_s: float) -> None:
    text = f"messages that were queued for up to {span(waited_s)} have their arrival time"
    notices.add("backlog", f"{text}, which distorts windows; declare the device's `time` in `fields`")


def with_queued_header(headers: Headers, waited_s: float) -> Headers:
    """Retained messages have not been queued, and a record keeps the header that it has."""
    if any(name in (RETAINED[0], QUEUED_HEADER) for name, _ in headers):
        return headers
    return (*headers, (QUEUED_HEADER, b"%d" % (waited_s * 1000)))


def _queued(records: Sequence[Record], waited_s: float) -> Sequence[Record]:
    """It works on columns, because the source is already too slow."""
    frame = Frame.of(records)
    marked = {headers: with_queued_header(headers, waited_s) for headers in frame.distinct_headers}
    return Frame.from_fields(
        frame.keys, frame.values, list(map(marked.__getitem__, frame.headers)), frame.timestamps_ms
    )


def _reject_malformed(record: Record) -> Record:
    if reason := dict(record.headers).get(MALFORMED):
        raise Refused(reason.decode())
    return record
