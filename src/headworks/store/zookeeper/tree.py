"""The readable tree, which mirrors each key and value as a znode for browsing with ZooKeeper's own client.

ZooKeeper rejects characters above U+FFFF, such as emoji, so these and `%` are percent-encoded.

The replica determines which znodes should exist, so writes need no prior read. If someone has edited the tree by hand,
ZooKeeper rejects the `multi` and identifies the failing change, and the next attempt adapts to that znode's actual
state.

Next: `sequencer.py`.
"""

import re
from urllib.parse import quote, unquote

from kazoo.exceptions import NoAuthError, NodeExistsError, NoNodeError, NotEmptyError

from headworks.store.zookeeper.draft import Draft
from headworks.store.zookeeper.session import Change, Create, Remove, SetData

_NEEDS_ESCAPE = re.compile("[%\U00010000-\U0010ffff]")


class ReadableTree:
    """`hidden` lists the internal znodes of ZooKeeper and the store. Entries below them are not mirrored."""

    def __init__(self, root: str, *hidden: str) -> None:
        self._root = root
        self._hidden = tuple(f"{path}/" for path in hidden)
        self._mismatches: dict[str, bool] = {}  # znodes that unexpectedly exist (True) or are missing (False)
        self._shared: set[str] = set()  # znodes with children that are not ours

    def changes(self, draft: Draft) -> list[Change]:
        """The changes that mirror the draft. Parents are created before their children, and removed after them."""
        data = draft.tree()
        for path, exists in self._mismatches.items():
            if not exists:
                data.setdefault(path, b"")
        writes: list[Change] = []
        removals: list[Change] = []
        for path in sorted(data):
            value, znode = data[path], self._root + _NEEDS_ESCAPE.sub(lambda match: quote(match[0]), path)
            if f"{znode}/".startswith(self._hidden):
                continue
            if value is None and path not in self._shared:
                if self._mismatches.get(path, True):
                    removals.append(Remove(znode))
            elif self._mismatches.get(path, draft.existed(path)):
                writes.append(SetData(znode, value or b""))
            else:
                writes.append(Create(znode, value or b""))
        return writes + removals[::-1]

    def learn(self, change: Change, reason: Exception) -> bool:
        """Record why ZooKeeper rejected a change. Returns False if a retry would fail in the same way."""
        path = unquote(change.path.removeprefix(self._root))
        match change, reason:
            case Create(), NodeExistsError():
                self._mismatches[path] = True
            case Create(), NoAuthError() if path not in self._mismatches:  # checked first, even if the znode exists
                self._mismatches[path] = True
            case Create(), NoNodeError():
                self._mismatches[path.rpartition("/")[0]] = False
            case ((SetData() | Remove()), NoNodeError()):
                self._mismatches[path] = False
            case Remove(), (NotEmptyError() | NoAuthError()):
                self._shared.add(path)
            case _:
                return False
        return True

    def forget(self) -> None:
        """Discard the recorded discrepancies after a successful commit."""
        self._mismatches.clear()
        self._shared.clear()
