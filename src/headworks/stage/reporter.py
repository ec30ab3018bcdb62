"""The status of a stage: a line for `hw ps` and `hw why`, and the progress towards each target."""

import time
from collections.abc import Sequence
from math import inf

import msgspec

from headworks.connector_api.registry import parse_address
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stage.reports import StageReceipt, StageReport, TargetCounts
from headworks.model.stage.specs import (
    StageSpec,
    TargetState,
    group_of,
)
from headworks.records.sql.advice import split_advice
from headworks.stage.delivery import Delivery, Progress
from headworks.stage.live_delivery import LiveSourceDelivery
from headworks.stage.run_context import current_run
from headworks.unit.calls import variable

SHARED_COUNTS_S = 60.0  # between the own reports of counts that are also reported jointly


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
        self._targets = initial_targets(spec, fallback)

    @property
    def is_idle(self) -> bool:
        return all(delivery.is_idle for delivery in self._deliveries)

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
        text = status_line(self._deliveries)
        if text != self._sent:
            self._unit.status(text)
            self._sent = text

    def _changed_counts(self) -> list[TargetCounts]:
        """The counts for the round. Any other change of the targets is sent here."""
        targets = [
            updated(previous, delivery) for previous, delivery in zip(self._targets, self._deliveries, strict=True)
        ]
        if targets != self._targets and not self._has_only_new_counts(targets):
            self._send_targets(targets)
        counts = _counts_of(targets)
        if counts == self._counts:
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
        return list(map(without_counts, targets)) == list(map(without_counts, self._targets))


def initial_targets(spec: StageSpec, fallback: str) -> list[TargetState]:
    """The progress of the calling stage before its first report. `fallback`: why it could not join a worker."""
    name = spec.position_name(variable("HEADWORKS_APP"), variable("HEADWORKS_UNIT"))
    source, targets = parse_address(spec.source).name, map(parse_address, spec.targets)
    return [
        TargetState(target.shown, group_of(name, target), source, "starting", fallback=fallback) for target in targets
    ]


def status_line(deliveries: Sequence[Delivery]) -> str:
    """The problems and warnings of all deliveries; empty if they are healthy."""
    now = time.time()
    lines = [state(delivery.name, delivery.progress, now, delivery.delay_s) for delivery in deliveries]
    return "; ".join(filter(None, [*lines, *{delivery.warning for delivery in deliveries}]))


def _counts_of(targets: Sequence[TargetState]) -> list[TargetCounts]:
    return [TargetCounts(target.delivered, target.counts) for target in targets]


def without_counts(target: TargetState) -> TargetState:
    """The part of a target's progress that rarely changes."""
    return msgspec.structs.replace(target, delivered=0, evaluated_s=0.0, counts=None)


def updated(previous: TargetState, delivery: Delivery) -> TargetState:
    """The current progress of a delivery."""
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
