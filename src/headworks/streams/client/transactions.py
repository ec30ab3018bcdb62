"""Transactions: records, and how far a group has read, that count together or not at all.

    writer = TransactionalProducer(cluster, "hw.redrive")       # earlier users of this id are locked out
    writer.append("orders", [record])
    writer.commit("hw.redrive", {("orders.dlq", 0): 18})      # now both are so; or `abort`, and neither

A transaction that is not ended is aborted: by the next one with the same id, or by the broker after a minute. Used by
`hw topic redrive` and `headworks.unit.topics.transactions`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from itertools import islice
from typing import Any

from headworks.errors import Conflict
from headworks.streams.client.embedded_cluster import Cluster
from headworks.streams.client.errors import check
from headworks.streams.client.groups import NO_MEMBER, MemberIdentity
from headworks.streams.client.interface import TopicPartition
from headworks.streams.client.records import SEQUENCES, Producer, append_batches, cut
from headworks.streams.log.producer_state import TRANSACTIONAL
from headworks.streams.log.record_batch import PackedRecords, Record, pack, seal
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.api import TopicPartitions
from headworks.streams.protocol.transactions import (
    AddOffsetsToTxn,
    AddPartitionsToTxn,
    EndTxn,
    InitProducerId,
    TxnOffsetCommit,
)

TIMEOUT_MS = 60_000
BATCHES_MAX = 16  # in one request


class TransactionalProducer(Producer):
    """Appends records that count when `commit` returns. Not for several threads at once.

    When an append fails the transaction is to be aborted. When `commit` is `Unavailable`, the group's position tells
    whether it came to pass.
    """

    def __init__(self, cluster: Cluster, id: str) -> None:
        super().__init__(cluster)
        self._id = id
        self._open: set[TopicPartition] = set()
        self._is_begun = False
        self._producer = cluster.persist(self._identify)

    def _identify(self) -> tuple[int, int]:
        answer = self._ask(InitProducerId, InitProducerId.Request(transaction=self._id, timeout_ms=TIMEOUT_MS))
        check(answer.error, "begin to write transactions")
        return answer.producer_id, answer.producer_epoch

    def _ask(self, api: Any, request: Any) -> Any:
        return self._cluster.ask(api, request)

    def _own(self) -> dict[str, Any]:
        return {"transaction": self._id, "producer_id": self._producer[0], "producer_epoch": self._producer[1]}

    def _append_shares(self, topic: str, shares: Mapping[int, Sequence[Record]]) -> dict[int, int]:
        """One request carries a batch of each partition: the broker syncs them at the same time."""
        self._cluster.persist(lambda: self._add(topic, shares))
        firsts = dict[int, int]()
        queues = {number: deque(map(pack, cut(share))) for number, share in shares.items()}
        while waiting := {number: queue.popleft() for number, queue in islice(queues.items(), BATCHES_MAX)}:
            self._cluster.persist(partial(self._send_all, topic, waiting, firsts))
            queues = {number: queue for number, queue in queues.items() if queue}
        return firsts

    def _add(self, topic: str, numbers: Iterable[int]) -> None:
        """Make partitions a part of the transaction."""
        if new := [number for number in numbers if (topic, number) not in self._open]:
            self._is_begun = True
            asked = TopicPartitions(name=topic, partitions=new)
            answer = self._ask(AddPartitionsToTxn, AddPartitionsToTxn.Request(**self._own(), topics=[asked]))
            errors = [part.error for part in answer.topics[0].partitions]
            for error in sorted(errors, key=lambda one: one == error_codes.NOT_ATTEMPTED):
                check(error, f"write to {topic} in a transaction")
            self._open.update((topic, number) for number in new)

    def _send_all(self, topic: str, waiting: dict[int, PackedRecords], firsts: dict[int, int]) -> None:
        """Batches that were written are taken out of `waiting`, also when others fail."""
        data = {
            number: seal(packed, 0, (*self._producer, self._next.get((topic, number), 0)), TRANSACTIONAL)
            for number, packed in waiting.items()
        }
        answers = append_batches(self._cluster, topic, data, self._id)
        for number, answer in answers.items():
            if not answer.error:
                place = (topic, number)
                self._next[place] = (self._next.get(place, 0) + waiting.pop(number).records) % SEQUENCES
                firsts.setdefault(number, answer.offset)
        for answer in answers.values():
            check(answer.error, f"write to {topic}", answer.message)

    def commit(
        self,
        group: str,
        places: Mapping[TopicPartition, int],
        member: MemberIdentity | None = None,
        metadata: Mapping[TopicPartition, str] | None = None,
    ) -> None:
        """See `Transactions`."""
        self._is_begun = True
        self._cluster.persist(lambda: self._move(group, places, member or NO_MEMBER, metadata or {}))
        self._end(commit=True)

    def abort(self) -> None:
        """Nothing that was appended since the last commit counts."""
        if self._is_begun:
            self._end(commit=False)

    def _move(
        self,
        group: str,
        places: Mapping[TopicPartition, int],
        member: MemberIdentity,
        metadata: Mapping[TopicPartition, str],
    ) -> None:
        answer = self._ask(AddOffsetsToTxn, AddOffsetsToTxn.Request(**self._own(), group=group))
        check(answer.error, f"move the group {group} in a transaction")
        kind = TxnOffsetCommit.Request.Topic
        asked = [
            kind(
                name=place[0],
                partitions=[kind.Partition(number=place[1], offset=offset, metadata=metadata.get(place, ""))],
            )
            for place, offset in places.items()
        ]
        generation, id, instance = member
        request = TxnOffsetCommit.Request(
            **self._own(), group=group, generation=generation, member=id, instance=instance, topics=asked
        )
        for topic in self._cluster.ask(TxnOffsetCommit, request).topics:
            for part in topic.partitions:
                what = f"move the group {group} in {topic.name}-{part.number}"
                if part.error == error_codes.REBALANCE_IN_PROGRESS:
                    raise Conflict(f"cannot {what}: its members are sharing their topics again")
                check(part.error, what)

    def _end(self, *, commit: bool) -> None:
        def end() -> None:
            answer = self._ask(EndTxn, EndTxn.Request(**self._own(), commit=commit))
            check(answer.error, "end a transaction")

        self._cluster.persist(end)
        self._open, self._is_begun = set(), False
