"""Reports the effects of retention on readers: missed records as incidents, and risks and trimming as conditions.

The embedded broker writes a report (`streams/retention_report.py`); other brokers are polled (`remote_readers.py`). The
watch also passes the groups of running stages and of the cluster to the registry (`reader_registry.py`).
"""

import asyncio
import shlex
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.errors import Error
from headworks.foundation.sizes import first_few
from headworks.host.process_log import log
from headworks.model.health.conditions import Condition, Kind
from headworks.model.keys import PLATFORM_KEY
from headworks.model.stage.specs import SHARED
from headworks.model.state import State
from headworks.names import short
from headworks.nodes.topic_location import uses_shared
from headworks.streams.retention_report import RetentionReport, Risk, read_report
from headworks.system.context import SystemContext
from headworks.system.loop.tasks import repeat
from headworks.system.processes.reader_registry import declared_readers, targets_digest
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.stage.reader_losses import ReaderLosses
lazy from headworks.streams.client.connect import connect
lazy from headworks.system.processes.remote_readers import ExternalReaders, publish

LOCAL_S, REMOTE_S = 5.0, 60.0  # between two checks
PAUSE_S_MIN = 0.5  # after a check that took longer than its interval
BROKER_TIMEOUT_S = 2.0
NAMES_MAX = 5  # in one condition
_RISKS = {
    "time": "has unread records of {topic} that are older than half of its retention",
    "size": "has unread records that fill more than half of the size limit of {topic}",
    "passed": "is behind the oldest record of {topic}, so retention has deleted records that it may not have delivered",
}


