"""Creates a stage's source, transform and targets.

Database and file drivers are package extras, imported only when a stage needs them.
"""

import json
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from importlib import import_module
from typing import cast

from headworks.connector_api.declaration import Connector
from headworks.connector_api.registry import SOURCES, TARGETS, parse_address, write_interval_s
from headworks.errors import Refused
from headworks.foundation.installer import install_command
from headworks.model.records.field_types import FieldTypes
from headworks.model.signals.device_values import stage_zone
from headworks.model.stage.specs import STAGE_VARIABLE, Address, StageSpec, group_of, stage_in
from headworks.names import split_app
from headworks.records.sql.statements import stage_query_problem, state_references
from headworks.records.typed_records import NO_TYPES
from headworks.stage import incidents
from headworks.stage.capture.change_relay import ChangeRelay
from headworks.stage.capture.query_watch import QueryWatch
from headworks.stage.dead_letters import DeadLetters, overwrites_in
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Ends, Source, Target
from headworks.stage.kafka.chain import Chain
from headworks.stage.kafka.chain_state import Wiring
from headworks.stage.kafka.topics import TopicSource
from headworks.stage.live_delivery import LiveSourceDelivery
from headworks.stage.live_source import LiveSource
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.raw_payloads import RawPayloadDelivery
from headworks.stage.releases.tracker import ReleaseTracker
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.stage.tick.reader import TickReader
from headworks.stage.tick.tick import Ticks
from headworks.stage.transforms.decoding import RecordDecoder, target_types
from headworks.stage.transforms.state_store import StateStore
from headworks.stage.transforms.stateful import StatefulDelivery, StatefulSql
from headworks.stage.transforms.transform import Program, Sql, Transform, Unchanged, WithOffsets
from headworks.stage.windowing.barrier_setup import responder_of
from headworks.streams.client.connect import ClusterAddress, connect
from headworks.streams.client.dead_letters import BEFORE_TOPIC, TABLE
from headworks.streams.client.interface import KafkaClient
from headworks.streams.kafka.connection import SHARED_PREFIX, ClusterConnection
from headworks.unit.calls import Endpoint, call, variable
from headworks.unit.topics import Topics
lazy from headworks.records.sql.lookups import LookupRow
lazy from headworks.stage.alarms.alert_rule import AlertRule
lazy from headworks.stage.alarms.rule_delivery import RuleDelivery
lazy from headworks.stage.alarms.rule_source import RuleSource
lazy from headworks.stage.plugin import PluginTransform
lazy from headworks.stage.signals.idle_source import IdleSource
lazy from headworks.stage.transforms.fields import Interpreted
lazy from headworks.stage.transforms.lookups import Lookups
lazy from headworks.stage.windowing.window_delivery import WindowDelivery

UPLINK_CODEC = "gzip"  # the only one that all Kafka clients read without an additional library
REQUEST_TIMEOUT_S = 5.0  # request timeout; the delivery then reports why it is waiting, and retries


def settings() -> StageSpec:
    """Read and validate the stage's spec from its environment."""
    text = variable(STAGE_VARIABLE)
    os.environ.pop(STAGE_VARIABLE, None)  # programs and plugins do not get its credentials
    if not text:
        raise Refused(
            "cannot run a stage outside a platform", hint="declare it under `stages:`; see `hw explain stages`"
        )
    spec = stage_in({STAGE_VARIABLE: text})
    if spec.sql and (problem := stage_query_problem(spec.sql, spec.lookups)):  # its file has changed
        raise Refused(f"cannot use the query: {problem[0]}", hint="fix the query; no records are consumed until then")
    return spec


def deliveries_of(spec: StageSpec, number: int, stopping: threading.Event) -> list[Delivery]:
    """Create a delivery for each target. `number` is this instance's number; `stopping` is set when the stage stops."""
    deliveries = list[Delivery]()
    for route in routes_of(spec, number, stopping):
        target = ClaimedTarget(route, target_of)
        source = source_of(route) if spec.rule is None else RuleSource(route)
        decoder = source if isinstance(source, LiveSource) else RecordDecoder(route)
        ends = Ends(source, target, _dead_letters_of(route), decoder)
        if not isinstance(source, LiveSource):  # which implements `every` itself
            ends = ends._replace(every_s=write_interval_s(route.target))
        ends = ends._replace(responder=responder_of(route, ends.source, target))
        if isinstance(source, TopicSource) and ends.responder is None:  # which polls for barrier requests
            ends = ends._replace(may_idle=source.is_interruptible)
        if variable("HEADWORKS_VERSION") and spec.rule is None:
            ends = ends._replace(releases=ReleaseTracker(route, target))
        title = route.target.shown if route.target.is_shared else route.target.label
        deliveries.append(_delivery_of(title, ends, route))
        if (ticks := current_run().ticks) is not None:
            _connect_to_tick(deliveries[-1], ends, route, ticks)
        if not (spec.window_s or spec.rule):
            deliveries[-1].relay = ChangeRelay(spec, route.target, QueryWatch(spec.sql))
    return deliveries


