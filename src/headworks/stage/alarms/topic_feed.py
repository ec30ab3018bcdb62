"""Lets the rules of a process share their fetches from a topic. They also share their commits (`shared_commits.py`).

A *cursor* is a connection with its last few responses. A rule reads from a cursor that has its position, and opens
another if none does. Rules at the end of the topic therefore share one, and a slow or replayed rule delays no other.

One waiting thread fetches for the whole cursor, and runs the `Screen` of each waiting rule on the response. It wakes
only the rules that need the records. The others sleep until their wait ends, and then receive just the new position.

Read next: `rule_source.py`.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import copy_context
from typing import NamedTuple
from weakref import WeakValueDictionary

from headworks.errors import Error
from headworks.records.frames import Frame
from headworks.stage.alarms.key_patterns import KeyPatterns
from headworks.stage.alarms.shared_commits import SharedCommits
from headworks.stage.kafka.fetch_buffer import FetchBuffer
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record

RECORDS_MAX = 10_000  # of one read, over all partitions
READS_KEPT_MIN, READS_KEPT_MAX = 2, 64  # more than the minimum are kept only up to `RECORDS_MAX`
NEEDED_RECORDS_MAX = 80_000  # are kept for a rule that is still committing, which would otherwise decode them again
PAUSE_S_PER_WOKEN, PAUSE_S_PER_SCREEN, PAUSE_S_MAX = 0.004, 0.001, 0.2  # bounds the rate of tiny batches
BACKLOG_WAIT_S = 5.0  # a screen ends after this time while its cursor is behind, so that its rule reports the delay
FETCH_S_MAX = 0.5  # of one fetch, which bounds the delay of a stop
PATIENCE_S = 20.0  # how long a cursor that starts with a backlog waits for rules that are further behind
Fetched = dict[int, tuple[list[Record], int]]  # by partition: the records, and the offset after them


class Screen(NamedTuple):
    """`skip` consumes a batch and returns true, or has no effect. Any thread may call it, but only during `read`."""

    skip: Callable[[Frame, int], bool]  # takes the offset after the batch, which may be empty
    must_wake: Callable[[], bool]  # checked after each fetch
    after_fetch: Callable[[], None] = lambda: None  # called in the reader's own thread, if that has fetched


class _Waiter:
    """One call of `read`. `offsets` follow the records that its screen has skipped."""

    def __init__(self, offsets: Mapping[int, int], screen: Screen | None, lock: threading.RLock) -> None:
        self.offsets = dict(offsets)
        self.screen = screen  # None once it has declined a batch
        self.began_at = time.monotonic()
        self.is_screening = False
        self.is_blocked = False  # its own thread has woken while another one runs its screen
        self.changed = threading.Condition(lock)
        self.context = copy_context()  # selects the log and the credentials of its stage

    def await_screen(self) -> None:
        self.is_blocked = True
        self.changed.wait_for(lambda: not self.is_screening)
        self.is_blocked = False

    def must_wake(self, cursor: _Cursor) -> bool:
        if self.screen is None:
            return False
        is_behind = cursor.buffer.may_have_backlog and time.monotonic() - self.began_at > BACKLOG_WAIT_S
        return is_behind or self.screen.must_wake()


class _Block(NamedTuple):
    start: int
    end: int
    records: Frame


class _Cursor:
    def __init__(self, client: KafkaClient, topic: str, offsets: Mapping[int, int]) -> None:
        self.client = client
        self.buffer = FetchBuffer(client, topic, RECORDS_MAX // len(offsets))
        self.ends = dict(offsets)
        self.reads = deque[dict[int, _Block]](maxlen=READS_KEPT_MAX)
        self.waiters = list[_Waiter]()
        self.readers = dict[Hashable, Mapping[int, int]]()  # the offsets of the latest read of each
        self.is_fetching = False
        self.paused_until = 0.0
        self.has_caught_up = False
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
            self.reads.append({n: _Block(offsets[n], end, Frame(items)) for n, (items, end) in fetched.items()})
            self.ends |= {partition: end for partition, (_, end) in fetched.items()}
            while len(self.reads) > READS_KEPT_MIN and self.record_count > self._records_max():
                self.reads.popleft()
        self.has_caught_up |= not self.buffer.may_have_backlog
        if self.has_caught_up:
            self.backlog_since = None
        elif self.backlog_since is None:
            self.backlog_since = time.monotonic()

    def _records_max(self) -> int:
        """The limit up to which the oldest read is kept."""
        is_needed = any(
            block.start <= offsets.get(partition, -1) < block.end
            for partition, block in self.reads[0].items()
            for offsets in self.readers.values()
        )
        return NEEDED_RECORDS_MAX if is_needed else RECORDS_MAX

    @property
    def record_count(self) -> int:
        return sum(len(block.records) for read in self.reads for block in read.values())

    @property
    def progress(self) -> int:
        return sum(self.ends.values())


class TopicFeed:
    """Thread-safe. Each rule passes an object that identifies it as the `reader`."""

    def __init__(self, topic: str, connect: Callable[[], KafkaClient]) -> None:
        self._topic, self._connect = topic, connect
        self.commits = SharedCommits(topic)
        self.key_patterns = KeyPatterns()
        self._lock = threading.RLock()
        self._cursors = list[_Cursor]()
        self._cursor_of = dict[Hashable, _Cursor]()
        self._parts = dict[tuple[int, int], Frame]()
        self._records_in_parts = 0

    def read(
        self, reader: Hashable, offsets: Mapping[int, int], wait_s: float, screen: Screen | None = None
    ) -> Fetched:
        """See `FetchBuffer.read`. Without a screen, it may also wait for the pause between two fetches.

        The result omits the records that `screen` has skipped, which do not end the wait. A screen needs one partition.
        """
        assert screen is None or len(offsets) == 1
        deadline = time.monotonic() + wait_s + (0.0 if screen else PAUSE_S_MAX)
        waiter = _Waiter(offsets, screen, self._lock)
        with self._lock:
            fetched = None
            while fetched is None:
                cursor = self._choose_cursor(reader, waiter.offsets)
                with self._waiting(cursor, waiter):
                    fetched = self._read_cursor(cursor, waiter, wait_s, deadline)
        skipped: Fetched = {number: ([], at) for number, at in waiter.offsets.items() if at != offsets[number]}
        return skipped | fetched

    @contextmanager
    def _waiting(self, cursor: _Cursor, waiter: _Waiter) -> Iterator[None]:
        """On exit, wake another waiter to take over the fetches."""
        cursor.waiters.append(waiter)
        try:
            yield
        finally:
            cursor.waiters.remove(waiter)
            if cursor.waiters and not cursor.is_fetching:
                cursor.waiters[0].changed.notify()

    @contextmanager
    def _unlocked(self) -> Iterator[None]:
        self._lock.release()
        try:
            yield
        finally:
            self._lock.acquire()

    def _read_cursor(self, cursor: _Cursor, waiter: _Waiter, wait_s: float, deadline: float) -> Fetched | None:
        """Returns None if the waiter must continue on another cursor."""
        while True:
            waiter.await_screen()
            self._screen(cursor, waiter)
            now = time.monotonic()
            if (fetched := cursor.cached(waiter.offsets)) or now >= deadline or waiter.must_wake(cursor):
                return fetched
            if self._best_cursor(waiter.offsets) is not cursor:
                return None
            if cursor.is_fetching:
                waiter.changed.wait(deadline - now)
                continue
            if (fetch_at := self._next_fetch_at(cursor)) > now:
                waiter.changed.wait(min(fetch_at, deadline, now + FETCH_S_MAX) - now)  # other cursors move meanwhile
                continue
            is_screened = waiter.screen is not None
            self._fetch(cursor, waiter, min(wait_s, FETCH_S_MAX, deadline - now))
            if not is_screened:
                return cursor.cached(waiter.offsets)
            if (screen := waiter.screen) is not None:
                with self._unlocked():
                    screen.after_fetch()

    def _fetch(self, cursor: _Cursor, fetcher: _Waiter, wait_s: float) -> None:
        cursor.is_fetching = True
        offsets = dict(fetcher.offsets)
        try:
            with self._unlocked():
                fetched = cursor.buffer.read(offsets, wait_s)
        except BaseException:
            self._remove(cursor)
            raise
        cursor.add(offsets, fetched)
        fetched_at = time.monotonic()
        for waiter in list(cursor.waiters) if fetched else ():
            if waiter in cursor.waiters and not waiter.is_screening:  # screening releases the lock
                self._screen(cursor, waiter)
        cursor.is_fetching = False
        for waiter in cursor.waiters:
            if waiter.must_wake(cursor) or (fetched and waiter.screen is None):
                waiter.changed.notify()
        if fetched:
            cursor.paused_until = fetched_at + self._pause_s(cursor)

    def _pause_s(self, cursor: _Cursor) -> float:
        asleep = sum(waiter.screen is not None for waiter in cursor.waiters)
        awake = len(cursor.readers) - asleep
        return min(PAUSE_S_PER_WOKEN * max(0, awake - 1) + PAUSE_S_PER_SCREEN * asleep, PAUSE_S_MAX)

    def _screen(self, cursor: _Cursor, waiter: _Waiter) -> None:
        """Advance a waiter past the cached records that it skips."""
        while waiter.screen is not None and (cached := cursor.cached(waiter.offsets)):
            ((partition, (records, end)),) = cached.items()
            batch = Frame.of(records)
            is_skipped = False
            waiter.is_screening = True
            with self._unlocked(), suppress(Exception):  # the rule meets the error again, in its own thread
                is_skipped = waiter.context.run(waiter.screen.skip, batch, end)
            waiter.is_screening = False
            if is_skipped:
                waiter.offsets[partition] = end
            else:
                waiter.screen = None
            if waiter.is_blocked:
                waiter.changed.notify()

    def _best_cursor(self, offsets: Mapping[int, int]) -> _Cursor | None:
        """The most advanced one, so that cursors merge when they meet."""
        candidates = [cursor for cursor in self._cursors if cursor.covers(offsets)]
        return max(candidates, key=lambda candidate: candidate.progress, default=None)

    def _choose_cursor(self, reader: Hashable, offsets: Mapping[int, int]) -> _Cursor:
        if (cursor := self._best_cursor(offsets)) is None:
            cursor = _Cursor(self._connect(), self._topic, offsets)
            self._cursors.append(cursor)
        if (previous := self._cursor_of.get(reader)) is not cursor:
            if previous is not None and previous.has_caught_up:  # a rule that was current waits for no other
                cursor.has_caught_up = True
                cursor.backlog_since = None
            self.leave(reader)
            self._cursor_of[reader] = cursor
        cursor.readers[reader] = offsets
        return cursor

    def _next_fetch_at(self, cursor: _Cursor) -> float:
        """Rules that start one after the other would each decode the whole backlog, unless the first ones wait."""
        if cursor.backlog_since is None:
            return cursor.paused_until
        is_ahead = any(other.progress < cursor.progress for other in self._cursors)
        return cursor.backlog_since + PATIENCE_S if is_ahead else 0.0

    def leave(self, reader: Hashable) -> None:
        """Close the reader's cursor, unless others use it."""
        with self._lock:
            if (cursor := self._cursor_of.pop(reader, None)) is not None:
                del cursor.readers[reader]
                if cursor in self._cursors and not cursor.readers:
                    self._remove(cursor)

    def _remove(self, cursor: _Cursor) -> None:
        self._cursors.remove(cursor)
        for waiter in cursor.waiters:
            waiter.changed.notify()
        with suppress(Error):
            cursor.client.close()

    def decoded(self, records: Sequence[Record]) -> Frame:
        """The same object for all rules that have cut the same part from the fetched records, as a merge does."""
        if isinstance(records, Frame):
            return records
        with self._lock:
            identity = id(records[0]), len(records)
            if self._parts.get(identity) != records:
                self._records_in_parts += 0 if identity in self._parts else len(records)
                self._parts[identity] = Frame(records)
            part = self._parts[identity]
            fetched = sum(cursor.record_count for cursor in self._cursors)
            while self._records_in_parts > fetched:
                self._records_in_parts -= len(self._parts.pop(next(iter(self._parts))))
            return part


_feeds = WeakValueDictionary[Hashable, TopicFeed]()
_feeds_lock = threading.Lock()


def feed_of(identity: Hashable, topic: str, connect: Callable[[], KafkaClient]) -> TopicFeed:
    """The feed of this process for a topic. The stages of a worker have the same access to their topics."""
    with _feeds_lock:
        return _feeds.setdefault(identity, TopicFeed(topic, connect))
