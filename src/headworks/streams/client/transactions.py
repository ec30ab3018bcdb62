"""Transactions, which commit records and consumer offsets atomically.

    writer = TransactionalProducer(cluster, "hw.redrive")       # fences earlier producers with this id
    writer.append("orders", [record])
    writer.commit("hw.redrive", {("orders.dlq", 0): 18})        # commits both; `abort` discards the record

An unfinished transaction is aborted by the next producer with the same id, or by the broker after a minute. Used by
stages, `hw topic redrive` and `headworks.unit.topics.transactions`.
"""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from headworks.errors import Conflict, Error, Unavailable
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.groups import NO_MEMBER, MemberIdentity, nul_terminated
from headworks.streams.client.interface import Changelog, KafkaClient, Move, TopicPartition
from headworks.streams.client.records import BATCHES_MAX, Producer
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import PackedRecords, Record
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.transactions import (
    AddOffsetsToTxn,
    AddPartitionsToTxn,
    EndTxn,
    InitProducerId,
    OnePhaseCommit,
    SharedCommit,
    TxnOffsetCommit,
)

TIMEOUT_MS = 60_000
_BatchesByTopic = Mapping[str, Mapping[int, Sequence[PackedRecords]]]


class PreparedCommit(NamedTuple):
    """A transaction that fits into one request. `batches` are those of the request, before they were sealed."""

    producer: TransactionalProducer
    request: OnePhaseCommit.Request
    batches: Mapping[TopicPartition, PackedRecords]


