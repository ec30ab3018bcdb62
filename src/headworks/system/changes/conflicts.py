"""Finds the change that a person could not have seen when they decided on their own. Pure."""

from collections.abc import Iterable

from headworks.model.changes import ChangeRecord

# These neither depend on other changes nor affect them.
_ADDITIONS = frozenset({"access link", "alert note", "login", "note add"})


def intervening(change: ChangeRecord, seen_at: float, others: Iterable[ChangeRecord]) -> ChangeRecord | None:
    """The latest change to one of the same subjects since `seen_at`, unless it is known to have had no effect."""
    if change.action in _ADDITIONS:
        return None
    candidates = [
        other
        for other in others
        if other is not change
        and other.at > seen_at
        and other.outcome not in ("refused", "failed")
        and other.action not in _ADDITIONS
        and not (change.key and other.key == change.key)
        and _overlap(change, other)
    ]
    return max(candidates, key=lambda other: other.at, default=None)


def _overlap(change: ChangeRecord, other: ChangeRecord) -> bool:
    if not change.subjects:  # it applies to everything
        return change.action == other.action
    if _resource(change) != _resource(other):
        return False
    return not _subjects(change).isdisjoint(_subjects(other))


def _resource(change: ChangeRecord) -> str:
    """`alert` for `alert ack`. Actions of one word concern units and apps."""
    return change.action.rpartition(" ")[0]


def _subjects(change: ChangeRecord) -> set[str]:
    """A server omits its own name from subjects, so nodes are not compared."""
    return {subject.partition("@")[0] for subject in change.subjects}
