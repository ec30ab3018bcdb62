"""Random nights in a plant. Every episode that is not silenced is notified, and the history equals that of a model."""

import json
from dataclasses import dataclass, field
from random import Random

import pytest

from headworks.core.alarms.acknowledgements import coverage
from headworks.core.alarms.alerts import event_data
from headworks.foundation.durations import span
from headworks.model.alarms.alerts import AlertAcknowledged
from headworks.model.alarms.controls import AlertControlsChanged, Silence
from headworks.streams.log.record_batch import Record
from headworks.system.alarms.ended import ended_alarms
from support.alarm_plant import Plant, SystemProcess
from support.sizes import seeds, size

STEP_S, STEPS = 2.0, size("ALARM_STEPS", 300, gate=150)
OUTAGE_S_MAX, UPTIME_S_MIN = 40, 40
DELAY_S_MAX = OUTAGE_S_MAX + 50  # `alerts.after` before and after a restart, and the reports
STEADY_S = 100  # between the failure and the repair of a device, so that each outlasts `alerts.after` and an outage


@dataclass
class Expected:
    """An episode of the model."""

    since_at: float
    peak: float | None = None
    limit: float | None = None
    resolved_at: float | None = None
    taken_by: str = ""


@dataclass
class Pump:
    key: str
    line: int
    low: int | None
    high: int | None
    violations: list[Expected] = field(default_factory=list)
    failures: list[Expected] = field(default_factory=list)
    steady_until: float = 0.0

    @property
    def is_dead(self) -> bool:
        return bool(self.failures) and self.failures[-1].resolved_at is None

    def read(self, at: float, celsius: int | None) -> Record:
        current = self.violations[-1] if self.violations and self.violations[-1].resolved_at is None else None
        if celsius is not None:
            is_high, is_low = self.high is not None and celsius > self.high, self.low is not None and celsius < self.low
            limit = self.high if is_high else self.low if is_low else None
            if current and current.limit == limit:
                current.peak = (max if is_high else min)(current.peak, celsius)
            elif current:
                current.resolved_at = at
            if limit and (current is None or current.resolved_at):
                self.violations.append(Expected(at, celsius, limit))
        fields = {"celsius": celsius, "low": self.low, "high": self.high, "line": self.line}
        return Record(self.key.encode(), json.dumps(fields).encode(), (), int(at * 1000))

    def fail_or_recover(self, at: float) -> None:
        if self.is_dead:
            self.failures[-1].resolved_at = at
        else:
            self.failures.append(Expected(at))
        self.steady_until = at + STEADY_S


class Night:
    """Only line 0 is silenced, so that the model need not know when a silence withdraws an acknowledgement."""

    def __init__(self, plant: Plant, random: Random) -> None:
        self.plant, self.random = plant, random
        self.pumps = [
            Pump(f"p{n}", n % 3, None if n % 4 == 1 else 10, None if n % 7 == 1 else 60 + n) for n in range(32)
        ]
        self.silences = list[Silence]()
        self.repair_at = 0.0

    def step(self, *, is_flood: bool) -> None:
        random, now = self.random, self.plant.time
        self.disturb()
        if random.random() < 0.5:
            self.acknowledge(random.choice(self.pumps[: random.choice([4, 32])]))
        if random.random() < 0.015 and self.plant.system:
            pattern, labels = random.choice([("p0", ()), ("*", ("line=0",))])
            self.silences.append(Silence(str(now), pattern, now, now + random.randint(5, 60), labels=labels))
            self.plant.system.controller.report(AlertControlsChanged((self.silences[-1],)))
        if random.random() < 0.05 and (pump := random.choice(self.pumps[:8])).steady_until <= now:
            pump.fail_or_recover(now)
        records = []
        for number, pump in enumerate(self.pumps):
            if is_flood or random.random() < (0.3 if number < 4 else 0.04):  # four of them chatter
                values = random.choices([40, 40, 50, None, random.randint(55, 120), random.randint(0, 12)], k=3)
                for n, value in enumerate([150] if is_flood else values[: random.randint(1, 3)], 1):
                    records.append(pump.read(now + n / 4, None if pump.is_dead else value))
        self.plant.advance(STEP_S, records, {pump.key for pump in self.pumps if pump.is_dead})

    def disturb(self) -> None:
        plant, random = self.plant, self.random
        if plant.time >= self.repair_at + UPTIME_S_MIN and random.random() < 0.1:
            self.repair_at = plant.time + random.choice([0, 6, OUTAGE_S_MAX])
            parts = random.sample(["system", "rule", "destination"], random.randint(1, 2))
            plant.is_reachable = "destination" not in parts
            if "rule" in parts:
                plant.rule = None
            if "system" in parts:
                plant.stop_system()
        if plant.time >= self.repair_at:
            self.repair()

    def repair(self) -> None:
        self.plant.is_reachable = True
        self.plant.system = self.plant.system or SystemProcess(self.plant)
        if self.plant.rule is None:
            self.plant.start_rule()

    def acknowledge(self, pump: Pump) -> None:
        """Only while the operator sees all violations."""
        plant, id, by = self.plant, f"rule:range:{pump.key}", f"user {self.plant.time}"
        if plant.time < self.repair_at + 10 or not pump.violations or pump.violations[-1].taken_by:
            return
        if id in plant.system.controller.state.alerts:
            plant.system.controller.report(AlertAcknowledged(id, by))
        else:
            log = plant.system.watch.episodes.log
            covered = coverage(log, id, None)
            for episode in filter(None, (*covered.earlier, covered.episode)):
                log.acknowledge(episode, by, "", plant.time)
        for violation in pump.violations:
            violation.taken_by = violation.taken_by or by

    def finish(self) -> None:
        """Let everything recover, and restart the system process, so that the history comes from its journal."""
        self.repair()
        for _ in range(20):
            now = self.plant.time
            for pump in self.pumps:
                if pump.is_dead and pump.steady_until <= now:
                    pump.fail_or_recover(now)
            dead = {pump.key for pump in self.pumps if pump.is_dead}
            self.plant.advance(8, [pump.read(now + 1, 40) for pump in self.pumps], dead)
        self.plant.stop_system()
        self.repair()
        self.plant.advance(STEP_S, [], set())

    def has_crowded_messages(self) -> bool:
        """Whether a further violation was sent within `alerts.after` of the previous message."""
        told_at = dict[str, float]()
        for _, notice in self.plant.delivered:
            is_recurrence = notice.is_recurrence and notice.alert.problem.labels["line"] != "0"
            if is_recurrence and notice.alert.told_at - told_at[notice.id] < self.plant.spec.alerts.after_s:
                return True
            told_at[notice.id] = notice.alert.told_at
        return False

    def may_be_silenced(self, pump: Pump, expected: Expected) -> bool:
        silences = (item for item in self.silences if pump.line == 0 and item.pattern in ("*", pump.key))
        return any(item.from_at - DELAY_S_MAX <= expected.since_at <= item.until_at for item in silences)

    def is_notified(self, id: str, expected: Expected) -> bool:
        """A message reports this episode or a later one in time."""
        for at, notice in self.plant.delivered:
            if notice.id != id:
                continue
            occurrence = notice.alert.problem.occurrence
            is_current = (occurrence.at if occurrence else notice.at) >= expected.since_at
            if is_current and notice.kind != "AlertSolved" and at <= expected.since_at + DELAY_S_MAX:
                return True
        return False