def _connect_to_tick(delivery: Delivery, ends: Ends, route: Route, ticks: Ticks) -> None:
    """Let a delivery share the fetch of its worker, and take turns unless its steps wait by design."""
    spec, source = route.spec, ends.source
    delivery.may_share_commit = route.target.is_platform_topic
    waits = bool(spec.window_s or spec.lookups or ends.every_s) or delivery.reads_ahead
    delivery.may_take_turns = delivery.may_share_commit and not waits
    if isinstance(delivery, LiveSourceDelivery) and delivery.may_take_turns:
        delivery.offer_turns(ticks.current(partial(route.client, route.target)))
    if not isinstance(source, TopicSource) or ends.every_s:
        return
    if route.source.is_platform_topic and not source.prefetches:
        delivery.reader = TickReader(ticks, route, holds_s=spec.window_s or ends.target.delay_s)
        source.share_fetches(delivery.reader)


def _delivery_of(title: str, ends: Ends, route: Route) -> Delivery:
    spec = route.spec
    state = state_references(spec.sql, spec.lookups)
    is_stateful = bool(state.names)
    if is_stateful and (problem := spec.state_problem(uses_latest=bool(state.latest))):  # the query's file has changed
        raise Refused(f"cannot use the query: {problem}")
    if spec.window_s:
        return WindowDelivery(title, ends, route)
    if spec.rule is not None:
        rule = AlertRule(spec.rule, route.source.name, late_s=spec.late_s)
        return RuleDelivery(title, ends, rule, route)
    store = StateStore("sql")
    transform = transform_of(spec, route.home, route.stopping, target_types(route), store=store, remembers=True)
    if is_stateful:
        return StatefulDelivery(title, ends, transform, route=route, store=store)
    if spec.raw:
        return RawPayloadDelivery(title, ends, transform, route)
    if isinstance(ends.source, LiveSource):
        return LiveSourceDelivery(title, ends, transform, route)
    return Delivery(title, ends, transform if TARGETS[route.target.kind].transactional else WithOffsets(transform))


def routes_of(spec: StageSpec, number: int, stopping: threading.Event) -> list[Route]:
    """The route to each target of the calling stage."""
    source, name = parse_address(spec.source), spec.position_name(*split_app(Topics().name))
    return [
        Route(
            spec=spec,
            source=source,
            target=target,
            source_group=group_at(source, group_of(name, target)),
            target_group=group_at(target, group_of(name, target)),
            chain=Chain(spec.start, (number, spec.instances), partial(wiring_of, spec)),
            same_cluster=target.in_kafka and cluster_of(source) == cluster_of(target),
            client=client_of,
            stopping=stopping,
            report=incidents.report,
            stage_name=variable("HEADWORKS_UNIT"),
            home=os.environ.get("HEADWORKS_HOME", ""),
        )
        for target in map(parse_address, spec.targets)
    ]


def group_at(address: Address, group: str) -> str:
    """Each node with its own topics keeps a separate position in shared topics, even for stages of the same name."""
    node = os.environ.get("HEADWORKS_TOPICS_NODE", "")
    return f"{group}.{node}" if node and address.is_shared else group


