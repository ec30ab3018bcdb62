"""Handlers for Metadata, CreateTopics, DeleteTopics, CreatePartitions, DescribeCluster and DescribeLogDirs.

The single node is the leader and only replica of every partition. Topic settings are in `configs.py`.
"""

import shutil
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress

from headworks.errors import Error, Refused
from headworks.home import Layout
from headworks.streams.broker.configs import configs_of_new
from headworks.streams.broker.epoch_history import EpochHistory
from headworks.streams.broker.journal_topics import JournalTopics, is_reserved
from headworks.streams.broker.pending_request import PendingRequest, handles
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.log.log import Log
from headworks.streams.log.topic_metadata import Topic
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.error_codes import code_of
from headworks.streams.protocol.fields import NO_ID
from headworks.streams.protocol.topics import (
    BROKERS,
    OPERATIONS_OF_CLUSTERS,
    OPERATIONS_OF_TOPICS,
    OPERATIONS_UNKNOWN,
    CreatePartitions,
    CreateTopics,
    DeleteTopics,
    DescribeCluster,
    DescribeLogDirs,
    Metadata,
)

NODE = 1


class TopicHandler:
    """`forget(topic)` is called for each topic that was deleted; `journals` finds the platform's own topics."""

    def __init__(
        self, log: Log, loop: EventLoop, cluster: str, forget: Callable[[str], None], journals: JournalTopics
    ) -> None:
        self._log, self._loop, self._cluster, self._forget, self._journals = log, loop, cluster, forget, journals
        self.epochs = EpochHistory(log)

    # --- metadata -----------------------------------------------------------------------------------------------------

    @handles(Metadata)
    def metadata(self, pending: PendingRequest) -> Metadata.Response:
        request: Metadata.Request = pending.request
        if request.topics is None or (pending.version == 0 and not request.topics):
            topics = [_topic_metadata(topic) for topic in self._log.topics.values()]
        else:
            topics = [self._look_up(requested, request.may_create) for requested in request.topics]
        host, port = pending.connection.address
        response = Metadata.Response(
            nodes=[Metadata.Response.Node(id=NODE, host=host, port=port)],
            cluster=self._cluster,
            controller=NODE,
            topics=topics,
        )
        if request.topic_operations:
            for topic in topics:
                topic.operations = OPERATIONS_OF_TOPICS if not topic.error else OPERATIONS_UNKNOWN
        if request.cluster_operations:
            response.cluster_operations = OPERATIONS_OF_CLUSTERS
        if request.epochs > 0:
            response.epochs = self.epochs.latest(request.epochs, topics)
        return response

    def _look_up(self, request: Metadata.Request.Topic, may_create: bool) -> Metadata.Response.Topic:
        if request.name is None:
            for topic in self._log.topics.values():
                if topic.id == request.id:
                    return _topic_metadata(topic)
            return Metadata.Response.Topic(error=error_codes.UNKNOWN_TOPIC_ID, name=None, id=request.id)
        try:
            if request.name not in self._log.topics and is_reserved(request.name):
                self._journals.refresh()  # its journal may be new; if there is none, readers wait for it
            elif request.name not in self._log.topics and may_create:
                return _topic_metadata(self._create(request.name, self._log.partitions_default, {}))
            return _topic_metadata(self._log.topic(request.name))
        except Error as error:
            return Metadata.Response.Topic(error=code_of(error), name=request.name)

    @handles(DescribeCluster)
    def describe_cluster(self, pending: PendingRequest) -> DescribeCluster.Response:
        request: DescribeCluster.Request = pending.request
        if request.endpoints != BROKERS:
            return DescribeCluster.Response(error=error_codes.MISMATCHED_ENDPOINT, endpoints=request.endpoints)
        host, port = pending.connection.address
        node = DescribeCluster.Response.Node(id=NODE, host=host, port=port)
        response = DescribeCluster.Response(cluster=self._cluster, controller=NODE, nodes=[node])
        if request.operations:
            response.operations = OPERATIONS_OF_CLUSTERS
        return response

    @handles(DescribeLogDirs)
    def describe_log_dirs(self, pending: PendingRequest) -> DescribeLogDirs.Response:
        request: DescribeLogDirs.Request = pending.request
        if request.topics is None:
            requested = {name: list(range(topic.partitions)) for name, topic in self._log.topics.items()}
        else:
            requested = {topic.name: topic.partitions for topic in request.topics if topic.name in self._log.topics}
        space = shutil.disk_usage(self._log.home)
        log_dir = DescribeLogDirs.Response.Folder(
            path=str(self._log.home / Layout.TOPICS),
            topics=[
                DescribeLogDirs.Response.Folder.Topic(name=name, partitions=list(self._sizes(name, numbers)))
                for name, numbers in requested.items()
            ],
            total_bytes=space.total,
            free_bytes=space.free,
        )
        return DescribeLogDirs.Response(folders=[log_dir])

    def _sizes(self, name: str, numbers: Iterable[int]) -> Iterable[DescribeLogDirs.Response.Folder.Topic.Partition]:
        for number in numbers:
            try:
                partition = self._log.partition(name, number)
            except Error:
                continue
            yield DescribeLogDirs.Response.Folder.Topic.Partition(number=number, size_bytes=partition.size_bytes)

    # --- changes ----------------------------------------------------------------------------------------------------

    def _create(self, name: str, partitions: int, configs: dict[str, str], *, only_check: bool = False) -> Topic:
        if is_reserved(name):
            raise Refused(f"cannot create {name!r}: the name is reserved for a platform topic", code="invalid_topic")
        self._log.check_shared(name)
        if only_check:
            self._log.check_new(name, partitions, configs)
            return Topic(name, NO_ID, partitions, configs)
        return self._log.create(name, partitions=partitions, configs=configs, now_ms=self._loop.wall_ms())

    @handles(CreateTopics)
    def create_topics(self, pending: PendingRequest) -> CreateTopics.Response:
        request: CreateTopics.Request = pending.request
        counts = Counter(topic.name for topic in request.topics)
        topics = []
        for topic in request.topics:
            if counts[topic.name] > 1:
                message = "cannot create a topic twice in one request"
                topics.append(
                    CreateTopics.Response.Topic(name=topic.name, error=error_codes.INVALID_REQUEST, message=message)
                )
            else:
                topics.append(self._create_one(topic, request.validate_only))
        return CreateTopics.Response(topics=topics)

    def _create_one(self, request: CreateTopics.Request.Topic, only_check: bool) -> CreateTopics.Response.Topic:
        response = CreateTopics.Response.Topic(name=request.name)
        try:
            partitions = _partitions_of(request, self._log.partitions_default)
            configs = {config.name: config.value for config in request.configs if config.value is not None}
            topic = self._create(request.name, partitions, configs, only_check=only_check)
        except Error as error:
            response.error, response.message = code_of(error), str(error)
            return response
        response.id, response.partitions, response.replication = topic.id, partitions, 1
        response.configs = configs_of_new(configs)
        return response

    @handles(DeleteTopics)
    def delete_topics(self, pending: PendingRequest) -> DeleteTopics.Response:
        request: DeleteTopics.Request = pending.request
        requested = request.topics or [DeleteTopics.Request.Topic(name=name) for name in request.names]
        return DeleteTopics.Response(topics=[self._delete_one(topic) for topic in requested])

    def _delete_one(self, request: DeleteTopics.Request.Topic) -> DeleteTopics.Response.Topic:
        name = request.name
        if name is None:
            name = next((topic.name for topic in self._log.topics.values() if topic.id == request.id), None)
            if name is None:
                return DeleteTopics.Response.Topic(name=None, id=request.id, error=error_codes.UNKNOWN_TOPIC_ID)
        try:
            topic = self._log.topic(name)
            if topic.internal:
                raise Refused(f"cannot delete {name!r}: it is an internal topic", code="read_only")
            with suppress(Error):  # disk full: the deletion below frees space
                self._forget(name)  # first, so that a crash leaves no stale offsets for a new topic
            self._log.delete(name)
            self._forget(name)
        except Error as error:
            return DeleteTopics.Response.Topic(name=name, id=request.id, error=code_of(error), message=str(error))
        return DeleteTopics.Response.Topic(name=name, id=topic.id)

    @handles(CreatePartitions)
    def create_partitions(self, pending: PendingRequest) -> CreatePartitions.Response:
        request: CreatePartitions.Request = pending.request
        return CreatePartitions.Response(
            topics=[self._grow_one(topic, request.validate_only) for topic in request.topics]
        )

    def _grow_one(self, request: CreatePartitions.Request.Topic, only_check: bool) -> CreatePartitions.Response.Topic:
        try:
            topic = self._log.topic(request.name)
            if any(assignment.nodes != [NODE] for assignment in request.assignments or ()):
                raise Refused(
                    f"cannot assign partitions to other brokers: the only broker is {NODE}", code="invalid_assignment"
                )
            if topic.internal:
                raise Refused(f"cannot change {request.name!r}: it is an internal topic", code="read_only")
            if not only_check or request.count <= topic.partitions:
                self._log.grow(request.name, request.count)
        except Error as error:
            return CreatePartitions.Response.Topic(name=request.name, error=code_of(error), message=str(error))
        return CreatePartitions.Response.Topic(name=request.name)


def _partitions_of(request: CreateTopics.Request.Topic, default: int) -> int:
    """The partition count of a new topic."""
    if request.assignments:
        if any(assignment.nodes != [NODE] for assignment in request.assignments):
            raise Refused(
                f"cannot assign partitions to other brokers: the only broker is {NODE}", code="invalid_assignment"
            )
        if {assignment.number for assignment in request.assignments} != set(range(len(request.assignments))):
            raise Refused("cannot use a replica assignment that omits a partition", code="invalid_assignment")
        return len(request.assignments)
    if request.replication not in {-1, 1}:
        raise Refused(
            f"cannot use replication factor {request.replication}: there is only one broker",
            hint="use replication factor 1",
            code="invalid_replication",
        )
    return default if request.partitions == -1 else request.partitions


def _topic_metadata(topic: Topic) -> Metadata.Response.Topic:
    partitions = [
        Metadata.Response.Topic.Partition(number=number, leader=NODE, leader_epoch=0, replicas=[NODE], in_sync=[NODE])
        for number in range(topic.partitions)
    ]
    return Metadata.Response.Topic(name=topic.name, id=topic.id, internal=topic.internal, partitions=partitions)
