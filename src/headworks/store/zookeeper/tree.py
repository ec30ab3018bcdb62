"""The readable tree: what ZooKeeper's own client shows. A path of the store is a path there, and its data is the value.

ZooKeeper takes no characters above U+FFFF, such as emoji. They appear as in URLs, and so does `%`.

The replica tells which znodes there are, so nothing has to be read to write one. People may have made, changed or
deleted some by hand all the same. ZooKeeper then declines the `multi` and names the change that does not fit; the next
attempt treats this znode as it is.

Next: `sequencer.py`.
"""

from __future__ import annotations

import re
from urllib.parse import quote, unquote

from kazoo.exceptions import NoAuthError, NodeExistsError, NoNodeError, NotEmptyError

from headworks.store.zookeeper.draft import Draft
from headworks.store.zookeeper.session import Change, Create, Remove, SetData

_NOT_TAKEN = re.compile("[%\U00010000-\U0010ffff]")


class ReadableTree:
    """`hidden`: znodes with other data, of ZooKeeper itself or of the store. Entries below them are not shown."""

    def __init__(self, root: str, *hidden: str) -> None:
        self._root = root
        self._hidden = tuple(f"{path}/" for path in hidden)
        self._found: dict[str, bool] = {}  # znodes that are there, or are not, against all expectation
        self._shared: set[str] = set()  # znodes that have children of others

    def changes(self, draft: Draft) -> list[Change]:
        """Those that make the tree show the draft: parents are made before their children, and removed after them."""
        data = draft.tree()
        for path, is_there in self._found.items():
            if not is_there:
                data.setdefault(path, b"")
        made: list[Change] = []
        gone: list[Change] = []
        for path in sorted(data):
            value, at = data[path], self._root + _NOT_TAKEN.sub(lambda found: quote(found[0]), path)
            if f"{at}/".startswith(self._hidden):
                continue
            if value is None and path not in self._shared:
                if self._found.get(path, True):
                    gone.append(Remove(at))
            elif self._found.get(path, draft.existed(path)):
                made.append(SetData(at, value or b""))
            else:
                made.append(Create(at, value or b""))
        return made + gone[::-1]

    def learn(self, change: Change, reason: Exception) -> bool:
        """Note why ZooKeeper declined a change. False: another attempt would end in the same way."""
        path = unquote(change.path.removeprefix(self._root))
        match change, reason:
            case Create(), NodeExistsError():
                self._found[path] = True
            case Create(), NoAuthError() if path not in self._found:  # said first, also of a znode that is there
                self._found[path] = True
            case Create(), NoNodeError():
                self._found[path.rpartition("/")[0]] = False
            case ((SetData() | Remove()), NoNodeError()):
                self._found[path] = False
            case Remove(), (NotEmptyError() | NoAuthError()):
                self._shared.add(path)
            case _:
                return False
        return True

    def forget(self) -> None:
        """All is as expected from now on."""
        self._found.clear()
        self._shared.clear()
