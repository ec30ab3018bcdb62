"""Runs a graph of stages and rules on given records, for tests, previews and recomputation.

    with closing(Runner(stages, emit)) as runner:
        runner.publish("raw", records)
        runner.finish()

Results go to `emit`, and on to the stages that read their topics. Only state and open windows are retained.

By default the input counts as a backlog: windows stay open until `finish`, the last records wait for `latest` until
then, and the timers of rules do not run. `advance` simulates the clock of a live platform instead.

Read next: `steps.py`.
"""

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import chdir, contextmanager, nullcontext
from functools import partial
from math import inf
from typing import NamedTuple

from headworks.connector_api.registry import parse_address
from headworks.model.records.schema_types import schema_types
from headworks.model.signals.spans import CollectingSource
from headworks.model.specs import TopicSchema, TopicSpec
from headworks.model.stage.graph import downstream
from headworks.model.stage.specs import Address, StageSpec, without_topic_options
from headworks.native.clocks import reload_time_zone
from headworks.records.conversion import ReadRecords
from headworks.records.sql.lookups import LookupRow
from headworks.stage.alarms.alert_rule import PRECISION, AlertRule
from headworks.stage.assemble import transform_of
from headworks.stage.capture.change_relay import ChangeRelay
from headworks.stage.kafka.topic_target import signed_record
from headworks.stage.offline.steps import (
    LatestStep,
    Processed,
    Rejected,
    Relayed,
    RuleStep,
    Step,
    TransformStep,
    WindowStep,
    decoded,
)
from headworks.stage.transforms.decoding import avro_decoder, with_schema_types
from headworks.stage.transforms.state_store import StateStore
from headworks.stage.transforms.stateful import latest_of
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

TICK_MS_MIN = 1000  # as often as a live rule checks its timers


class OfflineStage(NamedTuple):
    """A stage with expanded variables. Lookups that are not in `lookup_rows` are read from their addresses."""

    name: str
    spec: StageSpec
    env: Mapping[str, str] = {}
    directory: str = ""
    lookup_rows: Mapping[str, Sequence[LookupRow]] = {}
    sources: Sequence[CollectingSource] = ()  # from which a window learns the timings of its devices


class Output(NamedTuple):
    """Results and dead letters for some `targets` of a stage. A topic with a schema gets its own outputs."""

    stage: str
    targets: tuple[str, ...]
    records: list[Record]
    rejected: Rejected


class _Node(NamedTuple):
    stage: OfflineStage
    targets: tuple[str, ...]
    decoders: Sequence[Callable[[Record], Record]]
    step: Step

    @property
    def rule(self) -> RuleStep | None:
        step = self.step.step if isinstance(self.step, LatestStep) else self.step
        return step if isinstance(step, RuleStep) else None


