"""A topic as the target of a stage, in the platform's own cluster or in another one.

A stage's position is the offset of its consumer group. It is committed in the target's cluster, in the transaction that
writes the records:

    source and target in one cluster    the group's offset in the source topic
    in two clusters                     the group's offset in the target topic, which stands for a source offset

The second case therefore needs at least as many partitions in the target as in the source.

Each partition has its own transactional id, so a stage can have several instances, each of which fences the previous
owners of its partitions. A single-instance stage writes all partitions in one transaction, under an additional id. It
acquires that id first, and the instances of a multi-instance stage acquire it last, so one of two processes that
contend for a partition is always fenced, in any interleaving.

With several instances, a window has records from all partitions of its instance, and is written under the id of the
first. Their offsets record that id in advance, so a process that takes over any of them fences the writer too.

Read next: `positions/`, which chooses the group; `topics.py`, for the source.
"""

import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple, NoReturn

from headworks.connector_api.registry import SOURCES
from headworks.errors import Conflict, Denied, Error, Refused, Unavailable
from headworks.model.cluster.origin import NODE_HEADER
from headworks.model.records.record_schema import record_schema
from headworks.model.specs import TopicSpec
from headworks.model.stage.positions import Position
from headworks.stage.interface import RefusedWrite
from headworks.stage.kafka import notes
from headworks.stage.kafka.chain import ALL, transaction_of
from headworks.stage.kafka.notes import Noted
from headworks.stage.kafka.single_topic import SingleTopic
from headworks.stage.kafka.topics import RENEW_S
from headworks.stage.route import Route
from headworks.streams.client import dead_letters
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import (
    AUTOMATIC_CODEC,
    END,
    HIGH_WATERMARK,
    START,
    Changelog,
    KafkaClient,
    Move,
    Transactions,
)
from headworks.streams.client.topic_lookup import has_topic, id_of
from headworks.streams.client.transactions import PreparedCommit, TransactionalProducer
from headworks.streams.log.record_batch import Record
from headworks.streams.log.record_columns import RecordColumns
from headworks.streams.protocol import error_codes

FAULTS = {  # error codes with which a cluster rejects individual records
    f"kafka_{code}"
    for code in (error_codes.MESSAGE_TOO_LARGE, error_codes.INVALID_RECORD, error_codes.INVALID_TIMESTAMP)
}
SCHEMA_HEADERS = ("hw-version", "hw-schema")


class Written(NamedTuple):
    """The location of a record in the target."""

    topic_id: str
    partition: int
    offset: int


class Receipts:
    """Recovers a link's position after the target cluster has expired it. `client`: of the source cluster.

    The copy of the position in the source cannot show whether the last transaction committed. So before each commit
    the copy gets a receipt, with the new position and the location of one written record:

        stage NOTE > OFFSET NOTE TOPIC-ID PARTITION OFFSET

    The transaction committed if that record is visible. If retention has removed it, its records are sent again.
    They are also sent again if the stage may not read its target, as on an edge node, and `unverified` counts them.
    """

    def __init__(self, client: KafkaClient, group: str) -> None:
        self._client, self._group = client, group
        self.unverified = 0

    def note(self, topic: str, before: Mapping[int, Position], after: Mapping[int, Position], record: Written) -> None:
        """Store a receipt for a transaction that contains `record` and is about to advance the positions."""
        for number, following in after.items():
            receipt = " ".join(map(str, (*following, *record)))
            text = f"{notes.HERE} {before[number].note}{notes.RECEIPT}{receipt}"
            self._client.commit_offsets(self._group, {(topic, number): before[number].offset}, text)

    def positions(self, topic: str, numbers: Sequence[int], counts: Callable[[Written], bool]) -> dict[int, Position]:
        """Recover these partitions' positions. `counts` checks whether a record is committed in the target."""
        positions = {}
        self.unverified = 0
        for (name, number), committed in self._client.committed(self._group).items() if numbers else ():
            noted = notes.parse(committed)
            if name != topic or number not in numbers or noted.kind not in notes.READING:
                continue
            positions[number] = Position(noted.offset, noted.note)
            if " " in noted.receipt:
                offset, note, id, partition, first = noted.receipt.split(" ")
                try:
                    if counts(Written(id, int(partition), int(first))):
                        positions[number] = Position(int(offset), note)
                except Denied:
                    self.unverified += max(0, int(offset) - noted.offset)
        return positions


