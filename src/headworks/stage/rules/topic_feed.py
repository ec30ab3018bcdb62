"""Lets the rules of a process share their fetches from a topic. Each rule still commits its own position.

A *cursor* is a connection with its last few responses. A rule reads from a cursor that has its position, and opens
another if none does. Rules at the end of the topic therefore share one, and a slow or replayed rule delays no other.

Read next: `rule_source.py`.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple
from weakref import WeakValueDictionary

from headworks.errors import Error
from headworks.stage.kafka.fetch_buffer import FetchBuffer
from headworks.stage.rules.decoded_batch import DecodedBatch
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

RECORDS_MAX = 10_000  # of one read, over all partitions
READS_KEPT = 2
PAUSE_S_PER_RULE, PAUSE_S_MAX = 0.02, 0.75  # between fetches, because every rule commits each of them
PATIENCE_S = 20.0  # how long a cursor with a backlog waits for rules that are further behind
Fetched = dict[int, tuple[list[Record], int]]  # by partition: the records, and the offset after them


class _Block(NamedTuple):
    start: int
    end: int
    records: DecodedBatch


class _Cursor:
    def __init__(self, client: KafkaClient, topic: str, offsets: Mapping[int, int]) -> None:
        self.client = client
        self.buffer = FetchBuffer(client, topic, RECORDS_MAX // len(offsets))
        self.ends = dict(offsets)
        self.reads = deque[dict[int, _Block]](maxlen=READS_KEPT)
        self.is_fetching = False
        self.fetched_at = 0.0
        self.backlog_since: float | None = None

    def block_at(self, partition: int, offset: int) -> _Block | None:
        blocks = (read[partition] for read in self.reads if partition in read)
        return next((block for block in blocks if block.start <= offset < block.end), None)

    def covers(self, offsets: Mapping[int, int]) -> bool:
        return all(self.ends.get(n, offset) == offset or self.block_at(n, offset) for n, offset in offsets.items())

    def cached(self, offsets: Mapping[int, int]) -> Fetched:
        fetched: Fetched = {}
        for partition, offset in offsets.items():
            if block := self.block_at(partition, offset):
                records: list[Record] = block.records
                if records and records[0].offset < offset:
                    records = [record for record in records if record.offset >= offset]
                fetched[partition] = records, block.end
        return fetched

    def add(self, offsets: Mapping[int, int], fetched: Fetched) -> None:
        if fetched:
            self.fetched_at = time.monotonic()
            self.reads.append({n: _Block(offsets[n], end, DecodedBatch(items)) for n, (items, end) in fetched.items()})
            self.ends |= {partition: end for partition, (_, end) in fetched.items()}
        if not self.buffer.may_have_backlog:
            self.backlog_since = None
        elif self.backlog_since is None:
            self.backlog_since = time.monotonic()

    @property
    def progress(self) -> int:
        return sum(self.ends.values())


class TopicFeed:
    """Thread-safe. Each rule passes an object that identifies it as the `reader`."""

    def __init__(self, topic: str, connect: Callable[[], KafkaClient]) -> None:
        self._topic, self._connect = topic, connect
        self._changed = threading.Condition()
        self._cursors = list[_Cursor]()
        self._cursor_of = dict[Hashable, _Cursor]()
        self._parts = dict[tuple[int, int], DecodedBatch]()
        self._records_in_parts = 0

    def read(self, reader: Hashable, offsets: Mapping[int, int], wait_s: float) -> Fetched:
        """See `FetchBuffer.read`. It may also wait for the pause between two fetches."""
        deadline = time.monotonic() + wait_s + PAUSE_S_MAX
        with self._changed:
            while True:
                cursor = self._choose_cursor(reader, offsets)
                now = time.monotonic()
                if (fetched := cursor.cached(offsets)) or now >= deadline:
                    return fetched
                if (fetch_at := deadline if cursor.is_fetching else self._next_fetch_at(cursor)) <= now:
                    break
                self._changed.wait(min(fetch_at, deadline) - now)
            cursor.is_fetching = True
        return self._fetch(cursor, offsets, wait_s)

    def _fetch(self, cursor: _Cursor, offsets: Mapping[int, int], wait_s: float) -> Fetched:
        try:
            fetched = cursor.buffer.read(offsets, wait_s)
        except BaseException:
            with self._changed:
                self._remove(cursor)
            raise
        with self._changed:
            cursor.is_fetching = False
            cursor.add(offsets, fetched)
            self._changed.notify(len(self._cursor_of) if fetched else 1)
            return cursor.cached(offsets)

    def _choose_cursor(self, reader: Hashable, offsets: Mapping[int, int]) -> _Cursor:
        """The most advanced one, so that cursors merge when they meet."""
        candidates = [cursor for cursor in self._cursors if cursor.covers(offsets)]
        cursor = max(candidates, key=lambda candidate: candidate.progress, default=None)
        if cursor is None:
            cursor = _Cursor(self._connect(), self._topic, offsets)
            self._cursors.append(cursor)
        if self._cursor_of.get(reader) is not cursor:
            self.leave(reader)
            self._cursor_of[reader] = cursor
        return cursor

    def _next_fetch_at(self, cursor: _Cursor) -> float:
        """Rules that start one after the other would each decode the whole backlog, unless the first ones wait."""
        if cursor.backlog_since is None:
            return cursor.fetched_at + min(PAUSE_S_PER_RULE * (len(self._cursor_of) - 1), PAUSE_S_MAX)
        is_ahead = any(other.progress < cursor.progress for other in self._cursors)
        return cursor.backlog_since + PATIENCE_S if is_ahead else 0.0

    def leave(self, reader: Hashable) -> None:
        """Close the reader's cursor, unless others use it."""
        with self._changed:
            cursor = self._cursor_of.pop(reader, None)
            if cursor is not None and cursor in self._cursors and cursor not in self._cursor_of.values():
                self._remove(cursor)

    def _remove(self, cursor: _Cursor) -> None:
        self._cursors.remove(cursor)
        self._changed.notify_all()
        with suppress(Error):
            cursor.client.close()

    def decoded(self, records: Sequence[Record]) -> DecodedBatch:
        """The same object for all rules that have cut the same part from the fetched records, as a merge does."""
        if isinstance(records, DecodedBatch):
            return records
        with self._changed:
            identity = id(records[0]), len(records)
            if self._parts.get(identity) != records:
                self._records_in_parts += 0 if identity in self._parts else len(records)
                self._parts[identity] = DecodedBatch(records)
            part = self._parts[identity]
            reads = (read for cursor in self._cursors for read in cursor.reads)
            fetched = sum(len(block.records) for read in reads for block in read.values())
            while self._records_in_parts > fetched:
                self._records_in_parts -= len(self._parts.pop(next(iter(self._parts))))
            return part


_feeds = WeakValueDictionary[Hashable, TopicFeed]()
_feeds_lock = threading.Lock()


def feed_of(identity: Hashable, topic: str, connect: Callable[[], KafkaClient]) -> TopicFeed:
    """The feed of this process for a topic. The stages of a worker have the same access to their topics."""
    with _feeds_lock:
        return _feeds.setdefault(identity, TopicFeed(topic, connect))
