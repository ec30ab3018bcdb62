"""A topic as the source of a stage, in the platform's own cluster or in another one.

The target stores the position (`topic_target.py`, `databases/tables.py`, `archives/`). Its note is the topic
id, because offsets restart when a topic is recreated.

The stage's consumer group in the source cluster always has a copy of the position, for `hw topic lag`. If the stage did
not write that offset itself, an operator has moved the group, and the stage resumes there. `chain.py` handles changes
to a chain.
"""

import time
from collections.abc import Callable, Hashable, Mapping, Sequence
from typing import Any

from headworks.connector_api.registry import ARCHIVE_KINDS
from headworks.errors import Conflict, Refused, Unavailable
from headworks.history.archive_groups import is_archived_already
from headworks.model.stage.positions import Position, topic_id
from headworks.model.stage.specs import Start
from headworks.records.frames import Frame
from headworks.stage.interface import Backlog, Batch, FormerSource
from headworks.stage.kafka import notes
from headworks.stage.kafka.chain import Chain, Handover, stable_notes
from headworks.stage.kafka.chain_state import Reader
from headworks.stage.kafka.fetch_buffer import FetchBuffer, SharedFetch
from headworks.stage.kafka.notes import Noted, of_kind
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.route import Route
from headworks.streams.client.dead_letters import for_group, has_redriven
from headworks.streams.client.deletions import expiring_offsets
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record

PARTITIONS_MAX = 1000  # of a topic that a stage reads
RENEW_S = 3600.0  # interval for recommitting offsets, which Kafka expires after a week or a day
WAIT_S_MIN = 0.02  # the read timeout just after records have arrived
BEGINNING = -1  # a pseudo-offset: the oldest available record


class OffsetPositions(Sequence[Position]):
    """The position after each record, computed on demand: only a batch that is split needs them."""

    def __init__(self, records: Sequence[Record], note: str) -> None:
        self._records, self._note = records, note

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return OffsetPositions(self._records[index], self._note)
        return Position(self._records[index].offset + 1, self._note)


