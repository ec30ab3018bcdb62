"""The live outlets of a plant: device states, alarms and alerts, in process and in simulated time.

The feed, the device table, the rules, the conditions and the decisions on alerts are real. This module replaces the
connector, the topic, and the processes and sockets between them. `staged_rules.py` runs the rules in their real stage,
which is too slow for hundreds of histories.
"""

import json
import tempfile
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from math import inf
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import msgspec
from msgspec.structs import replace

from headworks.core.alarms.alerts import Findings, Memory, judge
from headworks.core.alarms.episode_log import EpisodeLog
from headworks.core.alarms.episode_recording import EpisodeRecording, RuleSource
from headworks.core.turn import step
from headworks.model.alarms.alerts import AlertAcknowledged
from headworks.model.signals.current_values import RuleStart
from headworks.model.signals.device_readings import DeviceFault, SourceStatus, TopicMark
from headworks.model.specs import PlatformSpec
from headworks.model.stage.specs import TargetState
from headworks.model.state import Now, State
from headworks.records.event_order import HISTORICAL, QUEUED_HEADER, RETAINED
from headworks.records.frames import Frame
from headworks.signals.conditions import device_conditions, device_resolution
from headworks.signals.current_values import rule_start
from headworks.signals.search import Device, DeviceFilter, select
from headworks.signals.table import DeviceTable
from headworks.stage.alarms.alert_rule import AlertRule
from headworks.stage.alarms.current_values import TopicTail, current_values
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.stage.alarms.lane import COMMIT_S_MAX
from headworks.stage.alarms.rule_delivery import IDLE_CHECK_INTERVALS
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.transforms.state_store import StateStore
from headworks.streams.client.interface import END, START, StoredBatch
from headworks.streams.log.record_batch import Record, pack, read_header, seal
from headworks.system.alarms.alerts import _problem as problem_of
from headworks.system.alarms.rule_conditions import rule_conditions, rule_resolution
from headworks.system.alarms.rule_relations import former_alarms, predecessors, with_rule_relations
from support.config import loaded_from
from support.plant_model.plant import Plant, RuleEdit, Stored, epoch_ms

TOPIC, SOURCE = "readings", "main/in"
SILENT_S, RETENTION_S = 40, 400
RULE_KILL_CHANCE = 0.03  # in each step; the rules have their own worker
ORIGIN_S = 1000  # of the monotonic clock
RUNNING: Any = SimpleNamespace(up=True, held=False)


@cache
def configuration(edit: RuleEdit | None, silent_keys: str, declared_interval: str) -> PlatformSpec:
    rules: dict[str, Any] = {}
    if edit is not None:
        rules[edit.name] = {"topic": TOPIC, "when": f"value > {edit.limit}", "for": f"{edit.for_s}s"}
    if silent_keys:
        rules["silent"] = {"topic": TOPIC, "key": silent_keys, "silent_for": f"{SILENT_S}s"}
    stage = {"from": "mqtt://127.0.0.1/#", "to": TOPIC}
    if declared_interval:
        stage["device_interval"] = declared_interval
    settings = {"version": 2, "platform": "plant", "topics": {TOPIC: {}}, "stages": {"in": stage}}
    settings["alerts"] = {"after": "10s", "to": "http://127.0.0.1/chat", "rules": rules}
    with tempfile.TemporaryDirectory() as directory:
        return loaded_from(Path(directory), json.dumps(settings)).spec


class Topic:
    """The part of a Kafka client that reads one partition. Retention deletes the records before `start`."""

    def __init__(self) -> None:
        self.records = list[Record]()
        self.start = 0
        self._frames = dict[int, Frame]()  # by their first offset

    def append(self, records: Sequence[Record]) -> None:
        self.records += records
        self._frames.clear()

    def frame(self, offset: int) -> Frame:
        """The records from an offset on, decoded from a stored batch. Readers at the same offset share them."""
        if offset not in self._frames:
            data = seal(pack(self.records[offset:]), offset)
            header = read_header(data)
            assert header is not None
            self._frames[offset] = Frame.decoded([StoredBatch(TOPIC, 0, header, data, counts=True)])
        return self._frames[offset]

    def topics(self, _names: object) -> Any:
        return {TOPIC: SimpleNamespace(partitions=[SimpleNamespace(number=0)])}

    def offsets(self, _partitions: object, time_ms: int) -> dict[tuple[str, int], int]:
        later = (record.offset for record in self.records[self.start :] if record.timestamp_ms >= time_ms)
        edges = {START: self.start, END: len(self.records)}
        return {(TOPIC, 0): edges[time_ms] if time_ms in edges else next(later, len(self.records))}

    def fetch(self, offsets: Mapping[tuple[str, int], int], _wait_ms: int) -> Iterator[Any]:
        yield SimpleNamespace(partition=0, records=self.records[offsets[TOPIC, 0] :], following=len(self.records))

    def close(self) -> None:
        pass


