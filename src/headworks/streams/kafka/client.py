"""Implements `KafkaClient` for external clusters with confluent-kafka.

librdkafka discovers brokers, leaders and coordinators, and waits for them. Read next: `fetcher.py`, `producer.py`,
`consumer.py`, and `streams/client/interface.py` for the contract.
"""

import base64
import json
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from concurrent.futures import wait as wait_for
from contextlib import suppress
from functools import cached_property
from math import inf
from pathlib import Path
from typing import Any, Self
from uuid import UUID

from confluent_kafka import (
    OFFSET_INVALID,
    ConsumerGroupTopicPartitions,
    IsolationLevel,
    KafkaException,
    TopicCollection,
)
from confluent_kafka import TopicPartition as KafkaPartition
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)

from headworks.errors import Conflict, Denied, Error, NotFound, Unavailable
from headworks.foundation.addresses import join_host_port
from headworks.streams.client.interface import (
    END,
    HIGH_WATERMARK,
    RETRY_TIMEOUT_S,
    START,
    OffsetAndMetadata,
    StoredBatch,
    TopicPartition,
)
from headworks.streams.client.retry import persist
from headworks.streams.kafka.connection import SERVERS, ClusterConnection
from headworks.streams.kafka.consumer import SESSION_MS, ClusterConsumer
from headworks.streams.kafka.errors import IN_ADDRESS, IN_ENGINES, Reports, translate_error
from headworks.streams.kafka.fetcher import LONG_POLL, ClusterBatch, Fetcher, as_batches
from headworks.streams.kafka.handles import OurAdmin, make, wait_until_destroyed
from headworks.streams.kafka.producer import ClusterProducer, ClusterTransactions
from headworks.streams.log.record_batch import unpack
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.topics import Metadata

REQUEST_TIMEOUT_S = 15.0  # the request timeout for a reachable cluster
DOWN_S, ALREADY_DOWN_S = 0.3, 2.0  # grace period once all brokers are down: during a request, or before it
# librdkafka 2.16 has a use-after-free when it finds the group coordinator for a request that has timed out. These
# requests therefore get its maximum timeout, and `_result` enforces the deadline instead.
TIMEOUT_S_MAX = 3600.0
TICK_S = 0.02
# A request busy-loops in librdkafka while the broker that it needs is down, unless the client connects to all brokers.
# That costs traffic on a metered link, so it lasts only for a while after a request has stalled.
STALL_S, ALL_CONNECTED_S = 5.0, 300.0
MIN_INSYNC_REPLICAS = "min.insync.replicas"
PROPAGATION_S = 0.1  # the usual time for a new topic to reach all brokers
COMMON = {  # settings of every client, merged with those of the connection
    "log_level": 0,
    "client.id": "headworks",
    "socket.nagle.disable": True,  # otherwise a small request may be delayed by 40 ms
    "reconnect.backoff.max.ms": 1000,
    "topic.metadata.refresh.interval.ms": 10_000,  # bounds the delay in discovering new partitions
}
FROM_EDGE = {**COMMON, "topic.metadata.refresh.interval.ms": 300_000}  # errors still refresh it at once