class Way(NamedTuple):
    """How a stage reaches its target. With `is_own`, the source is in the same cluster.

    With `is_alone`, the stage has one instance. `receipts` is set if the source is a topic in another cluster.
    `origin` is the name of this node if the target is shared and the node has its own topics.
    """

    is_own: bool
    is_alone: bool = True
    receipts: Receipts | None = None
    origin: str = ""


@dataclass
class _Gathered:
    """The writes of one turn in a tick, which form one transaction. `durable` are the positions before them."""

    durable: dict[int, Position]
    parts: list[Sequence[Record]] = field(default_factory=list)
    positions: dict[int, Position] = field(default_factory=dict)
    state: Changelog | None = None

    def add(self, records: Sequence[Record], positions: Mapping[int, Position], state: Changelog | None) -> None:
        self.parts.append(records)
        self.positions |= positions
        if state is not None:
            self.state = state if self.state is None else (state[0], [*self.state[1], *state[1]])


class TopicTarget:
    """`Target` for a topic. `spec` is its declaration, if it is one of the platform's topics."""

    def __init__(self, client: KafkaClient, topic: str, group: str, way: Way, *, spec: TopicSpec | None = None) -> None:
        self._client, self._way, self._spec = client, way, spec
        self._topic, self._group = topic, group
        self._source, self._positions_in, self._id = "", self._topic, ""
        self.delay_s, self.takes_several, self.throttled_until = 0.0, way.is_alone, 0.0
        self._writers: dict[int, Transactions] = {}
        self.written: dict[int, Position] = {}
        self._renewed_at = 0.0
        self._first: int | None = None  # this instance's first partition, if there are several instances
        self._gathered: _Gathered | None = None

    @property
    def client(self) -> KafkaClient:
        """The connection to the target's cluster."""
        return self._client

    @property
    def producer_id(self) -> int:
        """The ID in the batches of a stage with one instance; -1 if it is unknown."""
        writer = self._writers.get(ALL)
        return writer.producer_id if isinstance(writer, TransactionalProducer) else -1

    @property
    def unverified(self) -> int:
        """The number of records after the positions of `open` that the topic may already have."""
        return self._way.receipts.unverified if self._way.receipts else 0

    @property
    def producer_ids(self) -> tuple[int, ...]:
        """The IDs in the batches that it writes; none in an external cluster."""
        return tuple(writer.id for writer in self._writers.values() if isinstance(writer, TransactionalProducer))

    def end_offsets(self) -> dict[int, int]:
        """The lowest offset that its next record can get in each partition."""
        partitions = [(self._topic, number) for number in range(id_of(self._client, self._topic)[1])]
        return {number: end for (_, number), end in self._client.offsets(partitions, HIGH_WATERMARK).items()}

    def open(self, source: str, partitions: Sequence[int]) -> dict[int, Position]:
        self._source, self._positions_in = source, source if self._way.is_own else self._topic
        self._check_topic(max(partitions, default=0) + 1)
        self._writers = {}
        for part in (ALL, *partitions) if self._way.is_alone else (*partitions, ALL):
            writer = self._client.transactions(transaction_of(self._group, part))
            if (part == ALL) == self._way.is_alone:
                self._writers[part] = writer
        self._first = None if self._way.is_alone else min(partitions, default=None)
        noted = self._committed_notes(partitions)
        if others := {int(item.receipt) for item in noted.values() if item.receipt.isdecimal()} - {*partitions}:
            for part in others:
                self._client.transactions(transaction_of(self._group, part))
            noted = self._committed_notes(partitions)
        positions = {
            number: Position(item.offset, item.note) for number, item in noted.items() if item.kind in notes.READING
        }
        if self._way.receipts is not None:
            forgotten = [item for item in partitions if item not in positions]
            positions |= self._way.receipts.positions(source, forgotten, self._counts)
        self.written, self._renewed_at = positions, 0.0
        if not self._way.is_alone:
            self.tick()
        return self.written

    def _committed_notes(self, partitions: Sequence[int]) -> dict[int, Noted]:
        committed = self._client.committed(self._group, [(self._positions_in, number) for number in partitions])
        return {number: notes.parse(entry) for (_, number), entry in committed.items()}

    def _check_topic(self, count: int) -> None:
        initial = count if self._spec is None else self._spec.partitions  # the platform may be creating it too
        self._id, actual = ensure_topic(self._client, self._topic, initial)
        if not self._way.is_own and actual < count:
            message = f"cannot write to {self._topic}: it has {actual} partitions, but the source topic has {count}"
            raise Conflict(
                message,
                hint=f"increase {self._topic} to {count} partitions; each stores the position of one source partition",
            )

    def _counts(self, record: Written) -> bool:
        """Whether the record exists in the topic and is committed."""
        partition = (self._topic, record.partition)
        if record.topic_id != self._id:
            return False
        start, end = (self._client.offsets([partition], edge)[partition] for edge in (START, END))
        if not start <= record.offset < end:
            return False
        batches = self._client.fetch({partition: record.offset})
        return any(fetched.offset == record.offset for batch in batches for fetched in batch.records)

    def write(self, records: Sequence[Record], places: Mapping[int, Position]) -> None:
        if self._way.is_alone:
            self._write(self._writers[ALL], records, places)
        elif records:
            self._write(self._writers[min(places)], records, places)
        else:
            for number, position in places.items():
                self._write(self._writers[number], [], {number: position})

    def write_with_state(self, records: Sequence[Record], positions: Mapping[int, Position], state: Changelog) -> None:
        """`write` for a stage with one instance, which also appends to the changelog of its state."""
        self._write(self._writers[ALL], records, positions, state)

    @property
    def can_share_commit(self) -> bool:
        """Whether its writes can be gathered for a shared commit."""
        writer = self._writers.get(ALL)
        return isinstance(writer, TransactionalProducer) and writer.has_shared_commit and self._way.receipts is None

    def gather(self) -> None:
        """Only collect the following writes, although `written` has their positions, until `end_gathering`."""
        self._gathered = _Gathered(dict(self.written))

    def prepare_gathered(self) -> PreparedCommit | None:
        """The transaction for a shared commit. None if nothing was written, or it was too large and is committed."""
        gathered, writer = self._gathered, self._writers[ALL]
        assert gathered is not None and isinstance(writer, TransactionalProducer)
        records = RecordColumns.joined(gathered.parts)
        if not (records or gathered.positions or gathered.state):
            return None
        try:
            prepared = writer.prepare(
                self._topic, self._checked(records), self._move(gathered.positions), gathered.state
            )
        except Error as error:
            self.raise_translated(error)
        if prepared is None:
            self._commit(writer, records, gathered.positions, gathered.state)
        return prepared

    def end_gathering(self, *, is_committed: bool) -> None:
        """Write directly again. Unless the gathered writes are committed, the target must be reopened."""
        if self._gathered is not None and not is_committed:
            self.written = self._gathered.durable
        self._gathered = None

    def _move(self, positions: Mapping[int, Position]) -> Move:
        offsets = {(self._positions_in, number): position.offset for number, position in positions.items()}
        first = "" if self._first is None else f"{notes.RECEIPT}{self._first}"
        texts = {
            (self._positions_in, number): f"{notes.HERE} {position.note}{first}"
            for number, position in positions.items()
        }
        return Move(self._group, offsets, texts)

    def _write(
        self,
        writer: Transactions,
        records: Sequence[Record],
        positions: Mapping[int, Position],
        state: Changelog | None = None,
    ) -> None:
        if self._gathered is None:
            self._commit(writer, records, positions, state)
        else:
            self._gathered.add(records, positions, state)
        self.written |= positions

    def _commit(
        self,
        writer: Transactions,
        records: Sequence[Record],
        positions: Mapping[int, Position],
        state: Changelog | None,
    ) -> None:
        move = self._move(positions)
        try:
            signed = self._checked(records)
            if signed and self._way.receipts is not None:
                firsts = writer.append(self._topic, signed)
                self._way.receipts.note(self._source, self.written, positions, Written(self._id, *min(firsts.items())))
                writer.commit(move.group, move.places, metadata=move.metadata)
            else:
                wait_s = writer.commit_records(self._topic, signed, move, state)
                self.throttled_until = time.monotonic() + wait_s
        except Error as error:
            with suppress(Error):
                writer.abort()
            self.raise_translated(error)

    def raise_translated(self, error: Exception) -> NoReturn:
        """Raise the error of a commit as `Target.write` must."""
        if not isinstance(error, Refused):
            raise error
        if error.code.startswith(("kafka_", "librdkafka")) and error.code not in FAULTS:
            raise Unavailable(error.message, hint=error.hint) from error  # no record is at fault
        raise RefusedWrite(error.message, self._find_rejected) from error

    def _find_rejected(self, groups: Sequence[Sequence[Record]], first: int = 0) -> dict[int, str]:
        """See `RefusedWrite`. Bisects with transactions that are always aborted."""
        writer = self._client.transactions(f"{transaction_of(self._group, self._first or 0)}:trial")
        try:
            writer.append(self._topic, self._checked([record for group in groups for record in group]))
            return {}
        except Refused as error:
            if len(groups) == 1:
                return {first: error.message}
        finally:
            with suppress(Error):
                writer.abort()
        middle = len(groups) // 2
        return self._find_rejected(groups[:middle], first) | self._find_rejected(groups[middle:], first + middle)

    def tick(self) -> None:
        """Periodically recommit the positions, because clusters expire unused offsets and transactional ids."""
        if self.written and abs(time.time() - self._renewed_at) > RENEW_S:
            self.write([], dict(self.written))
            self._renewed_at = time.time()

    def flush(self) -> None:
        """A no-op: writes are not buffered."""

    def _checked(self, records: Sequence[Record]) -> Sequence[Record]:
        """Sign the records, and enforce the schema in place of a cluster that does not."""
        schema = self._spec.schema if self._spec is not None else None
        if schema is not None and schema.violation == "refuse" and not isinstance(self._client, EmbeddedClient):
            for record in records:
                if fault := record_schema(schema.text).fault(record.value):
                    raise Refused(f"cannot write to {self._topic}: {fault}", code="invalid_record")
        if schema is not None:
            records = [signed_record(record, self._group, self._spec) for record in records]
        return _with_origin(records, self._way.origin) if self._way.origin else records

    def close(self) -> None:
        self._writers = {}
        self._client.close()


