"""Distributes one ordered stream of commits to many watchers. A slow watcher never delays the others.

The engine calls `publish` with every committed batch in revision order. Each watcher has its own queue, bounded in
batches and bytes. On overflow, only that watcher is detached. It drains its queue, rejoins, and reads what it missed
from the history. It rejoins *before* reading, so the queue collects newer batches meanwhile and the watcher catches up
even under constant writes.

A commit costs one lookup per parent of each key, not a scan of all watchers.

Next: `sqlite/engine.py`, which feeds it.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator

from headworks.store.errors import HistoryLost
from headworks.store.types import Batch, Event, Token

QUEUE_BATCHES_MAX = 1024
QUEUE_BYTES_MAX = 16 << 20
BOOKMARK_EVERY_S = 5.0

# Returns the batches below a prefix in (after, upto], and the last revision covered. Raises `Compacted`.
History = Callable[[str, int, int], Awaitable[tuple[tuple[Batch, ...], int]]]


class Watcher:
    """The queue between the feed and one reader."""

    __slots__ = ("joined", "prefix", "queue", "size_bytes", "wake")

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.queue: deque[tuple[Batch, int]] = deque()
        self.size_bytes = 0
        self.joined = False
        self.wake = asyncio.Event()

    def offer(self, batch: Batch, size_bytes: int) -> bool:
        """Queue a batch. Returns False if the queue is full; the watcher must then be detached to avoid a gap."""
        if self.queue and (len(self.queue) >= QUEUE_BATCHES_MAX or self.size_bytes + size_bytes > QUEUE_BYTES_MAX):
            return False
        self.queue.append((batch, size_bytes))
        self.size_bytes += size_bytes
        self.wake.set()
        return True

    def take(self) -> Batch:
        batch, size_bytes = self.queue.popleft()
        self.size_bytes -= size_bytes
        return batch


class Feed:
    """Fans commits out to watchers. Not thread-safe: use it only from the event loop."""

    def __init__(self, token: Token, history: History) -> None:
        self.place = token  # the last revision that was published
        self._history = history
        self._watchers: dict[str, set[Watcher]] = {}
        self._ticker: asyncio.TimerHandle | None = None
        self._closed = False

    @property
    def is_watched(self) -> bool:
        """Whether commits must be published. If not, an engine can advance `place` without reading them."""
        return bool(self._watchers)

    def publish(self, batches: Iterable[Batch]) -> None:
        """Deliver the next commits, in order, to their watchers."""
        if self._watchers:
            self._schedule_bookmark()
        for batch in batches:
            assert batch.rev > self.place.rev, "revisions must increase"
            self.place = batch.token
            if self._watchers:
                for prefix, events in self._by_prefix(batch.events).items():
                    self._offer(prefix, Batch(batch.token, tuple(events)), size_of(events))

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Implements `Engine.watch`."""
        return self._follow(Watcher(prefix), since or self.place)

    def restart(self, place: Token) -> None:
        """Switch to a new history. All existing watches end with `HistoryLost`."""
        self.place = place
        self._detach_all()

    def close(self) -> None:
        """End all watches."""
        self._closed = True
        self._detach_all()

    def _detach_all(self) -> None:
        for watcher in [watcher for watchers in self._watchers.values() for watcher in watchers]:
            self._detach(watcher)

    def _by_prefix(self, events: Iterable[Event]) -> dict[str, list[Event]]:
        grouped: dict[str, list[Event]] = {}
        for event in events:
            for parent in parents(event.key):
                if parent in self._watchers:
                    grouped.setdefault(parent, []).append(event)
        return grouped

    def _offer(self, prefix: str, batch: Batch, size_bytes: int) -> None:
        full = [watcher for watcher in self._watchers[prefix] if not watcher.offer(batch, size_bytes)]
        for watcher in full:
            self._detach(watcher)

    def _join(self, watcher: Watcher) -> int:
        """Attach a watcher. Its queue receives everything after the returned revision."""
        watcher.joined = True
        self._watchers.setdefault(watcher.prefix, set()).add(watcher)
        self._schedule_bookmark()
        return self.place.rev

    def _detach(self, watcher: Watcher) -> None:
        watcher.joined = False
        watcher.wake.set()
        watchers = self._watchers.get(watcher.prefix, set())
        watchers.discard(watcher)
        if not watchers:
            self._watchers.pop(watcher.prefix, None)
        if not self._watchers and self._ticker is not None:
            self._ticker.cancel()
            self._ticker = None

    def _schedule_bookmark(self) -> None:
        """Schedule a single bookmark. There is no periodic timer, so an idle process never wakes."""
        if self._ticker is None:
            self._ticker = asyncio.get_running_loop().call_later(BOOKMARK_EVERY_S, self.bookmark)

    def bookmark(self) -> None:
        """Send a bookmark to all watchers, so that the token of a prefix without changes stays current."""
        if self._ticker is not None:
            self._ticker.cancel()
        self._ticker, bookmark = None, Batch(self.place)
        for watchers in self._watchers.values():
            for watcher in watchers:
                if watcher.queue and not watcher.queue[-1][0].events:
                    watcher.queue.pop()
                if not watcher.offer(bookmark, 0):  # its queue is full
                    self._schedule_bookmark()

    async def _follow(self, watcher: Watcher, since: Token) -> AsyncGenerator[Batch]:
        position = since.rev
        try:
            while not self._closed:
                if (since.store_id, since.epoch) != (self.place.store_id, self.place.epoch):
                    raise HistoryLost(
                        "cannot resume the watch: the token belongs to a different revision history",
                        hint="reload the state",
                    )
                joined_at = self._join(watcher)
                while position < joined_at:
                    batches, position = await self._history(watcher.prefix, position, joined_at)
                    for batch in batches:
                        yield batch
                if position <= joined_at:
                    yield Batch(Token(since.store_id, since.epoch, position))
                while watcher.joined or watcher.queue:
                    while watcher.queue:
                        batch = watcher.take()
                        if batch.rev > position or (batch.rev == position and not batch.events):
                            position = batch.rev
                            yield batch
                    if watcher.joined:
                        watcher.wake.clear()
                        await watcher.wake.wait()
        finally:
            self._detach(watcher)


def parents(key: str) -> Iterator[str]:
    """The prefixes that a key is below: `/`, `/a`, `/a/b` for `/a/b/c`."""
    yield "/"
    slash = key.find("/", 1)
    while slash > 0:
        yield key[:slash]
        slash = key.find("/", slash + 1)


def size_of(events: Iterable[Event]) -> int:
    """Estimate the memory used by the events."""
    return sum(200 + len(event.entry.value) + (len(event.prev.value) if event.prev else 0) for event in events)