def check_pump(night: Night, pump: Pump) -> None:
    log = night.plant.system.watch.episodes.log
    violations, failures = (list(log.of(f"{id}:{pump.key}"))[::-1] for id in ("rule:range", "device:main/pumps"))
    assert [(item.since_at, item.resolved_at, item.peak, item.limit) for item in violations] == [
        (item.since_at, item.resolved_at, item.peak, item.limit) for item in pump.violations
    ]
    for episode, expected in zip(failures, pump.failures, strict=True):
        assert 0 <= episode.since_at - expected.since_at <= DELAY_S_MAX
        assert 0 <= episode.resolved_at - expected.resolved_at <= DELAY_S_MAX
    for episode, expected in zip(violations + failures, pump.violations + pump.failures, strict=True):
        is_notified = night.is_notified(episode.about, expected)
        assert is_notified or (episode.silenced and night.may_be_silenced(pump, expected)), episode
        if pump.line:
            assert not episode.silenced
            assert episode.taken_by == expected.taken_by, episode
            assert any(item.kind != "recovery" for item in episode.notified), episode
    for episodes in filter(None, (violations, failures)):
        recoveries = [item for _, item in night.plant.delivered if item.id == episodes[0].about]
        for notice in (item for item in recoveries if item.kind == "AlertSolved"):
            data = event_data(notice.alert)
            assert data["until"] in [episode.resolved_at for episode in episodes], notice
            assert notice.text.endswith(f"(alert lasted {span(data['until'] - data['since'])})")
    assert all(episode.labels == {"line": str(pump.line)} for episode in violations)
    if pump.line:
        listed = {alarm.about: alarm.occurrences for alarm in ended_alarms(log, (), of_all_nodes=True)}
        assert listed.get(f"rule:range:{pump.key}", 0) == sum(not item.taken_by for item in pump.violations)


@pytest.mark.parametrize("seed", seeds(size("ALARM_NIGHTS", 10, gate=1)))
def test_every_episode_is_notified_and_recorded(seed, tmp_path, monkeypatch):
    plant = Plant(tmp_path, monkeypatch)
    try:
        night = Night(plant, Random(seed))
        for number in range(STEPS):
            night.step(is_flood=number % 100 == 60)
        night.finish()
        assert not plant.system.controller.state.alerts and not plant.outbox.announced
        assert not night.has_crowded_messages()
        assert any(notice.alert.problem.group for _, notice in plant.delivered), "a digest"
        assert "cannot check p1, p29 against `high` and `low`" in plant.rule.warning
        for pump in night.pumps:
            check_pump(night, pump)
    finally:
        plant.stop_system()
        plant.loop.close()