class Rule:
    """The stage of a rule, with the decisions of `RuleDelivery`. Its state and committed position outlast its runs."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._store: StateStore | None = None
        self._committed = self._position = platform.topic.offsets((), epoch_ms(platform.now_s - 300))[TOPIC, 0]
        self._commit_at_s = inf

    def start(self, stage: Any) -> None:
        self.stage = stage
        self.rule = rule = AlertRule(stage.rule, TOPIC)
        if self._store is not None:
            kind, self._store.kind = self._store.kind, rule.store.kind
            rule.store = self._store
            if kind != rule.store.kind:
                rule.reset(is_rewound=False)
        self._store = rule.store
        self._platform.paths["read again"] += self._position - self._committed
        self._position = self._committed
        self._idle_check_at_s = 0.0
        rule.restore()
        rule.begin_backlog(self._platform.rule_start(stage.rule.key).of_rule(stage.rule.name))

    def commit(self) -> None:
        """Store the state and the position. A stop does so too, but a crash does not."""
        self.rule.store.commit()
        self._committed, self._commit_at_s = self._position, inf

    def run(self, elapsed_s: float) -> list[Record]:
        rule, now_s = self.rule, self._platform.now_s
        if now_s >= self._commit_at_s:
            self.commit()
        rule.timers.now += elapsed_s
        transitions = self._read()
        rule.is_current = True
        if not self._is_idle() or now_s >= self._idle_check_at_s:
            transitions += self._check_timers()
        if transitions or rule.store.has_changes:
            self.commit()
        elif self._position > self._committed:
            self._commit_at_s = min(self._commit_at_s, now_s + COMMIT_S_MAX)
        return transitions

    def _read(self) -> list[Record]:
        rule, platform = self.rule, self._platform
        if self._position == len(platform.topic.records):
            return []
        frame = platform.topic.frame(self._position)
        self._position += len(frame)
        if rule.can_skip and rule.skip(frame, platform.patterns) is not None:
            platform.paths["skipped"] += len(frame)
            return []
        platform.paths["applied"] += len(frame)
        result = rule.apply(TOPIC, 0, frame)
        assert not result.failed
        return list(result.records)

    def _is_idle(self) -> bool:
        rule = self.rule
        has_news = rule.is_starting or rule.store.has_changes or rule.has_subjects() or rule.alarm_keys
        return rule.can_skip and not has_news

    def _check_timers(self) -> list[Record]:
        rule, platform = self.rule, self._platform
        self._idle_check_at_s = platform.now_s + IDLE_CHECK_INTERVALS * COMMIT_S_MAX
        transitions = rule.judge_current(platform.current_values(self.stage.rule)) if rule.is_starting else []
        transitions += rule.check_timers(rule.timers.now, rule.timers.heard_s)
        rule.end_backlog()
        for violation in rule.unreported.oldest():
            platform.episodes.record_violation(RuleSource(self.stage.rule, TOPIC), violation, {}, platform.time())
        rule.unreported.remove(rule.unreported.oldest())
        return transitions


class Rules:
    """The rules of a platform, by the names of their units."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._rules = dict[str, Rule]()

    def restart(self) -> None:
        """They lose what they have not committed."""
        for rule in self._rules.values():
            rule.start(rule.stage)

    def stop(self) -> None:
        for rule in self._rules.values():
            rule.commit()

    def apply(self, stages: Mapping[str, Any]) -> None:
        self.stop()
        self._rules = {name: self._rules.get(name) or Rule(self._platform) for name in stages}
        for name, rule in self._rules.items():
            rule.start(stages[name])

    def run(self, elapsed_s: float) -> dict[str, list[Record]]:
        """Returns the transitions."""
        return {name: rule.run(elapsed_s) for name, rule in self._rules.items()}

    def alarms(self) -> dict[str, Any]:
        return {name: rule.rule.alarms for name, rule in self._rules.items()}