class ClusterClient:
    """`KafkaClient` for an external cluster. `is_address` means that it was configured by a URL, as in a stage."""

    on_wait: Callable[[Unavailable], object] | None = None
    home: Path | None = None  # the cluster's files are not accessible
    compression = "none"

    def __init__(
        self, connection: ClusterConnection, patience_s: float = RETRY_TIMEOUT_S, *, is_address: bool = False
    ) -> None:
        self.connection, self.patience_s, self._is_address = connection, patience_s, is_address
        self.id, self.node_ids = "", tuple[int, ...]()
        self._reports = Reports()
        self._admin_client: AdminClient | None = None
        self._stalled_at = -inf
        self._connects_to_all = False
        self._nodes = tuple[str, ...]()  # HOST:PORT, as advertised by the cluster
        self._fetcher, self._follower = (
            Fetcher(self, slow_link=is_address or connection.is_from_edge),
            Fetcher(self, LONG_POLL),
        )
        self._writer: ClusterProducer | None = None  # used by `append_batch`

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def another(self, patience_s: float) -> ClusterClient:
        other = ClusterClient(self.connection, patience_s, is_address=self._is_address)
        other.on_wait = self.on_wait
        return other

    def close(self) -> None:
        self._fetcher.close()
        self._follower.close()
        self._admin_client, self._writer, self._nodes = None, None, ()
        wait_until_destroyed()

    def persist[T](self, work: Callable[[], T]) -> T:
        """Retry `work` without reconnecting, since librdkafka manages its own connections."""
        return persist(work, self.patience_s, self.on_wait)

    def settings(self, reports: Reports) -> dict[str, Any]:
        """The librdkafka settings that every handle needs."""
        reports.names = IN_ADDRESS if self._is_address else IN_ENGINES
        common = FROM_EDGE if self.connection.is_from_edge else COMMON
        return {**common, **self.connection.librdkafka(), "error_cb": reports, "logger": reports}

    @property
    def _admin(self) -> AdminClient:
        if self._admin_client is None:
            self._reports = Reports()
            servers = ",".join(dict.fromkeys((*self.connection.servers, *self._nodes)))  # the seeds may be down
            own = {SERVERS: servers, "log_level": 6, "enable.sparse.connections": not self._connects_to_all}
            self._admin_client = make(OurAdmin, {**self.settings(self._reports), **own})
        return self._admin_client

    def _result(self, future: Future[Any], action: str) -> Any:
        """Wait for a response, failing fast if no broker is reachable. `action` completes "cannot …"."""
        self._admin.poll(0)
        down_s = ALREADY_DOWN_S if self._reports.is_down else DOWN_S  # brokers close idle connections
        started_at = time.monotonic()
        until, down_until = started_at + REQUEST_TIMEOUT_S, 0.0
        while not future.done():
            self._admin.poll(0)
            self._reports.check()
            now = time.monotonic()
            if self._reports.is_down:
                down_until = down_until or now + down_s
            elif now - started_at > STALL_S:
                self._stalled_at = now
            if now > until or (down_until and now > down_until):
                raise Unavailable(self._reports.away or f"cannot {action}: the request timed out", code="broker_away")
            wait_for([future], TICK_S)
        try:
            response = future.result()
        except KafkaException as error:
            raise translate_error(error.args[0], action, self._reports.away) from error
        self._reports.clear()
        return response

    @cached_property
    def _former_ids(self) -> dict[str, str]:
        """Migrated topics keep their identity, because stored positions refer to it."""
        path = self.connection.former_ids
        try:
            return dict(json.loads(Path(path).read_bytes())) if path else {}
        except (OSError, ValueError) as error:
            raise Unavailable(f"cannot read {path}: {error}", hint="`hw up` writes the file again") from error

    def reach(self) -> None:
        """Refresh the cluster's id and brokers. Raise `Unavailable` if unreachable, or `Denied` if login fails."""
        has_stalled = time.monotonic() - self._stalled_at < ALL_CONNECTED_S
        if has_stalled != self._connects_to_all:
            self._connects_to_all, self._admin_client = has_stalled, None
        description = self._result(self._admin.describe_cluster(request_timeout=REQUEST_TIMEOUT_S), "reach the cluster")
        self.id = self._former_ids.get(description.cluster_id, description.cluster_id or "")
        self.node_ids = tuple(node.id for node in description.nodes)
        self._nodes = tuple(join_host_port(node.host, node.port) for node in description.nodes)

    # --- topics

    def topics(self, names: Iterable[str] | None = None) -> dict[str, Metadata.Response.Topic]:
        self.reach()
        if names is None:
            return self._describe_topics(self._all_topics(), must_exist=False)
        requested = sorted(set(names))
        try:
            return self._describe_topics(requested, must_exist=True)
        except NotFound:  # a new topic may not have reached this broker yet
            time.sleep(PROPAGATION_S)
            return self._describe_topics(requested, must_exist=True)

    def _describe_topics(self, names: list[str], *, must_exist: bool) -> dict[str, Metadata.Response.Topic]:
        if not names:
            return {}
        topics = {}
        futures = self._admin.describe_topics(TopicCollection(names), request_timeout=REQUEST_TIMEOUT_S)
        for name in names:
            try:
                topics[name] = _topic(self._result(futures[name], f"describe topic {name}"), self._former_ids)
            except NotFound:
                if must_exist:  # otherwise it was deleted concurrently
                    raise
        return topics

    def _retry_until_propagated[T](self, names: Iterable[str], work: Callable[[], T]) -> T:
        """Return the result of `work`, retrying while these topics exist but have not reached every broker."""

        def attempt() -> T:
            try:
                return work()
            except NotFound as error:
                self.topics(names)
                raise Unavailable(error.message) from error

        return self.persist(attempt)

    def _all_topics(self) -> list[str]:
        try:
            return sorted(self._admin.list_topics(timeout=REQUEST_TIMEOUT_S).topics)
        except KafkaException as error:
            raise translate_error(error.args[0], "list topics", self._reports.away) from error

    def create_topic(self, name: str, partitions: int, configs: Mapping[str, str], replicas: int = -1) -> None:
        if self.connection.former_ids and replicas == len(self.node_ids) == 2:
            replicas = -1  # a hosted cluster also assigns a replica to the member that is down
        new_topic = NewTopic(name, partitions, replicas, config=dict(configs))
        future = self._admin.create_topics([new_topic], request_timeout=REQUEST_TIMEOUT_S)[name]
        self._result(future, f"create topic {name}")

    def delete_topic(self, name: str) -> None:
        self._result(self._admin.delete_topics([name], request_timeout=REQUEST_TIMEOUT_S)[name], f"delete topic {name}")

    def add_partitions(self, name: str, count: int) -> None:
        future = self._admin.create_partitions([NewPartitions(name, count)], request_timeout=REQUEST_TIMEOUT_S)[name]
        self._result(future, f"resize {name} to {count} partitions")

    def topic_configs(self, name: str, *, with_defaults: bool = False) -> dict[str, str]:
        topic_source = ConfigSource.DYNAMIC_TOPIC_CONFIG.value
        entries = self._retry_until_propagated([name], lambda: self._configs(name))
        return {
            entry.name: entry.value or ""
            for entry in entries
            if with_defaults or getattr(entry.source, "value", entry.source) == topic_source
        }

    def _configs(self, name: str) -> list[ConfigEntry]:
        """All settings of a topic, with the defaults."""
        resource = ConfigResource(ConfigResource.Type.TOPIC, name)
        future = self._admin.describe_configs([resource], request_timeout=REQUEST_TIMEOUT_S)[resource]
        return list(self._result(future, f"describe topic {name}").values())

    def missing_copies(self, name: str) -> str:
        """Describe a shortage of in-sync replicas, if any, which librdkafka reports only as a timeout."""
        try:
            parts = self.topics([name])[name].partitions
            needed = next(int(entry.value or 1) for entry in self._configs(name) if entry.name == MIN_INSYNC_REPLICAS)
        except Error, StopIteration:
            return ""
        in_sync = min(len(part.in_sync) for part in parts)
        noun = "replica" if in_sync == 1 else "replicas"
        return (
            f"the topic has {in_sync} in-sync {noun} but requires {needed} ({MIN_INSYNC_REPLICAS})"
            if in_sync < needed
            else ""
        )

    def change_configs(self, name: str, configs: Mapping[str, str | None]) -> None:
        changes = [
            ConfigEntry(
                key,
                value,
                incremental_operation=AlterConfigOpType.DELETE if value is None else AlterConfigOpType.SET,
            )
            for key, value in configs.items()
        ]
        resource = ConfigResource(ConfigResource.Type.TOPIC, name, incremental_configs=changes)
        future = self._admin.incremental_alter_configs([resource], request_timeout=REQUEST_TIMEOUT_S)[resource]
        self._result(future, f"change topic {name}")

    def delete_records(self, places: Sequence[TopicPartition]) -> None:
        ends = self.offsets(places, END)
        targets = [KafkaPartition(*partition, offset) for partition, offset in ends.items()]
        for target, future in self._admin.delete_records(targets, request_timeout=REQUEST_TIMEOUT_S).items():
            try:
                self._result(future, f"delete records from {target.topic}")
            except Error as error:
                if error.code != f"kafka_{error_codes.POLICY_VIOLATION}":
                    raise
                message = f"cannot delete records from {target.topic}: the topic's settings do not allow it"
                raise Unavailable(message) from error  # this node does not have the new policy yet

    # --- records

    def offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
        """Look up all offsets with one request per broker."""
        if not places:
            return {}
        return self._retry_until_propagated({topic for topic, _ in places}, lambda: self._offsets(places, time_ms))

    def offsets_and_damage(
        self, places: Sequence[TopicPartition], time_ms: int
    ) -> tuple[dict[TopicPartition, int], dict[TopicPartition, Error]]:
        """Report leaderless partitions as errors. Kafka itself repairs corruption from other replicas."""
        offline = dict[TopicPartition, Error]()
        names = {topic for topic, _ in places}
        for name, topic in (self.topics(names) if places else {}).items():
            for part in topic.partitions:
                if part.leader < 0:
                    message = f"cannot read {name}-{part.number}: no replica is available"
                    offline[name, part.number] = Unavailable(message)
        return self.offsets([partition for partition in places if partition not in offline], time_ms), offline

    def _offsets(self, places: Sequence[TopicPartition], time_ms: int) -> dict[TopicPartition, int]:
        kinds = {START: OffsetSpec.earliest(), END: OffsetSpec.latest(), HIGH_WATERMARK: OffsetSpec.latest()}
        isolation = IsolationLevel.READ_UNCOMMITTED if time_ms == HIGH_WATERMARK else IsolationLevel.READ_COMMITTED
        spec = kinds.get(time_ms) or OffsetSpec.for_timestamp(time_ms)
        futures = self._admin.list_offsets(
            {KafkaPartition(*partition): spec for partition in places},
            isolation_level=isolation,
            request_timeout=REQUEST_TIMEOUT_S,
        )
        resolved = {
            (key.topic, key.partition): self._result(future, f"look up an offset in {key.topic}-{key.partition}").offset
            for key, future in futures.items()
        }
        for (topic, number), offset in resolved.items():
            if offset == OFFSET_INVALID or (offset < 0 and time_ms in kinds):  # librdkafka reports no error for that
                raise Unavailable(
                    f"cannot look up an offset in {topic}-{number}: the partition leader did not respond",
                    code="broker_away",
                )
        past_end = [partition for partition, offset in resolved.items() if offset < 0]  # all records are older
        return resolved | self.offsets(past_end, END)

    def fetch(self, places: Mapping[TopicPartition, int], wait_ms: int = 0) -> Iterator[ClusterBatch]:
        return iter(self._fetcher.fetch(places, wait_ms))

    def arrived(self, places: Mapping[TopicPartition, int]) -> Iterator[ClusterBatch]:
        return iter(self._follower.arrived(places))

    def stored(self, place: TopicPartition, offset: int) -> tuple[list[StoredBatch], int]:
        batches = self._fetcher.fetch({place: offset}, 0)
        records = [record for batch in batches for record in batch.records]
        return list(as_batches(place, records)), batches[-1].following if batches else offset

    def append_batch(self, place: TopicPartition, data: bytes) -> int:
        if self._writer is None:
            self._writer = self.producer()
        return self._writer.append(place[0], unpack(data), place[1])[place[1]]

    def producer(self) -> ClusterProducer:
        return ClusterProducer(self)

    def transactions(self, id: str) -> ClusterTransactions:
        return ClusterTransactions(self, id)

    # --- groups

    def consumer(
        self, group: str, topics: Iterable[str], first: int = START, instance: str | None = None
    ) -> ClusterConsumer:
        return ClusterConsumer(self, group, topics, first, instance)

    def list_groups(self) -> list[str]:
        listing = self._result(self._admin.list_consumer_groups(request_timeout=REQUEST_TIMEOUT_S), "list groups")
        for problem in listing.errors:
            raise translate_error(problem, "list groups", self._reports.away)
        return sorted({group.group_id for group in listing.valid})

    def groups_of_topics(self, topics: Sequence[str]) -> list[str] | None:
        """Return None, because Kafka cannot filter groups by topic."""
        return None

    def counts_from(self, positions: Sequence[tuple[TopicPartition, int]]) -> list[int | None]:
        return [None] * len(positions)

    def count_members(self, group: str) -> int:
        return len(self.list_members(group))

    def list_members(self, group: str) -> list[tuple[str, str]]:

        def attempt() -> list[tuple[str, str]]:
            future = self._admin.describe_consumer_groups([group], request_timeout=TIMEOUT_S_MAX)[group]
            return [
                (member.client_id, member.host) for member in self._result(future, f"describe group {group}").members
            ]

        return self._query_coordinators(attempt)

    def count_all_members(self, names: Sequence[str]) -> dict[str, int]:

        def attempt() -> dict[str, int]:
            futures = self._admin.describe_consumer_groups(list(names), request_timeout=TIMEOUT_S_MAX) if names else {}
            return {
                name: len(self._result(future, f"describe group {name}").members) for name, future in futures.items()
            }

        return self._query_coordinators(attempt)

    def _query_coordinators[T](self, work: Callable[[], T]) -> T:
        """Like `persist`, but replace the admin client after a failure.

        The old one would keep addressing a former coordinator, and could send abandoned requests at any later time.
        """

        def attempt() -> T:
            try:
                return work()
            except (Denied, Unavailable) as error:
                if error.code != f"kafka_{error_codes.UNSTABLE_OFFSETS}":
                    self._admin_client = None
                    wait_until_destroyed()
                raise

        return self.persist(attempt)

    def _reach_coordinators(self, names: Sequence[str]) -> None:
        """Raise `Unavailable` unless the coordinators of these groups are serving them.

        Must precede every offset request, because a NOT_COORDINATOR response to one crashes librdkafka 2.16.
        """
        futures = self._admin.describe_consumer_groups(list(names), request_timeout=TIMEOUT_S_MAX) if names else {}
        for name, future in futures.items():
            with suppress(NotFound, Denied):  # the actual request reports these
                self._result(future, f"fetch the offsets of {name}")

    def offsets_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, int]]:
        return {
            name: {partition: position.offset for partition, position in committed.items()}
            for name, committed in self.committed_of_groups(names).items()
        }

    def committed_of_groups(self, names: Sequence[str]) -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
        """Pipeline one request per group, because librdkafka cannot batch them."""

        def attempt() -> dict[str, dict[TopicPartition, OffsetAndMetadata]]:
            self._reach_coordinators(names)
            futures = {
                name: self._admin.list_consumer_group_offsets(
                    [ConsumerGroupTopicPartitions(name)], request_timeout=TIMEOUT_S_MAX
                )[name]
                for name in names
            }
            return {name: self._committed_in(future, name) for name, future in futures.items()}

        return self._query_coordinators(attempt)

    def offsets_and_lost(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> tuple[dict[TopicPartition, int], set[TopicPartition]]:
        return {partition: position.offset for partition, position in self.committed(group, places).items()}, set()

    def committed(
        self, group: str, places: Sequence[TopicPartition] | None = None
    ) -> dict[TopicPartition, OffsetAndMetadata]:
        if places is not None and not places:
            return {}
        named = None if places is None else [KafkaPartition(*partition) for partition in places]

        def attempt() -> dict[TopicPartition, OffsetAndMetadata]:
            self._reach_coordinators([group])
            requests = [ConsumerGroupTopicPartitions(group, named)]
            futures = self._admin.list_consumer_group_offsets(
                requests, require_stable=places is not None, request_timeout=TIMEOUT_S_MAX
            )
            return self._committed_in(futures[group], group)

        return self._query_coordinators(attempt)

    def _committed_in(self, future: Future[Any], group: str) -> dict[TopicPartition, OffsetAndMetadata]:
        action = f"fetch the offsets of {group}"
        entries = self._result(future, action).topic_partitions
        for problem in (translate_error(entry.error, action) for entry in entries if entry.error is not None):
            if isinstance(problem, Unavailable):  # an open transaction must not be mistaken for a missing offset
                raise problem
        return {
            (entry.topic, entry.partition): OffsetAndMetadata(entry.offset, _metadata(entry))
            for entry in entries
            if entry.offset >= 0
        }

    def commit_offsets(self, group: str, places: Mapping[TopicPartition, int], metadata: str = "") -> None:

        def commit() -> None:
            self._reach_coordinators([group])
            request = ConsumerGroupTopicPartitions(
                group, [KafkaPartition(*partition, offset, metadata) for partition, offset in places.items()]
            )
            future = self._admin.alter_consumer_group_offsets([request], request_timeout=TIMEOUT_S_MAX)[group]
            try:
                for entry in self._result(future, f"commit the offsets of group {group}").topic_partitions:
                    if entry.error is not None:
                        raise translate_error(
                            entry.error, f"commit the offset of group {group} in {entry.topic}-{entry.partition}"
                        )
            except Conflict as error:
                error.hint = (
                    f"wait and try again; a stopped consumer remains a member for up to {SESSION_MS // 1000} seconds"
                )
                raise

        self._query_coordinators(commit)


def _metadata(committed: KafkaPartition) -> str:
    """Decode commit metadata. confluent-kafka reads up to a NUL, so other clients' metadata may end in garbage."""
    try:
        return committed.metadata or ""
    except UnicodeDecodeError:
        return ""


def _topic(description: Any, former_ids: Mapping[str, str]) -> Metadata.Response.Topic:
    """Convert a confluent-kafka topic description to the built-in client's type."""
    parts = [
        Metadata.Response.Topic.Partition(
            number=partition.id,
            leader=-1 if partition.leader is None else partition.leader.id,
            replicas=[node.id for node in partition.replicas],
            in_sync=[node.id for node in partition.isr],
        )
        for partition in description.partitions
    ]
    digits = str(description.topic_id).replace("-", "+").replace("_", "/")  # librdkafka's alphabet is not Kafka's
    id = UUID(bytes=base64.b64decode(f"{digits}=="))
    id = UUID(former_ids.get(id.hex, id.hex))
    return Metadata.Response.Topic(name=description.name, id=id, internal=description.is_internal, partitions=parts)
