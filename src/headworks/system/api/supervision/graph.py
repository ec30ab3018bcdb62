"""The graph of dependencies, triggers and data flows between units and topics, for the console.

Dependencies and triggers come from the configuration, which is the part that `hw graph` shows. A topic's consumers are
inferred from consumer groups named after a unit, as `headworks.unit` names them, and its producers from the
`hw-producer` header of its newest records.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Literal

import msgspec

from headworks import names
from headworks.connector_api.registry import shown_address
from headworks.errors import Error
from headworks.model.health.conditions import Condition, Kind
from headworks.model.scheduling.triggers import After, Data
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import is_topic, units_of_group
from headworks.model.supervision.unit_list import severity
from headworks.streams.broker.journal_topics import is_reserved
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import is_set, number
from headworks.system.api.streaming.group_readers import buffering_stages, is_late, renamed_stage
from headworks.system.api.streaming.records import rates_of
from headworks.system.views.snapshot import Snapshot, actual_state
lazy from headworks.streams.client import group_offsets
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.interface import END, START, KafkaClient, TopicPartition
lazy from headworks.streams.log.record_batch import header_text
lazy from headworks.system.processes.broker import Broker

NODES_MAX = 80  # more would be unreadable; `around` selects a different part
TOPICS_MAX = 200
STEPS_MAX = 5
BROKER_TIMEOUT_S = 1.0
UNIT, TOPIC, SOURCE, TARGET = "unit:", "topic:", "source:", "target:"


class Edge(msgspec.Struct, frozen=True):
    """An edge of the graph.

    `needs`: `to` may start once `from` meets the condition. `after`: that triggers `to`. `starts`: a topic's records
    trigger a unit. `reads` and `writes`: records flow. `lag` counts unread records, and `late` means that the lag is
    unusually high.
    """

    from_: str = msgspec.field(name="from")
    to: str
    kind: Literal["needs", "after", "starts", "reads", "writes"]
    condition: str = ""
    lag: int = 0
    late: bool = False


class Graph(msgspec.Struct, frozen=True):
    """Response of GET /v1/graph. Nodes have names like `unit:main/web` and `topic:plc.raw`.

    `alone` lists the units without edges. `count` is the number of nodes with edges; above 80, only those near `around`
    are listed.
    """

    nodes: list[str]
    edges: list[Edge]
    alone: list[str]
    count: int
    around: str = ""
    states: dict[str, str] = {}  # for each unit in `nodes`, the worst state of its instances
    rates: dict[str, float] = {}  # for each topic in `nodes`, records per second over the last minute
    conditions: dict[str, Condition] = {}  # for each affected node, its worst condition
    schema: str = "hw.graph.nodes/1"


@endpoint("GET", "/v1/graph", role="viewer", query=("around", "external"), numbers=("steps",))
async def graph(context: ApiContext, http: Http) -> Graph:
    """Get the graph of units and topics.

    `around` limits the graph to `steps` (default 2) edges from a unit or `topic:NAME`. `external=1` adds the other
    sources and targets of stages, as `source:ADDRESS` and `target:ADDRESS`.
    """
    snapshot = await context.snapshot()
    state = snapshot.state
    specs = state.spec.units if state.spec is not None else {}
    edges, rates = list(configured(specs.values())), dict[str, float]()
    if is_set(http, "external"):
        edges += _external(specs.values())
    if context.broker.state in ("up", "external"):
        with suppress(Error):  # the topics page reports the error; still show the configured edges
            buffering = buffering_stages(context.unit_data.stage_targets())
            flows, rates = await asyncio.to_thread(_flows, context.broker, specs, buffering)
            edges += flows
    edges = list({(edge.from_, edge.to, edge.kind): edge for edge in edges}.values())  # flows carry the lag
    linked = {node for edge in edges for node in (edge.from_, edge.to)}
    center = http.query_params.get("around", "")
    if center and not center.startswith(TOPIC):
        center = UNIT + names.unit_of(names.resolve_one(center.removeprefix(UNIT), state.instances))
    if not center and len(linked) > NODES_MAX:
        center = most_connected(edges)
    shown = near(edges, center, int(number(http, "steps", 2, STEPS_MAX))) if center else linked
    isolated = [name for name in specs if UNIT + name not in linked]
    edges = [edge for edge in edges if edge.from_ in shown and edge.to in shown]
    units = [node.removeprefix(UNIT) for node in shown if node.startswith(UNIT)]
    states = {name: _worst_state(snapshot, name) for name in units}
    rates = {topic: rate for topic, rate in rates.items() if TOPIC + topic in shown}
    await context.survey.update()
    conditions = {node: condition for node, condition in _worst_conditions(context).items() if node in shown}
    return Graph(sorted(shown), edges, isolated[:NODES_MAX], len(linked), center, states, rates, conditions)


def _worst_conditions(context: ApiContext) -> dict[str, Condition]:
    """By node of the graph. `states` already covers the conditions of the kind `unit`."""
    worst: dict[str, Condition] = {}
    conditions = [item for item in context.controller.conditions.all() if item.kind != Kind.UNIT and not item.node]
    for condition in sorted(conditions, key=lambda item: (item.kind != Kind.STAGE, not item.failed)):
        if condition.kind == Kind.DEAD_LETTERS:
            worst.setdefault(TOPIC + condition.id.partition(":")[2], condition)
        else:
            for name in condition.affects:
                worst.setdefault(UNIT + names.unit_of(name), condition)
    return worst


def _external(specs: Iterable[UnitSpec]) -> Iterable[Edge]:
    """Yield the edges between stages and devices, tables, files or other clusters."""
    for spec in specs:
        if spec.stage is not None:
            for source in map(shown_address, (spec.stage.source, *spec.stage.lookups.values())):
                if not is_topic(source):
                    yield Edge(SOURCE + source, UNIT + spec.full_name, "reads")
            for target in map(shown_address, spec.stage.targets):
                if not is_topic(target):
                    yield Edge(UNIT + spec.full_name, TARGET + target, "writes")


def _worst_state(snapshot: Snapshot, unit: str) -> str:
    spec, instances = snapshot.state.unit(unit), snapshot.state.instances
    existing = [instances[name] for name in spec.instance_names() if name in instances] if spec is not None else []
    return min((actual_state(snapshot, instance).value for instance in existing), key=severity, default="")


def configured(specs: Iterable[UnitSpec]) -> Iterable[Edge]:
    """Yield the edges that the configuration declares."""
    for spec in specs:
        unit_id = UNIT + spec.full_name
        for needed, condition in spec.depends_on.items():
            yield Edge(UNIT + needed, unit_id, "needs", condition)
        for trigger in spec.triggers:
            if isinstance(trigger, After):
                for source, condition in trigger.units.items():
                    yield Edge(UNIT + source, unit_id, "after", condition)
            elif isinstance(trigger, Data):
                yield Edge(TOPIC + trigger.topic, unit_id, "starts")
        if spec.stage is not None:
            if is_topic(spec.stage.source):
                yield Edge(TOPIC + spec.stage.source, unit_id, "reads")
            yield from (Edge(TOPIC + topic, unit_id, "reads") for topic in spec.stage.lookup_topics.values())
            yield from (Edge(unit_id, TOPIC + target, "writes") for target in spec.stage.target_topics)
            if spec.stage.raw:
                yield Edge(unit_id, TOPIC + spec.stage.raw, "writes")


def most_connected(edges: Iterable[Edge]) -> str:
    """The node with the most edges."""
    counts: dict[str, int] = {}
    for edge in edges:
        for node in (edge.from_, edge.to):
            counts[node] = counts.get(node, 0) + 1
    return max(counts, key=lambda node: (counts[node], node))


def near(edges: Iterable[Edge], start: str, steps: int) -> set[str]:
    """Return the nodes within `steps` edges of `start`, stopping early at `NODES_MAX`."""
    neighbours: dict[str, set[str]] = {}
    for edge in edges:
        neighbours.setdefault(edge.from_, set()).add(edge.to)
        neighbours.setdefault(edge.to, set()).add(edge.from_)
    reached, frontier = {start}, {start}
    for _ in range(steps):
        frontier = {other for node in frontier for other in neighbours.get(node, ())} - reached
        remaining = NODES_MAX - len(reached)
        reached |= set(sorted(frontier)[:remaining])
        if len(frontier) >= remaining:
            break
    return reached


def _flows(broker: Broker, units: Mapping[str, UnitSpec], buffering: set[str]) -> tuple[list[Edge], dict[str, float]]:
    """Return the current consumer and producer edges, and the rate of each topic. Blocking."""
    with connect(broker.place(), BROKER_TIMEOUT_S) as client:
        topics = client.topics()
        shown = [name for name in sorted(topics) if not name.startswith("__") and not is_reserved(name)][:TOPICS_MAX]
        partitions = [(name, part.number) for name in shown for part in topics[name].partitions]
        ends = client.offsets_and_damage(partitions, END)[0]
        edges, rates = list(_writers(client, ends, units)), rates_of(client, ends)
        lags: dict[tuple[str, str], int] = {}
        for lag in group_offsets.lags(client, group_offsets.readers(client)):
            if lag.topic in shown and (unit := _unit_of(lag.group, units)):
                lags[lag.topic, unit] = lags.get((lag.topic, unit), 0) + lag.records
    for (topic, unit), records in lags.items():
        late = is_late(units[unit], records, rates.get(topic, 0.0), buffering)
        edges.append(Edge(TOPIC + topic, UNIT + unit, "reads", lag=records, late=late))
    return edges, rates


def _writers(client: KafkaClient, ends: Mapping[TopicPartition, int], units: Mapping[str, UnitSpec]) -> Iterable[Edge]:
    """Infer the producers from the newest record of each partition."""
    starts = client.offsets_and_damage(list(ends), START)[0]
    newest = {partition: end - 1 for partition, end in ends.items() if starts.get(partition, end) < end}
    producers = set()
    for batch in client.fetch(newest) if newest else ():
        for record in batch.records[-1:]:
            if unit := _unit_of(header_text(record, "hw-producer"), units):
                producers.add((unit, batch.topic))
    return [Edge(UNIT + unit, TOPIC + topic, "writes") for unit, topic in sorted(producers)]


def _unit_of(name: str, units: Mapping[str, UnitSpec]) -> str:
    """Return the unit that a consumer group or producer is named after, or an empty string."""
    spec = next((units[candidate] for candidate in units_of_group(name) if candidate in units), None) or renamed_stage(
        name, units
    )
    return spec.full_name if spec else ""
