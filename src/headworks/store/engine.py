"""The interface of the store's engines, with their guarantees. The contract suite checks each engine.

An engine receives only requests that have passed `validation.py`. `store.py`, `lease.py` and `election.py` are built on
these methods and shared by all engines.

The reference implementation is `tests/support/store_memory.py`. Next: `sqlite/`, the embedded engine.
"""

from collections.abc import AsyncGenerator
from typing import Protocol

from headworks.store.types import (
    Batch,
    GetResult,
    Grant,
    GrantedLease,
    KeepAlive,
    Limits,
    List,
    ListResult,
    Revoke,
    Status,
    Token,
    Txn,
    TxnResult,
)


class Engine(Protocol):
    """A storage backend with the following guarantees.

    * **Order.** A transaction that changes something gets a revision above all earlier ones, in commit order. A
      transaction that changes nothing (reads, failed compares, deletes of missing keys) consumes no revision.
    * **Durability.** Anything that `txn` acknowledged, or that a read or watch returned, survives a power failure.
    * **Reads** see every transaction acknowledged before they began.
    * **Outcomes.** An error means that nothing was written, except `errors.Unknown`, which means that the response was
      lost. Engines never retry a write on their own.
    * **Watches** deliver every revision above `since` that touches the prefix, in order, once and complete, with a
      bookmark at least every 5 s, or raise `Compacted` or `HistoryLost`. A slow reader delays no other and loses
      nothing.
    * **Leases** last at least their TTL from when the last keepalive was sent. Their keys are then deleted atomically.
    """

    @property
    def limits(self) -> Limits:
        """The limits on this engine's requests."""
        ...

    async def get(self, key: str) -> GetResult: ...

    async def list(self, want: List) -> ListResult: ...

    async def txn(self, txn: Txn, timeout_s: float) -> TxnResult: ...

    def watch(self, prefix: str, since: Token | None) -> AsyncGenerator[Batch]:
        """Stream the changes after `since`, or after this call if it is None. The first bookmark means "caught up"."""
        ...

    async def lease(self, ask: Grant | KeepAlive | Revoke) -> GrantedLease: ...

    async def compact(self, rev: int) -> None:
        """Discard the history up to `rev`. Watches can no longer start before it."""
        ...

    async def status(self) -> Status: ...

    async def close(self) -> None:
        """End all watches and close the files. Idempotent."""
        ...