class Platform:
    """Collects the readings of a plant. `transitions` has the state and the key of those of the latest step."""

    def __init__(self, plant: Plant) -> None:
        self.plant, self.now_s = plant, 0
        self.topic: Any = Topic()
        self.edit: RuleEdit | None = None
        self.transitions = list[tuple[str, str]]()
        self.is_running = False
        self.patterns = KeyPatterns()
        self.paths = Counter[str]()  # of the records through the rules
        self.episodes = EpisodeRecording(EpisodeLog())
        self._chance = Random(plant.seed)
        self._edit_count = 0
        self._spec = self._configuration()
        self.rules: Any = Rules(self)
        self._state = State()
        self._snapshot = b""

    def monotonic(self) -> float:
        return ORIGIN_S + self.now_s

    def time(self) -> float:
        return epoch_ms(self.now_s) / 1000

    @property
    def alerts(self) -> Mapping[str, Any]:
        return self._state.alerts

    def devices(self) -> list[Device]:
        return select(self._table, DeviceFilter(), slice(None)).devices

    def rule_start(self, key_pattern: str, *, with_devices: bool = True) -> RuleStart:
        start = rule_start(self._table, self._spec, TOPIC, key_pattern) if with_devices else RuleStart()
        return replace(start, former=former_alarms(self._known_state(), self.episodes.log.episodes.values(), TOPIC))

    def current_values(self, rule: Any) -> Any:
        return current_values(self.rule_start(rule.key).of_rule(rule.name), TopicTail(), self.topic, TOPIC)

    def acknowledge(self, id: str) -> None:
        self._commit(AlertAcknowledged(id, "ada"))

    def advance(self, now_s: int, stored: Sequence[Stored]) -> None:
        """Let each running process take one turn, in which the source stores these records."""
        elapsed_s, self.now_s = now_s - self.now_s, now_s
        downtime = self.plant.downtime_at(now_s)
        if downtime is not None and downtime.kind != "outage":
            if self.is_running and downtime.kind == "stop":
                self.rules.stop()
                self._feed.stop()
                self._report()
                self._snapshot = self._table.snapshot()
            self.is_running = False
            return
        if not self.is_running:
            self._start()
            elapsed_s = 0
        for edit in self.plant.rule_edits:
            if edit.at_s == now_s:
                self._apply(edit)
        if self._chance.random() < RULE_KILL_CHANCE:
            self.rules.restart()
        self._collect(stored, is_connected=downtime is None)
        self.transitions = []
        for name, records in self.rules.run(elapsed_s).items():
            values = [json.loads(record.value or b"") for record in records]
            self.transitions += [(value["state"], value["subject"]) for value in values if "silent" not in name]
        self._check_alerts()

    def _configuration(self) -> PlatformSpec:
        """Half of the MQTT plants declare their interval. Half of the periodic ones get a rule on silence."""
        source, variant = self.plant.source, self.plant.seed // 14
        declared = ""
        if source.protocol == "mqtt" and variant % 2:
            declared = f"{source.interval_s}s" if source.interval_s else "changes"
        has_silence_rule = source.protocol == "mqtt" and source.interval_s and variant % 4 > 1 and self._edit_count
        keys = ("tank*", "tank-*")[self._edit_count % 2] if has_silence_rule else ""
        return configuration(self.edit and self.edit._replace(at_s=0), keys, declared)

    def _start(self) -> None:
        self.is_running, self._memory = True, Memory()
        self._table = DeviceTable(Path("unused"), lambda _: "", self.monotonic)
        self._table.restore(self._snapshot)
        self._table.configure(self._spec)
        self._saved_s = self.now_s
        self._feed, self._confirmed = DeviceFeed(TOPIC, "mqtt", {}, self.monotonic, connect=lambda: self.topic), 0
        self._feed.mark = TopicMark({0: len(self.topic.records)}, producer_id=1)
        self._connected_s = 0.0
        self.rules.restart()

    def _apply(self, edit: RuleEdit) -> None:
        self.edit = edit
        self._edit_count += 1
        self._spec = self._configuration()
        self._table.configure(self._spec)
        self.rules.apply({name: unit.stage for name, unit in self._spec.units.items() if name != SOURCE})

    def _collect(self, stored: Sequence[Stored], *, is_connected: bool) -> None:
        self._connected_s = (self._connected_s or self.monotonic()) if is_connected else 0.0
        records = list(self._records(stored))
        self.topic.append(records)
        self._feed.observe(self._status())
        if records:
            self._feed.add(records)
            self._feed.mark = TopicMark({0: len(self.topic.records)}, producer_id=1)
        self._report()
        if self._table.needs_snapshot.is_set() or self.now_s - self._saved_s >= self._table.snapshot_interval_s:
            self._table.needs_snapshot.clear()
            self._snapshot, self._saved_s = self._table.snapshot(), self.now_s
            self.topic.start = self.topic.offsets((), epoch_ms(self.now_s - RETENTION_S))[TOPIC, 0]

    def _records(self, stored: Sequence[Stored]) -> Iterator[Record]:
        """With the headers that the MQTT source adds."""
        for offset, item in enumerate(stored, len(self.topic.records)):
            headers = (RETAINED,) if item.is_retained else ()
            headers += (HISTORICAL,) * item.is_historical
            if item.time_s > item.measured_s and (downtime := self.plant.downtime_at(item.time_s - 1)):
                headers += ((QUEUED_HEADER, b"%d000" % (item.time_s - downtime.period.start_s)),)
            yield Record(item.key.encode(), msgspec.json.encode(item.fields), headers, epoch_ms(item.time_s), offset)

    def _status(self) -> SourceStatus:
        source = self.plant.source
        status = SourceStatus(outage="" if self._connected_s else "no connection", connected_s=self._connected_s)
        if source.is_persistent and self.now_s:
            status = replace(status, recovery="history" if source.has_device_time else "values")
        if source.protocol == "mqtt":
            return status
        newest = {record.key: record for record in self.topic.records[-3 * len(self.plant.devices) :]}
        failed = [device.key for device in self.plant.devices if device.reading_at(self.now_s) is None]
        if source.protocol == "polled":
            failed = [(key or b"").decode() for key, record in newest.items() if b"null" in (record.value or b"")]
        status = replace(status, faults=dict.fromkeys(failed, DeviceFault("no value")), is_list=True)
        return replace(status, is_exhaustive=True, every_s=source.interval_s, reports_changes=not source.interval_s)

    def _report(self) -> None:
        receipt = self._table.receipt(SOURCE, *self._feed.batched_after(self._confirmed))
        self._confirmed = receipt.number
        if receipt.missing_since is not None:
            self._feed.restore(receipt.missing_since)
            self._report()

    def _known_state(self) -> State:
        return replace(self._state, spec=self._spec, instances=dict.fromkeys(self._spec.units, RUNNING))

    def _check_alerts(self) -> None:
        state = self._known_state()
        targets: Any = {name: [TargetState("alerts", alarms=alarms)] for name, alarms in self.rules.alarms().items()}
        conditions = (*rule_conditions(state, targets), *device_conditions(self._table, state.alerts))
        problems = with_rule_relations({condition.id: problem_of(condition) for condition in conditions}, state)
        well = {}
        for id in {**self._memory.wrong, **state.alerts}.keys() - problems.keys():
            if id.startswith("rule:"):
                well[id] = rule_resolution(state, targets, id, "")
            else:
                well[id] = device_resolution(self._table, state, id, "")
        well = {id: reason for id, reason in well.items() if reason}
        findings = Findings(problems.values(), well, predecessors=predecessors(state))
        if seen := judge(state.alerts, findings, self._memory, self._spec.alerts, self._now()):
            self._commit(seen)

    def _commit(self, event: Any) -> None:
        self._state = step(self._state, [event], self._now()).state

    def _now(self) -> Now:
        return Now(wall=self.time(), steady=self.monotonic())
