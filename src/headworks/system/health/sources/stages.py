"""Conditions of running stages: blocked targets, late backlogs, missed input, warnings and fallbacks from a worker.

A stage's `max_delay` is how long its records may wait before either of the first two counts. Record timestamps may be
historical or wrong, so a backlog is late only if it has also been observed for that long. A blocked target counts as
soon as either measure exceeds the limit, because the observation restarts with each system process. A source
of device data measures the delay of its unread input itself, which by default counts at once.
"""

from collections.abc import Iterator, Mapping
from math import inf

from headworks.foundation.durations import span
from headworks.model.health.conditions import Condition, Kind
from headworks.model.stage.specs import TargetState
from headworks.model.state import Now, State
from headworks.names import short, unit_of

BLOCKED, LATE, WARNING = "stage", "stage-delay", "stage-warning"  # prefixes of IDs
MISSED = "stage-missed"
FALLBACK = "stage-worker"  # one condition for all stages
BACKLOG_S = 900.0  # the default `max_delay` of a stage that is not blocked
RULE_BACKLOG_S = 30.0  # including the usual delay of a batch
_FIXES = {
    LATE: "speed up the stage or its target, or raise its `max_delay`",
    MISSED: "if this continues, poll or send less often, or divide the devices among stages with `own_process`",
}
_RULE_FIXES = {LATE: "narrow the rule, or move it to a quieter topic"}
StageTargets = Mapping[str, list[TargetState]]


class StageConditions:
    """Tracks for how long each target has been blocked or behind."""

    def __init__(self) -> None:
        self.due_at = inf  # when a tolerated delay ends (steady)
        self._since: dict[tuple[str, str, str], float] = {}
        self._reporting: set[str] = set()

    def examine(self, state: State, targets: StageTargets, now: Now) -> list[Condition]:
        """Return the conditions for the stages' latest reports."""
        previous, self._since, self._reporting, self.due_at = self._since, {}, set(targets), inf
        conditions: list[Condition] = []
        for instance, reports in targets.items():
            spec = state.unit(unit_of(instance))
            limit_s = spec.max_delay_s if spec is not None else 0.0
            is_rule = bool(spec and spec.stage and spec.stage.rule)
            lines: dict[str, list[str]] = {BLOCKED: [], LATE: []}
            for report in reports:
                if report.problem or report.waiting:
                    prefix = BLOCKED if report.problem else LATE
                    key = (prefix, instance, report.target)
                    self._since[key] = previous.get(key, now.steady)
                    observed_s = now.steady - self._since[key]
                    if is_rule and prefix == LATE:  # its `since` is when it first saw the unread records
                        left_s = RULE_BACKLOG_S - min(observed_s, now.wall - (report.since or now.wall))
                    elif report.is_input_delayed and not limit_s:
                        left_s = report.batch_s - (now.wall - report.since)
                    else:
                        left_s = _tolerated_s(report, limit_s, observed_s, now.wall)
                    if left_s > 0:
                        self.due_at = min(self.due_at, now.steady + left_s)
                    else:
                        lines[prefix].append(_describe(instance, report, now.wall))
            warnings = dict.fromkeys(report.warning for report in reports if report.warning)
            lines[WARNING] = [f"{instance} warns: {warning}" for warning in warnings]
            lines[MISSED] = [
                f"{instance} has missed input ({report.missed_warning})" for report in reports if report.missed_warning
            ]
            is_summary = all(report.is_device_warning for report in reports)
            undecided = next((report.alarms.undecided for report in reports if report.alarms), ())
            fixes = _RULE_FIXES if is_rule else _FIXES
            conditions += _conditions(instance, lines, fixes, is_summary=is_summary, undecided=undecided)
        return [*conditions, *_fallback_conditions(targets)]

    def resolution(self, state: State, id: str) -> str:
        """Return why a stage's alert is resolved; empty until a restarted stage has reported."""
        prefix, _, name = id.partition(":")
        instance = state.instances.get(name)
        if instance is None:
            return f"{name} is no longer in the configuration"
        if name not in self._reporting:
            return "" if instance.up and not instance.held else f"{name} was stopped"
        if prefix == MISSED:
            return f"{name} no longer misses input"
        return f"{name} no longer warns" if prefix == WARNING else f"{name} is delivering records again"


def _fallback_conditions(targets: StageTargets) -> Iterator[Condition]:
    reasons = {
        instance: report.fallback for instance, reports in targets.items() for report in reports if report.fallback
    }
    if reasons:
        subject = f"{len(reasons)} stages run outside the shared workers"
        if len(reasons) == 1:
            subject = f"{next(iter(reasons))} runs in its own process"
        units = tuple(map(unit_of, reasons))
        yield Condition(
            FALLBACK,
            f"{subject}, which takes more memory: {'; '.join(dict.fromkeys(reasons.values()))}",
            fix="restart each stage to return it to a shared worker",
            command=f"hw restart {' '.join(map(short, units))}",
            affects=units,
            kind=Kind.STAGE_WARNING,
            details=tuple(
                f"{name} needs more memory in its own process until `hw restart {short(unit_of(name))}`: {reason}"
                for name, reason in reasons.items()
            ),
        )


def _tolerated_s(report: TargetState, limit_s: float, observed_s: float, now: float) -> float:
    """For how much longer a delay is normal."""
    age_s = now - report.since - report.batch_s if report.waiting and report.since else 0.0
    if report.problem:
        return limit_s - max(observed_s, age_s)
    return (limit_s or BACKLOG_S) - min(observed_s - report.batch_s, age_s)


def _describe(instance: str, report: TargetState, now: float) -> str:
    lag = f" (lag {report.waiting:,})" if report.waiting else ""
    if report.problem:
        return f"{instance} cannot deliver to {report.target}{lag}: {report.problem}"
    return f"{instance} is {span(now - report.since)} behind on {report.target}{lag}"


def _conditions(
    instance: str,
    lines: Mapping[str, list[str]],
    fixes: Mapping[str, str],
    *,
    is_summary: bool,
    undecided: tuple[int, ...],
) -> Iterator[Condition]:
    """A warning that only sums up failed devices raises no alert, because each of them does."""
    for prefix, details in lines.items():
        if details:
            yield Condition(
                f"{prefix}:{instance}",
                "; ".join(details),
                fix=fixes.get(prefix, ""),
                command=f"hw why {short(instance)}",
                affects=(unit_of(instance),),
                kind=Kind.STAGE if prefix == BLOCKED else Kind.STAGE_WARNING,
                pending=is_summary and prefix == WARNING,
                details=tuple(details),
                items=undecided if prefix == WARNING else (),
            )
