"""A live source that collects in an event loop on its own thread, so that a slow commit does not interrupt it."""

import asyncio
import logging
import threading
import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from itertools import accumulate

from headworks.connector_api.polling.driver import WriteRefused
from headworks.model.signals.writes import FieldWrite, WriteResult
from headworks.native import event_loop
from headworks.records.frames import Frame, value_bytes
from headworks.stage.live_source import ANY_DEVICE, LiveSource, Unread
from headworks.stage.missed_input import Cause
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record
lazy from headworks.stage.signals.write_attempt import WriteAttempt

BUFFER_BYTES_MAX = 16 << 20  # of the record values that wait for the topic
TAKEN_BYTES_MAX = 2 << 20  # for one commit
CLOSE_S = 2.0
log = logging.getLogger("headworks")


class _LoopThread(threading.Thread):
    def __init__(self, work: Coroutine[None, None, None]) -> None:
        super().__init__(name="collect", daemon=True)
        self._runner = asyncio.Runner(loop_factory=event_loop.new_loop)
        self._loop = self._runner.get_loop()
        self._task = self._loop.create_task(work)
        self._further_tasks: set[asyncio.Task[None]] = set()  # the loop has only weak references

    def run(self) -> None:
        with self._runner, suppress(asyncio.CancelledError):
            self._loop.run_until_complete(self._task)

    def submit(self, work: Callable[[], Coroutine[None, None, None]]) -> None:
        """Run a further task, which ends with the thread. Raises RuntimeError if the loop is closed."""
        self._loop.call_soon_threadsafe(lambda: self._start_task(work()))

    def _start_task(self, work: Coroutine[None, None, None]) -> None:
        task = self._loop.create_task(work)
        self._further_tasks.add(task)
        task.add_done_callback(self._further_tasks.remove)

    def stop(self) -> None:
        """A second cancellation interrupts the wait for an unresponsive server."""
        for _ in range(3):
            with suppress(RuntimeError):  # the loop is closed
                self._loop.call_soon_threadsafe(self._task.cancel)
            self.join(CLOSE_S)


class BackgroundSource(LiveSource):
    """See `LiveSource`. An outage sets `warning` instead of raising, so downstream windows keep closing."""

    has_own_thread = True
    notes_time = True
    contents = "readings"
    recovery_message = "polling has recovered"

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.address, self._report = route.source, route.report
        self._thread: _LoopThread | None = None
        self._changed = threading.Condition()  # guards the following attributes
        self._buffer = deque[tuple[Sequence[Record], float]]()  # each with its monotonic arrival; none is empty
        self._buffer_bytes = 0
        self._losses: set[str] = set()  # causes that are not reported yet
        self._is_suspended = False
        self._on_records: Callable[[], None] = lambda: None

    def join_tick(self, wake: Callable[[], None]) -> None:
        """Call `wake` whenever there are new records, because a tick does not wait in `receive`."""
        self.is_in_tick = True
        self._on_records = wake

    @property
    def has_unreceived(self) -> bool:
        return bool(self._buffer)

    async def collect(self) -> None:
        """Call `emit` until cancelled."""
        raise NotImplementedError

    def current_warning(self) -> str:
        """Called from the delivery's thread."""
        raise NotImplementedError

    def write(self, request: FieldWrite) -> WriteResult:
        """Write one field of a device, at most once. Any other thread may call it, and it never raises.

        It returns no later than `write_attempt.FINISH_S` after the request's deadline.
        """
        attempt = WriteAttempt(request)
        if (thread := self._thread) is not None:
            with suppress(RuntimeError):
                thread.submit(lambda: attempt.run(self.perform_write(attempt)))
                return attempt.wait()
        return WriteResult("refused", "the stage is not running")

    async def perform_write(self, attempt: WriteAttempt) -> None:
        """Find the field, take a turn on its connection, and call `attempt.perform`. Runs beside `collect`."""
        raise WriteRefused(f"cannot write to {self.address.shown}")

    def emit(self, records: Sequence[Record]) -> None:
        """Buffer records, which the caller must not change afterwards. An overflow drops the oldest."""
        dropped = 0
        size_bytes = value_bytes(records)
        with self._changed:
            if records:
                self._buffer.append((records, time.monotonic()))
                self._buffer_bytes += size_bytes
            if records and self._buffer_bytes > BUFFER_BYTES_MAX:
                newest_bytes = len(records[-1].value or b"")
                dropped = len(self._take_down_to(max(BUFFER_BYTES_MAX, newest_bytes)))
            self._changed.notify()
        self._on_records()
        if dropped:
            self.lose(Cause.DROPPED_RECORDS, dropped, "the topic was unavailable or too slow")

    def lose(self, cause: Cause, count: int, reason: str) -> None:
        """Account for a loss that is also an incident."""
        self.missed.add(cause, count)
        with self._changed:
            self._losses.add(reason)

    @property
    def is_holding(self) -> bool:
        return super().is_holding or bool(self._buffer)

    def _all_unread(self) -> list[tuple[str | None, Unread]]:
        """The buffer delays the devices like a queue outside the process."""
        with self._changed:
            if not self._buffer:
                return super()._all_unread()
            buffered = Unread(sum(len(records) for records, _ in self._buffer), self._buffer[0][1])
        return [*super()._all_unread(), (ANY_DEVICE, buffered)]

    def receive(self, wait_s: float) -> Sequence[Record]:
        if self._thread is None:
            self._thread = _LoopThread(self.collect())
            self._thread.start()
        if not self._thread.is_alive():
            raise RuntimeError(f"the thread that reads {self.address.shown} has crashed")
        self._is_suspended = False
        with self._changed:
            self._changed.wait_for(lambda: self._buffer, wait_s)
            records = self._take_batch()
        if (warning := self.current_warning()) != self.warning:
            log.warning("%s", warning or self.recovery_message)
        self.warning = warning
        self._report_losses()
        return records

    def suspend(self) -> None:
        """See `Suspendable`. Records accumulate in the buffer."""
        self._is_suspended = True
        self._report_losses()

    def close(self) -> None:
        if self._thread is not None:
            self._thread.stop()
            self._thread = None
        if self._is_suspended and (self._pending or self.is_holding):
            self._losses.add("the stage stopped while its topic was unavailable")
        self._report_losses()

    def _take_batch(self) -> Frame:
        return self._take_down_to(-1 if self._stopping.is_set() else self._buffer_bytes - TAKEN_BYTES_MAX)

    def _take_down_to(self, left_bytes: int) -> Frame:
        """Remove the oldest records until at most so many bytes remain."""
        taken = list[Sequence[Record]]()
        while self._buffer and self._buffer_bytes > left_bytes:
            records, arrived_s = self._buffer.popleft()
            if self._buffer_bytes - (size_bytes := value_bytes(records)) < left_bytes:
                rows = list(records)  # a slice of a frame would keep all of it
                sums = list(accumulate(len(record.value or b"") for record in rows))
                count = bisect_left(sums, self._buffer_bytes - left_bytes) + 1
                records, size_bytes = rows[:count], sums[count - 1]
                if count < len(rows):
                    self._buffer.appendleft((rows[count:], arrived_s))
            taken.append(records)
            self._buffer_bytes -= size_bytes
        return Frame.joined(taken)

    def _report_losses(self) -> None:
        with self._changed:
            losses, self._losses = self._losses, set()
        for cause in losses:
            self._report(f"{self.contents} from {self.address.shown} were lost because {cause}")
