"""A lease that its holder permanently stops relying on before the store can expire it.

A local timer sets `lost` at `deadline`, without any network access, and it stays set. A holder that needs exclusivity
stops then, before the store deletes the keys. See `kept_lease.py` for keepalives and the deadline calculation.

Next: `election.py`, leadership on top of a lease.
"""

import asyncio
from contextlib import suppress

from headworks.errors import Unavailable
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import KeptLease, boottime

MARGIN_S_MIN = 0.5
MARGIN_FRACTION = 0.1


class Lease:
    """Created by `Store.lease`, which starts the keepalives. Attach keys with `Put(..., lease=lease.id)`.

    `lost` is set, permanently, once the lease can no longer be relied on.
    """

    def __init__(self, kept: KeptLease) -> None:
        self.id, self.ttl_s = kept.id, kept.ttl_s
        self.lost = asyncio.Event()
        self._kept, self._deadline = kept, kept.until
        self._keeper: asyncio.Task[None] | None = None
        self._timer = asyncio.get_running_loop().call_later(self._deadline - boottime(), self._check_deadline)

    @classmethod
    async def grant(cls, engine: Engine, ttl_s: float, *, keep: bool = True) -> Lease:
        """Request a lease of at least `ttl_s`. With `keep=False`, the caller must send the keepalives."""
        lease = cls(await KeptLease.grant(engine, ttl_s, MARGIN_S_MIN, MARGIN_FRACTION))
        if keep:
            lease._keeper = asyncio.create_task(lease._keep_alive(), name=f"lease {lease.id}")
        return lease

    def deadline(self) -> float:
        """The time (CLOCK_BOOTTIME, seconds) until which the keys are guaranteed to exist."""
        return self._deadline

    def is_alive(self) -> bool:
        return not self.lost.is_set() and boottime() < self._deadline

    async def keep_alive(self) -> None:
        """Extend the lease by one TTL from now. Raises `LeaseNotFound` if it has expired."""
        try:
            await self._kept.renew()
        finally:
            self._follow_beat()

    async def revoke(self) -> None:
        """End the lease and delete its keys atomically. Does nothing if it has already expired."""
        self._lose()
        with suppress(LeaseNotFound):
            await self._kept.end()

    def release(self) -> None:
        """Stop the keepalives without contacting the store. The keys expire with the TTL."""
        self._lose()

    def _follow_beat(self) -> None:
        if self._kept.is_gone:
            self._lose()
        elif self.is_alive():  # a late response does not revive a lost lease
            self._deadline = self._kept.until

    def _check_deadline(self) -> None:
        """Mark the lease as lost, or rearm the timer if a keepalive has extended the deadline."""
        left_s = self._deadline - boottime()
        if left_s <= 0:
            self._lose()
        else:
            self._timer = asyncio.get_running_loop().call_later(left_s, self._check_deadline)

    def _lose(self) -> None:
        self.lost.set()
        self._timer.cancel()
        if self._keeper is not None and self._keeper is not asyncio.current_task():
            self._keeper.cancel()

    async def _keep_alive(self) -> None:
        """Keep trying while the store is unavailable. If no keepalive succeeds, the timer ends the lease."""
        async for _ in self._kept.beats():
            self._follow_beat()
            if not isinstance(self._kept.failure, Unavailable | None):
                return
