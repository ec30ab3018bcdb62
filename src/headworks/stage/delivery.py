"""A delivery: the loop that reads records, transforms them and writes them to one target.

    open the target: it returns the stored positions and fences earlier processes
    read → transform → write records and position together → read …

After any error, the delivery reopens both ends and resumes from the target's position, so a lost response is harmless.
A record that the target rejects is isolated by bisecting the batch, and dead-lettered.

In a worker, a healthy delivery leaves its steps to the tick, which commits for many between their two halves.

Read next: `interface.py`, `tick/`.
"""

import logging
import threading
import time
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from typing import cast

from headworks.errors import Conflict, Error, Refused, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.foundation.sizes import pluralize
from headworks.model.alarms.rules import Alarms
from headworks.model.stage.positions import Position
from headworks.model.stage.record_counts import RecordCounts
from headworks.records.frames import Frame
from headworks.stage import incidents
from headworks.stage.capture.change_relay import ChangeRelay
from headworks.stage.interface import (
    Acknowledging,
    Backlog,
    Batch,
    Ends,
    Expiring,
    FormerSource,
    Holding,
    Rewirable,
    RolledBack,
    Suspendable,
    move_position,
)
from headworks.stage.notices import Notices
from headworks.stage.tick.slots import next_slot
from headworks.stage.transforms.transform import Result, Sql, Transform, Unchanged, lookups_of
from headworks.streams.log.record_batch import Record
from headworks.unit.storing_node import StoringNode
lazy from headworks.stage.kafka.topic_target import TopicTarget
lazy from headworks.stage.tick.reader import TickReader
lazy from headworks.stage.tick.tick import Tick
lazy from headworks.streams.client.interface import KafkaClient
lazy from headworks.streams.client.transactions import PreparedCommit

READ_S = 0.5  # the usual read timeout, which also bounds the delay of a stop
IDLE_S_MAX = 20.0  # the wait of an idle delivery grows to this
MEASURE_INTERVAL_S = 5.0  # between backlog measurements
USUAL_S = 10.0
REST_S = 0.5  # for which a stopping archive continues to read
STALLED_S = 30.0  # a step that takes longer is reported
BACKOFF_S, BACKOFF_S_MAX = 0.5, 30.0
SMALL_RECORDS_MAX, SMALL_BYTES_MAX = 500, 128 * 1024  # a source with a backlog returns more at once
SLOW_S = 20.0  # a slower write shrinks the next ones, because Kafka aborts a transaction after a minute
FULL_RECORDS = 1000  # with such a backlog, a pause would not make the next write larger
LOGGED_LETTERS_MAX = 10  # per batch
UNMATCHED_MIN = 100  # records, before a join that has matched none is reported
REOPEN = "reopen"  # the code of an error that is no problem, if the ends can be opened again
EMPTY_BACKLOG = Backlog(0)
log = logging.getLogger("headworks")


@dataclass(frozen=True)
class Progress:
    """A delivery's record counts. `lost` were deleted before being read, and `late` missed their window.

    `problem` is the reason why the delivery is currently stalled.
    """

    delivered: int = 0
    dead: int = 0
    lost: int = 0
    late: int = 0
    waiting: Backlog = EMPTY_BACKLOG
    problem: str = ""