class TopicSource:
    """`Source` for a topic. With `is_own`, the target shares its cluster and commits the group's offsets."""

    def __init__(
        self, client: KafkaClient, topic: str, group: str, chain: Chain, *, is_own: bool, is_archive: bool = False
    ) -> None:
        self._is_archive = is_archive
        self._client, self._chain, self._is_own = client, chain, is_own
        self._topic, self._group = topic, group
        self._handover = Handover(client, self._group, self._topic, chain)
        self.name = self._topic
        self._shared: SharedFetch | None = None
        self._buffer = FetchBuffer(client, self._topic)
        self._has_begun = False
        self._id = ""
        self.lost, self.warning = 0, ""
        self._lost_until: dict[int, int] = {}
        self._kept: dict[int, Position] = {}
        self._renewed_at = self._read_at = 0.0

    @property
    def is_interruptible(self) -> bool:
        """Whether a stop of the stage ends the wait in `read`."""
        return isinstance(self._client, EmbeddedClient) and self._client.cancel is not None

    @property
    def prefetches(self) -> bool:
        """Whether the client fetches ahead, and discards that data if a `read` omits its partition."""
        return not isinstance(self._client, EmbeddedClient)

    def share_fetches(self, shared: SharedFetch) -> None:
        """Call this before `open`."""
        self._shared = shared

    def once[T](self, key: Hashable, compute: Callable[[], T]) -> T:
        """See `SharedFetch`. The key need only be unique within the topic."""
        return compute() if self._shared is None else self._shared.once((self._topic, key), compute)

    def open(self) -> list[int]:
        topic_id, count = self.once("id", lambda: id_of(self._client, self._topic))
        if topic_id != self._id:
            self._buffer.clear()
            self._id, self._buffer = topic_id, FetchBuffer(self._client, self._topic, self._shared)
        if count > PARTITIONS_MAX:
            raise Refused(
                f"cannot read {self._topic}: it has {count} partitions, but a stage supports at most {PARTITIONS_MAX}"
            )
        return [number for number in range(count) if self._chain.has(number)]

    def former(self) -> FormerSource | None:
        topic = self._client.persist(self._handover.former)
        if topic is None:
            return None
        chain = self._chain._replace(start="oldest")
        former = FormerTopic(self._client, topic, self._group, chain, is_own=self._is_own)
        former._handover = self._handover
        return former

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        numbers, noted, initial = self.open(), self._committed_notes(), dict[int, int]()
        if self._has_begun and of_kind(noted, *notes.ENDED):
            raise Conflict(f"another stage has replaced this stage as the reader of {self._topic}")
        start: Start = "oldest"  # in partitions that were added
        if of_kind(noted, *notes.CONNECTED).keys().isdisjoint(numbers):
            initial, start = self._join()
            noted = stable_notes(self._client, Reader(self._group, self._topic), numbers)
        if of_kind(noted, notes.PAUSED).keys() & numbers:
            raise Unavailable(f"reading {self._topic} is paused while the chain of stages changes")
        requested = {number: self._desired_offset(known.get(number), noted.get(number)) for number in numbers}
        for number in (initial.keys() & numbers) - of_kind(noted, "", *notes.READING).keys():
            requested[number] = max(initial[number], requested[number] or 0)
        positions = self._in_range(requested, start)
        new = {number: position for number, position in positions.items() if number not in noted}
        if new and not self._is_own:  # `start: newest` means now, even if the target cannot be reached for days
            self._commit(new)
        return positions

    def _join(self) -> tuple[dict[int, int], Start]:
        return self._client.persist(lambda: self._handover.join(self._id))

    def _committed_notes(self) -> dict[int, Noted]:
        """The committed offsets of the stage's group in this topic."""
        committed = self._client.committed(self._group).items()
        return {number: notes.parse(entry) for (topic, number), entry in committed if topic == self._topic}

    def _desired_offset(self, known: Position | None, noted: Noted | None) -> int | None:
        """The offset that the stage or an operator has chosen, or None if the stage is new to this partition."""
        if noted is not None and not noted.kind:
            return noted.offset
        if known is not None and known.note == self._id:
            is_moved = noted is not None and (noted.kind, noted.id) == (notes.JOINING, self._id)
            return max(known.offset, noted.offset) if noted and is_moved else known.offset
        if noted is None or noted.kind in notes.ENDED:
            return None
        return noted.offset if noted.id in ("", self._id) else BEGINNING

    def _in_range(self, requested: Mapping[int, int | None], start: Start) -> dict[int, Position]:
        """Resolve offsets to positions. An offset that is out of range falls back to the partition's start."""
        starts, ends = self._offsets(requested, START), self._offsets(requested, END)
        positions = {}
        for number, candidate in requested.items():
            offset = (starts if start == "oldest" else ends)[number] if candidate is None else candidate
            self._count_lost(number, offset, starts[number])
            is_available = starts[number] <= offset <= ends[number]  # false if the topic was recreated
            positions[number] = Position(offset if is_available else starts[number], self._id)
        return positions

    def _count_lost(self, partition: int, offset: int, start: int) -> None:
        """Count the records between a position and the start of its partition as lost, each only once."""
        if 0 <= offset < start:
            self.lost += max(0, start - max(offset, self._lost_until.get(partition, 0)))
            self._lost_until[partition] = start

    def _offsets(self, numbers: Mapping[int, object], at: int) -> dict[int, int]:
        partitions = [(self._topic, number) for number in numbers]
        offsets = self.once((at, *numbers), lambda: self._client.offsets(partitions, at))
        return {number: offset for (_, number), offset in offsets.items()}

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        if not places:  # there are more instances than partitions
            time.sleep(wait_s)
            return []
        if len(self._current_positions(places)) < len(places):
            raise Unavailable(f"{self._topic} was deleted and recreated")
        fetched = self._fetch({number: position.offset for number, position in places.items()}, wait_s)
        return [self._batch(number, *result) for number, result in fetched.items()]

    def _fetch(self, offsets: Mapping[int, int], wait_s: float) -> dict[int, tuple[Sequence[Record], int]]:
        """A read that a stop cannot interrupt waits no longer than the topic has been idle.

        Input tends to cease just when the upstream stage is being replaced too.
        """
        if not self.is_interruptible:
            wait_s = min(wait_s, max(time.monotonic() - self._read_at, WAIT_S_MIN))
        fetched = self._buffer.read(offsets, wait_s)
        if fetched:
            self._read_at = time.monotonic()
        return fetched

    def _batch(self, partition: int, records: Sequence[Record], following: int) -> Batch:
        if records.has_redriven if isinstance(records, Frame) else has_redriven(records):
            if self._is_archive:
                records = [record for record in records if not is_archived_already(record, self._topic, self._group)]
            records = [own for record in records if (own := for_group(record, self._topic, self._group))]
        return Batch(partition, records, OffsetPositions(records, self._id), Position(following, self._id))

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {number: end > places[number].offset for number, end in self._offsets(places, END).items()}

    def ends(self, places: Mapping[int, Position]) -> dict[int, int]:
        """The offset after the last committed record of each of these partitions."""
        return self._offsets(places, END)

    def is_expiring(self, places: Mapping[int, Position]) -> bool:
        own = self._current_positions(places)
        return any(
            own[number].offset < offset for number, offset in expiring_offsets(self._client, self._topic, own).items()
        )

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        own = self._current_positions(places)
        starts, ends = self._offsets(own, START), self._offsets(own, END)
        for number, position in own.items():
            self._count_lost(number, max(position.offset, self._buffer.fetched_until(number)), starts[number])
        offsets = {number: max(position.offset, starts[number]) for number, position in own.items()}
        self._buffer.release(offsets)
        waiting = sum(max(0, ends[number] - offset) for number, offset in offsets.items())
        return Backlog(waiting, self._waiting_since(offsets, ends) if waiting else 0.0)

    def _waiting_since(self, offsets: Mapping[int, int], ends: Mapping[int, int]) -> float:
        return self._buffer.oldest_ms(offsets) / 1000

    def _current_positions(self, positions: Mapping[int, Position]) -> dict[int, Position]:
        """Drop the positions that belong to a previous source topic."""
        return {number: position for number, position in positions.items() if topic_id(position.note) == self._id}

    def keep(self, places: Mapping[int, Position]) -> None:
        own, is_due = self._current_positions(places), abs(time.time() - self._renewed_at) > RENEW_S
        self._has_begun = True
        if self._is_own or (own == self._kept and not is_due):
            return
        changed = dict(own)
        for (topic, number), committed in self._client.committed(self._group).items():
            noted = notes.parse(committed)
            if topic == self._topic and noted.kind == notes.HERE and own.get(number) == (committed.offset, noted.note):
                del changed[number]  # it may have a receipt, which must stay
                if is_due:
                    self._client.commit_offsets(self._group, {(topic, number): committed.offset}, committed.metadata)
        self._commit(changed)
        self._kept, self._renewed_at = own, time.time() if is_due else self._renewed_at

    def _commit(self, positions: Mapping[int, Position]) -> None:
        for note in {position.note for position in positions.values()}:
            offsets = {
                (self._topic, number): position.offset
                for number, position in positions.items()
                if position.note == note
            }
            self._client.commit_offsets(self._group, offsets, f"{notes.HERE} {note}")

    def close(self) -> None:
        self._buffer.clear()
        self._client.close()


