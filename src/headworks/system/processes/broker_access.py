"""Writes `runtime/broker/access`, the embedded broker's credentials and permissions, from `broker:`.

Passwords stay in their files. The broker receives keys derived from them (`streams/scram.py`), which are cached until a
password changes. Read next: `streams/access.py`, the file's schema.
"""

import secrets
from pathlib import Path

import msgspec

from headworks.config.secrets import private_problem, read_password, secret_path
from headworks.errors import Error, Refused
from headworks.foundation import disk_reserve, files
from headworks.home import Layout
from headworks.model.specs import BrokerSpec
from headworks.streams.access import Access, BrokerUser, ExternalAddress
from headworks.streams.scram import HASHES, ScramKeys, keys_of, salt_of

SECRET_BYTES = 32


class AccessWriter:
    """Keeps the file in sync with the configuration and the passwords."""

    def __init__(self, home: str) -> None:
        self._home, self._path = home, Path(home, Layout.BROKER_ACCESS)
        self._secret = b""
        self._key_cache: dict[tuple[str, str], dict[str, ScramKeys]] = {}  # keys by user and password
        self._written: bytes | None = None

    def write(self, spec: BrokerSpec | None) -> None:
        """Write the file if its content changed, or remove it if there is no `broker:` section."""
        content = b"" if spec is None else msgspec.json.encode(self._access(spec))
        if content == self._written:
            return
        if content:
            disk_reserve.replace(self._path, content, durable=True)
        else:
            files.remove(self._path)
        self._written = content

    def _access(self, spec: BrokerSpec) -> Access:
        self._secret = self._secret or self._load_secret()
        users, problems, keys = dict[str, BrokerUser](), list[str](), dict[tuple[str, str], dict[str, ScramKeys]]()
        for name, user in spec.users.items():
            try:
                credentials = name, self._password(user.password)
            except Error as error:
                problems.append(f"the user {name!r} cannot log in: {error.message}")
                continue
            keys[credentials] = self._key_cache.get(credentials) or self._keys(*credentials)
            users[name] = BrokerUser(
                keys[credentials], user.read, user.write, user.groups, user.write_rate, user.read_rate
            )
        self._key_cache = keys
        return Access(self._secret, users, spec.local_login, _listener(spec), tuple(problems))

    def _load_secret(self) -> bytes:
        """Reuse the stored secret if there is one, so that the users' keys stay the same."""
        try:
            stored = msgspec.json.decode(self._path.read_bytes(), type=Access).secret
        except OSError, msgspec.DecodeError:
            stored = b""
        return stored or secrets.token_bytes(SECRET_BYTES)

    def _password(self, reference: str) -> str:
        path = secret_path(self._home, reference)
        if problem := private_problem(path):
            raise Refused(problem)
        password = read_password(path, f"file {path}")
        if not password:
            raise Refused(f"{path} is empty")
        return password

    def _keys(self, user: str, password: str) -> dict[str, ScramKeys]:
        return {mechanism: keys_of(mechanism, password, salt_of(self._secret, user)) for mechanism in HASHES}


def _listener(spec: BrokerSpec) -> ExternalAddress | None:
    if not spec.listen:
        return None
    address = _host_and_port(spec.address) if spec.address else None
    return ExternalAddress(*_host_and_port(spec.listen), spec.certificate, spec.key, address)


def _host_and_port(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    return host.strip("[]"), int(port)