class Delivery:
    """One thread at a time runs it. `name` is the target's display name."""

    reads_ahead = False  # its reads wait for later records

    def __init__(self, name: str, ends: Ends, transform: Transform) -> None:
        self.name = name
        self._source, self._target, self._transform = ends.source, ends.target, transform
        self._dead_letters, self._decoder = ends.dead_letters, ends.decoder
        self._every_s = ends.every_s
        self._acknowledge = ends.source.acknowledge if isinstance(ends.source, Acknowledging) else lambda _: None
        self._responder, self._releases = ends.responder, ends.releases
        self._positions: dict[int, Position] = {}
        self._measured_at = 0.0
        self._busy_since: float | None = None  # None between two attempts
        self._is_resumed = False  # source and target agree on the position
        self._dead_lettered: set[tuple[int, int]] = (
            set()
        )  # dead-lettered from the current batch, which may be partly retried
        self._records_max = float("inf")  # of one write
        self._blocked_at: dict[int, Position] | None = None  # the stored positions when a write failed
        self._storing_node = StoringNode()
        self._notices = Notices()
        self._may_idle, self._active_at = ends.may_idle, time.monotonic()
        self.is_idle = False  # it has nothing to write, and calls `on_active` before it has anything new to report
        self.on_active: Callable[[], object] = lambda: None
        self.progress = Progress()
        self.counts = RecordCounts()  # of this run; replaced as a whole, because other threads read it
        self._arrivals = lookups.arrivals if (lookups := lookups_of(transform)) else None
        self.reader: TickReader | None = None  # set by `assemble.py`, like the next two
        self.may_take_turns = self.may_share_commit = False
        self.due_at = 0.0  # of its next turn, unless input arrives
        self._turn: Sequence[Batch] = ()  # the input of the current one
        self._on_commit: list[Callable[[], None]] | None = None  # while its writes await a shared commit
        self.relay: ChangeRelay | None = None  # set by `assemble.py`
        self.has_crashed = False
        self.is_archive_behind = bool(self._target.delay_s)  # until a stop has written the buffered records
        self.evaluated_s = 0.0  # see `TargetState`
        self.delay_s = self._target.delay_s + ends.every_s + USUAL_S  # records that wait longer are notable
        if isinstance(ends.source, Holding):
            self.delay_s += ends.source.interval_s

    @property
    def warning(self) -> str:
        """A warning about the source, the query or the target; usually empty."""
        if (since := self._busy_since) is not None and time.monotonic() - since > STALLED_S:
            causes = "a table may be locked, a program may be hung, or the network may be slow"
            return f"{self.name}: a step has taken over {STALLED_S:.0f} s; {causes}"
        warnings = (self._source.warning, getattr(self._source, "time_warning", ""), self._transform.warning)
        counts = self.counts
        never_matches = counts.unmatched >= UNMATCHED_MIN and not (counts.delivered or counts.filtered)
        of_join = "no record so far has a matching row in the lookups" if never_matches else ""
        return "; ".join(filter(None, (*warnings, of_join, str(self._notices), getattr(self._target, "warning", ""))))

    @property
    def alarms(self) -> Alarms | None:
        """The alarms of an alert rule, once they are known."""
        return None

    def run(self, stopping: threading.Event) -> None:
        """Run `life` in the calling thread alone."""
        for _ in self.life(stopping):
            pass

    def life(self, stopping: threading.Event) -> Generator[Tick]:
        """Run until `stopping` is set. An unexpected exception also sets it, so that the stage restarts.

        Yields after each step after which a tick could take over. Throw in the error of a turn.
        """
        try:
            yield from self._run(stopping)
        except GeneratorExit:
            raise
        except BaseException:
            self.has_crashed = True
            stopping.set()
            raise
        finally:
            self._close()

    def _run(self, stopping: threading.Event) -> Generator[Tick]:
        if self._arrivals is not None:
            self._arrivals.stopping = stopping
        failures, is_open = 0, False
        while not stopping.is_set():
            before = self.progress.delivered
            try:
                self._open()
                is_open = True
                while not stopping.is_set():
                    if self._every_s:
                        self._run_interval(stopping)
                    else:
                        self._throttle(self._step(), stopping)
                    if (tick := self.tick) is not None:
                        yield from self._take_turns(tick)
                if isinstance(self._source, Holding) and self._source.is_holding:
                    self._step()
                self._read_rest()
            except Error as error:
                self._busy_since = None
                failures = 1 if self.progress.delivered > before else failures + 1
                self._report(error, failures)
                self._close(will_retry=True)
                is_open = False
                throttled_s = self._target.throttled_until - time.monotonic()
                stopping.wait(max(backoff_s(failures, BACKOFF_S, BACKOFF_S_MAX), throttled_s))
        if self._is_resumed:
            self._finish(is_open=is_open)

    def _read_rest(self) -> None:
        """A stopping archive takes the records that have arrived while its tick was resting."""
        if self.reader is None or not self._target.delay_s:
            return
        deadline = min(time.monotonic(), self._active_at + 2 * self.reader.patience_s) + REST_S
        while time.monotonic() < deadline:
            try:
                batches = self._read(0.0)
            except Error:  # the buffered records must still be written
                return
            if not batches:
                return
            self._deliver_input(batches)

    def _take_turns(self, tick: Tick) -> Generator[Tick]:
        try:
            yield tick
        except Refused:  # only a transaction of its own can isolate the record
            self._close(will_retry=True)
            self._open()
            self._step()

    def _finish(self, *, is_open: bool) -> None:
        """Write the buffered records and the position from which a replacement stage starts."""
        try:
            if is_open:  # a closed target has dropped its buffer and released its lock
                self._target.flush()
            self._acknowledge(self._target.written)
            self._source.keep(self._target.written)
            if self.is_archive_behind:
                self.is_archive_behind = self._has_left_records(is_open=is_open)
        except Error as error:
            if self.is_archive_behind:
                log.warning("%s: %s", self.name, error.message)

    def _has_left_records(self, *, is_open: bool) -> bool:
        """The last few records do not count, because their producers stop at the same time."""
        if not is_open:
            return True
        is_working = self.progress.delivered > 0
        return self._source.backlog(self._positions).records >= (FULL_RECORDS if is_working else 1)

    def _open(self) -> None:
        self._is_resumed, self._busy_since = False, time.monotonic()
        while isinstance(self._source, Rewirable) and (former := self._source.former()) is not None:
            self._leave(former)
        self._resume(self._target.open(self._source.name, self._source.open()))
        if self._releases is not None:
            self._releases.opened(self._source.name, self._stored_positions())
            self._releases.settle(self._rewind)
        self._is_resumed = True
        self._measure_backlog(at_once=True)
        self._respond()

    def _stored_positions(self) -> dict[int, Position]:
        return {number: self._target.written.get(number, position) for number, position in self._positions.items()}

    def _rewind(self, positions: Mapping[int, Position]) -> None:
        """Return to earlier positions of the target."""
        move_position(self._target, self._source.name, positions)
        self._source.keep(self._target.written)  # a note from a change of the chain would override them
        self._resume(self._stored_positions())

    def _leave(self, former: FormerSource) -> None:
        """Drain the stage's former source."""
        current, self._source = self._source, former
        try:
            self._resume(self._target.open(former.name, former.open()))
            if self._releases is not None:
                self._releases.opened(former.name, self._stored_positions())
            former.announce(self._stored_positions(), self._reached())
            self._reopen()
            while any(former.behind(self._positions).values()):
                self._step()
            self._flush()
            self._reopen()  # readers of the target see the last transaction by then
            former.leave(self._positions)
        finally:
            self._source = current

    def _reached(self) -> dict[int, int]:
        """The offset after the newest delivered record, by partition."""
        return {number: position.offset for number, position in self._positions.items()}

    def _flush(self) -> None:
        """Write all buffered records."""
        self._target.flush()

    def _resume(self, known: Mapping[int, Position]) -> None:
        """Resume from the target's positions, unless the source overrides them."""
        self._positions = self._source.resume(known)
        self._report_loss()  # before the position moves past the evidence
        moved = {number: position for number, position in self._positions.items() if known.get(number) != position}
        if moved:  # store them first, so that the target remains the only authority on the position
            move_position(self._target, self._source.name, moved)

    def _step(self) -> Sequence[Batch]:
        """Deliver the available records and return their batches."""
        batches = self._read()
        self._deliver_input(batches)
        self._conclude(batches)
        return batches

    def _deliver_input(self, batches: Sequence[Batch]) -> None:
        self._report_loss()  # before a write moves the position past the evidence
        if batches:
            with self._writing():
                self._deliver_all(batches)
            self._after_commit(self._dead_lettered.clear)
            self._positions |= {batch.partition: batch.following for batch in batches}
        self._write_due()

    def _after_commit(self, action: Callable[[], None]) -> None:
        """Do something quick once the writes so far are durable, which they are already outside a turn."""
        if self._on_commit is None:
            action()
        else:
            self._on_commit.append(action)

    def _conclude(self, batches: Sequence[Batch]) -> None:
        """The part of a step that follows its commit."""
        self._acknowledge(self._target.written)
        self._respond(batches)
        self._measure_backlog()
        if self.progress.problem and self._has_recovered():
            self._blocked_at = None
            self._update_progress(problem="")
            log.info("%s: recovered", self.name)

    def _plan_wait(self) -> float:
        """The time until the next step without input. An idle delivery waits as long as it has been idle."""
        now = time.monotonic()
        self.is_idle = self._can_idle()
        idle_s = min(now - self._active_at, IDLE_S_MAX) if self.is_idle else 0.0
        self._busy_since = now + idle_s
        return max(READ_S, idle_s)

    def _read(self, wait_s: float | None = None) -> list[Batch]:
        """Records end the wait at once."""
        wait_s = self._plan_wait() if wait_s is None else wait_s
        was_idle = self.is_idle
        try:
            batches = self._read_source(wait_s)
        except Error:
            with suppress(Error):  # reopening drops the buffer, which may have the only copy of deleted records
                self._write_expiring()
            raise
        if batches:
            if self._arrivals is not None:
                self._arrivals.note(self._source, self._positions, batches)
            self._busy_since = min(self._busy_since or inf, time.monotonic())
            self._note_activity()
            if was_idle:
                self._target.tick()  # a database may have been moved or restored meanwhile
        return batches

    def _read_source(self, wait_s: float) -> list[Batch]:
        return self._source.read(self._positions, wait_s)

    def _can_idle(self) -> bool:
        """Whether the target has every record that was read, and the reported backlog shows that."""
        if not (self._may_idle and self._is_resumed and self._positions) or self._measured_at <= self._active_at:
            return False
        written = self._target.written
        is_written = all(
            number in written and written[number].offset == at.offset for number, at in self._positions.items()
        )
        return is_written and not (self.progress.problem or self.progress.waiting.records)

    def _note_activity(self) -> None:
        self._active_at = time.monotonic()
        if self.is_idle:
            self.is_idle = False
            self.on_active()

    @contextmanager
    def _writing(self) -> Iterator[None]:
        """Record the positions at which a write fails."""
        try:
            yield
        except Error:
            self._blocked_at = dict(self._target.written)
            raise

    def _has_recovered(self) -> bool:
        """After a failed write, a step without an error is not enough: it may have only buffered the records again."""
        if self._blocked_at is None:
            return True
        written = self._target.written
        for partition, position in written.items():
            blocked = self._blocked_at.get(partition, position)
            if position.offset > blocked.offset or position.note != blocked.note:
                return True
        return self._positions.items() <= written.items() and not any(self._source.behind(self._positions).values())

    def _respond(self, batches: Sequence[Batch] = ()) -> None:
        if self._responder is not None and self._is_resumed:
            self._responder.step(self._positions, batches)

    def _run_interval(self, stopping: threading.Event) -> None:
        """Deliver the current backlog, or else the next records, and pause for `every`."""
        remaining = self._source.backlog(self._positions).records
        while not stopping.is_set():
            if batches := self._step():
                remaining -= sum([len(batch.records) for batch in batches])
                if remaining <= 0 or not any(self._source.behind(self._positions).values()):
                    break
        if stopping.is_set() or self._source.backlog(self._positions).records >= FULL_RECORDS:
            return
        resume_at, self._busy_since = time.monotonic() + self._every_s, None
        while (left_s := resume_at - time.monotonic()) > 0 and not stopping.wait(min(left_s, MEASURE_INTERVAL_S)):
            self._target.tick()
            self._respond()
            self._measured_at = 0.0  # also notices a source that was replaced during the pause
            self._measure_backlog()

    def _throttle(self, moved: Sequence[Batch], stopping: threading.Event) -> None:
        """Let records accumulate while the target is throttled, unless there is probably a backlog."""
        wait_s = self._target.throttled_until - time.monotonic()
        if wait_s > 0 and is_small(moved):
            stopping.wait(wait_s)

    def _write_due(self) -> None:
        """Write the buffered records that are due."""
        with self._writing() if self._target.delay_s else nullcontext():
            self._target.tick()

    def _write_expiring(self) -> None:
        """Write the buffered records early if the source may delete them."""
        if self._target.delay_s and isinstance(self._source, Expiring):
            buffered = {
                number: at for number, at in self._target.written.items() if self._positions.get(number, at) != at
            }
            if buffered and self._source.is_expiring(buffered):
                with self._writing():
                    self._target.flush()

    def _deliver_all(self, batches: Sequence[Batch]) -> None:
        """Deliver the batches, in one transaction if the target supports that and accepts every record."""
        fits = sum([len(batch.records) for batch in batches]) <= self._records_max
        if len(batches) > 1 and self._target.takes_several and fits:
            with suppress(Refused):
                self._write(batches)
                return
        if len(batches) > max(1, len(self._positions)):  # merged partitions may alternate with every record
            self._deliver_all(batches[: len(batches) // 2])
            self._deliver_all(batches[len(batches) // 2 :])
            return
        for batch in batches:
            self._deliver(batch)

    def _write(self, batches: Sequence[Batch]) -> None:
        outputs, counts = list[Sequence[Record]](), RecordCounts()
        for batch in batches:
            result = self._transformed(batch)
            self._dead_letter(batch.partition, [(batch.records[at], reason) for at, reason in result.failed.items()])
            outputs.append(result.records)
            counts += result.counts(len(batch.records))
        records = outputs[0] if len(outputs) == 1 else Frame.joined(outputs)
        count = counts.received - counts.dead
        self._before_writing(records)
        began_at = time.monotonic()
        try:
            self._write_output(records, {batch.partition: batch.following for batch in batches})
        except Refused as error:
            if not isinstance(error, RolledBack):
                self._reopen()
            raise
        finally:
            if (took_s := time.monotonic() - began_at) > SLOW_S:
                self._records_max = max(1.0, count / 4)
        if took_s < SLOW_S / 4 and 2 * count >= self._records_max - 1:
            self._records_max *= 2
        self._busy_since = time.monotonic()
        self._count(self._with_expired(counts))

    def _with_expired(self, counts: RecordCounts) -> RecordCounts:
        """Move the records that the last write has dropped for their age from `delivered` to `expired`."""
        expired = min(counts.delivered, getattr(self._target, "expired", 0))
        if not expired:
            return counts
        log.warning("%s: %s older than `max_age` not sent", self.name, pluralize(expired, "record"))
        text = f"{self.name}: records beyond `max_age` were not sent; check the target and the producer's clock"
        self._notices.add("expired", text)
        return counts + RecordCounts(delivered=-expired, expired=expired)

    def _before_writing(self, records: Sequence[Record]) -> None:
        if records and self._releases is not None:
            self._releases.before_output()

    def _count(self, counts: RecordCounts) -> None:
        """Count records whose position has been written."""
        self._after_commit(partial(self._add_counts, counts))

    def _add_counts(self, counts: RecordCounts) -> None:
        self.counts += counts
        self._update_progress(delivered=self.progress.delivered + counts.received - counts.dead)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        self._target.write(records, positions)

    def _deliver(self, batch: Batch) -> None:
        """Write a batch, dead-lettering the records that the target rejects."""
        if len(batch.records) > min(self._records_max, getattr(self._target, "records_max", self._records_max)):
            for half in halves(batch):
                self._deliver(half)
            return
        try:
            self._write([batch])
        except Refused as error:
            if not batch.records:
                raise
            if len(batch.records) > 1:
                for part in self._parts_to_retry(batch, error):
                    self._deliver(part)
            else:
                self._dead_letter(batch.partition, [(batch.records[0], error.message)])
                self._target.write([], {batch.partition: batch.following})
                self._count(RecordCounts(received=1, dead=1))

    def _parts_to_retry(self, batch: Batch, error: Refused) -> list[Batch]:
        """Dead-letter the records that the target identifies, and split the rest of a refused batch."""
        if isinstance(error, RolledBack) and isinstance(self._transform, Unchanged | Sql):  # cheap for single records
            outputs = [self._transformed(batch._replace(records=[record])).records for record in batch.records]
            rejected = error.find_rejected(outputs)
            self._dead_letter(batch.partition, [(batch.records[index], reason) for index, reason in rejected.items()])
            self._count(RecordCounts(received=len(rejected), dead=len(rejected)))
            kept = [index for index in range(len(outputs)) if index not in rejected]
            records, positions = [batch.records[index] for index in kept], [batch.positions[index] for index in kept]
            batch = batch._replace(records=records, positions=positions)
        return halves(batch) if len(batch.records) > 1 else [batch]

    def _transformed(self, batch: Batch) -> Result:
        """Decode a batch, upgrading records to their topic's current schema version, and transform it."""
        if (decode := self._decoding(batch)) is None:
            return self._apply_transform(batch.partition, batch.records)
        converted, failed = dict[int, Record](), dict[int, str]()
        for number, record in enumerate(batch.records):
            try:
                converted[number] = decode(record)
            except Refused as error:
                failed[number] = error.message
        result = self._apply_transform(batch.partition, list(converted.values()))
        if not failed:
            return result
        return result.traced_back(list(converted), failed, len(batch.records))

    def _apply_transform(self, partition: int, records: Sequence[Record]) -> Result:
        transform = partial(self._transform.apply, self._source.name, partition)
        return self.relay.apply(transform, records) if self.relay else transform(records)

    def _reopen(self) -> None:
        """Reopen the target after a rejected write. Raises Conflict if another process has advanced it."""
        if self._target.delay_s:  # it has no transaction to abort, and would lose its buffered records
            return
        before = {number: position for number, position in self._target.written.items() if number in self._positions}
        self._target.close()
        if self._target.open(self._source.name, list(self._positions)) != before:
            raise Conflict("another process of this stage wrote to the target concurrently")

    def _decoding(self, batch: Batch) -> Callable[[Record], Record] | None:
        return None if self._decoder is None else self._decoder.for_batch(self._source.name, batch.records)

    def _dead_letter(self, partition: int, failures: Sequence[tuple[Record, str]]) -> None:
        """Store, count and log records that cannot be processed."""
        failures = [failure for failure in failures if (partition, failure[0].offset) not in self._dead_lettered]
        if not failures:
            return
        if self._releases is not None:
            self._releases.before_dead_letters()
        self._dead_letters.add(self._source.name, partition, failures)
        self._update_progress(dead=self.progress.dead + len(failures))
        self._dead_lettered.update((partition, record.offset) for record, _ in failures)
        origin = f"{self._source.name}-{partition}"
        for record, reason in failures[:LOGGED_LETTERS_MAX]:
            log.error("dead-lettered record %s of %s: %s", record.offset, origin, reason)
        if len(failures) > LOGGED_LETTERS_MAX:
            log.error("dead-lettered %s more records of %s", len(failures) - LOGGED_LETTERS_MAX, origin)

    # --- turns in a tick; see `tick/seat.py`

    @property
    def tick(self) -> Tick | None:
        """The tick that could run its next step."""
        if not self.may_take_turns or self.progress.problem or not self.can_share_commit:
            return None
        return self._input_tick()

    def _input_tick(self) -> Tick | None:
        return self.reader.tick if self.reader is not None else None

    @property
    def _topic_target(self) -> TopicTarget:
        return cast("TopicTarget", self._target)

    @property
    def can_share_commit(self) -> bool:
        return self.may_share_commit and self._topic_target.can_share_commit

    @property
    def target_client(self) -> KafkaClient:
        return self._topic_target.client

    @property
    def has_input(self) -> bool:
        """Whether records are waiting in memory."""
        return self.reader is not None and self.reader.has_frames

    def plan_turn(self) -> None:
        """Set `due_at`. A source that merges partitions may hold further records."""
        may_hold_more = bool(self._turn) and len(self._positions) > 1
        self._turn, self.due_at = (), self._next_turn_at()
        if may_hold_more:
            self.due_at = 0.0

    def _next_turn_at(self) -> float:
        return next_slot(time.monotonic() + self._plan_wait() - READ_S / 2, READ_S)

    def needs_turn(self) -> bool:
        """Whether the tick must call `begin_turn`."""
        return self.has_input or time.monotonic() >= self.due_at

    def begin_turn(self) -> PreparedCommit | None:
        """The first half of a step. Its writes are returned as one transaction, for `confirm_turn` to follow."""
        self._topic_target.gather()
        self._on_commit = []
        try:
            self._turn = self._read(0.0)
            self._deliver_input(self._turn)
            return self._topic_target.prepare_gathered()
        except BaseException:
            self._abandon_turn()
            raise

    def confirm_turn(self, error: Exception | None) -> None:
        """Take the outcome of the transaction, and raise its error."""
        if error is not None:
            self._abandon_turn()
            with self._writing():
                self._topic_target.raise_translated(error)
        actions, self._on_commit = self._on_commit or [], None
        self._topic_target.end_gathering(is_committed=True)
        for action in actions:
            action()

    def _abandon_turn(self) -> None:
        self._on_commit = None
        self._topic_target.end_gathering(is_committed=False)

    def end_turn(self) -> None:
        """The second half of a step."""
        self._conclude(self._turn)
        self.plan_turn()

    # --- status reporting

    def _measure_backlog(self, *, at_once: bool = False) -> None:
        """Periodically measure the backlog and check for changed partitions."""
        now = time.monotonic()
        if at_once or now - self._measured_at > MEASURE_INTERVAL_S:
            self._measured_at = now
            self._write_expiring()
            self._source.keep(self._target.written)
            self._update_progress(waiting=self._source.backlog(self._target.written))
            self._report_loss()
            if self._releases is not None and self._is_resumed:
                self._releases.tick()
            if not at_once and self._source.open() != list(self._positions):
                raise Unavailable(f"the partitions of {self._source.name} have changed", code=REOPEN)

    def _report(self, error: Error, failures: int) -> None:
        """Log an error unless it is a repeat, and update the backlog."""
        problem = self._problem_of(error)
        if problem != self.progress.problem:
            level = logging.WARNING if isinstance(error, Unavailable) else logging.ERROR
            log.log(level, "%s: %s; retrying", self.name, problem)
        waiting = self.progress.waiting
        with suppress(Error):  # the source may be unavailable
            if self._is_resumed:
                self._source.keep(self._target.written)
            waiting = self._source.backlog(self._target.written or self._source.resume({}))
        self._update_progress(problem=problem, waiting=waiting)
        self._report_loss()

    def _problem_of(self, error: Error) -> str:
        return str(self._storing_node.named_in(error))

    def _report_loss(self) -> None:
        if (lost := self._source.lost) > self.progress.lost:
            records = "1 record was" if lost == 1 else f"up to {lost:,} records were"  # offsets also count transactions
            incidents.report(f"{records} deleted before delivery to {self.name}", key=f"lost:{self.name}")
            self._update_progress(lost=lost)

    def _update_progress(self, **changed: object) -> None:
        progress = replace(self.progress, **changed)  # type: ignore[arg-type]
        if progress != self.progress:
            self._note_activity()
        self.progress = progress

    def _close(self, *, will_retry: bool = False) -> None:
        if self._responder is not None:
            self._responder.reset()
        for end in (self._target, self._source, self._dead_letters):
            try:
                end.suspend() if will_retry and isinstance(end, Suspendable) else end.close()
            except Error as error:
                log.debug("cannot close %s: %s", self.name, error.message)


def is_small(batches: Sequence[Batch]) -> bool:
    """Whether the batches have only a few records. Empty ones may be a backlog of aborted transactions."""
    records = [record for batch in batches for record in batch.records]
    if not 0 < len(records) <= SMALL_RECORDS_MAX:
        return False
    parts = [part for item in records for part in (item.key, item.value, *(value for _, value in item.headers))]
    return sum([len(part) for part in parts if part]) <= SMALL_BYTES_MAX


def halves(batch: Batch) -> list[Batch]:
    """Split a batch of several records in two."""
    middle = len(batch.records) // 2
    first = Batch(batch.partition, batch.records[:middle], batch.positions[:middle], batch.positions[middle - 1])
    return [first, Batch(batch.partition, batch.records[middle:], batch.positions[middle:], batch.following)]
