"""Each node's background task: it follows the commits of all nodes, expires leases and compacts the history.

It polls the current revision every 20 ms while there are commits, and four times a second when idle. LISTEN does not
work through PgBouncer, and would provide nothing that polling does not.

**Leases.** Clocks of different machines are never compared. Each node records, on its own clock, when it first saw a
lease's latest keepalive, and expires the lease after a TTL without another. The store rechecks the keepalive, so a
concurrent one either saves the lease or finds it expired. If this node could not reach the store, the holders may have
been cut off too, so every lease gets its full TTL again, plus the time that its holder may need to reconnect.

Next: `engine.py`.
"""

import asyncio
import random
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from functools import partial
from typing import NamedTuple

from headworks.errors import Error, Unavailable
from headworks.foundation.durations import backoff_s
from headworks.store.errors import HistoryLost
from headworks.store.postgresql.connections import Connections
from headworks.store.postgresql.reader import POSITION_CTE, TableReader
from headworks.store.postgresql.requests import end_request
from headworks.store.postgresql.writer import GroupCommit
from headworks.store.sqlite.retention import Retention
from headworks.store.types import Batch, Token
from headworks.store.watches import Feed

BUSY_S, REST_S, UNWATCHED_S = 0.02, 0.25, 0.5
RETRY_S, RETRY_S_MAX = 0.1, 2.0
ABSENT_S = 3.0  # after this long without a response, this node cannot tell whether leases were renewed
RECONNECT_S = 15.0  # after a failover, a request and then a connection to the former primary may have to time out
DRIFT = 0.01  # allowed clock rate error relative to the holder
TIMEOUT_S = 10.0
LEASES = "SELECT json_agg(json_build_array(id, ttl_s, beat)) FROM headworks.lease"
STATE = f"{POSITION_CTE} SELECT p.*, ({LEASES}) FROM place p"
COMPACT = "SELECT headworks.compact_1(%s::bigint, %s, %s::bigint, %s::bigint)"


class Beat(NamedTuple):
    number: int
    seen_at: float


class Follower:
    """`clock` returns monotonic seconds from an arbitrary origin."""

    def __init__(
        self, connections: Connections, reader: TableReader, retention: Retention, clock: Callable[[], float]
    ) -> None:
        self._connections = connections
        self._reader = reader
        self._retention = retention
        self._clock = clock
        self._feed = Feed(reader.place, self._history)
        self._beats: dict[int, Beat] = {}
        self._responded_at = clock()
        self._next_end_s = REST_S
        self._wakeup = asyncio.Event()
        self._followed = asyncio.Event()
        self._closed = False
        self._bug: Exception | None = None

    def on_commit(self) -> None:
        """Poll immediately after a local write, if there are watchers."""
        if self._feed.is_watched:
            self._wakeup.set()

    async def watch(self, prefix: str, since: Token) -> AsyncGenerator[Batch]:
        """Implements `Engine.watch`. If `since` is ahead of the feed, the feed must catch up first."""
        known_rev = min(since.rev, self._reader.place.rev)
        while self._feed.place.rev < known_rev and not self._closed:
            self._wakeup.set()
            await self._followed.wait()
        async with aclosing(self._feed.watch(prefix, since)) as changes:
            async for batch in changes:
                yield batch
        if self._bug:
            raise self._bug

    async def run(self, writer: GroupCommit) -> None:
        """Poll until cancelled. An unexpected exception ends the watches, which re-raise it."""
        failures, delay_s = 0, BUSY_S
        while True:
            rev = self._feed.place.rev
            try:
                await self._poll(writer)
                failures = 0
            except Error:
                failures += 1  # callers see the error in their own requests
            except Exception as bug:
                self._bug = bug
                self.close()
                return
            if failures:
                delay_s = backoff_s(failures, RETRY_S, RETRY_S_MAX) * random.uniform(0.5, 1.0)
            elif self._feed.place.rev != rev:
                delay_s = BUSY_S
            else:
                delay_s = min(delay_s * 1.5, REST_S if self._feed.is_watched else UNWATCHED_S)
            try:
                async with asyncio.timeout(min(delay_s, self._next_end_s)):
                    await self._wakeup.wait()
            except TimeoutError:
                pass
            self._wakeup.clear()

    def close(self) -> None:
        """End the watches."""
        self._closed = True
        self._feed.close()
        self._followed.set()

    async def _poll(self, writer: GroupCommit) -> None:
        store_id, epoch, rev, _, compact_rev, leases = (await self._reader.rows(STATE))[0]
        now = self._clock()
        latest, published = Token(store_id, epoch, rev), self._feed.place
        if (published.store_id, published.epoch) != (store_id, epoch):
            self._feed.restart(latest)
            self._beats.clear()  # a keepalive may be among the lost commits
        elif published.rev < compact_rev:
            self._feed.restart(latest)
        while self._feed.place.rev < rev:
            if self._feed.is_watched:
                batches, covered_rev = await self._reader.history("/", self._feed.place, rev)
                self._feed.publish(batches)
                self._feed.place = Token(store_id, epoch, covered_rev)
            else:
                self._feed.place = latest
        self._followed.set()
        self._followed = asyncio.Event()
        await self._end_leases(writer, leases or [], now)
        if self._retention.is_due(now):
            await self._forget(self._retention.mark(now, rev))

    async def _end_leases(self, writer: GroupCommit, leases: list[tuple[int, float, int]], now: float) -> None:
        if now - self._responded_at > ABSENT_S:
            self._beats = {lease: Beat(number, now + RECONNECT_S) for lease, _, number in leases}
        self._responded_at = now
        self._next_end_s = REST_S if leases else UNWATCHED_S
        previous, self._beats = self._beats, {}
        ended = []
        for lease, ttl_s, number in leases:
            beat = previous.get(lease)
            if beat is None or beat.number != number:
                beat = Beat(number, now)
            self._beats[lease] = beat
            left_s = beat.seen_at + ttl_s * (1 + DRIFT) - now
            if left_s <= 0:
                ended.append(writer.do(partial(end_request, lease, number), 0, TIMEOUT_S))
            else:
                self._next_end_s = min(self._next_end_s, left_s)
        await asyncio.gather(*ended)

    async def _forget(self, upto: int) -> None:
        token = self._reader.place
        while (await self._connections.ask(COMPACT, (upto, token.store_id, token.epoch, token.rev), writes=True))[0][0]:
            pass

    async def _history(self, prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
        """Read history for a resuming watch, retrying while the store is unavailable."""
        token, failures = self._feed.place, 0
        while not self._closed:
            try:
                return await self._reader.history(prefix, Token(token.store_id, token.epoch, after), upto)
            except Unavailable:
                failures += 1
                await asyncio.sleep(backoff_s(failures, RETRY_S, RETRY_S_MAX))
        raise HistoryLost("cannot watch the store: it is closed")
