"""Runs a stage with one delivery per target. Read next: `reporter.py`, and `alarms/rule_stage.py` for rules.

A stage stops after the batches that are being written. The next run writes the rest. If an archive is left behind, the
exit status shows that, and `hw down` reports it.
"""

import gc
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import closing

from headworks.errors import Error
from headworks.model.stage.specs import (
    ARCHIVE_BEHIND_STATUS,
)
from headworks.native import signals
from headworks.native.clocks import reload_time_zone
from headworks.native.polling import ready
from headworks.native.timed_waits import use_monotonic_waits
from headworks.stage import incidents, memory
from headworks.stage.assemble import deliveries_of, settings
from headworks.stage.delivery import IDLE_S_MAX, Delivery
from headworks.stage.live_delivery import LiveSourceDelivery
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.report_round import ReportingStage, ReportRound
from headworks.stage.reporter import Reporter
from headworks.stage.run_context import current_run
from headworks.stage.tick.seat import Seat
from headworks.stage.watchdog import INTERVAL_S_MIN, Watchdog
from headworks.unit.calls import variable
lazy from headworks.stage.alarms.rule_stage import RuleStage

END_S = 8.0  # for the batches that are being written; less than the usual `stop.grace`


def run_in_own_process(fallback: str) -> int:
    """Run until SIGTERM, and return the exit status. `fallback`: why the stage could not join a worker."""
    logging.basicConfig(format="%(message)s", level=logging.INFO)
    reload_time_zone()
    tune_garbage_collector()
    use_monotonic_waits()
    stopping = PollableEvent()
    return run_stage(stopping, ReportRound(), lambda: signals.on_stop(stopping.set, stopping.write_fd), fallback)


def tune_garbage_collector() -> None:
    """Call this after the imports."""
    gc.freeze()  # later collections skip the modules, and so does the one at exit
    gc.set_threshold(50_000)  # a batch allocates thousands of tuples, and no cycles
    gc.enable()


def run_stage(
    stopping: PollableEvent, reports: ReportRound, before_start: Callable[[], None] = lambda: None, fallback: str = ""
) -> int:
    """Run until `stopping` is set, and return the exit status. Threads that are stuck may still be alive then."""
    try:
        spec = settings()
        deliveries = deliveries_of(spec, instance(), stopping) if spec.rule is None else []
    except Error as error:
        logging.error("%s%s", error.message, f"\n  {error.hint}" if error.hint else "")
        return 1
    before_start()
    if spec.rule is not None:
        return RuleStage(spec, stopping, fallback).run(END_S)
    watchdog = Watchdog()  # before a program inherits its variables
    seats = [Seat(delivery, stopping) for delivery in deliveries]
    with closing(watchdog), reports.joined(Reporter(deliveries, spec, fallback)) as member:
        for delivery in deliveries:
            delivery.on_active = member.activate
            if isinstance(delivery, LiveSourceDelivery):
                delivery.offer_writes()
        for seat in seats:
            seat.start()
        watchdog.feed()
        current_run().unit.ready()
        _attend(member, reports, watchdog, stopping)
    deadline = time.monotonic() + END_S
    for seat in seats:
        seat.stop()
    for seat in seats:
        seat.wait(max(0.0, deadline - time.monotonic()))
    for delivery, seat in zip(deliveries, seats, strict=True):
        if isinstance(delivery, LiveSourceDelivery) and seat.has_ended and not delivery.has_crashed:
            delivery.report_stop()
    incidents.flush()
    return _exit_status(deliveries)


def _attend(member: ReportingStage, reports: ReportRound, watchdog: Watchdog, stopping: PollableEvent) -> None:
    """Send the heartbeats, and the requests that could delay the reports of other stages, until the stage stops."""
    while True:
        wait_s = IDLE_S_MAX if member.reporter.is_idle else INTERVAL_S_MIN
        if stopping.fileno() in ready([stopping, member.attention], timeout_s=wait_s):
            return
        member.attention.clear()
        if member.failure is not None:
            raise member.failure
        if reports.is_reporting(member):
            watchdog.feed()
        incidents.send_pending()
        memory.send_pending()


def _exit_status(deliveries: Sequence[Delivery]) -> int:
    if any(delivery.has_crashed for delivery in deliveries):
        return 1
    behind = [delivery.name for delivery in deliveries if delivery.is_archive_behind]
    for name in behind:
        logging.warning("stopped before %s had all records; the next start writes the rest", name)
    return ARCHIVE_BEHIND_STATUS if behind else 0


def instance() -> int:
    """The number of this instance."""
    return max(1, int(variable("HEADWORKS_INSTANCE") or 0))
