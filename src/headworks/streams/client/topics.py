"""Reconciles topics with their declarations, creating or altering them as needed. Idempotent.

`configs_of` translates a declaration into Kafka configs. Schema validation and `durability` exist only in the embedded
broker, so they are omitted for external clusters.

Called by the system process after a configuration was applied.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any
from uuid import UUID

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.replicas import copies_for, copies_of
from headworks.streams.log.topic_settings import STRICT_RETENTION, settings_of
from headworks.streams.protocol import error_codes as codes
from headworks.streams.protocol.fields import NO_ID

EMBEDDED_ONLY = ("durability", "record.schema", STRICT_RETENTION)
COMPACTED_AFTER_MS = 3600 * 1000
SEGMENT_BYTES_MIN = 1024 * 1024  # of Kafka 4
CHOSEN = {"segment.ms", "segment.bytes", "max.compaction.lag.ms"}  # derived, so that records expire on time
_LIMITS = {f"kafka_{code}" for code in (codes.INVALID_CONFIG, codes.INVALID_REQUEST, codes.POLICY_VIOLATION)}


def configs_of(spec: TopicSpec, *, embedded: bool) -> dict[str, str]:
    """The settings of a declared topic. Pure."""
    kept = spec.retention_s is not None or spec.retention_bytes is not None
    policy = "compact,delete" if spec.compact and kept else "compact" if spec.compact else "delete"
    refused = spec.schema is not None and spec.schema.violation == "refuse"
    configs = {
        "cleanup.policy": policy,
        "retention.ms": str(-1 if spec.retention_s is None else round(spec.retention_s * 1000)),
        "retention.bytes": str(-1 if spec.retention_bytes is None else spec.retention_bytes),
        "durability": spec.durability,
        "record.schema": spec.schema.text if spec.schema is not None and refused else "",
    }
    if embedded and spec.has_default_retention:
        del configs["retention.ms"]
    settings = {name: value for name, value in spec.settings.items() if embedded or name not in EMBEDDED_ONLY}
    return {**(configs if embedded else cluster_configs(configs)), **settings}


def cluster_configs(configs: Mapping[str, str]) -> dict[str, str]:
    """Adapt topic configs to an external cluster, with the segment limits that the embedded broker would derive.

    Kafka deletes only whole segments and compacts only closed ones. By default it rolls a segment after a week, which
    would defeat a shorter retention.
    """
    supported = {name: value for name, value in configs.items() if name not in EMBEDDED_ONLY}
    derived = settings_of(supported)
    if derived.compact:
        supported["max.compaction.lag.ms"] = str(COMPACTED_AFTER_MS)
    if derived.delete:
        supported["segment.ms"] = str(derived.segment_ms)
    if derived.delete and derived.retention_bytes >= 0:
        supported["segment.bytes"] = str(max(derived.segment_bytes, SEGMENT_BYTES_MIN))
    return supported


def declare(
    cluster: KafkaClient, specs: Iterable[TopicSpec], *, embedded: bool, before: Mapping[str, TopicSpec] | None = None
) -> dict[str, str]:
    """Reconcile topics with their declarations. Return an error message for each topic that failed.

    `before` holds the previous declarations, so that removed settings revert to their defaults. Raises `Unavailable`,
    with the messages in the detail `topics`, if some failures are transient, as when a cluster throttles changes.
    """
    existing, faults, deferred = cluster.topics(), dict[str, str](), dict[str, str]()
    for spec in specs:
        configs = configs_of(spec, embedded=embedded)
        old = configs_of(before[spec.name], embedded=embedded) if before and spec.name in before else {}
        try:
            if spec.name not in existing:
                make = partial(create, cluster, spec.name, spec.partitions, replicas=spec.replicas)
                try:
                    _within_limits(make, configs, spec.settings)
                except Conflict:  # created concurrently (the next pass alters it), or not visible to us
                    cluster.persist(partial(require_topics, cluster, [spec.name]))
                continue
            defaults = dict.fromkeys((*old, "retention.ms", STRICT_RETENTION))
            _within_limits(partial(_change, cluster, spec.name), {**defaults, **configs}, spec.settings)
            if len(existing[spec.name].partitions) != spec.partitions:
                cluster.add_partitions(spec.name, spec.partitions)
        except Unavailable as error:
            if error.code == "broker_away":
                raise
            deferred[spec.name] = error.message
        except Error as error:
            faults[spec.name] = str(error)
    if deferred:
        raise Unavailable(next(iter(deferred.values())), topics={**faults, **deferred})
    return faults


def _within_limits(
    work: Callable[[dict[str, Any]], object], configs: Mapping[str, str | None], declared: Iterable[str]
) -> None:
    """Call `work` with these configs, and retry without the derived ones if a managed cluster rejects them.

    Configs in `declared` are never dropped.
    """
    try:
        work(dict(configs))
    except Refused as error:
        fewer = {name: value for name, value in configs.items() if name not in CHOSEN - set(declared)}
        if error.code not in _LIMITS or len(fewer) == len(configs):
            raise
        work(fewer)


def create(
    cluster: KafkaClient, name: str, partitions: int, configs: Mapping[str, str], replicas: int | None = None
) -> None:
    """Create a topic and wait until it is visible. Raise `Conflict` if it exists."""
    cluster.create_topic(name, partitions, configs, copies_for(cluster.node_ids, replicas))
    cluster.persist(lambda: require_topics(cluster, [name]))


def require_topics(cluster: KafkaClient, names: Iterable[str]) -> None:
    """Raise `Unavailable` unless all these topics are in the responding broker's metadata."""
    try:
        cluster.topics(names)
    except NotFound as error:
        raise Unavailable(error.message) from error


