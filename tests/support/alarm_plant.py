"""A rule, a polled source and the alerts of a system process, connected in process and in simulated time.

The rule and its reports, the device table, `AlertWatch`, the fold, the notification queue and the episode journal are
real. This module replaces the processes and sockets between them, and the sender of messages.
"""

import asyncio
from collections.abc import Sequence
from functools import partial
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from headworks.core.alarms import notifications
from headworks.core.alarms.episode_recording import RuleSource
from headworks.core.alarms.notification_routes import withheld
from headworks.core.turn import step
from headworks.model import codec
from headworks.model.alarms.notifications import Notice, Outbox
from headworks.model.alarms.rule_reports import RuleReceipt, RuleReport
from headworks.model.alarms.rules import KeysToRetire
from headworks.model.health.conditions import ConditionRegistry
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY
from headworks.model.signals.device_readings import DeviceFault, SourceStatus
from headworks.model.stage.specs import TargetState
from headworks.model.state import Now, State
from headworks.signals.conditions import device_conditions, device_resolution
from headworks.signals.table import DeviceTable
from headworks.stage.alarms import alarm_reports, alert_rule, violations
from headworks.stage.signals.feed import DeviceFeed
from headworks.streams.log.record_batch import Record
from headworks.system.alarms.alerts import AlertWatch
from headworks.system.alarms.rule_conditions import rule_conditions, rule_resolution
from headworks.system.cluster.fleet.own_status import OwnStatus
from support.config import loaded_from

RULE, SOURCE = "main/alert-range", "main/pumps"
CHECKS_MAX = 5
CONFIGURATION = """
platform: plant
topics: {readings: {device_labels: line}}
stages: {pumps: {from: 'mqtt://127.0.0.1/#', to: readings}}
alerts:
  after: 20s
  to: http://127.0.0.1/chat
  rules: {range: {topic: readings, when: celsius > high or celsius < low}}
"""


class Controller:
    """Commits each event at once. Only the `stored` entries outlast it."""

    next_turn = turns_done = 0

    def __init__(self, plant: Plant) -> None:
        self.now, self._plant = plant.now, plant
        self.conditions = ConditionRegistry()
        self._alerts = codec.decode_state((key, value) for key, value in plant.stored.items() if value)
        self.commits = 0

    @property
    def state(self) -> State:
        running: Any = SimpleNamespace(up=True, held=False)
        instances = dict.fromkeys((RULE, SOURCE), running)
        return msgspec.structs.replace(self._alerts, spec=self._plant.spec, instances=instances)

    def report(self, event: Any) -> None:
        turn = step(self._alerts, [event], self.now())
        self._alerts = turn.state
        self.commits += 1
        for key in turn.writes & {ALERTS_KEY, ALERT_CONTROLS_KEY}:
            self._plant.stored[key] = codec.encode_entry(turn.state, key)


class SystemProcess:
    """It serves `AlertWatch` as the survey and as the notifier."""

    def __init__(self, plant: Plant) -> None:
        self._plant = plant
        self.controller = Controller(plant)
        self.devices = DeviceTable(plant.home, lambda _: "", lambda: plant.time)
        self.devices.configure(plant.spec)
        self.targets: Any = {}
        self._listeners: list[Any] = []
        nodes = SimpleNamespace(
            identity=None, members=None, peers=SimpleNamespace(names=[]), on_members_changed=[], own_status=OwnStatus()
        )
        context: Any = SimpleNamespace(
            home=plant.home, controller=self.controller, clock=plant, nodes=nodes, unit_data=self,
            history=SimpleNamespace(latest=lambda *_: asyncio.sleep(0, [])),
        )  # fmt: skip
        survey: Any = SimpleNamespace(update=self._survey, resolution=self._resolution, next_update_s=lambda: None)
        cluster = SimpleNamespace(settings=plant.spec.alerts)
        notifier: Any = SimpleNamespace(update=self._enqueue, cluster=cluster, on_delivered=self._listeners)
        secrets: Any = None
        self.watch = AlertWatch(context, survey, notifier, secrets)
        self.task = plant.loop.create_task(self.watch.episodes.run())

    async def _survey(self) -> SimpleNamespace:
        state, registry = self.controller.state, self.controller.conditions
        registry.set("rules", rule_conditions(state, self.targets, self.devices.labels_of))
        registry.set("devices", device_conditions(self.devices, state.alerts))
        return SimpleNamespace(state=state, now=self._plant.now())

    def _resolution(self, state: State, id: str, text: str) -> str:
        if id.startswith("rule:"):
            return rule_resolution(state, self.targets, id, text)
        return device_resolution(self.devices, state, id, text)

    def _enqueue(self, alerts: Any, resolution: Any, doubtful: set[str], _: object, ended_at: Any) -> None:
        plant, settings = self._plant, self._plant.spec.alerts
        waiting = withheld(alerts, settings, settings.to[0], plant.time) | dict.fromkeys(doubtful, inf)
        notifications.enqueue(plant.outbox, alerts, resolution, plant.time, waiting, ended_at=ended_at)

    async def work(self) -> None:
        """Check until nothing changes, and deliver what is queued."""
        plant = self._plant
        await self.watch.episodes.loaded.wait()
        for _ in range(CHECKS_MAX):
            commits = self.controller.commits
            await self.watch._check()
            if self.controller.commits == commits:
                break
        while plant.is_reachable and (batch := notifications.next_batch(plant.outbox, [], 0, ())):
            notifications.record_delivery(plant.outbox, batch, plant.time)
            if notifications.needs_message(batch):
                plant.delivered += [(plant.time, notice) for notice in batch]
                for listener in self._listeners:
                    listener("chat", batch)
        assert await self.watch.episodes.save()


