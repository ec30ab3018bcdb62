"""The public store API: an engine, request validation, and the recipes shared by all engines.

Next: `types.py` for the data types, `engine.py` for the guarantees, `lease.py` and `election.py` for the longer
recipes.
"""

from collections.abc import AsyncGenerator, Iterable
from pathlib import Path
from typing import Any

from headworks.errors import Conflict
from headworks.store import election
from headworks.store.engine import Engine
from headworks.store.errors import InvalidTxn, LeaseConflict
from headworks.store.lease import Lease
from headworks.store.types import (
    NO_LEASE,
    Batch,
    Compare,
    Delete,
    Get,
    GetResult,
    LeaseIs,
    Limits,
    List,
    ListResult,
    NotExists,
    Op,
    Put,
    Status,
    Token,
    Txn,
    TxnResult,
)
from headworks.store.validation import RESERVED, check_key, check_prefix, check_txn, is_reserved
lazy from headworks.store.sqlite.engine import Options, Sqlite


async def open_store(directory: Path, **options: Any) -> Store:
    """Open the embedded store in `directory` and take exclusive ownership. See `sqlite/engine.py` for the options."""
    return Store(await Sqlite.open(directory, Options(**options)))


class Store:
    """An open store, created by `open_store`. Use it only from the event loop that opened it."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine

    @property
    def limits(self) -> Limits:
        """The limits on this engine's requests."""
        return self.engine.limits

    async def get(self, key: str) -> GetResult:
        """Read the entry for `key`."""
        check_key(key)
        return await self.engine.get(key)

    async def list(self, prefix: str, *, limit: int | None = None, after: str | None = None) -> ListResult:
        """List the entries below `prefix`. For the next page, pass the last key as `after`."""
        request = List(prefix, limit, after)
        check_txn(Txn(then=(request,)), self.limits)
        return await self.engine.list(request)

    async def txn(
        self,
        cmp: Iterable[Compare] = (),
        then: Iterable[Op] = (),
        orelse: Iterable[Op] = (),
        *,
        timeout_s: float | None = None,
    ) -> TxnResult:
        """Atomically run `then` if all of `cmp` hold, and `orelse` otherwise. The result is durable on return.

        Raises `errors.Unknown` if the outcome is unknown. Any other error means that nothing was written.
        """
        txn = Txn(tuple(cmp), tuple(then), tuple(orelse))
        check_txn(txn, self.limits)
        for op in (*txn.then, *txn.orelse):
            if not isinstance(op, (Get, List)):
                _check_not_reserved(op.key)
        return await self.engine.txn(txn, self.limits.timeout_s if timeout_s is None else timeout_s)

    async def put(self, key: str, value: bytes, *, lease: int = NO_LEASE) -> int:
        """Set a value and return the revision. Raises `LeaseConflict` if that would detach the key from a lease."""
        compares = () if lease else (LeaseIs(key, NO_LEASE),)
        result = await self.txn(compares, (Put(key, value, lease),))
        if not result.ok:
            raise LeaseConflict(
                f"cannot write {key!r}: it is attached to a lease", hint="specify the lease, or delete the key first"
            )
        return result.rev

    async def create(self, key: str, value: bytes, *, lease: int = NO_LEASE) -> int:
        """Put a key that must not exist; returns the revision or raises `Conflict`."""
        result = await self.txn((NotExists(key),), (Put(key, value, lease),))
        if not result.ok:
            raise Conflict(f"cannot create {key!r}: it already exists", key=key)
        return result.rev

    async def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""
        return bool((await self.txn((), (Delete(key),))).results[0])

    def watch(self, prefix: str, *, since: Token | str | None = None) -> AsyncGenerator[Batch]:
        """Stream each change below `prefix` after `since` (default: now), in order and once, one `Batch` per revision.

        A batch without events is a bookmark: everything up to its token has been delivered. To resume later, save
        `str(batch.token)` after processing each batch. Raises `Compacted` or `HistoryLost` if resuming is impossible.
        """
        check_prefix(prefix)
        return self.engine.watch(prefix, Token.parse(since) if isinstance(since, str) else since)

    async def lease(self, ttl_s: float, *, keep: bool = True) -> Lease:
        """Request a lease that is renewed until `revoke()`, `release()` or its loss; see `lease.py`."""
        return await Lease.grant(self.engine, ttl_s, keep=keep)

    async def elect(self, name: str, lease: Lease, *, info: bytes = b"", rank: int = 0) -> election.Leadership:
        """Wait until `lease` wins the election `name`; see `election.py`."""
        return await election.elect(self, name, lease, info, rank)

    async def compact(self, rev: int) -> None:
        """Discard the history up to `rev`. The embedded engine does this automatically."""
        await self.engine.compact(rev)

    async def status(self) -> Status:
        return await self.engine.status()

    async def close(self) -> None:
        await self.engine.close()


def _check_not_reserved(key: str) -> None:
    if is_reserved(key) or key == "/":
        raise InvalidTxn(f"cannot write {key!r}", hint=f"use another key; keys under {RESERVED} are reserved")
