"""Stores the collection spans of this node and, on a server, those of all other nodes.

A server fetches a node's changes when the revision in its check-in differs, so a metered link carries nothing while
the sources keep running. Each check-in is the evidence that they do. Read next: `signals/collection_log.py`.
"""

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.model.cluster.fleet import CheckIn
from headworks.model.health.conditions import Condition
from headworks.model.signals.spans import NODES_PATH, CollectingSource, CollectingSources
from headworks.nodes import topic_location
from headworks.signals.collection_log import CollectionLog, CollectionRecorder
from headworks.signals.collection_topics import TopicGraph, is_shared
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round, is_rejection
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext

SAVE_INTERVAL_S = 60.0
SETTLING_S = 3.0  # from the start of a span to its first save, in which a source delivers its first readings
REST_FACTOR = 50  # requests examine the devices for at most this fraction of the time
FETCH_S, RETRY_S = 120.0, 30.0
OWN, ALIVE = "@own", "@alive"  # no node has such a name


class CollectionSpans:
    """A log is rewritten after it has changed. The ends of the open spans are in one small file."""

    def __init__(self, context: SystemContext) -> None:
        self._context, self._devices = context, context.unit_data.devices
        self._directory = Path(context.home) / Layout.COLLECTION_SPANS
        self._exchange = ExchangeLoop(context.nodes)
        self._problems = dict[str, str]()  # by file
        self._logs = self._load()
        self._saved = {name: log.revision for name, log in self._logs.items()}
        self._saved_alive = dict[str, int]()
        self._recorder = CollectionRecorder(self._logs.setdefault(OWN, CollectionLog()), self._now_ms())
        self._enrol_at_s = 0.0
        self._rejected = dict[str, int]()  # by node: the revision that it did not deliver
        self._saving, self._changed = asyncio.Lock(), asyncio.Event()
        context.nodes.own_status.spans_revision = lambda: self._recorder.log.revision
        context.unit_data.on_forget = self._retire

    def observe(self, stage: str) -> None:
        """Call after each report of a source."""
        if (devices := self._devices.stages.get(stage)) is not None:
            self._recorder.observe(stage, devices, self._devices.clock(), self._now_ms())
            if self._recorder.log.revision != self._saved.get(OWN, 0):
                self._changed.set()

    async def run(self) -> None:
        """Run until cancelled."""
        self._context.controller.conditions.on_change.append(self._exchange.wake.set)  # which includes each check-in
        await asyncio.gather(self._exchange.follow(self._fetch), self._save_regularly())

    async def save(self) -> None:
        """Store all changes durably. After an error, the next call tries again."""
        async with self._saving:
            self._refresh(is_urgent=True)
            changed = {name: log for name, log in self._logs.items() if log.revision != self._saved.get(name, 0)}
            alive = {name: log.alive_ms for name, log in self._logs.items() if log.alive_ms}
            revisions = {name: log.revision for name, log in changed.items()}
            contents = {name: msgspec.json.encode(log) for name, log in changed.items()}
            if alive and alive != self._saved_alive:  # last, because it extends the spans that the logs have as open
                contents[ALIVE] = msgspec.json.encode(alive)
            try:
                if contents:
                    await asyncio.to_thread(self._write, contents)
                self._saved, self._saved_alive = self._saved | revisions, alive
                self._problems.pop("", None)
            except OSError as error:
                self._problems[""] = f"cannot store the collection spans: {error.strerror or error}"
            self._report()

    def of_topic(self, topic: str) -> list[CollectingSource]:
        """The sources of all nodes whose records reach a topic of this node, each narrowed to that topic."""
        self._refresh()
        graph = self._graph()
        name_in_graph = graph.name_of(topic)
        window_s = graph.window_s(topic)
        now_ms = self._now_ms()
        sources = list[CollectingSource]()
        for node, log in self._logs.items():
            for source in log.sources.values():
                derivation = graph.reached_from(source.topics).get(name_in_graph)
                if derivation:
                    spans = source.spans
                    if self._is_collecting(node, source):
                        open_span = replace(spans[-1], end_ms=max(now_ms, spans[-1].end_ms))
                        spans = [*spans[:-1], open_span]
                    sources.append(replace(source, topics={topic: derivation}, spans=spans, window_s=window_s))
        return sources

    def _is_collecting(self, node: str, source: CollectingSource) -> bool:
        """Whether the last span of a source extends to the present."""
        if not source.is_open or source.origin:  # an edge node delivers with a delay
            return False
        members = self._context.nodes.members
        return node == OWN or bool(members and members.is_up(node))

    def has_signals(self, topic: str) -> bool:
        """Whether a source or a report treats the keys of a topic as devices."""
        spec = self._context.controller.state.spec
        return any(report.topic == topic for report in (spec.reports if spec else ())) or bool(self.of_topic(topic))

    def changes_after(self, revision: int) -> CollectingSources:
        """The response to a server. Other nodes cannot read this node's own topics."""
        self._refresh()
        log, graph = self._recorder.log, self._graph()
        sources = [
            replace(source, topics={name: how for name, how in reached.items() if is_shared(name)})
            for source in log.changes_after(revision if revision <= log.revision else 0)
            for reached in [graph.reached_from(source.topics)]
        ]
        return CollectingSources(sources, log.revision)

    def _retire(self, key: str, topic: str) -> None:
        self._recorder.retire(key, topic, self._now_ms())
        self._changed.set()

    def _now_ms(self) -> int:
        return round(self._context.clock.now().wall * 1000)

    def _graph(self) -> TopicGraph:
        spec, location = self._context.controller.state.spec, topic_location.read(Path(self._context.home))
        return TopicGraph(spec.units.values() if spec else (), shares_topics=location.role != "own")

    def _refresh(self, *, is_urgent: bool = False) -> None:
        """Frequent charts must not keep the process busy with a large plant's devices."""
        started_s = self._devices.clock()
        self._recorder.close_silent(started_s, self._now_ms())
        if self._recorder.log.sources and (is_urgent or started_s >= self._enrol_at_s):
            self._recorder.enrol(self._devices.stages, self._graph(), self._now_ms())
            self._enrol_at_s = started_s + REST_FACTOR * (self._devices.clock() - started_s)

    async def _save_regularly(self) -> None:
        """A change is saved early, unless the previous save was early too."""
        self._report()
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(SAVE_INTERVAL_S):
                    await self._changed.wait()
                await asyncio.sleep(SETTLING_S)
                await self.save()
                await asyncio.sleep(SAVE_INTERVAL_S)
            self._changed.clear()
            await self.save()

    def _check_ins(self) -> Iterator[tuple[str, CheckIn]]:
        nodes = self._context.nodes
        if nodes.apps is not None and nodes.identity is not None:
            check_ins = nodes.apps.check_ins.mirror.values.items()
            yield from ((node, item) for node, item in check_ins if item.spans_revision and node != nodes.identity.name)

    async def _fetch(self) -> Round:
        members, requests, announced = self._context.nodes.members, dict[str, Question](), dict[str, int]()
        for node, check_in in self._check_ins():
            log = self._logs.setdefault(node, CollectionLog())
            is_behind = check_in.spans_revision > log.revision
            if check_in.spans_revision == log.revision:
                log.extend(round(check_in.at * 1000))
            elif is_behind and members and members.is_up(node) and self._rejected.get(node) != check_in.spans_revision:
                requests[node] = Question("GET", f"{NODES_PATH}?after={log.revision}")
                announced[node] = check_in.spans_revision

        async def receive(node: str, changes: CollectingSources) -> None:
            log, apps = self._logs[node], self._context.nodes.apps
            if members and members.is_edge(node):
                if apps is None or not apps.edges.is_known:
                    raise Unavailable("the permissions of edge nodes are not known yet")
                changes = log.of_edge_node(changes, node, apps.edges.of(node).write)
            log.merge(changes)

        errors = await self._exchange.send(requests, CollectingSources, receive, FETCH_S) if requests else {}
        self._rejected |= {node: announced[node] for node, error in errors.items() if is_rejection(error)}
        return Round(errors, retry_s=RETRY_S)

    def _load(self) -> dict[str, CollectionLog]:
        names = (path.stem for path in self._directory.glob("*.json") if path.stem != ALIVE)
        logs = {name: log for name in names if (log := self._read(name, CollectionLog)) is not None}
        for name, alive_ms in (self._read(ALIVE, dict[str, int]) or {}).items():
            if name in logs:
                logs[name].extend(alive_ms)
        return logs

    def _read[T](self, name: str, shape: type[T]) -> T | None:
        path = self._directory / f"{name}.json"
        try:
            return msgspec.json.decode(path.read_bytes(), type=shape)
        except FileNotFoundError:
            return None
        except (OSError, ValueError) as error:
            self._problems[name] = f"cannot read {path}, so reports may overlook earlier outages: {error}"
            with suppress(OSError):
                path.rename(path.with_suffix(".damaged"))
                files.sync(self._directory)
            return None

    def _write(self, contents: dict[str, bytes]) -> None:
        if not self._directory.exists():
            self._directory.mkdir(mode=0o700)
            files.sync(self._directory.parent)
        for name, content in contents.items():
            files.replace(self._directory / f"{name}.json", content, durable=True)

    def _report(self) -> None:
        faults = [Condition("history:spans", text) for text in self._problems.values()]
        self._context.controller.conditions.set("spans", faults[:1])
