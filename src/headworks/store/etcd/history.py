"""Serves all watchers of this process from a single etcd watch.

    etcd ─► changes ─► feed ─► watchers            a watcher that starts in the past reads from this cache,
               └─► cache of recent batches         or from etcd's history

The `follow` task retries indefinitely. It fails over to the next member, checks that the history is still the same,
and resumes after the last published revision.

A second task writes the identity record (`identity.py`) if no engine has done so for a few seconds, and compacts
history older than an hour. By default etcd never compacts, and rejects all writes once it is full.

Next: `engine.py`.
"""

import asyncio
import logging
import random
from collections import deque
from contextlib import aclosing

from headworks.errors import Error
from headworks.foundation.durations import backoff_s
from headworks.store.errors import Compacted, HistoryLost
from headworks.store.etcd.changes import SILENCE_S, changes
from headworks.store.etcd.gateway import Gateway
from headworks.store.etcd.identity import identify, is_same
from headworks.store.etcd.keys import Keys
from headworks.store.etcd.messages import Compaction, EtcdResponse
from headworks.store.kept_lease import boottime
from headworks.store.types import Batch, Token
from headworks.store.validation import below
from headworks.store.watches import Feed, size_of

RECORD_S = 4.0  # plus up to a second of jitter, so that usually only one engine writes it
PAUSE_S, PAUSE_S_MAX = 0.1, 1.0
NEWEST_MAX, NEWEST_BYTES_MAX = 10_000, 16 << 20
PAGE_BYTES = 4 << 20
HISTORY_S, HISTORY_REVS, FORGET_EVERY_S = 3600.0, 10_000, 300.0

log = logging.getLogger("headworks")