class Runner:
    """Changes the process's directory and time zone while a stage runs, so no other thread may depend on them.

    `topics` has the declared topics, `home` the plugins, and `clients` connects to the topics of lookups. Without
    `bisects`, a program that fails on a batch raises Refused instead of being retried on its parts. With
    `has_changes`, the input may have captured changes, whose results differ by target.
    """

    def __init__(
        self,
        stages: Iterable[OfflineStage],
        emit: Callable[[Output], None],
        *,
        topics: Mapping[str, TopicSpec] | None = None,
        home: str = "",
        clients: Callable[[Address], KafkaClient] | None = None,
        bisects: bool = True,
        has_changes: bool = False,
    ) -> None:
        self._emit = emit
        self._topics = topics or {}
        self._home = home
        self._clients = clients
        self._bisects = bisects
        self._has_changes = has_changes
        self._started_ms = 0
        self._clock_ms: int | None = None
        by_name = {stage.name: stage for stage in stages}
        order = downstream({name: stage.spec for name, stage in by_name.items()}, by_name)
        self._nodes = [node for name in order for node in self._nodes_of(by_name[name])]

    def _nodes_of(self, stage: OfflineStage) -> Iterator[_Node]:
        """Targets that receive the same records share a step."""
        groups = dict[str, list[str]]()
        for target in stage.spec.targets:
            groups.setdefault(target if self._has_changes or self._schema(target) else "", []).append(target)
        decoders = source_decoders(stage, self._topics)
        for targets in groups.values():
            with stage_process(stage):
                step = self._step(stage, targets[0])
            yield _Node(stage, tuple(targets), decoders, step)

    def _schema(self, target: str) -> TopicSchema | None:
        topic = self._topics.get(without_topic_options(target))
        return topic.schema if topic else None

    def _step(self, stage: OfflineStage, target: str) -> Step:
        schema = self._schema(target)
        spec = stage.spec
        if spec.window_s:
            return WindowStep(spec, stage.env, schema, stage.sources)
        source = parse_address(spec.source).name
        store = StateStore("sql")
        types = schema_types(schema.text) if schema else {}
        transform = transform_of(
            spec,
            self._home,
            None,
            types,
            stage.env or None,
            store=store,
            clients=self._clients,
            lookup_rows=stage.lookup_rows,
        )
        latest = latest_of(transform)
        step: TransformStep
        if isinstance(transform, AlertRule):
            step = RuleStep(source, transform)
        else:
            if self._has_changes:
                transform = Relayed(transform, ChangeRelay(spec, parse_address(target)))
            step = TransformStep(source, transform, store, schema, bisects=self._bisects)
        return step if latest is None else LatestStep(step, latest)

    @property
    def warnings(self) -> dict[str, str]:
        """The warnings that `hw status` would show, by stage."""
        return {node.stage.name: warning for node in self._nodes if (warning := node.step.warning)}

    def feed(self, stage: str, records: Sequence[Record], partition: int = 0) -> None:
        """Process records as the source of one stage delivers them."""
        for node in self._nodes:
            if node.stage.name == stage:
                self._apply(node, records, partition)

    def publish(self, topic: str, records: Sequence[Record], partition: int = 0) -> None:
        """Process records of a topic in every stage that reads it."""
        for node in self._nodes:
            if node.stage.spec.source == topic:
                self._apply(node, records, partition)

    def advance(self, now_ms: int) -> None:
        """Run the clock up to this time, closing windows and firing timers. The first call starts the clock."""
        if self._clock_ms is None:
            self._clock_ms = self._started_ms = now_ms
        began_ms = self._clock_ms
        self._run_due(began_ms)
        while self._clock_ms < now_ms:
            tick_ms = max(TICK_MS_MIN, PRECISION * max(self._shortest_timer_ms(), self._clock_ms - began_ms))
            self._clock_ms = int(min(now_ms, self._clock_ms + tick_ms, self._next_expiry_ms(self._clock_ms)))
            self._run_due(self._clock_ms)

    def finish(self) -> None:
        """Close all windows, and end all waits. The clock stands still."""
        for node in self._nodes:
            if isinstance(node.step, LatestStep):
                self._end_waits(node, node.step, inf)
            elif isinstance(node.step, WindowStep):
                self._close_windows(node, node.step, inf)

    def close(self) -> None:
        """Release the buffers of windows."""
        for node in self._nodes:
            if isinstance(node.step, WindowStep):
                node.step.close()

    def _shortest_timer_ms(self) -> float:
        rules = filter(None, (node.stage.spec.rule for node in self._nodes))
        durations = (seconds for rule in rules for seconds in (rule.for_s, rule.silent_s, rule.forget_s))
        return min(filter(None, durations), default=inf) * 1000

    def _next_expiry_ms(self, after_ms: int) -> float:
        steps = (node.step for node in self._nodes if isinstance(node.step, LatestStep))
        return max(after_ms, min((step.due_ms for step in steps), default=inf)) + 1

    def _run_due(self, now_ms: int) -> None:
        """As with the barrier of a live stage, a window waits for the windows upstream."""
        for node in self._nodes:
            if node.rule is not None:
                node.rule.rule.timers.now = (now_ms - self._started_ms) / 1000
        complete = dict[str, float]()  # by topic: the time before which it has all its records
        for node in self._nodes:
            until_ms = complete.get(node.stage.spec.source, inf)
            if isinstance(node.step, LatestStep):
                self._end_waits(node, node.step, now_ms)
                until_ms = min(until_ms, node.step.complete_until)
            if node.rule is not None:
                self._deliver(node, node.rule.check_timers(now_ms))
            elif isinstance(node.step, WindowStep):
                watermark_ms = min(until_ms, node.step.watermark(now_ms))
                self._close_windows(node, node.step, watermark_ms)
                until_ms = node.step.complete_until(watermark_ms)
            for topic in map(without_topic_options, node.targets):
                complete[topic] = min(until_ms, complete.get(topic, inf))

    def _end_waits(self, node: _Node, step: LatestStep, until_ms: float) -> None:
        with stage_process(node.stage):
            processed = step.expire(until_ms, self._clock_ms)
        self._deliver(node, processed)

    def _close_windows(self, node: _Node, step: WindowStep, watermark_ms: float) -> None:
        while step.has_due(watermark_ms):
            with stage_process(node.stage):
                processed = step.close_oldest()
            self._deliver(node, processed)

    def _apply(self, node: _Node, records: Sequence[Record], partition: int) -> None:
        with stage_process(node.stage):
            inputs, undecodable = decoded(records, node.decoders)
            results, rejected = node.step.apply(partition, inputs, self._clock_ms) if inputs else Processed([], [])
        self._deliver(node, Processed(results, undecodable + rejected))

    def _deliver(self, node: _Node, processed: Processed) -> None:
        records, rejected = processed
        if records or rejected:
            self._emit(Output(node.stage.name, node.targets, records, rejected))
        for topic in map(without_topic_options, node.targets if records else ()):
            if self._schema(topic):
                records = [signed_record(record, node.stage.name, self._topics[topic]) for record in records]
            self.publish(topic, records)


def source_decoders(stage: OfflineStage, topics: Mapping[str, TopicSpec]) -> list[Callable[[Record], Record]]:
    """The steps of `RecordDecoder`, from given declarations."""
    decoders = []
    if parse_address(stage.spec.source).in_kafka and (avro := avro_decoder(stage.env)):
        decoders.append(avro)
    if (topic := topics.get(stage.spec.source)) and topic.schema:
        decoders += [partial(ReadRecords().converted, spec=topic), partial(with_schema_types, schema=topic.schema)]
    return decoders


@contextmanager
def stage_process(stage: OfflineStage) -> Iterator[None]:
    """Give this process the directory and the time zone of a stage. SQLite and the transforms depend on them."""
    before = os.environ.get("TZ")
    os.environ["TZ"] = stage.env.get("TZ", "UTC")
    reload_time_zone()
    try:
        with chdir(stage.directory) if stage.directory else nullcontext():
            yield
    finally:
        if before is None:
            del os.environ["TZ"]
        else:
            os.environ["TZ"] = before
        reload_time_zone()
