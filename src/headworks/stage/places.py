"""Makes the source, the transform and the targets that a stage names.

The drivers of databases and files are extras of the package, imported only when a stage needs them.
"""

from __future__ import annotations

import json
import os
import threading
from functools import partial

from headworks.durations import duration
from headworks.errors import Refused
from headworks.model.stages import Address, StageSpec, Start, group_of, parse_address, stage_of_group
from headworks.names import split_app
from headworks.stage.chain import Chain
from headworks.stage.chain_state import Wiring
from headworks.stage.dead_letters import DeadLetters
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Source, Target
from headworks.stage.receipts import Receipts
from headworks.stage.table_source import TableSource
from headworks.stage.tables import Database, TableTarget
from headworks.stage.topic_target import TopicTarget, Way
from headworks.stage.topics import TopicSource
from headworks.stage.transform import Program, Sql, Transform, Unchanged
from headworks.stage.window_delivery import WindowDelivery
from headworks.streams.client.connect import Place, connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.kafka.connection import ClusterConnection
from headworks.unit.calls import Endpoint, call
from headworks.unit.topics import Topics

PATIENCE_S = 5.0  # for an answer; then the delivery tells why it waits, and tries again


def deliveries_of(spec: StageSpec, number: int, over: threading.Event) -> list[Delivery]:
    """One for each target. `number`: of this instance. `over`: is set when the stage ends."""
    topics = Topics()
    app, unit = split_app(topics.name)
    source, name = parse_address(spec.source), spec.position_name(app, unit)
    made = list[Delivery]()
    for target in map(parse_address, spec.targets):
        group, there = (group_at(one, group_of(name, target)) for one in (source, target))
        is_own = cluster_of(target) is not None and cluster_of(source) == cluster_of(target)
        about = Chain(spec.start, (number, spec.instances), partial(wiring_of, spec))
        reader = source_of(source, group, about, is_own=is_own)
        is_link = target.kind == "kafka" and cluster_of(source) is not None and not is_own
        way = Way(is_own, spec.instances == 1, Receipts(client_of(source), group) if is_link else None)
        writer = target_of(target, there, topics, over, way)
        title = target.shown if target.is_shared else target.label
        if spec.window_s:
            made.append(WindowDelivery(title, (reader, writer), spec.sql, (spec.window_s, spec.late_s)))
        else:
            transform = transform_of(spec, os.environ.get("HEADWORKS_HOME", ""), over)
            made.append(Delivery(title, (reader, writer), transform))
    return made


def group_at(address: Address, group: str) -> str:
    """Each node with topics of its own has its own position in the shared ones, also with a stage of the same name."""
    node = os.environ.get("HEADWORKS_TOPICS_NODE", "")
    return f"{group}.{node}" if node and address.is_shared else group


def transform_of(stage: StageSpec, home: str, over: threading.Event | None = None) -> Transform:
    """The transform that a stage asks for."""
    if stage.plugin:
        from headworks.stage.plugin import PluginTransform

        return PluginTransform(home, stage.plugin, stage.options)
    if stage.sql:
        return Sql(stage.sql)
    return Program(stage.program, over=over) if stage.program else Unchanged()


def wiring_of(spec: StageSpec) -> Wiring:
    """How the chain should be connected now: other stages may have been changed since this process began."""
    place = Endpoint(patience_s=PATIENCE_S)
    if not (place.path and place.token):
        return spec.wiring
    return dict(json.loads(call(place, "GET", "/v1/self/stage"))["wiring"])


def source_of(address: Address, group: str, about: Chain, *, is_own: bool) -> Source:
    """`is_own`: the target is in the same cluster."""
    if address.kind in ("topic", "kafka"):
        declared = Topics() if address.kind == "topic" else None  # not shared: each delivery has a thread of its own
        return TopicSource(client_of(address), (address.name, group), about, is_own=is_own, declared=declared)
    dead = DeadLetters(connect(own_cluster(), PATIENCE_S), address.name, group, is_table=True)
    return table_source(address, about.start, dead)


def table_source(address: Address, start: Start, dead: DeadLetters) -> TableSource:
    """For the address of a table."""
    return TableSource(database_of(address, only_reads=True), (address.name, address.options["by"]), start, dead)


def target_of(address: Address, group: str, topics: Topics, over: threading.Event, way: Way) -> Target:
    """`way`: for a topic."""
    if address.kind in ("topic", "kafka"):
        declared = topics.specs.get(address.name) if address.kind == "topic" else None
        return TopicTarget(client_of(address), (address.name, group), way, declared)
    if address.kind == "parquet":
        try:
            from headworks.stage.parquet import EVERY_S, ParquetTarget
        except ImportError as error:
            raise missing_package("Parquet", "parquet", error) from error
        every = address.options.get("every")
        return ParquetTarget(address.place, stage_of(group), duration(every) if every else EVERY_S, over)
    return TableTarget(database_of(address), address.name, group)


def database_of(address: Address, *, only_reads: bool = False) -> Database:
    """A connection to the database of a table."""
    if address.kind == "sqlite":
        from headworks.stage.sqlite import SqliteDatabase

        return SqliteDatabase(address.place, only_reads=only_reads)
    try:
        from headworks.stage.postgresql import PostgresqlDatabase
    except ImportError as error:
        raise missing_package("PostgreSQL", "postgresql", error) from error
    return PostgresqlDatabase(address.place)


def stage_of(group: str) -> str:
    """The stage as it is in names of files: without the app if that is the platform's own file."""
    return stage_of_group(group).removeprefix("main.")


def missing_package(what: str, extra: str, error: ImportError) -> Refused:
    """What to install."""
    told = f"cannot use {what}: the package {(error.name or extra).partition('.')[0]} is not installed"
    return Refused(told, hint=f"pip install 'headworks[{extra}]'", code="missing_package")


def cluster_of(address: Address) -> Place | None:
    """Where a topic is; None for what is no topic."""
    if address.is_shared:
        return os.environ.get("HEADWORKS_SHARED_BOOTSTRAP") or own_cluster()
    if address.kind == "kafka":
        return address.place
    return own_cluster() if address.kind == "topic" else None


def own_cluster() -> Place:
    """Where the topics of the platform are."""
    return ClusterConnection.from_environment() or os.environ.get("HEADWORKS_BOOTSTRAP", "")


def client_of(address: Address) -> KafkaClient:
    """A client for the cluster of a topic. Each thread needs its own."""
    place = cluster_of(address)
    assert place is not None, address
    return connect(place, PATIENCE_S)
