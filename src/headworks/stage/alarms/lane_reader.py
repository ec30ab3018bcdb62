"""Reads a topic for all rules of a lane, and decodes each record once."""

import time
from collections.abc import Mapping, Sequence

from headworks.errors import Unavailable
from headworks.model.stage.positions import Position
from headworks.records.frames import Frame
from headworks.stage.delivery import REOPEN
from headworks.stage.interface import Batch
from headworks.stage.kafka.chain import Chain
from headworks.stage.kafka.partition_merge import merge_of
from headworks.stage.kafka.topics import OffsetPositions, TopicSource
from headworks.stage.pollable_event import PollableEvent
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

FRAME_RECORDS_MAX = 10_000  # each rule has a fixed cost for each frame
CHECK_S = 5.0  # between the checks for a changed topic
UNINTERRUPTIBLE_S_MAX = 0.5  # a wait in an external cluster


class LaneReader(TopicSource):
    """`woken` ends its wait for records."""

    def __init__(self, client: KafkaClient, topic: str, woken: PollableEvent) -> None:
        super().__init__(client, topic, "", Chain(), is_own=True)
        if isinstance(client, EmbeddedClient):
            client.cancel, client.long_poll_s = woken, 0.0
        self._check_at = 0.0

    def seek(self, positions: Mapping[int, Position], *, known_partitions: int, by_key: bool) -> None:
        """Continue from these positions. See `merge_of` for the other arguments."""
        self._positions = dict(positions)
        self._check_topic()
        self._buffer.records_max = FRAME_RECORDS_MAX
        self._merge = merge_of(self, positions, known_partitions, by_key=by_key)

    def next_batches(self, wait_s: float) -> list[Batch]:
        """The next records, as frames. Raises Unavailable if the positions no longer fit the topic."""
        if time.monotonic() >= self._check_at:
            self._check_topic()
        if not self.is_interruptible:
            wait_s = min(wait_s, UNINTERRUPTIBLE_S_MAX)
        batches = self.read(self._positions, wait_s) if self._merge is None else self._merge.read(wait_s)
        self._positions |= {batch.partition: batch.following for batch in batches}
        return [batch._replace(records=Frame.of(batch.records)) for batch in batches]

    def _check_topic(self) -> None:
        self._check_at = time.monotonic() + CHECK_S
        if self.open() != list(self._positions):
            raise Unavailable(f"the partitions of {self.name} have changed", code=REOPEN)

    def _batch(self, partition: int, records: Sequence[Record], following: int) -> Batch:
        """Each rule selects the redriven dead letters that are meant for it."""
        return Batch(partition, records, OffsetPositions(records, self._id), Position(following, self._id))
