"""Parses the address of a ZooKeeper ensemble.

    zookeeper://zk1:2181,zk2:2181,zk3:2181                   the tree begins at the root
    zookeeper://zk1,zk2,zk3/plant                            … below /plant
    zookeeper://headworks:PASSWORD@zk1,zk2,zk3               built-in digest scheme; needs no server configuration
    zookeeper://headworks:PASSWORD@zk1,zk2,zk3?auth=sasl     SASL with DIGEST-MD5
    zookeeper://zk1,zk2,zk3?tls=true&ca=FILE&certificate=FILE&key=FILE

`ca`, `certificate` and `key` are PEM files, and each implies `tls`. `check_host=false` disables hostname verification.
With credentials, the znodes we create are accessible only to that user. ZooKeeper 3.9 and later accept DIGEST-MD5 only
with the Java property `zookeeper.fips-mode=false`.

Next: `session.py`.
"""

import ssl
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from kazoo.security import make_acl
from msgspec import Struct

from headworks.errors import Refused
from headworks.foundation.client_tls import FILE_OPTIONS, ClientTls

SCHEME = "zookeeper://"
SETTINGS = {"tls", "check_host", "auth", *FILE_OPTIONS}
HINT = "use the form zookeeper://HOST:PORT,HOST:PORT/PATH"


class ZookeeperAddress(Struct, frozen=True):
    """`root`: the znode below which the tree begins; empty for the root of ZooKeeper."""

    hosts: str
    root: str = ""
    user: str = ""
    password: str = ""
    settings: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"ZookeeperAddress({self.hosts!r}, {self.root!r})"

    @classmethod
    def parse(cls, text: str) -> ZookeeperAddress:
        """Parse an address. Raises `Refused` if it is invalid, without revealing the password."""
        rest, _, query = text.removeprefix(SCHEME).partition("?")
        login, _, location = rest.rpartition("@")
        hosts, _, root = location.partition("/")
        user, _, password = login.partition(":")
        settings = dict(parse_qsl(query, keep_blank_values=True))
        if not text.startswith(SCHEME) or not all(map(_is_host, hosts.split(","))):
            raise Refused("cannot parse the ZooKeeper address: a host is missing or invalid", hint=HINT)
        if settings.keys() - SETTINGS:  # the name is not shown, as it may be part of a password
            hint = f"allowed: {', '.join(sorted(SETTINGS))}"
            raise Refused("cannot parse the ZooKeeper address: unknown setting", hint=hint)
        if (tls := ClientTls.from_options(settings)).key and not tls.certificate:
            raise Refused("cannot use the ZooKeeper address: it has a key but no certificate", hint="add certificate=…")
        if settings.get("auth", "digest") not in ("digest", "sasl"):
            raise Refused("cannot parse the ZooKeeper address: invalid value for `auth`", hint="use digest or sasl")
        root = "/".join(part for part in unquote(root).split("/") if part)
        return cls(hosts, f"/{root}" if root else "", unquote(user), unquote(password), settings)

    def tls_context(self) -> ssl.SSLContext | None:
        """The TLS context, or None for plaintext."""
        if self.settings.get("tls") != "true" and self.settings.keys().isdisjoint(FILE_OPTIONS):
            return None
        return ClientTls.from_options(self.settings).context("ZooKeeper")

    def options(self) -> dict[str, Any]:
        """The options for kazoo's client. TLS is excluded, because kazoo would trust the system CAs as well as `ca`."""
        options: dict[str, Any] = {"hosts": self.hosts}
        if not self.user:
            return options
        options["default_acl"] = [make_acl("auth", "", all=True)]
        if self.settings.get("auth") != "sasl":
            return options | {"auth_data": [("digest", f"{self.user}:{self.password}")]}
        login = {"mechanism": "DIGEST-MD5", "username": self.user, "password": self.password}
        return options | {"sasl_options": login}


def _is_host(text: str) -> bool:
    """Whether kazoo accepts this as a host with an optional port."""
    try:
        url = urlsplit(f"//{text}")
        return bool(url.hostname) and url.port != 0
    except ValueError:
        return False