class ReaderWatch:
    """Sleeps while the platform has no topics."""

    def __init__(self, context: SystemContext) -> None:
        self._context, self._home, self._registry = context, Path(context.home), context.broker.readers
        self._losses = ReaderLosses(self._home, context.unit_data.incidents, context.clock)
        self._wake = asyncio.Event()
        self._external: dict[bool, ExternalReaders] = {}
        self._remote_risks: dict[bool, list[Risk]] = {}  # by whether the broker has only the shared topics
        self._remote_at, self._remote_s, self._failure = 0.0, LOCAL_S, ""

    async def follow(self) -> None:
        """Run until cancelled."""
        self._context.controller.on_commit.append(self._on_commit)
        self._context.broker.process.on_up.append(self._wake.set)
        self._context.broker.on_moved.append(self._check_soon)
        await repeat(self._turn, self._wake)

    def _on_commit(self, _state: State, keys: set[str]) -> None:
        if PLATFORM_KEY in keys:
            self._check_soon()

    def _check_soon(self) -> None:
        """New readers get their positions within seconds, so the first checks are frequent."""
        self._remote_at, self._remote_s = 0.0, LOCAL_S
        self._wake.set()

    async def register(self, unit: str, group: str) -> None:
        """Register a group before it reads. In an external cluster, its next commit would erase evidence of a loss."""
        is_new = not self._registry.readers.unit_of(group)
        await asyncio.to_thread(self._registry.register, unit, group)
        for streams in self._remote_brokers():
            if streams.is_cluster:
                await self._check_broker(streams, group)
        if is_new:
            self._check_soon()

    async def _turn(self) -> float | None:
        broker, state = self._context.broker, self._context.controller.state
        if state.spec is None or state.shutting_down:
            return None
        if broker.state == "off" and not any(self._remote_brokers()):
            self._context.controller.conditions.set("readers", [])
            return None
        groups, cluster = dict(self._stage_groups()), self._cluster()

        def exchange() -> RetentionReport:
            broker.declare_readers()
            self._registry.observe(groups, cluster)
            return RetentionReport() if broker.is_remote else read_report(self._home)

        report = await asyncio.to_thread(exchange)
        if time.monotonic() >= self._remote_at:
            await self._check_remote()
        risks = [*report.risks, *(risk for risks in self._remote_risks.values() for risk in risks)]
        self._context.controller.conditions.set("readers", self._conditions(replace(report, risks=risks)))
        with suppress(Error):  # on a full disk, the next turn tries again
            await self._losses.add_totals(report.losses, self._registry.readers)
            await self._losses.report_suspected()
        if self._remote_risks:
            return min(LOCAL_S, max(PAUSE_S_MIN, self._remote_at - time.monotonic()))
        return LOCAL_S

    def _stage_groups(self) -> Iterator[tuple[tuple[str, str], tuple[str, ...]]]:
        state = self._context.controller.state
        for name, targets in self._context.unit_data.stage_targets().items():
            unit = state.spec_of(state.instances[name])
            if unit is not None and unit.stage is not None and len(targets) == len(unit.stage.targets):
                key = unit.stage.position_name(unit.app, unit.name), targets_digest(unit.stage)
                yield key, tuple(target.group for target in targets)

    def _cluster(self) -> tuple[tuple[str, ...], frozenset[str]] | None:
        location, members, apps = (
            self._context.broker.topic_place,
            self._context.nodes.members,
            self._context.nodes.apps,
        )
        if location.role != "stores":
            return (), frozenset()
        if members is None or apps is None or not members.seen or not apps.edges.is_known:
            return None
        groups = frozenset(group for grant in apps.edges.all().values() for group in grant.groups)
        return tuple(sorted(members.seen.keys() - {location.here})), groups

    def _remote_brokers(self) -> Iterator[StreamsEngine]:
        """Yield the brokers to poll. Edge nodes poll none: their link may be metered, and servers have their grants."""
        context = self._context
        spec, node, location = context.controller.state.spec, context.nodes.joined, context.broker.topic_place
        if spec is None or (node is not None and node.identity.edge):
            return
        streams = StreamsEngine(context.home, spec.engines.get("streams", "embedded"), nodes=location)
        if context.broker.state == "external":
            yield streams
        if location.role == "own" and any(
            uses_shared(unit) or (unit.stage is not None and unit.stage.source.startswith(f"{SHARED}:"))
            for unit in spec.units.values()
        ):
            yield streams._replace(is_shared=True)

    async def _check_remote(self) -> None:
        brokers = list(self._remote_brokers())
        self._remote_risks = {engine.is_shared: self._remote_risks.get(engine.is_shared, []) for engine in brokers}
        self._remote_at = time.monotonic() + self._remote_s if brokers else 0.0
        self._remote_s = min(2 * self._remote_s, REMOTE_S) if brokers else LOCAL_S
        for streams in brokers:
            try:
                self._remote_risks[streams.is_shared] = await self._check_broker(streams)
                self._failure = ""
            except Error as error:  # an unreachable broker is reported elsewhere
                if error.message != self._failure:
                    log(f"cannot check the consumer groups of units: {error.message}")
                self._failure = error.message

    async def _check_broker(self, streams: StreamsEngine, only_group: str = "") -> list[Risk]:
        spec, is_shared = self._context.controller.state.spec, streams.is_shared
        assert spec is not None
        shared = is_shared or streams.nodes.role != "own"
        readers = declared_readers(spec.units.values(), self._registry.readers, shared=shared, own=not is_shared)
        external = self._external.setdefault(is_shared, ExternalReaders())

        def check() -> RetentionReport:
            with connect(streams.place(), BROKER_TIMEOUT_S) as client:
                if streams.is_cluster:
                    return external.inspect(client, readers, {} if is_shared else spec.topics, only_group)
                publish(client, readers, streams.nodes.here)
                return RetentionReport()

        started_at = time.monotonic()
        try:
            report = await asyncio.to_thread(check)
        finally:
            if streams.is_cluster:
                self._remote_at = min(self._remote_at, started_at + external.next_check_s)
        self._losses.suspect(report.skips, readers)
        await self._losses.add_gaps(report.gaps, readers)
        return report.risks

    def _conditions(self, report: RetentionReport) -> Iterator[Condition]:
        readers = self._registry.readers
        for topic, groups in report.refusing.items():
            units = [short(readers.unit_of(group)) or group for group in groups]
            yield Condition(
                f"topic-full:{topic}",
                f"topic {topic} refuses writes: the disk is nearly full of records not yet read by {_names(units)}",
                fix="repair the reader, free disk space, set a `retention`, or run `hw topic forget`",
                command="hw topic lag",
                halts=True,
            )
        if report.trimmed:
            yield Condition(
                "topics-trimmed",
                f"the disk is nearly full, so consumed records of {_names(report.trimmed)} are deleted early",
                fix="free disk space, or set a `retention` that fits the disk",
                command="hw topic ls",
                kind=Kind.DISK,
            )
        for id, risk in {f"retention:{risk.topic}:{risk.group}": risk for risk in report.risks}.items():
            unit = readers.unit_of(risk.group)
            yield Condition(
                id,
                f"{short(unit) or f'consumer group {risk.group}'} {_RISKS[risk.limit].format(topic=risk.topic)}",
                fix="start or repair the reader, or increase the topic's `retention`",
                command=f"hw topic lag {shlex.quote(risk.group)}",
                affects=(unit or risk.topic,),
                kind=Kind.RETENTION,
            )


def _names(names: Iterable[str]) -> str:
    return first_few(list(dict.fromkeys(names)), NAMES_MAX)