class TransactionalProducer(Producer):
    """Implements `Transactions` for the embedded broker. Not thread-safe.

    After a failed append, the caller must abort. If `commit` raises `Unavailable`, the group's offsets show whether it
    succeeded.
    """

    def __init__(self, cluster: Cluster, id: str, compression: str = "none") -> None:
        super().__init__(cluster, compression)
        self._id = id
        self._open: set[TopicPartition] = set()
        self._is_begun = self._has_one_phase = self._has_failed = False
        self.has_shared_commit = False
        self._producer = cluster.persist(self._identify)

    @property
    def id(self) -> int:
        """The producer ID in its batches."""
        return self._producer[0]

    def _identify(self) -> tuple[int, int]:
        request = InitProducerId.Request(
            transaction=self._id, timeout_ms=TIMEOUT_MS, one_phase=True, shared_commit=True
        )
        response = self._request(InitProducerId, request)
        check(response.error, "initialize transactions")
        self._has_one_phase = response.one_phase
        self.has_shared_commit = response.shared_commit
        return response.producer_id, response.producer_epoch

    @property
    def producer_id(self) -> int:
        """As in the headers of its batches."""
        return self._producer[0]

    def _request(self, api: Any, request: Any) -> Any:
        return self._cluster.ask(api, request)

    def _producer_fields(self) -> dict[str, Any]:
        if self._has_failed:
            raise Unavailable(f"cannot continue as {self._id}: the outcome of its last transaction is unknown")
        return {"transaction": self._id, "producer_id": self._producer[0], "producer_epoch": self._producer[1]}

    def commit_records(
        self, topic: str, records: Sequence[Record], move: Move, state: Changelog | None = None
    ) -> float:
        """Commit in one phase if everything fits into one request, otherwise as an ordinary transaction."""
        batches = self._all_batches(topic, records, state)
        if (prepared := self._prepared(topic, batches, move)) is not None:
            response: OnePhaseCommit.Response = self._request(OnePhaseCommit, prepared.request)
            self.confirm(prepared, response)
            return response.throttle_ms / 1000
        for name, by_partition in batches.items():
            self._append_batches(name, by_partition)
        self.commit(move.group, move.places, metadata=move.metadata)
        return 0.0

    def prepare(
        self, topic: str, records: Sequence[Record], move: Move, state: Changelog | None = None
    ) -> PreparedCommit | None:
        """A transaction for `commit_shared`, unless it is too large. The producer is unusable until `confirm`."""
        return self._prepared(topic, self._all_batches(topic, records, state), move)

    def confirm(self, prepared: PreparedCommit, response: OnePhaseCommit.Response) -> None:
        """Raises the error of the response."""
        request = prepared.request
        action = f"write to {request.topic}" if request.batches else f"commit the offsets of group {request.group}"
        check(response.error, action, response.message)
        self._has_failed = False
        for partition, batch in prepared.batches.items():
            self._count_written(partition, batch)

    def _all_batches(self, topic: str, records: Sequence[Record], state: Changelog | None) -> _BatchesByTopic:
        batches = {state[0]: self._batches(*state, 0)} if state is not None else {}
        return batches | ({topic: self._batches(topic, records, None)} if records else {})

    def _prepared(self, topic: str, batches: _BatchesByTopic, move: Move) -> PreparedCommit | None:
        parts = {(name, number): packed for name, shares in batches.items() for number, packed in shares.items()}
        is_small = len(parts) <= BATCHES_MAX and all(len(packed) == 1 for packed in parts.values())
        is_supported = self._has_one_phase if batches.keys() <= {topic} else self.has_shared_commit
        if self._is_begun or not (is_small and is_supported):
            return None
        kind, single = OnePhaseCommit.Request, {partition: packed[0] for partition, packed in parts.items()}
        sealed = [
            kind.Batch(number=number, records=data, topic="" if name == topic else name)
            for (name, number), packed in single.items()
            for data in self._sealed(name, {number: packed}, TRANSACTIONAL).values()
        ]
        request = kind(
            **self._producer_fields(), topic=topic, batches=sealed, group=move.group, offsets=_offsets_of(move)
        )
        self._has_failed = True
        return PreparedCommit(self, request, single)

    def _append_batches(self, topic: str, batches: Mapping[int, Sequence[PackedRecords]]) -> dict[int, int]:
        self._cluster.persist(lambda: self._add(topic, batches))
        return super()._append_batches(topic, batches)

    def _add(self, topic: str, numbers: Iterable[int]) -> None:
        """Add partitions to the transaction."""
        if new := [number for number in numbers if (topic, number) not in self._open]:
            request = AddPartitionsToTxn.Request(
                **self._producer_fields(), topics=[TopicPartitions(name=topic, partitions=new)]
            )
            self._is_begun = True
            response = self._request(AddPartitionsToTxn, request)
            errors = [part.error for part in response.topics[0].partitions]
            for error in sorted(errors, key=lambda code: code == error_codes.NOT_ATTEMPTED):
                check(error, f"write to {topic} in a transaction")
            self._open.update((topic, number) for number in new)

    def _write(self, topic: str, waiting: dict[int, PackedRecords], firsts: dict[int, int]) -> None:
        self._cluster.persist(partial(self._send_batches, topic, waiting, firsts, self._id))

    def commit(
        self,
        group: str,
        places: Mapping[TopicPartition, int],
        member: MemberIdentity | None = None,
        metadata: Mapping[TopicPartition, str] | None = None,
    ) -> None:
        self._send_offsets(Move(group, places, metadata or {}), member or NO_MEMBER)
        self._end(commit=True)

    def commit_moves(self, moves: Sequence[Move]) -> None:
        for move in moves:
            self._send_offsets(move, NO_MEMBER)
        self._end(commit=True)

    def _send_offsets(self, move: Move, member: MemberIdentity) -> None:
        requests, self._is_begun = self._requests(move, member), True
        self._cluster.persist(lambda: self._check_move(move, *self._cluster.ask_all(requests)))

    def abort(self) -> None:
        """Discard everything appended since the last commit."""
        if self._is_begun:
            self._end(commit=False)

    def _requests(self, move: Move, member: MemberIdentity) -> list[tuple[Any, Any]]:
        kind, topics = TxnOffsetCommit.Request.Topic, dict[str, list[Any]]()
        for partition, offset in move.places.items():
            part = kind.Partition(
                number=partition[1], offset=offset, metadata=nul_terminated(move.metadata.get(partition, ""))
            )
            topics.setdefault(partition[0], []).append(part)
        request_topics = [kind(name=name, partitions=partitions) for name, partitions in topics.items()]
        common, (generation, id, instance) = {**self._producer_fields(), "group": move.group}, member
        request = TxnOffsetCommit.Request(
            **common, generation=generation, member=id, instance=instance, topics=request_topics
        )
        return [(AddOffsetsToTxn, AddOffsetsToTxn.Request(**common)), (TxnOffsetCommit, request)]

    def _check_move(self, move: Move, added: AddOffsetsToTxn.Response, moved: TxnOffsetCommit.Response) -> None:
        check(added.error, f"commit the offsets of group {move.group} in a transaction")
        for topic in moved.topics:
            for part in topic.partitions:
                action = f"commit the offset of group {move.group} in {topic.name}-{part.number}"
                if part.error == error_codes.REBALANCE_IN_PROGRESS:
                    raise Conflict(f"cannot {action}: the group is rebalancing")
                check(part.error, action)

    def _end(self, *, commit: bool) -> None:
        def end() -> None:
            response = self._request(EndTxn, EndTxn.Request(**self._producer_fields(), commit=commit))
            check(response.error, "end a transaction")

        self._cluster.persist(end)
        self._open, self._is_begun = set(), False


def commit_shared(client: KafkaClient, commits: Sequence[PreparedCommit]) -> list[Error | None]:
    """Commit the transactions of several producers of the embedded broker in one request.

    Returns the error of each. If this raises, every outcome is unknown.
    """
    assert isinstance(client, Cluster)
    request = SharedCommit.Request(commits=[commit.request for commit in commits])
    response: SharedCommit.Response = client.ask(SharedCommit, request)
    check(response.error, "commit several transactions")
    errors = list[Error | None]()
    for commit, result in zip(commits, response.results, strict=True):
        try:
            commit.producer.confirm(commit, result)
            errors.append(None)
        except Error as error:
            errors.append(error)
    return errors


def _offsets_of(move: Move) -> list[OnePhaseCommit.Request.Offset]:
    return [
        OnePhaseCommit.Request.Offset(
            topic=topic, number=number, offset=offset, metadata=nul_terminated(move.metadata.get((topic, number), ""))
        )
        for (topic, number), offset in move.places.items()
    ]
