"""The embedded broker's users and their permissions, and its listener for external clients.

The system process writes `runtime/broker/access` from `broker:` in platform.yaml, and the broker polls it every few
seconds. The file holds no passwords, only the keys that `scram.py` needs to verify them.
"""

from collections.abc import Callable
from contextlib import suppress
from fnmatch import fnmatchcase
from pathlib import Path

import msgspec

from headworks.home import Layout
from headworks.native.files import read_file
from headworks.streams.scram import ScramKeys, salt_of

OTHER_NODE = -2  # a pseudo uid for a program of the platform on another node


class BrokerUser(msgspec.Struct, frozen=True):
    """A user's SCRAM keys by mechanism, and the name patterns that they may read, write and use."""

    keys: dict[str, ScramKeys]
    read: tuple[str, ...] = ()
    write: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()  # consumer groups and transactional ids
    write_rate: int | None = None  # bytes per second
    read_rate: int | None = None
    is_edge: bool = False  # an edge node, which also runs stages

    def may_use_group(self, name: str) -> bool:
        """Whether this user may use a consumer group or transactional id."""
        return any(fnmatchcase(name, pattern) for pattern in self.groups)


class Guest(BrokerUser, frozen=True):
    """Another user of the machine, without a login. `is_reserved`: whether a group belongs to the platform."""

    is_reserved: Callable[[str], bool] = lambda _name: False

    def may_use_group(self, name: str) -> bool:
        """Any group that no unit owns, provided that some topic is shared."""
        return bool(self.read) and not self.is_reserved(name)


class ExternalAddress(msgspec.Struct, frozen=True):
    """The listener for external clients. `address` is advertised to them; None advertises the one they used."""

    host: str
    port: int
    certificate: str
    key: str
    address: tuple[str, int] | None = None


class Access(msgspec.Struct, frozen=True):
    """The content of the file."""

    secret: bytes = b""  # the seed of the salts
    users: dict[str, BrokerUser] = {}
    local_login: bool = False  # other local users must log in too
    listener: ExternalAddress | None = None
    problems: tuple[str, ...] = ()  # users that cannot log in, and why

    def lookup(self, mechanism: str, user: str) -> tuple[bytes, ScramKeys | None]:
        """The salt and the keys of a user; see `scram.Lookup`."""
        account = self.users.get(user)
        return salt_of(self.secret, user), account.keys.get(mechanism) if account is not None else None


class ChangingFile:
    """Detects changes to a file that another process occasionally replaces."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._seen = (0, 0)  # inode and mtime, because two versions may have the same mtime

    def changed_content(self) -> bytes | None:
        """Return the content if the file has changed since the last call, else None. A deleted file is empty."""
        try:
            stat = self._path.stat()
            seen, content = (stat.st_ino, stat.st_mtime_ns), b""
            if seen != self._seen:
                content = read_file(self._path)
        except FileNotFoundError:
            seen, content = (0, 0), b""
        except OSError:
            return None
        if seen == self._seen:
            return None
        self._seen = seen
        return content


class AccessFile:
    """The broker's cached copy of the access file."""

    def __init__(self, home: Path) -> None:
        self._file = ChangingFile(home / Layout.BROKER_ACCESS)
        self.now = Access()
        self.refresh()

    def refresh(self) -> None:
        """Reload the file if it has changed. A corrupt file is ignored."""
        content = self._file.changed_content()
        if content is not None:
            with suppress(msgspec.DecodeError):
                self.now = msgspec.json.decode(content, type=Access) if content else Access()
