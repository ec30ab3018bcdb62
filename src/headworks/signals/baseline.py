"""Compares what a source delivers after a deployment with what it delivered before. Pure.

Polled and subscribed devices are read as soon as their stage starts, whatever their interval, and the source reports
each failure. Other devices send when they choose, so their silence counts only if they used to send every few seconds.

Used by `system/runs/source_checks.py`.
"""

from typing import Literal, NamedTuple

import msgspec

from headworks.foundation.sizes import first_few
from headworks.model.signals.device_readings import CONNECTING
from headworks.signals.states import StageDevices

WAIT_S = 30.0  # for a lost source or device to recover
FREQUENT_S = WAIT_S / 3  # the longest interval at which a silence of `WAIT_S` is a failure


class Baseline(msgspec.Struct, frozen=True):
    """A source before a deployment. `stream` identifies the reports of the stage's `run`."""

    kind: str
    run: str
    stream: str
    good: frozenset[str]
    failing: frozenset[str]
    is_frequent: bool


class Shortfall(NamedTuple):
    """`starting`: the source has not tried all devices yet. `doubtful`: the release may not be the cause."""

    kind: Literal["lost", "starting", "doubtful"]
    text: str


def baseline_of(stage: StageDevices, outage: str, run: str, now_s: float) -> Baseline | None:
    """None if the source delivers no good readings."""
    health = {key: stage.health(key, outage, now_s) for key in stage.device_keys()}
    good = frozenset(key for key, device in health.items() if device.state == "good")
    if not good:
        return None
    is_frequent = any(0 < health[key].interval_s <= FREQUENT_S for key in good)
    return Baseline(stage.header.source, run, stage.header.stream, good, frozenset(stage.status.faults), is_frequent)


class Comparison:
    """Follows one source. A device counts as working once it was seen so, because some fail intermittently."""

    def __init__(self, baseline: Baseline) -> None:
        self._baseline = baseline
        self._unconfirmed = set(baseline.good)
        self._has_delivered = False

    def shortfall(self, stage: StageDevices | None, problem: str | None, run: str, now_s: float) -> Shortfall | None:
        """What the source fails to deliver. `problem` is as in `StageDevices.outage`, and `run` is the current one."""
        baseline = self._baseline
        if stage is None or problem is None or (run != baseline.run and stage.header.stream == baseline.stream):
            return Shortfall("starting", "has not reported its devices")
        if stage.header.source != baseline.kind:
            return None  # a new source
        if outage := stage.outage(problem, now_s):
            if outage == CONNECTING:
                return Shortfall("starting", "has not finished connecting")
            return Shortfall("lost", f"no longer delivers readings: {outage}")
        status, delivering = stage.status, _delivering(stage)
        self._unconfirmed -= delivering
        self._has_delivered |= bool(delivering)
        if lost := sorted(self._unconfirmed.intersection(status.faults)):
            had_one_attempt = self._has_delivered and status.every_s > WAIT_S
            text = f"no longer delivers good readings of {first_few(lost, 1)}: {status.faults[lost[0]].reason}"
            return Shortfall("doubtful" if had_one_attempt else "lost", text)
        if status.is_starting and self._unconfirmed:
            return Shortfall("starting", "has not finished connecting")
        return None if self._has_delivered else self._silence(stage)

    def _silence(self, stage: StageDevices) -> Shortfall | None:
        """Judge a source without any good reading. A query may have changed the keys, or the list its names."""
        status = stage.status
        if 0 < status.device_count <= len(status.faults):
            new = [fault for key, fault in status.faults.items() if key not in self._baseline.failing]
            return Shortfall("lost", f"no longer delivers readings: {new[0].reason}") if new else None
        is_due = self._baseline.is_frequent or status.is_exhaustive
        if is_due and not status.reports_changes and status.delay_s <= FREQUENT_S:
            return Shortfall("lost", "no longer delivers good readings")
        return None


def _delivering(stage: StageDevices) -> set[str]:
    """The devices whose latest record is good and comes from the stage's current run."""
    newest = (stage.records(key)[-1] for key in stage.latest.by_key.keys() - stage.status.faults.keys())
    started_s = stage.status.started_s
    return {record.key for record in newest if record.stored_s >= started_s and stage.quality(record) == "good"}