def empty(cluster: KafkaClient, name: str) -> None:
    """Delete all records of a topic. Offsets are not reset, so every group resumes at the next new record.

    Kafka refuses this for compact-only topics. They temporarily get the `delete` policy too, with unlimited retention,
    so that a crash in between deletes nothing else.
    """
    partitions = [(name, part.number) for part in cluster.topics([name])[name].partitions]
    settings = cluster.topic_configs(name)
    if "delete" in settings.get("cleanup.policy", "delete"):
        cluster.delete_records(partitions)
        return
    temporary = {"cleanup.policy": "compact,delete", "retention.ms": "-1", "retention.bytes": "-1"}
    cluster.change_configs(name, temporary)
    try:
        cluster.persist(lambda: cluster.delete_records(partitions))
    finally:  # unconditionally, because the responding broker may not have seen the change yet
        cluster.change_configs(name, {key: settings.get(key) for key in temporary})


def renew(cluster: KafkaClient, name: str) -> None:
    """Recreate a topic, even a corrupt one, with the same partitions and settings. Offsets restart at 0."""
    before, settings = cluster.topics([name])[name], cluster.topic_configs(name)
    cluster.delete_topic(name)

    def begin() -> None:
        try:
            create(cluster, name, len(before.partitions), settings, copies_of(before) or None)
        except Conflict:  # recreated concurrently, or the old topic is still being deleted
            try:
                _change(cluster, name, settings)
                if len(cluster.topics([name])[name].partitions) < len(before.partitions):
                    cluster.add_partitions(name, len(before.partitions))
            except NotFound as error:
                raise Unavailable(f"cannot recreate {name} yet: {error.message}") from error

    cluster.persist(begin)
    cluster.persist(lambda: _check_recreated(cluster, name, before.id))


def _check_recreated(cluster: KafkaClient, name: str, id: UUID) -> None:
    """Raise `Unavailable` while the metadata still shows the deleted topic."""
    require_topics(cluster, [name])
    current_id = cluster.topics([name])[name].id
    if current_id == id and id != NO_ID:  # Kafka before 2.8 has no topic ids
        raise Unavailable(f"cannot use the new topic {name}: it is not in the cluster metadata yet")


def _change(cluster: KafkaClient, name: str, desired: Mapping[str, str | None]) -> None:
    """Change the settings that differ; None restores the default."""
    actual = cluster.topic_configs(name)
    if changed := {key: value for key, value in desired.items() if actual.get(key) != value}:
        cluster.change_configs(name, changed)
