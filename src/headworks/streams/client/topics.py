"""Topics as they are declared: made when they are missing, changed when they differ. Doing it twice changes nothing.

What a declaration says in Kafka's words is `configs_of`. The embedded broker also checks schemas and knows
`durability`; a real cluster has neither, so there these are left out.

Called by the system process after a configuration was applied.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any
from uuid import UUID

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.replicas import copies_for, copies_of
from headworks.streams.log.topic_settings import settings_of
from headworks.streams.protocol import error_codes as codes
from headworks.streams.protocol.fields import NO_ID

EMBEDDED_ONLY = ("durability", "record.schema")
COMPACTED_AFTER_MS = 3600 * 1000
SEGMENT_BYTES_MIN = 1024 * 1024  # of Kafka 4
CHOSEN = {"segment.ms", "segment.bytes", "max.compaction.lag.ms"}  # by us, so that records go in time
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
    return {**(configs if embedded else cluster_configs(configs)), **spec.settings}


def cluster_configs(configs: Mapping[str, str]) -> dict[str, str]:
    """Kafka removes whole segments, and compacts only closed ones. Without settings it closes one after a week, so a
    shorter retention would not hold. The embedded broker chooses the same sizes by itself.
    """
    known = {name: value for name, value in configs.items() if name not in EMBEDDED_ONLY}
    chosen = settings_of(known)
    if chosen.compact:
        known["max.compaction.lag.ms"] = str(COMPACTED_AFTER_MS)
    if chosen.delete:
        known["segment.ms"] = str(chosen.segment_ms)
    if chosen.delete and chosen.retention_bytes >= 0:
        known["segment.bytes"] = str(max(chosen.segment_bytes, SEGMENT_BYTES_MIN))
    return known


def declare(
    cluster: KafkaClient, specs: Iterable[TopicSpec], *, embedded: bool, before: Mapping[str, TopicSpec] | None = None
) -> dict[str, str]:
    """Bring topics to what is declared. By name, what cannot be done and why; the others are as they should be.
    `before`: what was declared there, so that settings which the declaration does not have any more get their defaults.

    Unavailable when some of it may work later, with these `topics` in its detail: a cluster may allow only so many
    changes at a time.
    """
    known, faults, late = cluster.topics(), dict[str, str](), dict[str, str]()
    for spec in specs:
        configs = configs_of(spec, embedded=embedded)
        old = configs_of(before[spec.name], embedded=embedded) if before and spec.name in before else {}
        try:
            if spec.name not in known:
                make = partial(create, cluster, spec.name, spec.partitions, replicas=spec.replicas)
                try:
                    _within_limits(make, configs, spec.settings)
                except Conflict:  # another program was faster, and it is changed the next time; or we may not see it
                    cluster.persist(partial(look_for, cluster, [spec.name]))
                continue
            defaults = dict.fromkeys((*old, "retention.ms"))
            _within_limits(partial(_change, cluster, spec.name), {**defaults, **configs}, spec.settings)
            if len(known[spec.name].partitions) != spec.partitions:
                cluster.add_partitions(spec.name, spec.partitions)
        except Unavailable as error:
            if error.code == "broker_away":
                raise
            late[spec.name] = error.message
        except Error as error:
            faults[spec.name] = str(error)
    if late:
        raise Unavailable(next(iter(late.values())), topics={**faults, **late})
    return faults


def _within_limits(
    work: Callable[[dict[str, Any]], object], configs: Mapping[str, str | None], own: Iterable[str]
) -> None:
    """Do `work` with these settings. A managed cluster may not take those that we chose: then it has its own. Those in
    `own` were declared, and must be taken.
    """
    try:
        work(dict(configs))
    except Refused as error:
        fewer = {name: value for name, value in configs.items() if name not in CHOSEN - set(own)}
        if error.code not in _LIMITS or len(fewer) == len(configs):
            raise
        work(fewer)


def create(
    cluster: KafkaClient, name: str, partitions: int, configs: Mapping[str, str], replicas: int | None = None
) -> None:
    """A new topic; Conflict when there is one."""
    cluster.create_topic(name, partitions, configs, copies_for(cluster.node_ids, replicas))
    cluster.persist(lambda: look_for(cluster, [name]))


def look_for(cluster: KafkaClient, names: Iterable[str]) -> None:
    """Unavailable while one of these topics is not there, or not known to the node that is asked."""
    try:
        cluster.topics(names)
    except NotFound as error:
        raise Unavailable(error.message) from error


def empty(cluster: KafkaClient, name: str) -> None:
    """Remove all records of a topic. Offsets continue, so groups read the next new record, whether they run or not.

    Kafka refuses this for topics that are only compacted. Such a topic briefly gets the policy `delete`, too, without a
    limit, so that a crash in between deletes nothing else.
    """
    places = [(name, part.number) for part in cluster.topics([name])[name].partitions]
    settings = cluster.topic_configs(name)
    if "delete" in settings.get("cleanup.policy", "delete"):
        cluster.delete_records(places)
        return
    for_a_moment = {"cleanup.policy": "compact,delete", "retention.ms": "-1", "retention.bytes": "-1"}
    cluster.change_configs(name, for_a_moment)
    try:
        cluster.persist(lambda: cluster.delete_records(places))
    finally:  # without a look at the settings: the node that is asked may not know the change yet
        cluster.change_configs(name, {key: settings.get(key) for key in for_a_moment})


def renew(cluster: KafkaClient, name: str) -> None:
    """Delete a topic, even a damaged one, and create it again, equal in partitions and settings. Offsets begin at 0."""
    before, settings = cluster.topics([name])[name], cluster.topic_configs(name)
    cluster.delete_topic(name)

    def begin() -> None:
        try:
            create(cluster, name, len(before.partitions), settings, copies_of(before) or None)
        except Conflict:  # a program that uses or declares it was faster, or the cluster is still deleting the old one
            try:
                _change(cluster, name, settings)
                if len(cluster.topics([name])[name].partitions) < len(before.partitions):
                    cluster.add_partitions(name, len(before.partitions))
            except NotFound as error:
                raise Unavailable(f"cannot recreate {name} yet: {error.message}") from error

    cluster.persist(begin)
    cluster.persist(lambda: _look_for_another(cluster, name, before.id))


def _look_for_another(cluster: KafkaClient, name: str, id: UUID) -> None:
    """Unavailable while a node still knows the topic that was removed."""
    look_for(cluster, [name])
    if cluster.topics([name])[name].id == id != NO_ID:  # Kafka before 2.8 gives none
        raise Unavailable(f"cannot use the new topic {name}: it is not in the cluster metadata yet")


def _change(cluster: KafkaClient, name: str, wanted: Mapping[str, str | None]) -> None:
    """Change the settings that differ; None restores the default."""
    there = cluster.topic_configs(name)
    if changed := {key: value for key, value in wanted.items() if there.get(key) != value}:
        cluster.change_configs(name, changed)
