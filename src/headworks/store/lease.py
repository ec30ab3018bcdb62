"""The holder's side of a lease: it stops relying on the lease before the store can end it, and never does so again.

`lost` is set at the lease's `deadline` by a local timer, needs no network, and stays set. An owner that must not act
twice stops then: the store takes the keys away only later. The beats, and how the deadline is counted: `kept_lease.py`.

Next: `election.py`, leadership on top of a lease.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from headworks.errors import Unavailable
from headworks.store.engine import Engine
from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import KeptLease, boottime

MARGIN_S_MIN = 0.5
MARGIN_SHARE = 0.1


class Lease:
    """`id` goes into `Put(..., lease=lease.id)`. Made by `Store.lease`, which starts the keeping.

    `lost` is set when the lease can no longer be relied on; it never becomes good again.
    """

    def __init__(self, kept: KeptLease) -> None:
        self.id, self.ttl_s = kept.id, kept.ttl_s
        self.lost = asyncio.Event()
        self._kept, self._deadline = kept, kept.until
        self._keeper: asyncio.Task[None] | None = None
        self._timer = asyncio.get_running_loop().call_later(self._deadline - boottime(), self._check_deadline)

    @classmethod
    async def grant(cls, engine: Engine, ttl_s: float, *, keep: bool = True) -> Lease:
        """Ask for a lease of at least `ttl_s`; `keep=False` leaves the beats to the caller."""
        lease = cls(await KeptLease.grant(engine, ttl_s, MARGIN_S_MIN, MARGIN_SHARE))
        if keep:
            lease._keeper = asyncio.create_task(lease._keep(), name=f"lease {lease.id}")
        return lease

    def deadline(self) -> float:
        """The instant (CLOCK_BOOTTIME, seconds) until which the keys are surely there."""
        return self._deadline

    def is_alive(self) -> bool:
        return not self.lost.is_set() and boottime() < self._deadline

    async def keep_alive(self) -> None:
        """Keep the lease for another ttl from now. Raises `LeaseNotFound` when it is over."""
        try:
            await self._kept.renew()
        finally:
            self._follow_beat()

    async def revoke(self) -> None:
        """End it now: its keys vanish at one revision. A lease that ended by itself is fine too."""
        self._lose()
        with suppress(LeaseNotFound):
            await self._kept.end()

    def release(self) -> None:
        """Stop the beats without asking the store: the keys go when the ttl is over."""
        self._lose()

    def _follow_beat(self) -> None:
        if self._kept.is_gone:
            self._lose()
        elif self.is_alive():  # a late answer does not renew a lost lease
            self._deadline = self._kept.until

    def _check_deadline(self) -> None:
        """The timer: lost, or there was a beat meanwhile."""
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

    async def _keep(self) -> None:
        """While the store is away the next beat may pass; if none does, the timer ends the lease."""
        async for _ in self._kept.beats():
            self._follow_beat()
            if not isinstance(self._kept.failure, Unavailable | None):
                return
