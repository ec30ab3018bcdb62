"""Finds the units that a release would move away from their volumes or `data:` directories. Pure."""

from collections.abc import Iterator, Sequence

from headworks.model.cluster.assignments import ClusterRelease

EVERY = "*"


def storage_moves(history: Sequence[ClusterRelease], target: ClusterRelease) -> Iterator[str]:
    """Describe each move. Storage is where the last release in `history` that used it has left it."""
    previous = {storage: users for release in history for storage, users in _users(release).items()}
    for storage, users in _users(target).items():
        before = previous.get(storage, {})
        added = sorted(users.keys() - before.keys())  # possibly renamed
        for unit, node in before.items():
            successors = [unit] if unit in users else added
            if successors and node != EVERY and all(users[name] not in (node, EVERY) for name in successors):
                yield f"{successors[0]} would move to {users[successors[0]]}, but its {storage} stays on {node}"


def _users(release: ClusterRelease) -> dict[str, dict[str, str]]:
    """Return the node of each unit, by the storage that it uses."""
    users: dict[str, dict[str, str]] = {}
    for name, unit in release.units.items():
        node = release.home if release.alone or unit.node is None else next(iter(unit.node.names), EVERY)
        for storage in unit.storage:
            users.setdefault(storage, {})[name] = node
    return users
