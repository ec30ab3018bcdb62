"""Store errors, classified by what the caller may conclude from them.

Every write has exactly one of three outcomes:

* it returns, and is durable (with `ok=False`, a comparison failed and nothing was written);
* it raises any error below except `Unknown`, and has not been and will not be applied;
* it raises `Unknown`, because the response was lost. Read to find out whether it was applied.

Next: `types.py`, the data types.
"""

from headworks.errors import Conflict, NotFound, Refused, Unavailable


class InvalidTxn(Refused):
    """A transaction that no engine accepts: an invalid key, a key written twice, or a read of a key that it writes."""

    code = "invalid_txn"


class TooLarge(Refused):
    """The transaction exceeds the engine's `limits` on bytes or operations."""

    code = "too_large"


class LeaseNotFound(NotFound):
    """The lease has ended, and its keys have been or will be deleted. Request a new lease."""

    code = "lease_not_found"


class LeaseConflict(Conflict):
    """The key is attached to a lease, and a put without one would detach it."""

    code = "lease_conflict"


class Compacted(Conflict):
    """History up to `detail["compact_rev"]` has been discarded. Reload the state and watch from there."""

    code = "compacted"


class HistoryLost(Conflict):
    """The token belongs to a different history, such as another store or one since restored. Reload the state."""

    code = "history_lost"


class QuotaExceeded(Unavailable):
    """The store is full. Deletes, lease operations and compaction still work, and free up space."""

    code = "quota_exceeded"


class DiskFull(Unavailable):
    """The store's disk is full. Nothing was written, and the store recovers once space is available."""

    code = "disk_full"


class NotSent(Unavailable):
    """The write was never started, because the queue is full or the store is closed."""

    code = "not_sent"


class Moving(Unavailable):
    """The store is read-only while it is being migrated. Nothing was written."""

    code = "store_moving"


class Moved(Unavailable):
    """The store has been migrated to another endpoint. Nothing was written."""

    code = "store_moved"


class Unknown(Unavailable):
    """The write may or may not have been applied. A stalled server may still apply it later."""

    code = "unknown_outcome"


class OldTables(Refused):
    """The embedded store needs `migrations/store_tables.py`."""
