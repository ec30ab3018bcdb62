"""Computes the events of a transaction, so that all engines that generate their own events agree.

Next: `sqlite/tables.py` and `zookeeper/draft.py`, which apply them.
"""

from collections.abc import Mapping, Sequence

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
