"""Writes the secrets of one home together with their versions (`model/access/secrets.py`).

A version record maps fingerprints to versions, and applies only while the file has that content. So a manual edit makes
a secret local. The record is written first and retains the previous entry, which makes a change atomic.
"""

import hashlib
import os
import re
import time
from contextlib import AbstractContextManager, suppress
from pathlib import Path

import msgspec

from headworks.config.reading.text_files import FILE_BYTES_MAX
from headworks.config.reading.variables import SECRET_NAME
from headworks.config.secrets import GENERATED_BYTES, read_secret
from headworks.errors import NotFound, Refused
from headworks.foundation import files
from headworks.foundation.file_locks import locked_directory
from headworks.home import Layout
from headworks.model.access.secrets import SecretCopy, SecretVersion, next_version

_UNAPPLIED = ".unapplied"
_ABSENT = "absent"  # the fingerprint of a removed secret


def random_value() -> str:
    """A value in the format of `secrets: {NAME: generate}`."""
    return os.urandom(GENERATED_BYTES).hex()


def check_name(name: str) -> None:
    """Raise Refused for an invalid name. It is not echoed, because it may be `NAME=VALUE`."""
    if not SECRET_NAME.fullmatch(name) or len(name) > files.NAME_BYTES_MAX:
        hint = f"use up to {files.NAME_BYTES_MAX} letters, digits, `.`, `-` and `_`; the value is read from stdin"
        raise Refused("cannot use this secret name", hint=hint)


def check_value(name: str, value: str) -> None:
    """Raise Refused for a value that no unit could receive."""
    if len(value.encode(errors="replace")) > FILE_BYTES_MAX:
        raise Refused(f"cannot set the secret {name}: the value is larger than {FILE_BYTES_MAX // 1024} KiB")
    if not value.strip():
        raise Refused(f"cannot set the secret {name}: the value is empty", hint="pass it on stdin")
    if re.search("[\0\ud800-\udfff]", value):
        hint = "convert UTF-16 text to UTF-8; if the value is binary, encode it with base64"
        raise Refused(f"cannot set the secret {name}: the value is not UTF-8 text", hint=hint)


class SecretFiles:
    """The `secrets` directory of a home. Methods block, and raise OSError."""

    def __init__(self, home: str | Path) -> None:
        self._home = Path(home)
        self._values, self._versions = self._home / Layout.SECRETS, self._home / Layout.SECRET_VERSIONS

    def names(self) -> set[str]:
        """All secrets, including removed ones that other nodes may still have."""
        paths = (*self._values.glob("*"), *self._versions.glob("*"))
        return {path.name for path in paths if SECRET_NAME.fullmatch(path.name) and not path.is_dir()}

    def copy(self, name: str) -> SecretCopy:
        """The existence and version of a secret."""
        version, _ = self.read_shared(name)
        return SecretCopy(os.path.lexists(self._values / name), version)

    def read_shared(self, name: str) -> tuple[SecretVersion | None, str | None]:
        """The version and value of a shared secret. Both are None for a local one."""
        check_name(name)
        path, value = self._values / name, None
        try:
            if path.is_file():
                with path.open("rb") as file:
                    value = file.read(FILE_BYTES_MAX + 1).decode()
            record = msgspec.json.decode((self._versions / name).read_bytes(), type=dict[str, SecretVersion])
        except FileNotFoundError, PermissionError, UnicodeDecodeError, msgspec.DecodeError:
            return None, None
        version = record.get(_fingerprint(value))
        return version, value if version is not None else None

    def write(self, name: str, value: str | None, version: SecretVersion | None) -> None:
        """Store a value durably. Without a value the secret is removed, and without a version it is local."""
        with self._locked():
            self._write(name, value, version)

    def generate(self, name: str) -> None:
        """Create a random shared secret, unless it exists."""
        with self._locked():
            if not self.copy(name).exists:
                self._write(name, random_value(), next_version((), time.time(), random_value()))

    def share(self, name: str) -> None:
        """Let other nodes fetch a local secret. It supersedes no value of theirs."""
        with self._locked():
            if (value := read_secret(str(self._home), name)) is not None and self.copy(name).version is None:
                self._write(name, value, next_version((), time.time(), random_value()))

    def check_rotatable(self, name: str) -> None:
        """Refuse to replace a value that may have been issued elsewhere, such as an API token."""
        check_name(name)
        value = read_secret(str(self._home), name)
        if value is None:
            raise NotFound(
                f"cannot rotate the secret {name}: it does not exist on this node", hint="see `hw secret ls`"
            )
        if not re.fullmatch(f"[0-9a-f]{{{2 * GENERATED_BYTES}}}", value):
            hint = f"run `hw secret set {name}` to enter a new value, or add `--generate` for a random one"
            raise Refused(f"cannot rotate the secret {name}: Headworks did not generate it", hint=hint)

    def is_in_effect(self, name: str, value: str) -> bool:
        """Whether a secret has this value, and `hw secret sync` owes its users no restart."""
        with suppress(Refused):
            if (current := read_secret(str(self._home), name)) is None or (self._versions / _UNAPPLIED / name).exists():
                return False
            is_same_line = "\n" not in current and value.rstrip("\r\n") == current
            return is_same_line or value.encode() == (self._values / name).read_bytes()
        return False

    def set_unapplied(self, name: str, is_unapplied: bool) -> None:
        """Record durably whether the users of a secret may still have its old value."""
        path = self._versions / _UNAPPLIED / name
        with self._locked():
            path.parent.mkdir(mode=0o700, exist_ok=True)
            if is_unapplied:
                files.replace(path, b"", durable=True, shared=True)
            else:
                files.remove_durably(path)

    def new_lineage(self) -> str:
        """The nodes of a cluster agree on this lineage, so `hw secret set` also supersedes copies on offline nodes."""
        authority = self._home / Layout.NODE_AUTHORITY
        return _fingerprint(authority.read_text()) if authority.exists() else random_value()

    def _write(self, name: str, value: str | None, version: SecretVersion | None) -> None:
        old_version, old_value = self.read_shared(name)
        if version is None:
            files.remove_durably(self._versions / name)
        else:
            previous = {} if old_version is None else {_fingerprint(old_value): old_version}
            self._record(name, {**previous, _fingerprint(value): version})
        if value is None:
            files.remove_durably(self._values / name)
        else:
            files.replace(self._values / name, value.encode(), durable=True, shared=True)
        if version is not None and old_version is not None:  # restoring the old value by hand is a manual edit, too
            self._record(name, {_fingerprint(value): version})

    def _record(self, name: str, record: dict[str, SecretVersion]) -> None:
        files.replace(self._versions / name, msgspec.json.encode(record), durable=True, shared=True)

    def _locked(self) -> AbstractContextManager[None]:
        for directory in (self._values, self._versions):
            directory.mkdir(mode=0o700, exist_ok=True)
        return locked_directory(self._versions)


def _fingerprint(value: str | None) -> str:
    return _ABSENT if value is None else hashlib.sha256(value.encode()).hexdigest()
