"""One thread reports for all stages of a process, once a second, in one request on a connection that stays open.

The thread sleeps while all stages are idle. Read next: `reporter.py` for the contents, and `model/stage/reports.py`.
"""

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from contextvars import copy_context
from math import inf
from typing import Protocol

import msgspec

from headworks.errors import Error, Unavailable
from headworks.host.stage_workers import TICK_THREAD_NAME
from headworks.model.stage.reports import BYTES_MAX, PATH, StageReceipt, StageReport
from headworks.native import IS_LINUX
from headworks.stage.delivery import IDLE_S_MAX
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.report_connection import ReportConnection
from headworks.stage.tick.slots import next_slot
from headworks.stage.worker_threads import name_thread
from headworks.unit.calls import Endpoint

REPORT_S = 1.0
AFTER_TICK_S = 0.3  # by then, the polls of a whole second are usually committed
HUNG_S = 5.0  # for one stage to assemble its report
_decode_receipts = msgspec.json.Decoder(list[StageReceipt]).decode


class StageReporter(Protocol):
    """The round calls these methods in the context of the stage. Only `send_separately` may wait for the platform."""

    @property
    def is_idle(self) -> bool:
        """Whether it has no news until `ReportingStage.activate` is called."""

    @property
    def has_requests(self) -> bool:
        """Whether the stage's own thread has something to send."""

    def collect(self) -> StageReport | None:
        """The news, if there are any."""

    def confirm(self, receipt: StageReceipt) -> None:
        """Note what the platform has accepted of them."""

    def send_separately(self) -> None:
        """Send them without the other stages' news. Raises OSError or Unavailable."""


class ReportingStage:
    """A stage in the round. Create it in the stage's thread, which must wait for `attention`."""

    def __init__(self, reporter: StageReporter, wake_round: Callable[[], None]) -> None:
        self.reporter = reporter
        self.endpoint = Endpoint()
        self.attention = PollableEvent()  # set if the reporter has requests, or has failed
        self.failure: Exception | None = None
        self.in_round = threading.Lock()  # held from `collect` to `confirm`, and for good once the stage has left
        self.due_at = time.monotonic() + REPORT_S / 2  # most stages have opened their ends by then
        self._wake_round = wake_round
        self._context = copy_context()
        self._busy_since = inf
        self._is_activated = False

    @property
    def is_hung(self) -> bool:
        """Whether this stage is blocking the round."""
        return time.monotonic() - self._busy_since > HUNG_S

    def activate(self) -> None:
        """End the stage's idleness. Any thread may call it."""
        self._is_activated = True
        self.due_at = 0.0
        self._wake_round()

    def collect(self) -> StageReport | None:
        """The stage's news. Also plans its next report."""
        return self._call(self._collect)

    def _collect(self) -> StageReport | None:
        self._is_activated = False
        is_idle = self.reporter.is_idle  # before the report, which must cover all earlier activity
        report = self.reporter.collect()
        has_requests = self.reporter.has_requests
        if has_requests:
            self.attention.set()
        self.due_at = time.monotonic() + IDLE_S_MAX if is_idle and not (report or has_requests) else 0.0
        if self._is_activated:
            self.due_at = 0.0
        return report

    def confirm(self, receipt: StageReceipt) -> None:
        """See `StageReporter`."""
        self._call(lambda: self.reporter.confirm(receipt))

    def send_separately(self) -> None:
        """See `StageReporter`."""
        self._context.run(self.reporter.send_separately)

    def _call[T](self, function: Callable[[], T]) -> T | None:
        """An exception ends only this stage."""
        self._busy_since = time.monotonic()
        try:
            return self._context.run(function)
        except Exception as error:
            self.failure = error
            self.attention.set()
            return None
        finally:
            self._busy_since = inf


class ReportRound:
    """Thread-safe. Create it in the main thread, so that its own thread belongs to no stage."""

    def __init__(self) -> None:
        self._members = set[ReportingStage]()
        self._changed = threading.Event()
        self._connection: ReportConnection | None = None
        self._thread = threading.Thread(target=self._run, name="reports", daemon=True)
        self._thread.start()

    @contextmanager
    def joined(self, reporter: StageReporter) -> Iterator[ReportingStage]:
        """Report for the calling stage. Afterwards, none of its reports is in progress."""
        member = ReportingStage(reporter, self._changed.set)
        self._members.add(member)
        self._changed.set()
        try:
            yield member
        finally:
            self._members.remove(member)
            member.in_round.acquire()

    def is_reporting(self, member: ReportingStage) -> bool:
        """Whether the stage may feed its watchdog. If another one blocks the round, only that one is blamed."""
        return self._thread.is_alive() and not member.is_hung

    def _run(self) -> None:
        if IS_LINUX:
            name_thread(TICK_THREAD_NAME)  # all stages share its CPU time
        while True:
            self._changed.clear()
            due_at = min((member.due_at for member in self._members.copy()), default=time.monotonic() + IDLE_S_MAX)
            if (idle_s := due_at - time.monotonic()) > REPORT_S:
                self._changed.wait(idle_s)
            now = time.monotonic() - AFTER_TICK_S
            time.sleep(next_slot(now, REPORT_S) - now)
            self._report()

    def _report(self) -> None:
        now = time.monotonic()
        reports = dict[ReportingStage, StageReport]()
        with ExitStack() as turns:
            for member in self._members.copy():
                if member.due_at <= now and member.in_round.acquire(blocking=False):
                    turns.callback(member.in_round.release)
                    if report := member.collect():
                        reports[member] = report
            if reports:
                with suppress(OSError, Error):  # the news wait for the next round
                    self._send(reports)

    def _send(self, reports: dict[ReportingStage, StageReport]) -> None:
        """The request is rejected by a system process of 0.6.0, and if the run whose token it bears has ended."""
        receipts = None
        if sum(len(report.devices) for report in reports.values()) <= BYTES_MAX:
            receipts = self._post(next(iter(reports)).endpoint, list(reports.values()))
        if receipts is None:
            for member in reports:
                member.send_separately()
        else:
            for member, receipt in zip(reports, receipts, strict=True):
                member.confirm(receipt)

    def _post(self, endpoint: Endpoint, reports: Sequence[StageReport]) -> list[StageReceipt] | None:
        """None if the request is rejected. Raises OSError or Unavailable."""
        self._connection = self._connection or ReportConnection(endpoint.path)
        try:
            return _decode_receipts(self._connection.post(PATH, msgspec.msgpack.encode(reports), endpoint.token))
        except Unavailable:
            raise
        except Error:
            return None