def transform_of(
    stage: StageSpec,
    home: str,
    stopping: threading.Event | None = None,
    types: FieldTypes = NO_TYPES,
    env: Mapping[str, str] | None = None,
    *,
    store: StateStore | None = None,
    clients: Callable[[Address], KafkaClient] | None = None,
    lookup_rows: Mapping[str, Sequence[LookupRow]] | None = None,
    remembers: bool = False,
) -> Transform:
    """Create a stage's transform. `types` are the field types that its target requires, `env` is for a program, and
    `clients` for lookups in topics. `lookup_rows` replaces the sources of lookups. Only the transform of a running
    stage `remembers` facts in the home.
    """
    transform: Transform = Program(stage.program, env, stopping) if stage.program else Unchanged()
    if stage.plugin:
        transform = PluginTransform(home, stage.plugin, stage.options)
    elif stage.sql:
        lookups = None
        if stage.lookups:
            lookups = Lookups(stage, clients or client_of, lookup_rows)
        if state_references(stage.sql, stage.lookups).names:
            transform = StatefulSql(stage, types, lookups, store or StateStore("sql"))
        else:
            transform = Sql(stage.sql, types, lookups)
    elif stage.rule is not None:
        transform = AlertRule(stage.rule, stage.source, late_s=stage.late_s)
    if stage.fields and not SOURCES[parse_address(stage.source).kind].check_fields:
        address, source = parse_address(stage.source), stage.source if remembers else ""
        kind, zone = SOURCES[address.kind].for_address(address), stage_zone(os.environ)
        is_old = kind.has_old_records
        is_device = not (kind.replayable or is_old)  # the empty cells of a followed file are no failures
        return Interpreted(dict(stage.fields), zone, transform, source, accepts_any_age=is_old, reads_devices=is_device)
    return transform


def wiring_of(spec: StageSpec) -> Wiring:
    """The chain's current desired wiring. Other stages may have changed since this process started."""
    endpoint = Endpoint(patience_s=REQUEST_TIMEOUT_S)
    if not (endpoint.path and endpoint.token):
        return spec.wiring
    return dict(json.loads(call(endpoint, "GET", "/v1/self/stage?writers=0"))["wiring"])


def source_of(route: Route) -> Source:
    """Create the source of a route."""
    if route.spec.is_idle:
        return IdleSource(route)
    return cast(Source, _construct(SOURCES[route.source.kind], route.source, route))


def target_of(route: Route) -> Target:
    """Create the target of a route."""
    return cast(Target, _construct(TARGETS[route.target.kind], route.target, route))


def _construct(connector: Connector, address: Address, route: Route) -> object:
    """Validates the address again, now that its variables are resolved."""
    if problem := connector.problem(address):
        raise Refused(f"cannot use {address.shown}: {problem.message}", hint=problem.hint)
    module, _, function = connector.for_address(address).constructor.partition(":")
    try:
        constructor = getattr(import_module(module), function)
    except ImportError as error:
        if not (extra := connector.scheme.extra):
            raise
        package = (error.name or extra).partition(".")[0]
        message = f"cannot use {connector.scheme.title}: the package {package} is not installed"
        raise Refused(message, hint=install_command(extra), code="missing_package") from error
    return constructor(route)


def _dead_letters_of(route: Route) -> DeadLetters:
    """Dead letters go to the cluster of a source topic, otherwise to that of the platform."""
    client = connect(cluster_of(route.source) or platform_cluster(), REQUEST_TIMEOUT_S)
    is_external = ClusterConnection.from_environment() is not None
    is_unlisted = route.source.is_remote_topic or (is_external and route.source.name not in Topics().specs)
    report = route.report if is_unlisted else None
    marker = TABLE if SOURCES[route.source.kind].replayable else BEFORE_TOPIC
    marker = "" if route.source.in_kafka else marker
    return DeadLetters(client, route.source_group, marker=marker, report=report, overwrites=overwrites_in(route))


def cluster_of(address: Address) -> ClusterAddress | None:
    """The Kafka cluster of a topic, or None if the address is not a topic."""
    if address.is_shared:
        migrated = ClusterConnection.from_environment(prefix=SHARED_PREFIX)
        return migrated or os.environ.get("HEADWORKS_SHARED_BOOTSTRAP") or platform_cluster()
    if address.is_remote_topic:
        return address.place
    return platform_cluster() if address.is_platform_topic else None


def platform_cluster() -> ClusterAddress:
    """The Kafka cluster that holds the platform's topics."""
    return ClusterConnection.from_environment() or os.environ.get("HEADWORKS_BOOTSTRAP", "")


def client_of(address: Address) -> KafkaClient:
    """A client for the cluster of a topic. Each thread needs its own."""
    cluster = cluster_of(address)
    assert cluster is not None, address
    client = connect(cluster, REQUEST_TIMEOUT_S)
    client.compression = address.options.get("compression", "none" if cluster == platform_cluster() else UPLINK_CODEC)
    return client
