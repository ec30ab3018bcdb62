"""Topics as the source and the target of a stage, in the platform's own cluster or in another one.

The position of a stage is the offset of its consumer group. The transaction that writes the records commits it, at the
cluster of the target:

    source and target in one cluster    the group's offset in the source topic
    in two clusters                     the group's offset in the target topic, which means an offset of the source

So the second needs as many partitions in the target as in the source. The offset has a note with the id of the source
topic, since offsets begin again when a topic is created again.

Each partition has a transactional id of its own, so a stage can have several instances, and each takes its partitions
away from those that had them before. With one id for each instance an old one could still write to partitions that
another instance has now.

In the source cluster the group always has a position too, for `hw topic lag`. If the stage did not write it itself, a
person has moved the group, and the stage continues there. When stages are added or removed: `chain.py`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from headworks.errors import Conflict, Error, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.stage import chain
from headworks.stage.chain import Chain
from headworks.stage.dead_letters import DeadLetters
from headworks.stage.interface import Backlog, Batch, Position, Source
from headworks.streams.client import dead_letters
from headworks.streams.client.interface import (
    END,
    START,
    KafkaClient,
    OffsetAndMetadata,
    TopicPartition,
    Transactions,
)
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.topics import Metadata
from headworks.unit.topics import Topics

BATCH_RECORDS_MAX = 1000  # in one transaction
FAULTS = {  # with these codes a cluster refuses single records
    f"kafka_{code}"
    for code in (error_codes.MESSAGE_TOO_LARGE, error_codes.INVALID_RECORD, error_codes.INVALID_TIMESTAMP)
}
PARTITIONS_MAX = 1000  # of a topic that a stage reads
SCHEMA_HEADERS = ("hw-version", "hw-schema")


class TopicSource:
    """`Source` for a topic. `place`: the topic and the group. `is_own`: it is in the cluster of the target, which keeps
    the group's position then. `declared`: for topics of the platform.
    """

    def __init__(
        self, client: KafkaClient, place: tuple[str, str], about: Chain, *, is_own: bool, declared: Topics | None = None
    ) -> None:
        self._client, self._chain, self._is_own, self._declared = client, about, is_own, declared
        self._topic, self._group = place
        self.name = self._topic
        self._has_begun = False
        self._id, self._count = "", 0
        self.lost, self.doubt = 0, ""
        self._kept: dict[TopicPartition, int] = {}
        self._dead = DeadLetters(client, *place)

    def open(self) -> list[int]:
        """See `Source`."""
        topic = self._client.persist(self._look)
        self._id = topic.id.hex[:16] if topic.id.int else ""
        count = self._count = len(topic.partitions)
        if count > PARTITIONS_MAX:
            raise Refused(f"cannot read {self._topic}: it has {count} partitions, and a stage reads {PARTITIONS_MAX}")
        number, of = self._chain.share
        return [one for one in range(count) if one % of == number - 1]

    def _look(self) -> Metadata.Response.Topic:
        try:
            return self._client.topics([self._topic])[self._topic]
        except NotFound as error:  # it may be about to be created
            raise Unavailable(error.message, hint=error.hint) from error

    def former(self) -> Source | None:
        """See `Source`."""
        found = chain.predecessor(self._client.committed(self._group), self._topic)
        if found is None:
            return None
        chain.close(self._client, found.group, self._topic)
        place = (found.topic, self._group)
        about = Chain("oldest", self._chain.share)
        return TopicSource(self._client, place, about, is_own=self._is_own, declared=self._declared)

    def rejoin(self) -> None:
        """See `Source`."""
        found = chain.predecessor(self._client.committed(self._group), self._topic)
        if found is not None:
            chain.rejoin(self._client, self._group, found, self._topic, self._id)

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """See `Source`."""
        places = [(self._topic, number) for number in self.open()]
        exact = {one.note: {number: one.offset for number, one in known.items()} for one in known.values()}
        chain.leave_others(self._client, self._group, self._topic, exact)
        committed = self._client.committed(self._group)
        if not chain.is_closed(committed, places):
            self._has_begun = True
        elif self._has_begun:  # else it was an earlier stage of this name that has ended
            raise Conflict(f"another stage reads {self._topic} in its place now: this one has ended")
        wanted = {place: self._wanted(known.get(place[1]), committed.get(place)) for place in places}
        if None in wanted.values() and self._chain.readers:
            taken = chain.take_over(self._client, self._group, self._topic, self._chain)
            wanted = {place: taken.get(place[1]) if one is None else one for place, one in wanted.items()}
        return self._in_range(wanted)

    def _wanted(self, known: Position | None, committed: OffsetAndMetadata | None) -> int | None:
        """Where the stage or a person wants to go on; None when the stage is new here, -1 when it was in an earlier
        topic of the same name.
        """
        kind, id = ("", "") if committed is None else chain.note(committed.metadata)
        if committed is not None and not kind:
            return committed.offset
        if known is not None and known.note in ("", self._id):
            return known.offset
        if committed is None or kind not in (chain.HERE, chain.LEFT):
            return None
        return committed.offset if id in ("", self._id) else -1

    def _in_range(self, wanted: Mapping[TopicPartition, int | None]) -> dict[int, Position]:
        """These offsets, as far as their records are there."""
        places = list(wanted)
        starts, ends = self._client.offsets(places, START), self._client.offsets(places, END)
        found = {}
        is_new = all(one is None for one in wanted.values())  # else partitions were added, whose records all count
        begins = ends if is_new and self._chain.start == "newest" else starts
        for place, one in wanted.items():
            offset = begins[place] if one is None else one
            if 0 <= offset < starts[place]:
                self.lost += starts[place] - offset
            is_there = starts[place] <= offset <= ends[place]  # not if the topic was created again
            found[place[1]] = Position(offset if is_there else starts[place], self._id)
        return found

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """See `Source`."""
        self._has_begun = True
        wanted = {(self._topic, number): one.offset for number, one in places.items()}
        found: dict[int, tuple[list[Record], int]] = {}
        try:
            for batch in self._client.fetch(wanted, int(wait_s * 1000)):
                records, _ = found.get(batch.partition, ([], 0))
                if len(records) < BATCH_RECORDS_MAX:
                    records += [one for one in batch.records if one.offset >= places[batch.partition].offset]
                    found[batch.partition] = records, batch.following
        except Refused as error:
            if error.code != f"kafka_{error_codes.OFFSET_OUT_OF_RANGE}":
                raise
            raise Unavailable(error.message) from error  # `resume` knows where to go on
        return [self._batch(number, *one) for number, one in found.items()]

    def convert(self, record: Record) -> Record:
        """See `Source`."""
        return record if self._declared is None else self._declared.converted(self._topic, record)

    def _batch(self, partition: int, records: list[Record], following: int) -> Batch:
        positions = [Position(record.offset + 1, self._id) for record in records]
        return Batch(partition, records, positions, Position(following, self._id))

    def _waiting(self, places: Mapping[int, Position]) -> dict[int, int]:
        """By partition, how many records follow."""
        ends = self._client.offsets([(self._topic, number) for number in places], END)
        return {number: ends[self._topic, number] - one.offset for number, one in places.items()}

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        """See `Source`."""
        return {number: count > 0 for number, count in self._waiting(places).items()}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`."""
        waiting = self._waiting(places)
        first = {(self._topic, number): places[number].offset for number, count in waiting.items() if count > 0}
        if not first:
            return Backlog(0)
        times = [batch.records[0].timestamp_ms for batch in self._client.fetch(first) if batch.records]
        return Backlog(sum(waiting[number] for _, number in first), min(times, default=0) / 1000)

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`."""
        if len(self._look().partitions) > self._count:  # the delivery opens it again
            raise Unavailable(f"{self._topic} has more partitions now")
        if self._is_own:
            return
        changed = {(self._topic, number): one.offset for number, one in places.items()}
        changed = {place: offset for place, offset in changed.items() if self._kept.get(place) != offset}
        if changed:
            self._client.commit_offsets(self._group, changed, f"{chain.HERE} {self._id}")
            self._kept |= changed

    def bury(self, partition: int, record: Record, reason: str) -> None:
        """See `Source`."""
        self._dead.add(partition, record, reason)

    def close(self) -> None:
        """See `Source`."""
        self._dead.close()


class TopicTarget:
    """`Target` for a topic. `place`: the topic and the group. `is_own`: the source is in the same cluster. `spec`: how
    the topic is declared, if it is one of the platform's.
    """

    def __init__(
        self, client: KafkaClient, place: tuple[str, str], *, is_own: bool, spec: TopicSpec | None = None
    ) -> None:
        self._client, self._is_own, self._spec = client, is_own, spec
        self._topic, self._group = place
        self._positions_in = self._topic
        self.delay_s = 0.0
        self._writers: dict[int, Transactions] = {}
        self.written: dict[int, Position] = {}

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        """See `Target`."""
        self._positions_in = source if self._is_own else self._topic
        self._check_topic(max(partitions, default=0) + 1)
        self._writers = {
            number: self._client.transactions(chain.transaction_of(self._group, number)) for number in partitions
        }
        found = self._client.committed(self._group)
        places = {number: found.get((self._positions_in, number)) for number in partitions}
        self.written = {number: _position(one) for number, one in places.items() if one is not None and _is_ours(one)}
        return self.written

    def _check_topic(self, count: int) -> None:
        if self._topic not in self._client.topics():
            with suppress(Conflict):
                self._client.create_topic(self._topic, count, {})
            return
        there = len(self._client.topics([self._topic])[self._topic].partitions)
        if not self._is_own and there < count:
            told = f"cannot write to {self._topic}: it has {there} partitions, and the topic that is read has {count}"
            raise Conflict(told, hint=f"give {self._topic} {count} partitions: each has a position there")

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        """See `Target`."""
        writer = self._writers[min(places)]
        try:
            if records:
                writer.append(self._topic, [self._signed(record) for record in records])
            moved = {(self._positions_in, number): one for number, one in places.items()}
            notes = {place: f"{chain.HERE} {one.note}" for place, one in moved.items()}
            writer.commit(self._group, {place: one.offset for place, one in moved.items()}, metadata=notes)
            self.written |= places
        except Error as error:
            with suppress(Error):
                writer.abort()
            if (
                isinstance(error, Refused)
                and error.code.startswith(("kafka_", "librdkafka"))
                and error.code not in FAULTS
            ):
                raise Unavailable(error.message, hint=error.hint) from error  # it is not the fault of a record
            raise

    def tick(self) -> None:
        """See `Target`. Nothing waits here."""

    def _signed(self, record: Record) -> Record:
        """With the version of the target's schema instead of that of the source."""
        if self._spec is None or self._spec.schema is None:
            return record
        rest = tuple(one for one in record.headers if one[0] not in SCHEMA_HEADERS)
        return dead_letters.signed(record._replace(headers=rest), self._group, self._spec)

    def close(self) -> None:
        """See `Target`."""
        self._writers = {}
        self._client.close()


def _is_ours(committed: OffsetAndMetadata) -> bool:
    return chain.note(committed.metadata)[0] == chain.HERE


def _position(committed: OffsetAndMetadata) -> Position:
    return Position(committed.offset, chain.note(committed.metadata)[1])
