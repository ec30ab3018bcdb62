"""Runs a stage with one delivery per target, and reports a combined status line for `hw ps` and `hw why`.

A stage stops after the batches that are being written. The next run writes the rest. If an archive is left behind, the
exit status shows that, and `hw down` reports it.
"""

import gc
import logging
import os
import time
from collections.abc import Callable, Sequence
from contextlib import closing
from math import inf

import msgspec

from headworks.connector_api.registry import parse_address
from headworks.errors import Error, Refused
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stage.reports import StageReceipt, StageReport, TargetCounts
from headworks.model.stage.specs import (
    ARCHIVE_BEHIND_STATUS,
    STAGE_VARIABLE,
    StageSpec,
    TargetState,
    group_of,
    stage_in,
)
from headworks.native import signals
from headworks.native.clocks import reload_time_zone
from headworks.native.polling import ready
from headworks.native.timed_waits import use_monotonic_waits
from headworks.records.sql.advice import split_advice
from headworks.records.sql.statements import stage_query_problem
from headworks.stage import incidents, memory
from headworks.stage.assemble import deliveries_of
from headworks.stage.delivery import IDLE_S_MAX, Delivery, Progress
from headworks.stage.live_delivery import LiveSourceDelivery
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.report_round import ReportingStage, ReportRound
from headworks.stage.run_context import current_run
from headworks.stage.tick.seat import Seat
from headworks.stage.watchdog import INTERVAL_S_MIN, Watchdog
from headworks.unit.calls import variable

SHARED_COUNTS_S = 60.0  # between the own reports of counts that are also reported jointly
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
        deliveries = deliveries_of(spec, instance(), stopping)
    except Error as error:
        logging.error("%s%s", error.message, f"\n  {error.hint}" if error.hint else "")
        return 1
    before_start()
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


def settings() -> StageSpec:
    """Read and validate the stage's spec from its environment."""
    text = variable(STAGE_VARIABLE)
    os.environ.pop(STAGE_VARIABLE, None)  # programs and plugins do not get its credentials
    if not text:
        raise Refused(
            "cannot run a stage outside a platform", hint="declare it under `stages:`; see `hw explain stages`"
        )
    spec = stage_in({STAGE_VARIABLE: text})
    if spec.sql and (problem := stage_query_problem(spec.sql, spec.lookups)):  # its file has changed
        raise Refused(f"cannot use the query: {problem[0]}", hint="fix the query; no records are consumed until then")
    return spec


def instance() -> int:
    """The number of this instance."""
    return max(1, int(variable("HEADWORKS_INSTANCE") or 0))


class Reporter:
    """Sends changes of the status line (`hw ps`, `hw status`, `hw why`) and counters (`hw topic lag`, metrics).

    See `StageReporter`. A change of state goes over the stage's channel at once. Counts and devices join the round.
    """

    def __init__(self, deliveries: Sequence[Delivery], spec: StageSpec, fallback: str) -> None:
        self._deliveries = deliveries
        self._unit = current_run().unit
        self._sent: str | None = None  # the platform may still have a status from an earlier worker
        self._targets_sent_at = -inf
        self._token = variable("HEADWORKS_TOKEN") if variable("HEADWORKS_SOCKET") else ""
        self._live = [delivery for delivery in deliveries if isinstance(delivery, LiveSourceDelivery)]
        self._report = StageReport(self._token)  # the last one
        self._counts: list[TargetCounts] = []  # that the platform has
        name = spec.position_name(variable("HEADWORKS_APP"), variable("HEADWORKS_UNIT"))
        source, targets = parse_address(spec.source).name, map(parse_address, spec.targets)
        self._targets = [
            TargetState(target.shown, group_of(name, target), source, "starting", fallback=fallback)
            for target in targets
        ]

    @property
    def is_idle(self) -> bool:
        return all(delivery.announces_news for delivery in self._deliveries)

    @property
    def has_requests(self) -> bool:
        run = current_run()
        return bool(run.incidents.texts or run.facts.pending)

    def collect(self) -> StageReport | None:
        self._send_status()
        counts = self._changed_counts()
        devices = b"".join(delivery.device_update() for delivery in self._live)  # a live source has one target
        self._report = StageReport(self._token, counts, devices)
        return self._report if self._token and (counts or devices) else None

    def confirm(self, receipt: StageReceipt) -> None:
        if receipt.has_counts:
            self._counts = self._report.targets
        if receipt.devices is not None:
            self._live[0].feed.confirm(receipt.devices)

    def send_separately(self) -> None:
        if self._report.targets:
            self._send_targets(list(map(TargetCounts.applied_to, self._report.targets, self._targets)))
        if self._report.devices:
            self._live[0].feed.post(self._report.devices)

    def _send_status(self) -> None:
        now = time.time()
        lines = [
            line
            for delivery in self._deliveries
            if (line := state(delivery.name, delivery.progress, now, delivery.delay_s))
        ]
        text = "; ".join([*lines, *{delivery.warning for delivery in self._deliveries if delivery.warning}])
        if text != self._sent:
            self._unit.status(text)
            self._sent = text

    def _changed_counts(self) -> list[TargetCounts]:
        """The counts for the round. Any other change of the targets is sent here."""
        targets = [
            _updated(previous, delivery) for previous, delivery in zip(self._targets, self._deliveries, strict=True)
        ]
        if targets != self._targets and not self._has_only_new_counts(targets):
            self._send_targets(targets)
        counts = _counts_of(targets)
        if counts == self._counts or all(delivery.shares_reports for delivery in self._deliveries):
            return []
        self._unit.talker.amend("targets", targets=msgspec.to_builtins(targets))
        return counts

    def _send_targets(self, targets: list[TargetState]) -> None:
        self._targets = targets
        self._counts = _counts_of(targets)
        self._targets_sent_at = time.monotonic()
        self._unit.talker.put(lambda outbox: outbox.state("targets", targets=msgspec.to_builtins(targets)))

    def _has_only_new_counts(self, targets: Sequence[TargetState]) -> bool:
        """Whether a joint report can carry the change."""
        if time.monotonic() - self._targets_sent_at >= SHARED_COUNTS_S:
            return False
        return list(map(_without_counts, targets)) == list(map(_without_counts, self._targets))


