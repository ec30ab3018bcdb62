"""Secret history: the secret values that runs have received on this node.

Stored output outlives the rotation of a secret, so redaction needs the previous values too. The system process records
each new value durably before the run starts; `known_secrets.py` reads them.

The file has one JSON line per change, `["main/web", ["value", …]]`, and is readable only by the platform's user.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from threading import Lock

from headworks.foundation import files
from headworks.home import Layout
from headworks.native.files import open_descriptor

CHANGES_MAX = 100  # per instance, so that one short-lived token does not evict the secrets of other units
FILE_BYTES_MAX = 8 * 1024 * 1024  # beyond this, the older half of the changes is dropped

Change = tuple[str, list[str]]  # an instance and all secrets that it received
Revision = tuple[int, int, int] | None


class SecretHistory:
    """The history of one home. Thread-safe; only the system process writes."""

    def __init__(self, home: str | Path) -> None:
        self._path = Path(home, Layout.SECRET_HISTORY)
        self._lock = Lock()
        self._revision: Revision = None
        self._changes: list[Change] = []
        self._values: set[str] = set()

    def revision(self) -> Revision:
        """Return a value that changes whenever the file does."""
        try:
            status = self._path.stat()
        except FileNotFoundError:
            return None
        return status.st_ino, status.st_size, status.st_mtime_ns

    def values(self) -> set[str]:
        """Return all recorded secrets. Raises OSError if the file exists but is unreadable."""
        with self._lock:
            self._load()
            return set(self._values)

    def record(self, instance: str, secrets: Iterable[str]) -> None:
        """Store the secrets durably, unless all of them are already recorded. Raises OSError."""
        values = sorted(set(secrets))
        if not values:
            return
        with self._lock:
            self._load()
            if self._values.issuperset(values):
                return
            change, retained = (instance, values), self._retained(instance)
            if self._revision is None or len(retained) < len(self._changes):
                files.replace(self._path, b"".join(map(_encode, [*retained, change])), durable=True)
            else:
                self._append(change)

    def _retained(self, instance: str) -> list[Change]:
        """Apply the limits, leaving room for one more change of this instance."""
        if self._revision is not None and self._revision[1] > FILE_BYTES_MAX:
            return self._changes[(len(self._changes) + 1) // 2 :]
        own = [change for change in self._changes if change[0] == instance]
        return self._changes if len(own) < CHANGES_MAX else [change for change in self._changes if change is not own[0]]

    def _append(self, change: Change) -> None:
        with open(self._path, "ab", opener=lambda path, flags: open_descriptor(path, flags, 0o600)) as file:
            file.write(_encode(change))
        files.sync(self._path)
        self._changes.append(change)
        self._values.update(change[1])
        self._revision = self.revision()

    def _load(self) -> None:
        revision = self.revision()
        if revision == self._revision:
            return
        changes = []
        for line in self._path.read_bytes().splitlines() if revision else ():
            with suppress(ValueError, TypeError):  # a torn write, whose run never started
                instance, values = json.loads(line)
                changes.append((str(instance), [str(value) for value in values]))
        self._revision, self._changes = revision, changes
        self._values = {value for _, values in changes for value in values}


@lru_cache(maxsize=16)
def secret_history(home: str) -> SecretHistory:
    """Return the history object that all threads of this process share."""
    return SecretHistory(home)


def _encode(change: Change) -> bytes:
    """The newline comes first, which separates the entry from a torn write before it."""
    return b"\n" + json.dumps(change).encode()
