"""Kept lease: one lease of the shared store, for many units, renewed for as long as the store answers.

The node counts its end from the moment at which it sent the last renewal that was answered, and a second less than the
store does. So what it does not do after `until` is over before another node can begin with it.

Who calls this: `unit_leases.py`. A lease without that second, for leaders: `store/lease.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from headworks.errors import Error
from headworks.store import Store
from headworks.store.errors import LeaseNotFound
from headworks.store.lease import boottime
from headworks.store.types import Grant, KeepAlive, Revoke

MARGIN_S = 1.0
BEATS = 3  # for each length of the lease
SOON = 0.25  # of its length: when no more is left and the store does not answer, nothing new begins


class KeptLease:
    """`until`: up to then (CLOCK_BOOTTIME) no other node has what belongs to this lease. `trouble`: why it was not
    renewed last time.
    """

    def __init__(self, store: Store, id: int, length_s: float, ttl_s: float, sent_at: float) -> None:
        self.id, self.length_s, self.ttl_s = id, length_s, ttl_s
        self.until = sent_at + ttl_s - MARGIN_S
        self.trouble = ""
        self.is_gone = False  # the store does not know it any more
        self.keys = 0  # for who gives it to others
        self._store = store

    @classmethod
    async def grant(cls, store: Store, length_s: float) -> KeptLease:
        """A new lease. The caller has to go through `beats`."""
        sent_at = boottime()
        granted = await store.engine.lease(Grant(length_s))
        return cls(store, granted.lease, length_s, granted.ttl_s, sent_at)

    @property
    def is_sure(self) -> bool:
        """Whether something may begin that needs the lease for a while."""
        left_s = self.until - boottime()
        return not self.is_gone and left_s > (SOON * self.ttl_s if self.trouble else 0.0)

    async def beats(self, check: Callable[[], Awaitable[None]]) -> AsyncIterator[None]:
        """Renew it, again and again, until the store does not know it any more: an item for each try. A renewal counts
        only if `check` succeeds, too.
        """
        while not self.is_gone:
            await asyncio.sleep(self.ttl_s / BEATS / (4 if self.trouble else 1))
            await self._renew(check)
            yield

    async def _renew(self, check: Callable[[], Awaitable[None]]) -> None:
        sent_at = boottime()
        try:
            async with asyncio.timeout(self.ttl_s / BEATS / 2):
                await asyncio.gather(self._store.engine.lease(KeepAlive(self.id)), check())
        except LeaseNotFound:
            self.is_gone = True
        except TimeoutError:
            self.trouble = "the shared store does not answer"
        except Error as error:
            self.trouble = error.message
        else:
            self.until, self.trouble = max(self.until, sent_at + self.ttl_s - MARGIN_S), ""

    async def end(self) -> None:
        """Give it back: others need not wait for its end."""
        self.is_gone = True
        await self._store.engine.lease(Revoke(self.id))
