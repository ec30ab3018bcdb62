"""The errors of the store, sorted by what the caller may conclude.

Every write ends in one of three ways, never two:

* it returned: it is durable (also `ok=False`: the compare failed and nothing was written);
* any error below except `Unknown`: nothing happened and nothing will;
* `Unknown`: the answer was lost. The write may be there or not; read to find out.

Next: `types.py` (the values these errors speak about).
"""

from __future__ import annotations

from headworks.errors import Conflict, NotFound, Refused, Unavailable


class InvalidTxn(Refused):
    """A transaction that no engine would take: a bad key, one key written twice, a read of what it writes."""

    code = "invalid_txn"


class TooLarge(Refused):
    """More bytes or more operations than the engine takes in one transaction (see `limits`)."""

    code = "too_large"


class LeaseNotFound(NotFound):
    """The lease ended: its keys are gone or going. A new lease is needed."""

    code = "lease_not_found"


class LeaseConflict(Conflict):
    """The key belongs to a lease; a plain put would take it out of the lease."""

    code = "lease_conflict"


class Compacted(Conflict):
    """History up to `detail["compact_rev"]` is gone: load the state again, then follow from there."""

    code = "compacted"


class HistoryLost(Conflict):
    """The token is of another history (a restored backup, another store): load the state again."""

    code = "history_lost"


class QuotaExceeded(Unavailable):
    """The store is full. Deletes, leases and compaction still pass, and make room."""

    code = "quota_exceeded"


class DiskFull(Unavailable):
    """The disk under the store is full. Nothing was written; the store works again once there is room."""

    code = "disk_full"


class NotSent(Unavailable):
    """The write never began: too many were waiting, or the store is closed."""

    code = "not_sent"


class Moving(Unavailable):
    """The store is being moved, and takes no writes until that is done. Nothing was written."""

    code = "store_moving"


class Moved(Unavailable):
    """The store is somewhere else now. Nothing was written."""

    code = "store_moved"


class Unknown(Unavailable):
    """The outcome of this write is not known: it may be there or not. A server that stood still may do it later."""

    code = "unknown_outcome"
