"""Renews a store lease and tracks how long it can be relied on.

The store deletes a lease's keys after a TTL without a keepalive. The holder cannot know when its last keepalive
arrived, only when it was *sent*, so `until` counts from then, less a margin, on a clock that includes suspend. A holder
that stops work by `until` therefore never overlaps with its successor.

A successful keepalive revalidates the lease even after `until`, which `system/cluster/leases/unit_leases.py` relies on.
Leaders use `lease.py`, where the loss is permanent.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable

from headworks.errors import Error, Unavailable
from headworks.native.clocks import time_since_boot_s
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound
from headworks.store.types import Grant, GrantedLease, KeepAlive, Revoke

KEEPALIVES_PER_TTL = 3  # keepalives per TTL, so that two full attempts fit before expiry
RETRY_SPEEDUP = 4  # factor by which the keepalive rate rises after a failure
EXPIRING_FRACTION = 0.25  # fraction of the TTL; with less remaining and renewals failing, no new work starts
Check = Callable[[], Awaitable[None]]


def boottime() -> float:
    """Seconds since boot, including time spent suspended."""
    return time_since_boot_s()


class KeptLease:
    """A lease whose keys are guaranteed to exist up to `until` (CLOCK_BOOTTIME).

    `length_s` is the requested TTL and `ttl_s` the granted one. `failure` is the error of the last renewal, if any.
    """

    def __init__(self, engine: Engine, granted: GrantedLease, length_s: float, sure_s: float, sent_at: float) -> None:
        self.id, self.length_s, self.ttl_s = granted.lease, length_s, granted.ttl_s
        self.until = sent_at + sure_s
        self.failure: Error | None = None
        self.is_gone = False  # expired or revoked in the store
        self._engine, self._sure_s = engine, sure_s

    @classmethod
    async def grant(cls, engine: Engine, length_s: float, margin_s: float, margin_share: float = 0.0) -> KeptLease:
        """Request a lease. The margin is the larger of `margin_s` and `margin_share` of the TTL. `beats` renews it."""
        sent_at = boottime()
        granted = await engine.lease(Grant(length_s))
        return cls(engine, granted, length_s, granted.ttl_s - max(margin_s, margin_share * granted.ttl_s), sent_at)

    @property
    def trouble(self) -> str:
        """The message of `failure`, or an empty string."""
        return "" if self.failure is None else self.failure.message

    @property
    def is_sure(self) -> bool:
        """Whether enough time remains to start work that needs the lease."""
        left_s = self.until - boottime()
        return not self.is_gone and left_s > (EXPIRING_FRACTION * self.ttl_s if self.failure else 0.0)

    async def beats(self, check: Check | None = None) -> AsyncIterator[None]:
        """Renew the lease periodically until it is gone, yielding after each attempt."""
        while not self.is_gone:
            await asyncio.sleep(self.ttl_s / KEEPALIVES_PER_TTL / (RETRY_SPEEDUP if self.failure else 1))
            try:
                async with asyncio.timeout(self.ttl_s / KEEPALIVES_PER_TTL / 2):
                    await self.renew(check)
            except TimeoutError:
                self.failure = Unavailable("the cluster store is not responding")
            except Error as error:
                self.failure = error
            yield

    async def renew(self, check: Check | None = None) -> None:
        """Send one keepalive, which counts only if `check` also succeeds. Raises `LeaseNotFound` after expiry."""
        sent_at, beat = boottime(), self._engine.lease(KeepAlive(self.id))
        try:
            await (beat if check is None else asyncio.gather(beat, check()))
        except LeaseNotFound:
            self.is_gone = True
            raise
        self.until, self.failure = max(self.until, sent_at + self._sure_s), None

    async def end(self) -> None:
        """Revoke the lease, which deletes its keys atomically. Raises `LeaseNotFound` if it has already expired."""
        self.is_gone = True
        await self._engine.lease(Revoke(self.id))
