"""Parses a cluster store address into etcd endpoints, credentials and options.

    etcd://[USER:PASSWORD@]HOST[:PORT][,HOST[:PORT]…][/PREFIX][?OPTION=VALUE&…]

All keys are kept below the prefix, so that several platforms and other programs can share a cluster. Options:

    tls=true                     encrypt; the next three imply it
    ca=FILE                      the CA for the members' certificates; default: the system CAs
    certificate=FILE, key=FILE   the client certificate, for clusters that require one
    check_host=false             accept certificates that do not name the host
    compact=false                never compact the cluster's history

`config/secrets.py` has already expanded secret references. Next: `gateway.py`.
"""

import ssl
from typing import Any
from urllib.parse import parse_qsl, unquote

from msgspec import Struct

from headworks.errors import Refused
from headworks.foundation.addresses import join_host_port
from headworks.foundation.client_tls import FILE_OPTIONS, ClientTls

SCHEME = "etcd://"
PORT = 2379
SWITCHES = ("tls", "check_host", "compact")
HINT = "use the form etcd://HOST1:2379,HOST2:2379/headworks/NAME"


class EtcdMember(Struct, frozen=True):
    """One endpoint of the cluster."""

    host: str
    port: int

    def __str__(self) -> str:
        return join_host_port(self.host, self.port)


class EtcdAddress(Struct, frozen=True):
    """`root` is the prefix of all keys: empty, or a path without a trailing slash."""

    members: tuple[EtcdMember, ...]
    root: str = ""
    user: str = ""
    password: str = ""
    tls: bool = False
    ca: str = ""
    certificate: str = ""
    key: str = ""
    check_host: bool = True
    compact: bool = True

    def __repr__(self) -> str:
        return f"EtcdAddress({SCHEME}{self})"

    def __str__(self) -> str:
        """Without the password and the options."""
        return f"{','.join(map(str, self.members))}{self.root}"

    @classmethod
    def parse(cls, text: str) -> EtcdAddress:
        """Parse an address. Raises `Refused` if it is invalid, without revealing the password."""
        login, _, location = text.removeprefix(SCHEME).rpartition("@")
        if "/" in login or "?" in login:  # the rest may be part of the password, so it must not be shown
            raise Refused("cannot parse the etcd address", hint="in values, encode / as %2F, ? as %3F and @ as %40")
        location, _, query = location.partition("?")
        hosts, slash, root = location.partition("/")
        user, _, password = login.partition(":")
        options = dict(parse_qsl(query, keep_blank_values=True))
        files = ClientTls.from_options({name: options.pop(name, "") for name in FILE_OPTIONS})._asdict()
        del files["check_host"]
        if bool(files["certificate"]) != bool(files["key"]):
            raise Refused(
                "cannot use the etcd address: the client certificate or its key is missing",
                hint="set both `certificate` and `key`",
            )
        settings: dict[str, Any] = {**files, "tls": any(files.values())}
        for name, value in options.items():
            if name not in SWITCHES or value not in ("true", "false"):
                known = ", ".join((*files, *(f"{switch}=true" for switch in SWITCHES)))
                raise Refused(f"cannot use `{name}={value}` in the etcd address", hint=f"allowed: {known}")
            settings[name] = value == "true"
        members = tuple(_member(host) for host in hosts.split(","))
        return cls(members, (slash + unquote(root)).rstrip("/"), unquote(user), unquote(password), **settings)

    def tls_context(self) -> ssl.SSLContext | None:
        """The TLS context, or None for plaintext."""
        if not self.tls:
            return None
        return ClientTls(self.ca, self.certificate, self.key, self.check_host).context("etcd")


def _member(text: str) -> EtcdMember:
    host, colon, port = text.rpartition(":")
    if not colon or text.endswith("]"):
        host, port = text, str(PORT)
    host = host.removeprefix("[").removesuffix("]")
    if not host or not port.isdecimal() or not 0 < int(port) < 65536:
        raise Refused(f"cannot use {host!r} in the etcd address: invalid host or port", hint=HINT)
    return EtcdMember(host, int(port))