def _counts_of(targets: Sequence[TargetState]) -> list[TargetCounts]:
    return [TargetCounts(target.delivered, target.counts) for target in targets]


def _without_counts(target: TargetState) -> TargetState:
    return msgspec.structs.replace(target, delivered=0, evaluated_s=0.0, counts=None)


def _updated(previous: TargetState, delivery: Delivery) -> TargetState:
    progress = delivery.progress
    warning, advice = split_advice(delivery.warning)
    if isinstance(delivery, LiveSourceDelivery):
        advice = "; ".join(filter(None, (advice, delivery.advice)))
        missed = delivery.missed
        previous = msgspec.structs.replace(previous, missed=missed.totals, missed_warning=missed.warning[:DETAIL_MAX])
        previous = msgspec.structs.replace(previous, is_device_warning=delivery.is_device_warning(warning))
    return msgspec.structs.replace(
        previous,
        problem=progress.problem[:DETAIL_MAX],
        waiting=progress.waiting.records,
        since=progress.waiting.since,
        is_input_delayed=progress.waiting.is_input_delayed,
        delivered=progress.delivered,
        dead=progress.dead,
        late=progress.late,
        lost=progress.lost,
        warning=warning[:DETAIL_MAX],
        advice=advice[:DETAIL_MAX],
        batch_s=delivery.delay_s,
        alarms=delivery.alarms,
        evaluated_s=delivery.evaluated_s,
        counts=delivery.counts,
    )


def state(name: str, progress: Progress, now: float, delay_s: float) -> str:
    """A delivery's status text, or an empty string if it is healthy. `delay_s` is the expected delay of records."""
    parts = []
    waiting = progress.waiting
    if waiting.records and (progress.problem or now - waiting.since > delay_s):
        parts.append(
            f"{format_record_count(waiting.records)} waiting for {name}, the oldest since {clock(waiting.since, now)}"
        )
    if progress.problem:
        parts.append(f"{name}: {progress.problem}")
    if progress.dead:
        parts.append(f"{format_record_count(progress.dead)} for {name} dead-lettered")
    if progress.late:
        parts.append(f"{format_record_count(progress.late)} for {name} arrived after the window closed")
    if progress.lost:
        parts.append(f"{format_record_count(progress.lost)} deleted before delivery to {name}")
    return "; ".join(parts)


def format_record_count(count: int) -> str:
    """Format a record count."""
    return f"{count:,} record{'' if count == 1 else 's'}"


def clock(at: float, now: float) -> str:
    """Format a time, with its date if it is at least 12 hours ago."""
    form = "%H:%M" if now - at < 43200 else "%Y-%m-%d %H:%M"
    return time.strftime(form, time.localtime(at))
