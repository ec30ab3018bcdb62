"""One fetch for all readers of a tick. Each gets the same frames, so a record is decoded once.

A partition is fetched from the lowest offset that a reader awaits, so readers at nearby positions merge by themselves.
One that falls far behind the others loses its subscription, and catches up elsewhere (`reader.py`).
"""

import threading
from collections import defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence

from headworks.records.frames import Frame
from headworks.streams.client.interface import RecordBatch, TopicPartition

FRAME_OFFSETS_MAX = 10_000  # a stored batch is not split; nothing is fetched for a reader that has so many waiting
LAG_OFFSETS_MAX = 60_000  # behind the fastest reader, which bounds the decoded frames that a slow one holds


class SharedBatch:
    """`RecordBatch` for the offsets from `start` on. Its first reader decodes it."""

    def __init__(self, start: int, parts: Sequence[RecordBatch]) -> None:
        self.topic, self.partition = parts[0].topic, parts[0].partition
        self.start, self.following = start, parts[-1].following
        self._parts = parts
        self._frame: Frame | None = None
        self._lock = threading.Lock()

    @property
    def records(self) -> Frame:
        with self._lock:
            if self._frame is None:
                self._frame = Frame.decoded(self._parts)
                self._parts = ()
            return self._frame


class _Cursor:
    """A reader's place in one partition. `batches` lie between the offsets `read` and `fetched`."""

    def __init__(self, offset: int) -> None:
        self.read = self.fetched = offset
        self.batches = deque[SharedBatch]()

    @property
    def is_hungry(self) -> bool:
        return self.fetched - self.read < FRAME_OFFSETS_MAX

    def seek(self, offset: int) -> None:
        """Move forward."""
        while self.batches and self.batches[0].following <= offset:
            self.batches.popleft()
        self.read, self.fetched = offset, max(self.fetched, offset)


class Subscription:
    """The frames of one reader. Once it `is_ending`, it gets no more, and the reader must look for another source.

    `patience_s` is how long its records may wait for a fetch.
    """

    def __init__(self, feed: Feed, topic: str, offsets: Mapping[int, int], patience_s: float = 0.0) -> None:
        self._feed, self.topic = feed, topic
        self.patience_s = patience_s
        self.cursors = {partition: _Cursor(offset) for partition, offset in offsets.items()}
        self.changed = threading.Condition(feed.lock)
        self.is_ending = self.has_failed = False

    @property
    def has_frames(self) -> bool:
        return any(cursor.batches for cursor in self.cursors.values())

    @property
    def has_backlog(self) -> bool:
        return not all(cursor.is_hungry for cursor in self.cursors.values())

    @property
    def next_offsets(self) -> int:
        """The size of the next frame of each partition."""
        with self._feed.lock:
            return sum(item.batches[0].following - item.read for item in self.cursors.values() if item.batches)

    def covers(self, offsets: Mapping[int, int]) -> bool:
        """Whether a read from these offsets can continue here."""
        cursors = self.cursors
        is_ahead = all(number in cursors and cursors[number].read <= offset for number, offset in offsets.items())
        return is_ahead and (not self.is_ending or any(cursors[number].batches for number in offsets))

    def peek(self, offsets: Mapping[int, int]) -> list[SharedBatch]:
        """Drop the frames before these offsets, and return the next one of each partition."""
        with self._feed.lock:
            batches = []
            for partition, offset in offsets.items():
                cursor = self.cursors[partition]
                was_hungry = cursor.is_hungry
                cursor.seek(offset)
                if cursor.is_hungry and not was_hungry:
                    self._feed.wake()
                if cursor.batches:
                    batches.append(cursor.batches[0])
            return batches

    def take(self, offsets: Mapping[int, int], wait_s: float) -> list[SharedBatch]:
        """Like `peek`, but wait for the frames and move past them."""
        with self._feed.lock:
            self.changed.wait_for(lambda: self.peek(offsets) or self.is_ending, wait_s)
            batches = self.peek(offsets)
            self.peek({batch.partition: batch.following for batch in batches})
            return batches

    def cancel(self) -> None:
        """Drop the waiting frames, and end the wait of `take`."""
        with self._feed.lock:
            self._feed.subscriptions.pop(self, None)
            self.is_ending = True
            for cursor in self.cursors.values():
                cursor.batches.clear()
            self.changed.notify()


class Feed:
    """Thread-safe. `wake` interrupts the current fetch."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self.wake = wake
        self.lock = threading.RLock()
        self.subscriptions = dict[Subscription, None]()

    def subscribe(self, topic: str, offsets: Mapping[int, int], patience_s: float = 0.0) -> Subscription:
        """Deliver the frames from these offsets on."""
        with self.lock:
            subscription = Subscription(self, topic, offsets, patience_s)
            self.subscriptions[subscription] = None
        self.wake()
        return subscription

    @property
    def patience_s(self) -> float:
        """That of the most urgent reader."""
        with self.lock:
            return min((subscription.patience_s for subscription in self.subscriptions), default=0.0)

    def wanted(self) -> dict[TopicPartition, int]:
        """The offsets of the next fetch."""
        lowest = dict[TopicPartition, int]()
        with self.lock:
            for _, partition, cursor in self._cursors():
                if cursor.is_hungry:
                    lowest[partition] = min(cursor.fetched, lowest.get(partition, cursor.fetched))
        return lowest

    def distribute(self, offsets: Mapping[TopicPartition, int], response: Sequence[RecordBatch]) -> int:
        """Pass on the response to a fetch from these offsets. Returns the number of readers that have got frames."""
        by_partition = _shared_batches(offsets, response)
        served = set[Subscription]()
        with self.lock:
            for subscription, partition, cursor in self._cursors() if by_partition else ():
                for batch in by_partition.get(partition, ()):
                    if batch.start <= cursor.fetched < batch.following:
                        cursor.batches.append(batch)
                        cursor.fetched = batch.following
                        served.add(subscription)
            for subscription in served:
                subscription.changed.notify()
        return len(served)

    def drop_stragglers(self) -> None:
        """Cancel the readers that are too far behind another one."""
        with self.lock:
            leading = defaultdict[TopicPartition, int](int)
            cursors = list(self._cursors())
            for _, partition, cursor in cursors:
                leading[partition] = max(leading[partition], cursor.read)
            for subscription, partition, cursor in cursors:
                if leading[partition] - cursor.read > LAG_OFFSETS_MAX:
                    subscription.cancel()

    def fail(self) -> None:
        """One bad topic fails the fetch for all, so each reader must find out by itself whether it has the error."""
        with self.lock:
            for subscription in list(self.subscriptions):
                subscription.has_failed = True
                subscription.cancel()

    def _cursors(self) -> Iterator[tuple[Subscription, TopicPartition, _Cursor]]:
        for subscription in self.subscriptions:
            for number, cursor in subscription.cursors.items():
                yield subscription, (subscription.topic, number), cursor


def _shared_batches(
    offsets: Mapping[TopicPartition, int], response: Sequence[RecordBatch]
) -> dict[TopicPartition, list[SharedBatch]]:
    stored = defaultdict[TopicPartition, list[RecordBatch]](list)
    for batch in response:
        stored[batch.topic, batch.partition].append(batch)
    shared = defaultdict[TopicPartition, list[SharedBatch]](list)
    for partition, batches in stored.items():
        start, parts = offsets[partition], list[RecordBatch]()
        for batch in batches:
            parts.append(batch)
            if batch.following - start >= FRAME_OFFSETS_MAX or batch is batches[-1]:
                shared[partition].append(SharedBatch(start, parts))
                start, parts = batch.following, []
    return shared