def signed_record(record: Record, producer: str, topic: TopicSpec | None) -> Record:
    """Replace the source's schema version in a record with the target's."""
    if topic is None or topic.schema is None:
        return record
    rest = tuple(header for header in record.headers if header[0] not in SCHEMA_HEADERS)
    return dead_letters.with_provenance(record._replace(headers=rest), producer, topic)


def _with_origin(records: Sequence[Record], node: str) -> list[Record]:
    """A record that only passes through this node keeps its origin, unless the broker replaces it."""
    origin = (NODE_HEADER, node.encode())
    return [
        record if NODE_HEADER in dict(record.headers) else record._replace(headers=(*record.headers, origin))
        for record in records
    ]


def ensure_topic(client: KafkaClient, topic: str, partitions: int) -> tuple[str, int]:
    """Create a topic if it does not exist. Returns its id and partition count."""
    if not has_topic(client, topic):
        with suppress(Conflict):
            client.create_topic(topic, partitions, {})
    return id_of(client, topic)


def create_target(route: Route) -> TopicTarget:
    """The constructor of topic targets."""
    source, target = route.source, route.target
    is_link = target.is_remote_topic and source.in_kafka and not route.same_cluster
    receipts = Receipts(route.client(source), route.source_group) if is_link else None
    origin = os.environ.get("HEADWORKS_TOPICS_NODE", "") if target.is_shared else ""
    way = Way(route.same_cluster, route.spec.instances == 1, receipts, origin)
    declared = SingleTopic(target.name).specs.get(target.name) if target.is_platform_topic else None
    client = route.client(target)
    has_own_limit = declared is not None and "max.message.bytes" in declared.settings  # it counts compressed bytes
    if not (SOURCES[source.kind].replayable or "compression" in target.options or has_own_limit):
        client.compression = AUTOMATIC_CODEC
    return TopicTarget(client, target.name, route.target_group, way, spec=declared)
