"""Copies the embedded topics and consumer groups to a hosted Kafka cluster, and verifies the copy.

Each topic is created with one replica on the local member, which loads the staged segments at its next start. Kafka
then replicates them. Offsets do not change, so positions stay valid wherever they are stored.

Read next: `segments.py`; the command is in `operations/topics/migration.py`.
"""

import base64
import hashlib
import os
import shutil
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from uuid import UUID

import msgspec

from headworks.errors import Conflict, Corrupt, NotFound, Refused, Unavailable
from headworks.foundation import files
from headworks.home import Layout
from headworks.native.accounts import real_uid
from headworks.streams import address
from headworks.streams.broker.broker import Broker
from headworks.streams.broker.journal_topics import is_reserved
from headworks.streams.broker.server.event_loop import EventLoop
from headworks.streams.broker.server.server import Server, raise_descriptor_limit
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.errors import check
from headworks.streams.client.interface import END, HIGH_WATERMARK, START, KafkaClient, TopicPartition
from headworks.streams.client.topics import CHOSEN, SEGMENT_BYTES_MIN, cluster_configs, require_topics
from headworks.streams.hosted.admin import REPLICAS, BrokerAdmin
from headworks.streams.hosted.membership import target_replicas
from headworks.streams.hosted.segments import PartitionCopy, read_batches, write_segments
from headworks.streams.log.log import Log
from headworks.streams.log.topic_settings import SETTINGS, settings_of
from headworks.streams.protocol.inspection import ListTransactions
from headworks.streams.protocol.records import DeleteRecords
from headworks.streams.protocol.topics import CreateTopics

KEEP_ALL = {"retention.ms": "-1"}  # until the copy is verified


@contextmanager
def private_broker(home: Path) -> Iterator[EmbeddedClient]:
    """Serve the topics of a stopped broker at an address that no producer knows. Aborts open transactions."""
    raise_descriptor_limit()
    cluster = (address.read(home) or address.choose(home)).cluster
    with closing(EventLoop()) as loop, Log.open(home, wake=loop.wake, soon=loop.last) as log:
        loop.on_wake.append(log.advance)
        listener, broker = address.bind(address.LOOPBACK_HOST, 0), Broker(log, loop, cluster)
        server = Server(listener, loop, broker.handle)
        server.on_connect.append(broker.connected)
        thread = threading.Thread(target=loop.run, daemon=True)
        thread.start()
        try:
            with EmbeddedClient(f"{address.LOOPBACK_HOST}:{listener.getsockname()[1]}", home=home) as client:
                request = ListTransactions.Request(states=["Ongoing"], producer_ids=[])
                for ongoing in client.ask(ListTransactions, request).transactions:
                    client.transactions(ongoing.transaction)
                yield client
        finally:
            loop.stop()
            thread.join()
            server.close()
            log.flush()


def user_topics(source: KafkaClient) -> dict[str, int]:
    """The partition counts of the topics to migrate."""
    return {name: len(topic.partitions) for name, topic in source.topics().items() if not is_reserved(name)}


def clear_target(home: Path, target: KafkaClient, names: Mapping[str, int]) -> None:
    """Delete empty topics of these names, and the copies of an interrupted migration. Refuses any other records."""
    copied: dict[str, list[int]] = msgspec.json.decode("".join(files.lines_of(home / Layout.MIGRATION_COPIES)) or "{}")
    to_delete = []
    for name, topic in target.persist(target.topics).items():
        if name in names or str(topic.id) in copied:
            ends = target.offsets([(name, state.number) for state in topic.partitions], HIGH_WATERMARK)
            own = dict(enumerate(copied.get(str(topic.id), ())))
            if any(end > own.get(number, 0) for (_, number), end in ends.items()):
                hint = "delete one of the two topics; nothing was changed"
                raise Conflict(f"cannot migrate {name}: Kafka has a topic of that name with other records", hint=hint)
            to_delete.append(name)
    for name in to_delete:
        with suppress(NotFound):
            target.persist(partial(target.delete_topic, name))


