"""The uncommitted changes of a group of requests, computed on the replica before they are sent to ZooKeeper.

The requests run in sequence, each at its own revision, and are sent as one `multi`. A request is rejected before it
changes anything. If ZooKeeper rejects the `multi`, `undo` rolls the replica back.

Next: `sequencer.py`.
"""

from collections.abc import Container, Sequence

import msgspec
from msgspec import Struct

from headworks.store.changes import check_lease, check_quota, deletion, plan_changes
from headworks.store.errors import LeaseNotFound
from headworks.store.types import (
    Delete,
    Entry,
    Event,
    Get,
    GetResult,
    Limits,
    List,
    Put,
    Result,
    Txn,
    TxnResult,
    holds,
)
from headworks.store.watches import parents
from headworks.store.zookeeper.log import COMMITS_IN_HEAD, Head, Stored
from headworks.store.zookeeper.replica import Replica


class LeaseEnd(Struct, eq=False):
    """Ends a lease, optionally only if its znode is still at `version`. `renewed` is set if it was not."""

    lease: int
    version: int = -1
    renewed: bool = False


class Rules(Struct, frozen=True):
    limits: Limits
    quota_bytes: int


class Draft:
    """`ended` holds the leases known to have ended."""

    def __init__(self, replica: Replica, head: Head, rules: Rules, ended: Container[int]) -> None:
        self.head = head
        self.batches: list[tuple[Event, ...]] = []
        self.leases: set[int] = set()  # must still exist at commit time
        self.ends: list[LeaseEnd] = []
        self._replica = replica
        self._rules = rules
        self._ended = ended
        self._znodes: dict[str, bool] = {}  # the affected znodes, and whether each existed before

    # Requests.

    def txn(self, txn: Txn) -> TxnResult:
        """Apply a transaction to the replica, with the semantics of `Engine.txn`."""
        entries = self._replica.entries
        ok = all(holds(compare, entries.get(compare.key)) for compare in txn.cmp)
        branch = txn.then if ok else txn.orelse
        self._check_puts([op for op in branch if type(op) is Put])
        reads = {i: self._read(op) for i, op in enumerate(branch) if isinstance(op, (Get, List))}
        writes = [op for op in branch if isinstance(op, (Put, Delete))]
        events, counts = plan_changes(writes, entries, self.head.rev + 1)
        self._write(events)
        write_counts = iter(counts)
        results: tuple[Result, ...] = tuple(reads[i] if i in reads else next(write_counts) for i in range(len(branch)))
        return TxnResult(ok, self.head.rev, results)

    def end_lease(self, end: LeaseEnd) -> bool:
        """Delete a lease and all its entries at one revision. Returns False if it was renewed."""
        if end.renewed:
            return False
        if self._is_ended(end.lease):
            raise LeaseNotFound(f"cannot revoke lease {end.lease}: it has already expired or been revoked")
        self.ends.append(end)
        self._write([deletion(entry, self.head.rev + 1) for entry in self._replica.leased(end.lease)])
        return True

    @property
    def size_bytes(self) -> int:
        """The total size of all entries."""
        return self._replica.size_bytes

    def entries(self) -> tuple[Entry, ...]:
        """All entries, for a checkpoint."""
        return self._replica.list(List("/"), self.head.rev).entries

    def compact(self, rev: int) -> None:
        """Discard the history up to `rev`."""
        self.head = msgspec.structs.replace(self.head, compact_rev=max(min(rev, self.head.rev), self.head.compact_rev))

    def set_checkpoint(self, stored: Stored) -> bool:
        """Set the checkpoint that new processes load. Returns False if the current one is at least as new."""
        if self.head.checkpoint is not None and self.head.checkpoint.rev >= stored.rev:
            return False
        self.head = msgspec.structs.replace(self.head, checkpoint=stored)
        return True

    def begin_epoch(self, rev: int) -> None:
        """Start a new epoch at `rev`, because clients have seen a history that is now lost.

        Leased entries get a new creation revision, which fences off leaders from the lost history.
        """
        events = []
        for entry in self._replica.all_leased():
            events.append(Event(msgspec.structs.replace(entry, create_rev=rev, mod_rev=rev, version=1), entry))
        self._replica.apply(events)
        self.batches.append(tuple(events))
        self.head = msgspec.structs.replace(self.head, epoch=self.head.epoch + 1, rev=rev, compact_rev=rev)

    # Results.

    def finish(self) -> None:
        """Record the first revision of these commits in the head, which locates them in the log."""
        if self.batches:
            first = self.head.rev - len(self.batches) + 1
            commits = (*self.head.commits, first)[-COMMITS_IN_HEAD:]
            self.head = msgspec.structs.replace(self.head, commits=commits)

    def undo(self) -> None:
        """Roll the replica back to its state before this draft."""
        for events in reversed(self.batches):
            self._replica.undo(events)

    def tree(self) -> dict[str, bytes | None]:
        """The changed znodes of the readable tree, parents first, with their new data or None for a deletion."""
        changed: dict[str, bytes | None] = {}
        touched = {event.key for events in self.batches for event in events}
        for path in sorted(self._znodes):
            exists = self._replica.has_znode(path)
            if exists and (path in touched or not self._znodes[path]):
                entry = self._replica.entries.get(path)
                changed[path] = entry.value if entry else b""
            elif self._znodes[path] and not exists:
                changed[path] = None
        return changed

    def existed(self, path: str) -> bool:
        """Whether the readable tree had this znode before."""
        return self._znodes.get(path, False)

    def _write(self, events: Sequence[Event]) -> None:
        if not events:
            return
        for event in events:
            for path in (*list(parents(event.key))[1:], event.key):
                self._znodes.setdefault(path, self._replica.has_znode(path))
        self._replica.apply(events)
        self.batches.append(tuple(events))
        self.head = msgspec.structs.replace(self.head, rev=self.head.rev + 1)

    def _read(self, op: Get | List) -> Result:
        if isinstance(op, List):
            return self._replica.list(op, self.head.rev)
        return GetResult(self._replica.entries.get(op.key), self.head.rev)

    def _is_ended(self, lease: int) -> bool:
        return lease in self._ended or any(end.lease == lease for end in self.ends)

    def _check_puts(self, puts: Sequence[Put]) -> None:
        if puts:
            check_quota(self._replica.size_bytes, self._rules.quota_bytes)
        leases = dict.fromkeys(put.lease for put in puts if put.lease)
        for lease in leases:
            keys = {entry.key for entry in self._replica.leased(lease)} | {
                put.key for put in puts if put.lease == lease
            }
            check_lease(lease, len(keys), self._rules.limits.lease_keys_max, is_alive=not self._is_ended(lease))
        self.leases.update(leases)
