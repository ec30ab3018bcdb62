"""Maintains a platform's lines in the `authorized_keys` file of its account (see sshd(8)).

The comment of each line identifies the home, because several platforms may share the file. All other lines are
preserved byte for byte.
"""

import base64
import hashlib
import os
import re
from collections.abc import Mapping
from pathlib import Path

from headworks.errors import Refused
from headworks.foundation import files
from headworks.host.forced_command import forced_command, install_script
from headworks.native.accounts import account_of, real_uid
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file

KEY_CHARS_MAX = 8192
# The number of length-prefixed fields in the data of each type of key.
_FIELDS = {
    "ssh-ed25519": 2,
    "ssh-rsa": 3,
    "ecdsa-sha2-nistp256": 3,
    "ecdsa-sha2-nistp384": 3,
    "ecdsa-sha2-nistp521": 3,
    "sk-ssh-ed25519@openssh.com": 3,
    "sk-ecdsa-sha2-nistp256@openssh.com": 4,
}


def parse_public_key(text: str) -> str:
    """Return the type and data of an OpenSSH public key, without its comment. Raises Refused."""
    hint = "use a file with one OpenSSH public key and no options, such as ~/.ssh/id_ed25519.pub"
    if "PRIVATE KEY" in text:
        raise Refused("cannot use the key: it is a private key", hint=hint, code="bad_key")
    match = re.fullmatch(r"(\S+)[ \t]+([A-Za-z0-9+/]+={0,2})([ \t][^\r\n]*)?", text.removeprefix("\ufeff").strip())
    if match and len(text) <= KEY_CHARS_MAX and len(match[2]) % 4 == 0:
        data = base64.b64decode(match[2])
        fields = _fields(data)
        if len(fields) == _FIELDS.get(match[1]) and fields[0] == match[1].encode():
            return f"{match[1]} {base64.b64encode(data).decode()}"
    raise Refused("cannot use the key: it is not a valid public key", hint=hint, code="bad_key")


def _fields(data: bytes) -> list[bytes]:
    """Split the data of a key. Returns nothing if it is truncated."""
    fields = []
    while data:
        end = 4 + int.from_bytes(data[:4])
        if end > len(data):
            return []
        fields.append(data[4:end])
        data = data[end:]
    return fields


def fingerprint(key: str) -> str:
    """The fingerprint as `ssh-keygen -l` prints it."""
    digest = hashlib.sha256(base64.b64decode(key.split()[1])).digest()
    return f"SHA256:{base64.b64encode(digest).decode().rstrip('=')}"


class AuthorizedKeys:
    """The lines of one platform. All methods raise OSError."""

    def __init__(self, home: Path) -> None:
        self._home = home
        self._comment = f"headworks-{hashlib.sha256(bytes(home.resolve())).hexdigest()[:12]}"

    @property
    def path(self) -> Path:
        """The file. Like sshd, this ignores `$HOME`."""
        if configured := os.environ.get("HEADWORKS_AUTHORIZED_KEYS"):
            return Path(configured).resolve()
        try:
            return Path(account_of(real_uid()).pw_dir, ".ssh/authorized_keys").resolve()
        except KeyError:
            raise OSError(f"user ID {real_uid()} has no account") from None

    def is_listed_elsewhere(self, key: str) -> bool:
        """Whether another line has this key, with which it would bypass its grant."""
        return _has_key(self._other_lines(self._read()), key)

    def update(self, keys: Mapping[str, str]) -> list[str]:
        """Replace the lines with these keys, by credential. Returns the credentials whose key is on another line."""
        path = self.path
        if not keys and not path.exists():
            return []
        install_script(self._home)
        path.parent.mkdir(mode=0o700, exist_ok=True)
        directory = open_descriptor(path.parent, os.O_RDONLY)
        try:
            lock_file(directory)  # excludes the account's other platforms
            before = self._read()
            others = self._other_lines(before)
            bypassing = [id for id, key in keys.items() if _has_key(others, key)]
            own = b"".join(self._line(id, key) for id, key in sorted(keys.items()) if id not in bypassing)
            if own and others and not others.endswith(b"\n"):
                others += b"\n"
            if sorted((others + own).split(b"\n")) != sorted(before.split(b"\n")):
                mode = path.stat().st_mode & 0o777 if before else 0o600
                files.replace(path, others + own, durable=True, mode=mode, shared=True)
            return bypassing
        finally:
            os.close(directory)

    def _read(self) -> bytes:
        try:
            return self.path.read_bytes()
        except FileNotFoundError:
            return b""

    def _other_lines(self, content: bytes) -> bytes:
        return re.sub(rb"(?m)^restrict,.* %b\r?$\n?" % self._comment.encode(), b"", content)

    def _line(self, id: str, key: str) -> bytes:
        command = forced_command(self._home, id).replace('"', '\\"')
        line = f'restrict,command="{command}" {key} {self._comment}'
        if "\n" in line:
            raise OSError("the path of the home contains a line break")
        return os.fsencode(f"{line}\n")


def _has_key(content: bytes, key: str) -> bool:
    data = key.split()[1].encode()
    return any(data in line and not line.lstrip().startswith(b"#") for line in content.split(b"\n"))