class Plant:
    """`system` and `rule` are None while their processes are down."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.home, self.loop = home, asyncio.new_event_loop()
        self.spec = loaded_from(home, CONFIGURATION).spec
        self.time = 1_700_000_000.0
        clock = SimpleNamespace(time=lambda: self.time, monotonic=lambda: self.time)
        for module in (alarm_reports, alert_rule, violations):
            monkeypatch.setattr(module, "time", clock)
        self.stored: dict[str, Any] = {}
        self.outbox, self.is_reachable = Outbox(), True
        self.delivered = list[tuple[float, Notice]]()
        self.backlog = list[Record]()
        self._feed, self._confirmed = DeviceFeed("readings", "modbus", {}, lambda: self.time), 0
        stage = self.spec.units[RULE].stage
        assert stage is not None and stage.rule is not None
        self._source = RuleSource(stage.rule, stage.source)
        self._new_rule = partial(alert_rule.AlertRule, stage.rule, stage.source)
        self._store = self._new_rule().store
        self.system: SystemProcess | None = SystemProcess(self)
        self.rule: alert_rule.AlertRule | None = None
        self.start_rule()

    def now(self) -> Now:
        return Now(self.time, self.time)

    def start_rule(self) -> None:
        """The last run loses what it has not committed."""
        self._store.rollback()
        self.rule = self._new_rule()
        self.rule.store = self._store
        self.rule.restore()
        self._reports = alarm_reports.AlarmReports(self.rule)

    def stop_system(self) -> None:
        if self.system is not None:
            self.system.task.cancel()
            self.loop.run_until_complete(asyncio.wait([self.system.task]))
            self.system = None

    def _post(self, reports: Sequence[RuleReport]) -> list[RuleReceipt]:
        if self.system is None:
            raise ConnectionRefusedError
        report, watch = reports[0].alarms, self.system.watch
        assert report is not None
        watch.record_details(RULE, report.alarms)
        is_stored = self.loop.run_until_complete(watch.record_violations(self._source, report.violations))
        return [RuleReceipt(alarms=KeysToRetire({}, is_stored))]

    def advance(self, seconds: float, records: list[Record], dead: set[str]) -> None:
        """Let each running process take one turn."""
        self.time += seconds
        self.backlog += records
        faults = dict.fromkeys(sorted(dead), DeviceFault("no response", is_unreachable=True))
        self._feed.observe(SourceStatus(is_list=True, is_exhaustive=True, faults=faults))
        self._feed.add(records)
        if (rule := self.rule) is not None:
            rule.timers.now += seconds
            assert not rule.apply("readings", 0, self.backlog).failed
            self.backlog = []
            rule.check_timers(rule.timers.now, 0.0)
            rule.store.commit()
            alarm_reports.send_alarms([("", self._reports)], self._post)
        if (system := self.system) is not None:
            system.targets = {RULE: [TargetState("alerts.range", alarms=rule.alarms)]} if rule else {}
            self._confirmed = system.devices.update(SOURCE, self._feed.update_after(self._confirmed))
            self.loop.run_until_complete(system.work())