class FormerTopic(TopicSource):
    """`FormerSource` for a topic."""

    _last: Mapping[int, int] = {}

    def announce(self, places: Mapping[int, Position], reached: Mapping[int, int]) -> None:
        leaving = {
            partition: Noted(position.offset, notes.LEAVING, position.note, reached[partition])
            for partition, position in places.items()
        }
        self._handover.announce(self._topic, leaving)
        last = self._client.persist(lambda: self._handover.last_offsets(self._topic, self._id))
        self._last = {**reached, **last}

    def _join(self) -> tuple[dict[int, int], Start]:
        raise Unavailable(f"another process of this stage has already switched away from {self._topic}")

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """Read only up to the agreed final offsets."""
        batches = super().read(
            {number: item for number, item in places.items() if item.offset < self._last[number]}, wait_s
        )
        return [
            self._batch(number, [item for item in records if item.offset < last], min(following.offset, last))
            for number, records, _, following in batches
            for last in (self._last[number],)
        ]

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        return {number: position.offset < self._last[number] for number, position in places.items()}

    def leave(self, places: Mapping[int, Position]) -> None:
        self._handover.pause(self._topic, {number: position.offset for number, position in places.items()}, self._id)


def source_client(route: Route) -> KafkaClient:
    """A client whose wait for records ends when the stage stops, if its cluster allows that."""
    client = route.client(route.source)
    if isinstance(client, EmbeddedClient) and isinstance(route.stopping, PollableEvent):
        client.cancel = route.stopping
    return client


def create_source(route: Route) -> TopicSource:
    """The constructor of topic sources."""
    client = source_client(route)
    is_archive = route.target.kind in ARCHIVE_KINDS
    return TopicSource(
        client, route.source.name, route.source_group, route.chain, is_own=route.same_cluster, is_archive=is_archive
    )