class TopicCopy:
    """The steps of one attempt, in order. `target` uses the platform's account, and `admin` the local member."""

    def __init__(self, source: KafkaClient, admin: BrokerAdmin, target: KafkaClient) -> None:
        self._source, self._admin, self._target = source, admin, target
        self.topics = user_topics(source)
        self._partitions = [(name, number) for name, count in self.topics.items() for number in range(count)]
        self._configs = {name: source.topic_configs(name) for name in self.topics}
        self._ends = source.persist(self._stable_ends)
        self.copies: dict[TopicPartition, PartitionCopy] = {}

    def _stable_ends(self) -> dict[TopicPartition, int]:
        ends = self._source.offsets(self._partitions, END)
        if ends != self._source.offsets(self._partitions, HIGH_WATERMARK):
            raise Unavailable("cannot migrate the topics: a transaction is still open")
        return ends

    def stage(self, home: Path, member: int, data_dir: Path) -> None:
        """Create the topics on a member, and put their segments into its data directory."""
        ids = {name: self._create(name, member) for name in self.topics}
        ends = {str(ids[name]): [self._ends[name, n] for n in range(count)] for name, count in self.topics.items()}
        files.replace(home / Layout.MIGRATION_COPIES, msgspec.json.encode(ends), durable=True)
        staging, owner = data_dir / "import.new", data_dir.stat()
        for directory in (staging, data_dir / "import"):
            shutil.rmtree(directory, ignore_errors=True)
        staging.mkdir(mode=0o700)
        try:
            for name, number in self._partitions:
                directory = staging / f"{name}-{number}"
                self.copies[name, number] = self._export((name, number), directory)
                metadata = b"version: 0\ntopic_id: " + base64.urlsafe_b64encode(ids[name].bytes).rstrip(b"=")
                files.replace(directory / "partition.metadata", metadata, durable=False)
            for path in (*staging.rglob("*"), staging) if real_uid() != owner.st_uid else ():
                os.lchown(path, owner.st_uid, owner.st_gid)
            files.sync_tree(staging)
            self._admin.persist(partial(self._local_offsets, END))  # the member has created its directories
            staging.rename(data_dir / "import")
        finally:
            shutil.rmtree(staging, ignore_errors=True)

    def _create(self, name: str, member: int) -> UUID:
        kind = CreateTopics.Request.Topic
        assignments = [kind.Assignment(number=number, nodes=[member]) for number in range(self.topics[name])]
        configs = [kind.Config(name=key, value=value) for key, value in KEEP_ALL.items()]
        request = CreateTopics.Request(topics=[kind(name=name, assignments=assignments, configs=configs)])
        response: CreateTopics.Response = self._admin.ask(CreateTopics, request)
        check(response.topics[0].error, f"create topic {name} in Kafka", response.topics[0].message)
        return response.topics[0].id

    def _export(self, partition: TopicPartition, directory: Path) -> PartitionCopy:
        settings, end = settings_of(self._configs[partition[0]]), self._ends[partition]
        while True:
            directory.mkdir()
            start = self._source.offsets([partition], START)[partition]
            batches = read_batches(self._source, partition, start, end, compacted=settings.compact)
            try:
                return write_segments(batches, start, end, directory, settings)
            except Refused:
                if self._source.offsets([partition], START)[partition] == start:
                    raise
            shutil.rmtree(directory)  # retention has deleted a segment meanwhile

    def _local_offsets(self, edge: int) -> dict[TopicPartition, int]:
        require_topics(self._admin, self.topics)
        try:
            return self._admin.offsets(self._partitions, edge)
        except NotFound as error:
            raise Unavailable(error.message) from error

    def verify(self) -> None:
        """After the member's restart, read every batch back from it."""
        ends, starts = (self._admin.persist(partial(self._local_offsets, edge)) for edge in (END, START))
        for partition, copy in self.copies.items():
            is_complete = starts[partition] <= copy.start and ends[partition] == copy.end
            if not is_complete or self._admin.persist(partial(self._digest, partition)) != copy.digest:
                raise Corrupt(f"cannot migrate {partition[0]}-{partition[1]}: the copy in Kafka differs")
            if starts[partition] < copy.start:  # the first batch begins with deleted records
                kind = DeleteRecords.Request.Topic
                topic = kind(name=partition[0], partitions=[kind.Partition(number=partition[1], offset=copy.start)])
                response = self._admin.ask(DeleteRecords, DeleteRecords.Request(topics=[topic]))
                check(response.topics[0].partitions[0].error, f"set the start offset of {partition[0]}")

    def _digest(self, partition: TopicPartition) -> bytes:
        digest, copy = hashlib.sha256(), self.copies[partition]
        for batch in read_batches(self._admin, partition, copy.start, copy.end):
            digest.update(batch.data)
        return digest.digest()

    def replicate(self, members: Sequence[int]) -> None:
        """Start replicating to the other members."""
        replicas = {key: target_replicas((), members, index) for index, key in enumerate(self._partitions)}
        self._admin.persist(partial(self._admin.reassign, replicas))

    def count_lagging(self, members: Sequence[int]) -> int:
        """The number of partitions that lack in-sync replicas. Raises Unavailable while a member is down."""
        states = self._admin.partitions()
        if absent := set(members).difference(self._admin.node_ids):
            raise Unavailable(f"cannot replicate the topics: member {min(absent)} is unavailable")
        return sum(len(states[key].in_sync) < min(REPLICAS, len(members)) for key in self._partitions)

    def copy_groups(self) -> int:
        """Copy and verify the committed offsets with their metadata. Returns the number of groups."""
        count = 0
        for group in self._source.list_groups():
            offsets = {key: value for key, value in self._source.committed(group).items() if key in self.copies}
            for metadata in {value.metadata for value in offsets.values()}:
                same = {key: value.offset for key, value in offsets.items() if value.metadata == metadata}
                self._target.commit_offsets(group, same, metadata)
            if self._target.committed(group, list(offsets)) != offsets:
                raise Corrupt(f"cannot migrate the group {group!r}: its offsets in Kafka differ")
            count += bool(offsets)
        return count

    def finish(self) -> dict[str, str]:
        """Apply the topic settings. Returns the embedded ids of the cluster and the topics, by their ids in Kafka."""
        for name, own in self._configs.items():
            configs = {key: value for key, value in own.items() if key in SETTINGS}
            configs = cluster_configs(configs) | {key: configs[key] for key in CHOSEN & configs.keys()}
            if "segment.bytes" in configs:
                configs["segment.bytes"] = str(max(int(configs["segment.bytes"]), SEGMENT_BYTES_MIN))
            self._admin.persist(partial(self._admin.change_configs, name, {**dict.fromkeys(KEEP_ALL), **configs}))
        if not self._ends == self._stable_ends() == self._target.offsets(self._partitions, END):
            raise Conflict("cannot migrate the topics: a client wrote to them during the copy")
        old, new = self._source.topics(), self._admin.persist(self._admin.topics)
        return {self._admin.id: self._source.id} | {new[name].id.hex: old[name].id.hex for name in self.topics}
