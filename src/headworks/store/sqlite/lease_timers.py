"""The remaining time of each lease, kept in memory only, so that a keepalive needs no write.

When the owner restarts, every lease gets its full TTL again, so a lease may expire late but never early. Times are
CLOCK_BOOTTIME, which cannot be set and includes suspend. The lock serializes keepalives on the event loop with expiry
on the writer thread.

Next: `writer.py`.
"""

import threading
from collections.abc import Mapping

from headworks.store.errors import LeaseNotFound
from headworks.store.kept_lease import boottime


class LeaseTimers:
    def __init__(self, ttls_s: Mapping[int, float]) -> None:
        self._lock = threading.Lock()
        now = boottime()
        self._alive = {lease: (ttl_s, now + ttl_s) for lease, ttl_s in ttls_s.items()}  # lease: (ttl, ends at)
        self._ending: set[int] = set()  # no longer renewable, but their keys still exist

    def begin(self, lease: int, ttl_s: float) -> None:
        with self._lock:
            self._alive[lease] = (ttl_s, boottime() + ttl_s)

    def renew(self, lease: int) -> float:
        """Extend the lease by a full TTL, and return the TTL."""
        with self._lock:
            if lease not in self._alive:
                raise LeaseNotFound(
                    f"cannot renew lease {lease}: it has expired or was revoked", hint="request a new lease"
                )
            ttl_s, _ = self._alive[lease]
            self._alive[lease] = (ttl_s, boottime() + ttl_s)
            return ttl_s

    def is_alive(self, lease: int) -> bool:
        with self._lock:
            return lease in self._alive

    def next_end(self) -> float | None:
        """The earliest expiry time, or 0 if a lease has already ended."""
        with self._lock:
            if self._ending:
                return 0.0
            return min((ends_at for _, ends_at in self._alive.values()), default=None)

    def take_ended(self) -> list[int]:
        """The leases whose keys must be deleted now. Each is returned until `forget` is called for it."""
        with self._lock:
            now = boottime()
            self._ending.update(lease for lease, (_, ends_at) in self._alive.items() if ends_at <= now)
            for lease in self._ending:
                self._alive.pop(lease, None)
            return sorted(self._ending)

    def end(self, lease: int) -> None:
        """Mark a lease as revoked."""
        with self._lock:
            if self._alive.pop(lease, None) is None:
                raise LeaseNotFound(f"cannot revoke lease {lease}: it has already expired or been revoked")
            self._ending.add(lease)

    def forget(self, lease: int) -> None:
        """Drop a lease once the deletion of its keys is durable."""
        with self._lock:
            self._ending.discard(lease)