class EtcdHistory:
    """`feed` holds the watchers. The engine starts and cancels the `follow` and `keep_up` tasks."""

    def __init__(self, gateway: Gateway, keys: Keys, token: Token) -> None:
        self.feed = Feed(token, self._read)
        self._gateway, self._keys = gateway, keys
        self._newest: deque[tuple[Batch, int]] = deque()
        self._newest_bytes = 0
        self._newest_after = self._seen_rev = token.rev
        self._moved = asyncio.Event()
        self._is_closed = False
        self._records: deque[tuple[float, int]] = deque()  # time seen and revision of each identity write
        self._recorded_at = self._forgot_at = boottime()

    def see(self, rev: int) -> None:
        """Record a revision seen in a response."""
        self._seen_rev = max(self._seen_rev, rev)

    @property
    def now(self) -> Token:
        """The latest token known to this process. The feed may lag slightly."""
        token = self.feed.place
        return Token(token.store_id, token.epoch, max(token.rev, self._seen_rev))

    async def reach(self, place: Token) -> None:
        """Wait until the feed has reached `place`."""
        while self.feed.place.rev < place.rev and is_same(self.feed.place, place) and not self._is_closed:
            await self._moved.wait()

    def forget(self, rev: int) -> None:
        """Drop the cached batches up to `rev`, so that no watch can start before it."""
        while self._newest and self._newest[0][0].rev <= rev:
            self._drop()
        self._newest_after = max(self._newest_after, rev)

    def close(self) -> None:
        """End all watches."""
        self._is_closed = True
        self.feed.close()
        self._wake()

    async def follow(self) -> None:
        """Publish all changes."""
        failures, timeouts, has_gap = 0, 0, False
        while True:
            received_at = boottime()
            try:
                now = await identify(self._gateway, self._keys.identity, self.now, write=has_gap)
                if has_gap or not is_same(now, self.feed.place):
                    self._restart(now)
                    has_gap = False
                watch = changes(self._gateway, self._keys, self.feed.place, live=True, silences=timeouts)
                async with aclosing(watch) as batches:
                    async for batch in batches:
                        self._publish(batch)
                        failures, timeouts, received_at = 0, 0, boottime()
            except Compacted:  # this process was disconnected for too long
                failures, has_gap = failures + 1, True
            except Exception as error:
                failures, timeouts = failures + 1, timeouts + (boottime() > received_at + SILENCE_S)
                if not isinstance(error, Error):
                    log.exception("cannot watch etcd; retrying")
            await asyncio.sleep(backoff_s(failures, PAUSE_S, PAUSE_S_MAX) * random.random())

    async def keep_up(self, *, compact: bool) -> None:
        """Write the identity record if no other engine does, and compact old history."""
        while True:
            period_s = RECORD_S + random.random()
            while (left_s := self._recorded_at + period_s - boottime()) > 0:
                await asyncio.sleep(left_s)
            self._recorded_at = boottime()
            try:
                await identify(self._gateway, self._keys.identity, self.now, write=True)
                if compact and self._recorded_at >= self._forgot_at + FORGET_EVERY_S:
                    self._forgot_at = self._recorded_at
                    await self._forget()
            except Error:
                continue  # `follow` handles the failure

    async def _forget(self) -> None:
        """Compact the history, keeping at least `HISTORY_S` and `HISTORY_REVS`."""
        rev = 0
        while self._records and self._records[0][0] < boottime() - HISTORY_S:
            rev = self._records.popleft()[1]
        if (rev := min(rev, self.feed.place.rev - HISTORY_REVS)) > 0:
            await self._gateway.repeat("/v3/kv/compaction", Compaction(rev), EtcdResponse, PAUSE_S_MAX)

    def _publish(self, batch: Batch) -> None:
        size_bytes = size_of(batch.events)
        self._newest.append((batch, size_bytes))
        self._newest_bytes += size_bytes
        while len(self._newest) > NEWEST_MAX or self._newest_bytes > NEWEST_BYTES_MAX:
            self._drop()
        self.feed.publish([batch])
        if not batch.events:
            self._recorded_at = boottime()
            self._records.append((self._recorded_at, batch.rev))
            self.feed.bookmark()
        self._wake()

    def _drop(self) -> None:
        batch, size_bytes = self._newest.popleft()
        self._newest_after = batch.rev
        self._newest_bytes -= size_bytes

    def _restart(self, token: Token) -> None:
        """Continue from another token. Watchers behind it read the history, or get an error if it is gone."""
        if not is_same(token, self.feed.place):
            self._seen_rev = token.rev
        self._newest.clear()
        self._records.clear()
        self._newest_bytes, self._newest_after = 0, token.rev
        self.feed.restart(token)
        self._wake()

    def _wake(self) -> None:
        self._moved.set()
        self._moved = asyncio.Event()

    async def _read(self, prefix: str, after: int, upto: int) -> tuple[tuple[Batch, ...], int]:
        """The feed's `watches.History` callback: reads from the cache if possible, and otherwise from etcd."""
        if after >= self._newest_after:
            newest = [batch for batch, _ in self._newest if after < batch.rev <= upto]
            return _matching(newest, prefix), upto
        token = self.feed.place
        while is_same(self.feed.place, token):
            page, covered, size_bytes = list[Batch](), after, 0
            try:
                async with aclosing(
                    changes(self._gateway, self._keys, Token(token.store_id, token.epoch, after))
                ) as batches:
                    async for batch in batches:
                        if batch.rev <= upto:
                            page.append(batch)
                            size_bytes += size_of(batch.events)
                        covered = min(batch.rev, upto)
                        if covered == upto or size_bytes > PAGE_BYTES:
                            return _matching(page, prefix), covered
            except Compacted:
                raise
            except Error:
                await asyncio.sleep(PAUSE_S)
        raise HistoryLost("cannot resume the watch: the revision history of the store changed", hint="reload the state")


def _matching(batches: list[Batch], prefix: str) -> tuple[Batch, ...]:
    """Filter the batches to the events below `prefix`."""
    start, end = below(prefix)
    filtered = ((batch, tuple(event for event in batch.events if start <= event.key < end)) for batch in batches)
    return tuple(Batch(batch.token, events) for batch, events in filtered if events)
