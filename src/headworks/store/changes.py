"""Checks the puts of a transaction and computes its events, so that all engines that do so themselves agree.

Next: `sqlite/tables.py` and `zookeeper/draft.py`, which apply them.
"""

from collections.abc import Mapping, Sequence

from headworks.store.errors import LeaseNotFound, QuotaExceeded, TooLarge
from headworks.store.types import Delete, Entry, Event, Op, Put


def plan_changes(writes: Sequence[Op], old: Mapping[str, Entry], rev: int) -> tuple[list[Event], list[int]]:
    """The events that `writes` produce at `rev`, and the number of keys that each write changes.

    `old` holds the current entries of the written keys, where they exist.
    """
    events: list[Event] = []
    counts: list[int] = []
    for op in writes:
        before = len(events)
        if type(op) is Put:
            prev = old.get(op.key)
            created_rev, version = (prev.create_rev, prev.version + 1) if prev else (rev, 1)
            events.append(Event(Entry(op.key, op.value, created_rev, rev, version, op.lease), prev))
        elif type(op) is Delete and op.key in old:
            events.append(deletion(old[op.key], rev))
        counts.append(len(events) - before)
    return events, counts


def deletion(was: Entry, rev: int) -> Event:
    """The event for deleting an entry at `rev`."""
    return Event(Entry(was.key, b"", 0, rev, 0), was, deleted=True)


def check_quota(size_bytes: int, quota_bytes: int) -> None:
    """Refuse a put if the store is full."""
    if size_bytes > quota_bytes:
        raise QuotaExceeded(
            f"cannot write to the store: it uses {size_bytes} bytes, and its quota is {quota_bytes}",
            hint="delete unused keys; deletes are always allowed",
            size_bytes=size_bytes,
        )


def check_lease(lease: int, key_count: int, keys_max: int, *, is_alive: bool) -> None:
    """Refuse a put that would leave a lease with `key_count` keys."""
    if not is_alive:
        message = f"cannot attach a key to lease {lease}: it has expired or was revoked"
        raise LeaseNotFound(message, hint="request a new lease")
    if key_count > keys_max:
        raise TooLarge(f"cannot attach {key_count} keys to one lease", hint=f"the limit is {keys_max}")
