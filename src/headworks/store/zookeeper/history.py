"""The batches for watchers: new commits from the feed, and older ones from memory or ZooKeeper's log.

Next: `watches.py`, which distributes them.
"""

from collections import deque
from collections.abc import AsyncGenerator, Iterable, Sequence

from kazoo.exceptions import ConnectionLoss, NoNodeError
from msgspec import Struct

from headworks.errors import Error
from headworks.store.errors import Compacted
from headworks.store.kept_lease import boottime
from headworks.store.types import Batch, Event, Token
from headworks.store.validation import below
from headworks.store.watches import Feed, size_of
from headworks.store.zookeeper.log import Commits, Head, ZookeeperLog
from headworks.store.zookeeper.session import ZookeeperSession

RECENT_REVS = 10_000
RECENT_BYTES = 8 << 20
REVS_PER_READ = 1000

# Log retention: an hour or KEEP_REVS revisions, whichever is more, but at most KEEP_BYTES, because ZooKeeper holds
# everything in memory.
KEEP_S = 3600.0
KEEP_REVS = 10_000
KEEP_BYTES = 64 << 20
MARK_EVERY_S = 60.0
MARKS_MAX = 120  # two hours' worth


class LogMark(Struct, frozen=True):
    """The position of the log at a point in time."""

    at: float
    rev: int
    logged_bytes: int


class ZookeeperHistory:
    """`begin` is called when the store is loaded, and again whenever it has to be reloaded."""

    def __init__(self, session: ZookeeperSession, log: ZookeeperLog) -> None:
        self._session = session
        self._log = log
        self._feed: Feed | None = None
        self._recent: dict[int, Batch] = {}  # contiguous up to the latest revision
        self._recent_bytes = 0
        self._logged_bytes = 0  # written by all processes since this one started
        self._marks: deque[LogMark] = deque(maxlen=MARKS_MAX)
        self._head = Head("")
        self._error: Error | None = None

    def begin(self, head: Head, batches: Iterable[Batch]) -> None:
        """Continue from `head`, given its most recent batches. Watches end if their history is different or
        unavailable.
        """
        self._marks.clear()
        self._recent, self._recent_bytes = {}, 0
        for batch in batches:
            self._cache_batch(batch)
        self._head = head
        token = Token(head.store_id, head.epoch, head.rev)
        if self._feed is None:
            self._feed = Feed(token, self._read)
        else:
            self._feed.restart(token)

    def publish(self, head: Head, batches: Sequence[tuple[Event, ...]]) -> None:
        """Deliver the events of the next revisions, up to `head`, to their watchers."""
        assert self._feed is not None
        committed = numbered(head, head.rev - len(batches) + 1, batches)
        for batch in committed:
            self._cache_batch(batch)
        self._head = head
        self._feed.publish(committed)
        now = boottime()
        if committed and (not self._marks or now - self._marks[-1].at >= MARK_EVERY_S):
            self._marks.append(LogMark(now, head.rev, self._logged_bytes))

    def forgettable(self, now: float) -> int:
        """The revision up to which the log may be compacted."""
        assert self._feed is not None
        last = self._feed.place.rev
        old = [mark.rev for mark in self._marks if mark.at <= now - KEEP_S and mark.rev <= last - KEEP_REVS]
        large = [mark.rev for mark in self._marks if mark.logged_bytes < self._logged_bytes - KEEP_BYTES]
        return max(old + large, default=0)

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Implements `Engine.watch`."""
        assert self._feed is not None
        return self._feed.watch(prefix, since)

    def end(self, error: Error) -> None:
        """Fail all current and future watches with `error`."""
        assert self._feed is not None
        self._error = error
        token = self._feed.place
        self._feed.restart(Token(token.store_id, token.epoch, token.rev + 1))  # a fake gap forces a `_read`

    def close(self) -> None:
        """End all watches."""
        if self._feed is not None:
            self._feed.close()

    def _cache_batch(self, batch: Batch) -> None:
        self._recent[batch.rev] = batch
        size_bytes = size_of(batch.events)
        self._logged_bytes += size_bytes
        self._recent_bytes += size_bytes
        while len(self._recent) > RECENT_REVS or self._recent_bytes > RECENT_BYTES:
            self._recent_bytes -= size_of(self._recent.pop(next(iter(self._recent))).events)

    async def _read(self, prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
        """A page of the batches in (after, upto], and the last revision covered."""
        if self._error is not None:
            raise self._error
        if after < self._head.compact_rev:
            raise compacted(after, self._head.compact_rev)
        upto = min(upto, after + REVS_PER_READ)
        if after + 1 in self._recent:
            batches = [self._recent[rev] for rev in range(after + 1, upto + 1)]
        else:
            loaded = [
                batch
                for commits in await self._load(after)
                for batch in numbered(self._head, commits.first, commits.batches)
            ]
            batches = [batch for batch in loaded if after < batch.rev <= upto]
        start, end = below(prefix)
        matching = []
        for batch in batches:
            if events := tuple(event for event in batch.events if start <= event.key < end):
                matching.append(Batch(batch.token, events))
        return tuple(matching), batches[-1].rev

    async def _load(self, after: int) -> list[Commits]:
        while True:
            await self._session.ready()
            try:
                return await self._log.read(self._head, after)
            except ConnectionLoss:
                continue
            except NoNodeError:
                raise compacted(after, self._head.compact_rev) from None


def numbered(head: Head, first: int, batches: Sequence[tuple[Event, ...]]) -> list[Batch]:
    """Turn event tuples into batches with consecutive revisions, starting at `first`."""
    return [Batch(Token(head.store_id, head.epoch, first + offset), events) for offset, events in enumerate(batches)]


def compacted(after: int, compact_rev: int) -> Compacted:
    """The error for a watch that starts before the compaction revision."""
    return Compacted(f"cannot watch from revision {after}: history begins at {compact_rev}", compact_rev=compact_rev)
