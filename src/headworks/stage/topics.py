"""A topic as the source of a stage, in the platform's own cluster or in another one.

The target keeps the position: `topic_target.py`, `tables.py`, `parquet.py`. Its note is the id of the topic, since
offsets begin again when a topic is created again.

In the source cluster the stage's consumer group always has the position too, for `hw topic lag`. If the stage did not
write it itself, a person has moved the group, and the stage continues there. When a chain is changed: `chain.py`.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

from headworks.errors import Conflict, Refused, Unavailable
from headworks.model.stages import Start
from headworks.stage import notes
from headworks.stage.chain import Chain, Handover, stable_notes
from headworks.stage.chain_state import Reader, id_of
from headworks.stage.fetch_buffer import FetchBuffer
from headworks.stage.interface import Backlog, Batch, FormerSource, Position
from headworks.stage.notes import Noted, of_kind
from headworks.stage.pollable_event import PollableEvent
from headworks.stage.route import Route
from headworks.streams.client.dead_letters import REDRIVEN, for_group
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import END, START, KafkaClient
from headworks.streams.log.record_batch import Record

PARTITIONS_MAX = 1000  # of a topic that a stage reads
RENEW_S = 3600.0  # offsets are committed again so often: Kafka forgets them after a week, or a day
WAIT_S_MIN = 0.02  # for records, just after some have come
BEGINNING = -1  # instead of an offset: the oldest record that is there


class OffsetPositions(Sequence[Position]):
    """The position after each record, computed on demand: only a batch that is split needs them."""

    def __init__(self, records: list[Record], note: str) -> None:
        self._records, self._note = records, note

    def __len__(self) -> int:
        return len(self._records)

    def __getitem__(self, index: int | slice) -> Any:
        if isinstance(index, slice):
            return OffsetPositions(self._records[index], self._note)
        return Position(self._records[index].offset + 1, self._note)


class TopicSource:
    """`Source` for a topic. `place`: the topic and the group. `is_own`: it is in the cluster of the target, which keeps
    the group's position then.
    """

    def __init__(self, client: KafkaClient, topic: str, group: str, about: Chain, *, is_own: bool) -> None:
        self._client, self._chain, self._is_own = client, about, is_own
        self._topic, self._group = topic, group
        self._handover = Handover(client, self._group, self._topic, about)
        self.name = self._topic
        self._buffer = FetchBuffer(client, self._topic)
        self._has_begun = False
        self._id = ""
        self.lost, self.doubt = 0, ""
        self._lost_until: dict[int, int] = {}
        self._kept: dict[int, Position] = {}
        self._renewed_at = self._read_at = 0.0

    @property
    def is_interruptible(self) -> bool:
        """Whether a stop of the stage ends the wait in `read`."""
        return isinstance(self._client, EmbeddedClient) and self._client.cancel is not None

    def open(self) -> list[int]:
        """See `Source`."""
        topic_id, count = id_of(self._client, self._topic)
        if topic_id != self._id:
            self._id, self._buffer = topic_id, FetchBuffer(self._client, self._topic)
        if count > PARTITIONS_MAX:
            raise Refused(
                f"cannot read {self._topic}: it has {count} partitions, but a stage supports at most {PARTITIONS_MAX}"
            )
        return [number for number in range(count) if self._chain.has(number)]

    def former(self) -> FormerSource | None:
        """See `Source`."""
        topic = self._client.persist(self._handover.former)
        if topic is None:
            return None
        about = self._chain._replace(start="oldest")
        found = FormerTopic(self._client, topic, self._group, about, is_own=self._is_own)
        found._handover = self._handover
        return found

    def resume(self, known: Mapping[int, Position]) -> dict[int, Position]:
        """See `Source`."""
        numbers, noted, begins = self.open(), self._noted(), dict[int, int]()
        if self._has_begun and of_kind(noted, *notes.ENDED):
            raise Conflict(f"another stage has replaced this stage as the reader of {self._topic}")
        start: Start = "oldest"  # in partitions that were added
        if of_kind(noted, *notes.CONNECTED).keys().isdisjoint(numbers):
            begins, start = self._join()
            noted = stable_notes(self._client, Reader(self._group, self._topic), numbers)
        if of_kind(noted, notes.PAUSED).keys() & numbers:
            raise Unavailable(f"reading {self._topic} is paused while the chain of stages changes")
        wanted = {number: self._wanted(known.get(number), noted.get(number)) for number in numbers}
        for number in (begins.keys() & numbers) - of_kind(noted, "", *notes.READING).keys():
            wanted[number] = max(begins[number], wanted[number] or 0)
        found = self._in_range(wanted, start)
        new = {number: one for number, one in found.items() if number not in noted}
        if new and not self._is_own:  # `start: newest` means now, even if the target cannot be reached for days
            self._commit(new)
        return found

    def _join(self) -> tuple[dict[int, int], Start]:
        return self._client.persist(lambda: self._handover.join(self._id))

    def _noted(self) -> dict[int, Noted]:
        """The offsets of our group."""
        found = self._client.committed(self._group).items()
        return {number: notes.parse(one) for (topic, number), one in found if topic == self._topic}

    def _wanted(self, known: Position | None, noted: Noted | None) -> int | None:
        """Where the stage or a person wants to go on; None when the stage is new here."""
        if noted is not None and not noted.kind:
            return noted.offset
        if known is not None and known.note == self._id:
            is_moved = noted is not None and (noted.kind, noted.id) == (notes.JOINING, self._id)
            return max(known.offset, noted.offset) if noted and is_moved else known.offset
        if noted is None or noted.kind in notes.ENDED:
            return None
        return noted.offset if noted.id in ("", self._id) else BEGINNING

    def _in_range(self, wanted: Mapping[int, int | None], start: Start) -> dict[int, Position]:
        """These offsets, as far as their records are there."""
        starts, ends = self._offsets(wanted, START), self._offsets(wanted, END)
        found = {}
        for number, one in wanted.items():
            offset = (starts if start == "oldest" else ends)[number] if one is None else one
            self._count_lost(number, offset, starts[number])
            is_there = starts[number] <= offset <= ends[number]  # not if the topic was created again
            found[number] = Position(offset if is_there else starts[number], self._id)
        return found

    def _count_lost(self, partition: int, offset: int, start: int) -> None:
        """Records between a position and the start of its partition, each once."""
        if 0 <= offset < start:
            self.lost += max(0, start - max(offset, self._lost_until.get(partition, 0)))
            self._lost_until[partition] = start

    def _offsets(self, numbers: Mapping[int, object], at: int) -> dict[int, int]:
        found = self._client.offsets([(self._topic, number) for number in numbers], at)
        return {number: offset for (_, number), offset in found.items()}

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """See `Source`. With an external cluster a stage cannot stop while it waits, and records stop coming just when
        the stage before it is replaced, too. So it waits no longer than the topic has been silent.
        """
        if not places:  # there are more instances than partitions
            time.sleep(wait_s)
            return []
        if len(self._own(places)) < len(places):
            raise Unavailable(f"{self._topic} was deleted and recreated")
        wait_s = min(wait_s, max(time.monotonic() - self._read_at, WAIT_S_MIN))
        found = self._buffer.read({number: position.offset for number, position in places.items()}, wait_s)
        if found:
            self._read_at = time.monotonic()
        return [self._batch(number, *one) for number, one in found.items()]

    def _batch(self, partition: int, records: list[Record], following: int) -> Batch:
        if any(name.startswith(REDRIVEN) for headers in {record.headers for record in records} for name, _ in headers):
            records = [own for record in records if (own := for_group(record, self._topic, self._group))]
        return Batch(partition, records, OffsetPositions(records, self._id), Position(following, self._id))

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        """See `Source`."""
        return {number: end > places[number].offset for number, end in self._offsets(places, END).items()}

    def backlog(self, places: Mapping[int, Position]) -> Backlog:
        """See `Source`."""
        own = self._own(places)
        starts, ends = self._offsets(own, START), self._offsets(own, END)
        for number, one in own.items():
            self._count_lost(number, max(one.offset, self._buffer.fetched_until(number)), starts[number])
        offsets = {number: max(one.offset, starts[number]) for number, one in own.items()}
        self._buffer.release(offsets)
        waiting = sum(max(0, ends[number] - offset) for number, offset in offsets.items())
        return Backlog(waiting, self._buffer.oldest_ms(offsets) / 1000 if waiting else 0.0)

    def _own(self, places: Mapping[int, Position]) -> dict[int, Position]:
        """Without positions in a topic that the stage has read before."""
        return {number: one for number, one in places.items() if notes.topic_id(one.note) == self._id}

    def keep(self, places: Mapping[int, Position]) -> None:
        """See `Source`."""
        own, is_due = self._own(places), abs(time.time() - self._renewed_at) > RENEW_S
        self._has_begun = True
        if self._is_own or (own == self._kept and not is_due):
            return
        changed = dict(own)
        for (topic, number), one in self._client.committed(self._group).items():
            noted = notes.parse(one)
            if topic == self._topic and noted.kind == notes.HERE and own.get(number) == (one.offset, noted.note):
                del changed[number]  # it may have a receipt, which must stay
                if is_due:
                    self._client.commit_offsets(self._group, {(topic, number): one.offset}, one.metadata)
        self._commit(changed)
        self._kept, self._renewed_at = own, time.time() if is_due else self._renewed_at

    def _commit(self, places: Mapping[int, Position]) -> None:
        for note in {one.note for one in places.values()}:
            offsets = {(self._topic, number): one.offset for number, one in places.items() if one.note == note}
            self._client.commit_offsets(self._group, offsets, f"{notes.HERE} {note}")

    def close(self) -> None:
        """See `Source`."""
        self._buffer.clear()
        self._client.close()


class FormerTopic(TopicSource):
    """`FormerSource` for a topic."""

    _last: Mapping[int, int] = {}

    def announce(self, places: Mapping[int, Position], reached: Mapping[int, int]) -> None:
        """See `FormerSource`."""
        leaving = {at: Noted(one.offset, notes.LEAVING, one.note, reached[at]) for at, one in places.items()}
        self._handover.announce(self._topic, leaving)
        last = self._client.persist(lambda: self._handover.last_offsets(self._topic, self._id))
        self._last = {**reached, **last}

    def _join(self) -> tuple[dict[int, int], Start]:
        raise Unavailable(f"another process of this stage has already switched away from {self._topic}")

    def read(self, places: Mapping[int, Position], wait_s: float) -> list[Batch]:
        """See `Source`. Nothing behind the last offsets."""
        found = super().read({number: one for number, one in places.items() if one.offset < self._last[number]}, wait_s)
        return [
            self._batch(number, [one for one in records if one.offset < last], min(following.offset, last))
            for number, records, _, following in found
            for last in (self._last[number],)
        ]

    def behind(self, places: Mapping[int, Position]) -> dict[int, bool]:
        """See `Source`."""
        return {number: one.offset < self._last[number] for number, one in places.items()}

    def leave(self, places: Mapping[int, Position]) -> None:
        """See `FormerSource`."""
        self._handover.pause(self._topic, {number: one.offset for number, one in places.items()}, self._id)


def create_source(route: Route) -> TopicSource:
    """The constructor of topic sources."""
    client = route.client(route.source)
    if isinstance(client, EmbeddedClient) and isinstance(route.stopping, PollableEvent):
        client.cancel = route.stopping
    return TopicSource(client, route.source.name, route.source_group, route.chain, is_own=route.same_cluster)
