"""Compares device states, alarms and alerts with a plant that knows the truth (`support/plant_model/`).

1. A value that is shown as good is its signal's last reading, and is valid.
2. Once delays have elapsed, every valid value that violates a rule has an open alarm, which keeps its acknowledgement,
   whatever the order of edits, restarts and crashes. No alarm recovers without a valid reading. A retained
   message supersedes no live reading, and a rename repeats no violation that has ended.
3. A device that is known to have failed has exactly one open alert.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from math import inf
from pathlib import Path

import pytest

from headworks.records import event_order
from headworks.stage.alarms import alert_rule, current_values, violations
from headworks.stage.signals import feed
from support.plant_model.live import Platform
from support.plant_model.plant import Device, Plant, Stored, generate
from support.plant_model.staged_rules import staged_rules
from support.sizes import seeds, size

PAST_FAULTS = (490,)  # a rule is edited during a violation, and renamed after it
HISTORIES = size("PLANT_SEEDS", 400, gate=200)
STAGED_HISTORIES = size("PLANT_STAGE_SEEDS", 30, gate=4)
HANDOVER_S = 30  # from the alert of a device to the alarm of a rule
DURATION_S, STEP_S = 900, 10
ALARM_S, ALERT_S = 15, 100  # the delays of an alarm beyond its `for`, and of a device's alert


class Observer:
    """Follows one device, and yields each kind of fault that it sees."""

    def __init__(self, platform: Platform, device: Device) -> None:
        self._platform, self._plant, self._device = platform, platform.plant, device
        self._published = self._plant.publication_times(device)
        self._last: Stored | None = None
        self._last_valid: Stored | None = None
        self._violating_since_s = self._failed_since_s = inf
        self._is_acknowledged = self._was_overdue = self._has_shown_number = False
        self._edit = platform.edit
        self._edited_s = -inf  # when the rule got its limit; a new rule looks back

    def faults(self, stored: Sequence[Stored]) -> Iterator[str]:
        platform = self._platform
        if not platform.is_running:
            self._violating_since_s = self._failed_since_s = inf
            return
        own = [record for record in stored if record.key == self._device.key]
        if self._last is not None and not self._last.is_retained:
            own = [record for record in own if not record.is_retained]
        valid = [record for record in (self._last_valid, *own) if record and record.value is not None]
        self._last = own[-1] if own else self._last
        self._last_valid = valid[-1] if valid else None
        self._has_shown_number |= self._last is not None and self._last.value is not None
        is_plain_text = not self._has_shown_number and self._last and self._last.fields["value"] == "E-17"
        if self._last is not None and not is_plain_text:  # nothing shows yet that the field is numeric
            yield from self._current_value(self._last)
            yield from self._backlog(own)
            yield from self._alarm(self._last, valid)
            yield from self._device_alert(self._last)
        self._edit = platform.edit

    def _is_overdue(self, last: Stored) -> bool:
        return 0 < self._plant.source.interval_s < self._platform.now_s - last.measured_s

    def _current_value(self, last: Stored) -> Iterator[str]:
        now_s, source = self._platform.now_s, self._plant.source
        shown = next((device for device in self._platform.devices() if device.key == last.key), None)
        if shown is None:
            yield "a device has disappeared"
            return
        reading = next(reading for reading in shown.readings if reading.field == "value")
        if reading.state != "good":
            is_mistaken = shown.interval_s and not source.interval_s  # its changes have looked periodic
            is_received = any(span.covers(last.measured_s) and span.covers(now_s) for span in self._plant.connections)
            if is_received and last.value is not None and not self._is_overdue(last) and not is_mistaken:
                yield "a current value is not shown as good"
        elif last.value is None:
            yield "an invalid reading is shown as good"
        elif reading.value != last.value:
            yield "a superseded value is shown as good"
        elif last.is_retained:
            yield "a retained message is shown as good"
        elif source.protocol == "mqtt" and not (source.interval_s or shown.interval_s) and self._has_lost_change(last):
            yield "a value from before a lost message is shown as good"

    def _has_lost_change(self, last: Stored) -> bool:
        return any(last.measured_s < time_s <= self._platform.now_s for time_s in self._published)

    def _violates(self, record: Stored) -> bool:
        edit = self._platform.edit
        return edit is not None and record.value is not None and record.value > edit.limit

    def _alarm_id(self) -> str:
        return f"rule:{self._platform.edit and self._platform.edit.name}:{self._device.key}"

    def _backlog(self, own: Sequence[Stored]) -> Iterator[str]:
        edit = self._platform.edit
        runs = [list(run) for violates, run in groupby(own, self._violates) if violates]
        ended = [(run[0], own[own.index(run[-1]) + 1]) for run in runs if run[-1] is not own[-1]]
        lengths_s = [after.measured_s - first.measured_s for first, after in ended if after.value is not None]
        if edit and max(lengths_s, default=0) > edit.for_s and self._alarm_id() not in self._platform.alerts:
            yield "a violation in a backlog has no alarm"

    def _alarm(self, last: Stored, valid: Sequence[Stored]) -> Iterator[str]:
        platform, edit = self._platform, self._platform.edit
        is_violating = self._violates(last) and not self._is_overdue(last)
        is_renamed = edit is not None and (self._edit is None or edit.name != self._edit.name)
        has_recovered = ("resolved", last.key) in platform.transitions
        if has_recovered and not is_renamed and all(map(self._violates, valid)):
            yield "an alarm has recovered without a valid reading"
        has_same_past = self._edit is not None and self._edited_s < platform.now_s - current_values.HISTORY_S
        if has_recovered and is_renamed and has_same_past and last.stored_s < platform.now_s:
            yield "a rename has repeated a violation that had ended"
        if edit != self._edit and not (is_renamed and self._edit):
            self._edited_s = platform.now_s
        if not all(map(self._violates, valid)) or (is_renamed and not is_violating):
            self._is_acknowledged = False
        if not is_violating or edit != self._edit or not all(map(self._violates, valid)):
            self._violating_since_s = inf
        if edit is None or not is_violating:
            return
        self._violating_since_s = min(self._violating_since_s, platform.now_s)
        if platform.now_s - self._violating_since_s < edit.for_s + ALARM_S:
            return
        if (alert := platform.alerts.get(self._alarm_id())) is None:
            yield "a violating value has no alarm"
        elif not self._is_acknowledged:
            platform.acknowledge(self._alarm_id())
            self._is_acknowledged = True
        elif not alert.taken_by:
            yield "an alarm that is still true has lost its acknowledgement"

    def _device_alert(self, last: Stored) -> Iterator[str]:
        """A silent device that reports only changes is not known to have failed."""
        platform, now_s = self._platform, self._platform.now_s
        was_overdue, self._was_overdue = self._was_overdue, self._is_overdue(last)
        is_working = last.value is not None and not self._was_overdue
        if self._plant.downtime_at(now_s) or is_working or was_overdue != self._was_overdue:
            self._failed_since_s = inf
            return
        self._failed_since_s = min(self._failed_since_s, now_s)
        ids = [id for id in platform.alerts if id.startswith(("device:", "gateway:", "rule:silent"))]
        own = [id for id in ids if id.endswith(f":{last.key}")]
        if not own and any("tank" not in id for id in ids):  # after a common silence, it gets time to report
            self._failed_since_s = now_s
        if now_s - self._failed_since_s < ALERT_S:
            return
        if not own:
            yield f"a device {'that is dead' if last.value is not None else 'with invalid readings'} has no alert"
        elif len(own) > 1 and platform.time() - max(platform.alerts[id].raised_at for id in own) > HANDOVER_S:
            yield "a failed device has two alerts"


def with_queued_spike(plant: Plant) -> Plant:
    """Few histories have a violation that begins and ends within a backlog, so every third one gets it."""
    if plant.seed % 3 or not (plant.source.is_persistent and plant.downtimes):
        return plant
    device, (start_s, end_s) = plant.devices[0], plant.downtimes[0].period
    steps = {time_s: value for time_s, value in device.steps if not start_s <= time_s < end_s}
    steps |= {start_s + 1: 60.0, end_s - 11: 5.0}
    return replace(plant, devices=(replace(device, steps=tuple(sorted(steps.items()))), *plant.devices[1:]))


def faults_of(platform: Platform, monkeypatch: pytest.MonkeyPatch) -> dict[str, int]:
    """The time at which each kind of fault was first seen."""
    plant = platform.plant
    for module in (alert_rule, current_values, violations, event_order, feed):
        monkeypatch.setattr(module, "time", platform)
    observers = [Observer(platform, device) for device in plant.devices]
    stored = {time_s: list(records) for time_s, records in groupby(plant.records, lambda record: record.stored_s)}
    times_s = {*stored, *(edit.at_s for edit in plant.rule_edits), *(at for span in plant.connections for at in span)}
    faults = dict[str, int]()
    for now_s in sorted(times_s.union(range(0, plant.duration_s, STEP_S)) - {plant.duration_s}):
        platform.advance(now_s, stored.get(now_s, ()))
        for observer in observers:
            for fault in observer.faults(stored.get(now_s, ())):
                faults.setdefault(fault, now_s)
    return faults


def test_the_live_outlets_agree_with_the_plant(monkeypatch: pytest.MonkeyPatch) -> None:
    counts, examples = Counter[str](), dict[str, str]()
    paths = Counter[str]()
    for seed in {*seeds(HISTORIES), *PAST_FAULTS}:
        platform = Platform(with_queued_spike(generate(seed, DURATION_S)))
        for fault, at_s in faults_of(platform, monkeypatch).items():
            counts[fault] += 1
            examples.setdefault(fault, f"seed {seed} at {at_s} s")
        paths += platform.paths
    assert not counts, "\n".join(f"{fault}: {count} histories, {examples[fault]}" for fault, count in counts.items())
    assert paths.keys() == {"skipped", "applied", "read again"}


@pytest.mark.parametrize("seed", sorted({*seeds(STAGED_HISTORIES), *PAST_FAULTS}))
def test_the_real_stage_of_the_rules_agrees_with_the_plant(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    platform = Platform(with_queued_spike(generate(seed, DURATION_S)))
    with staged_rules(platform, tmp_path, monkeypatch) as platform.rules:
        assert faults_of(platform, monkeypatch) == {}
