"""Who may use the embedded broker with a name and a password, and where it listens for clients of other machines.

The system process writes the file `runtime/broker/access` from `broker:` in platform.yaml; the broker reads it every
few seconds. It has no passwords, only what `scram.py` needs to check them.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from headworks.home import Layout
from headworks.streams.scram import ScramKeys, salt_of

OTHER_NODE = -2  # in place of a uid: a program of the platform on another node


class BrokerUser(msgspec.Struct, frozen=True):
    """A user: keys by mechanism, and patterns of what may be read, written and used."""

    keys: dict[str, ScramKeys]
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()  # consumer groups and transactional ids
    write_rate: int | None = None  # bytes a second
    read_rate: int | None = None
    is_edge: bool = False  # an edge node, which also runs stages

    def may_use_group(self, name: str) -> bool:
        """Whether a consumer group or transactional id is this user's."""
        return any(fnmatchcase(name, pattern) for pattern in self.groups)


class Guest(BrokerUser, frozen=True):
    """Another user of the machine, without a login. `is_reserved`: whether a group belongs to the platform."""

    is_reserved: Callable[[str], bool] = lambda _name: False

    def may_use_group(self, name: str) -> bool:
        """Any group that no unit owns, provided that some topic is shared."""
        return bool(self.read) and not self.is_reserved(name)


class ExternalAddress(msgspec.Struct, frozen=True):
    """Where clients of other machines connect. `address`: what they are told; None: the address that they used."""

    host: str
    port: int
    certificate: str
    key: str
    address: tuple[str, int] | None = None


class Access(msgspec.Struct, frozen=True):
    """The content of the file."""

    secret: bytes = b""  # of which salts are made
    users: dict[str, BrokerUser] = {}
    local_login: bool = False  # clients of other users of this machine need a name, too
    listener: ExternalAddress | None = None
    problems: tuple[str, ...] = ()  # users that cannot log in, and why

    def lookup(self, mechanism: str, user: str) -> tuple[bytes, ScramKeys | None]:
        """The salt and the keys of a user; see `scram.Lookup`."""
        known = self.users.get(user)
        return salt_of(self.secret, user), known.keys.get(mechanism) if known is not None else None


class ChangingFile:
    """A file that another process replaces now and then."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seen = (0, 0)  # its inode and time: two versions may have the same time

    def changed_content(self) -> bytes | None:
        """The content if it is another one than at the last call; empty once the file is gone."""
        try:
            stat = self._path.stat()
            seen, content = (stat.st_ino, stat.st_mtime_ns), b""
            if seen != self._seen:
                content = self._path.read_bytes()
        except FileNotFoundError:
            seen, content = (0, 0), b""
        except OSError:
            return None
        if seen == self._seen:
            return None
        self._seen = seen
        return content


class AccessFile:
    """The current content for the broker."""

    def __init__(self, home: Path) -> None:
        self._file = ChangingFile(home / Layout.BROKER_ACCESS)
        self.now = Access()
        self.refresh()

    def refresh(self) -> None:
        """Read the file again when it has changed. A damaged one changes nothing."""
        content = self._file.changed_content()
        if content is not None:
            with suppress(msgspec.DecodeError):
                self.now = msgspec.json.decode(content, type=Access) if content else Access()
