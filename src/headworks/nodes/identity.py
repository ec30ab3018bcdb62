"""A node's identity, stored in `runtime/node/`.

A home without one is a standalone platform. Any `hw` command may load this module, so it keeps its imports light.

Certificates name a node `api.NODE.PLATFORM.internal`. These names are not in DNS: a node is reached by its address and
authenticated by its certificate.
"""

import json
import os
import re
import socket
from pathlib import Path
from typing import Any, NamedTuple

from headworks.errors import Corrupt, Denied, Refused
from headworks.foundation import files
from headworks.home import Layout

SCHEMA = "hw.node/1"
PORT = 7443  # the default node port
NAME = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
EDGE = "edge"  # the organizational unit in the certificate of an edge node
CHOICES = ("any", "every")  # in place of a name: `node: any`, `api@every`

ADDRESS = re.compile(  # a number alone is a port
    r"(?!\d+\Z)(?:(?P<name>[^\s/@:\[\]]*)|\[(?P<ip6>[0-9A-Fa-f:.]+)\])(?::(?P<port>\d{1,5}))?|(?P<only>\d{1,5})",
    re.ASCII,
)


class Peer(NamedTuple):
    """A node's name and address."""

    name: str
    address: str


class Identity(NamedTuple):
    """One node. Addresses are `HOST:PORT`, and `[HOST]:PORT` for IPv6."""

    name: str
    platform: str  # its name when the CA was created, as used in certificates
    address: str  # where other nodes reach it
    listen: str  # where its system process listens; all interfaces if there is no host
    first_node: str  # the node that has the CA and, unless it is external, the cluster store
    first_address: str
    serial: str  # of its certificate
    follows: bool = False  # whether the host was detected, and follows the machine's address
    home: str = ""  # the home that it was loaded from
    edge: bool = False  # only a copy: servers take the role from the certificate

    @property
    def first(self) -> bool:
        """Whether this is the first node."""
        return self.name == self.first_node

    @property
    def first_peer(self) -> Peer:
        """The first node's name and address."""
        return Peer(self.first_node, self.first_address)


class KeyFiles(NamedTuple):
    """A node's credentials, as PEM. `authority_key` is empty unless the node may admit others."""

    certificate: str
    key: str
    authority: str
    authority_key: str = ""


def load(home: str | os.PathLike[str]) -> Identity | None:
    """Load the identity of this home; None on a standalone platform."""
    path = Path(home, Layout.NODE_IDENTITY)
    try:
        fields = json.loads(path.read_bytes())
        required = {field: str(fields[field]) for field in Identity._fields if field not in Identity._field_defaults}
        return Identity(
            **required, follows=fields.get("follows") is True, home=os.fspath(home), edge=fields.get("edge") is True
        )
    except FileNotFoundError:
        return None
    except (ValueError, KeyError, TypeError) as error:
        hint = "restore it from a backup, or remove the directory and join again"
        raise Corrupt(f"cannot read {path}: {error}", hint=hint) from error


def save(home: str | os.PathLike[str], identity: Identity, keys: KeyFiles | None = None) -> Identity:
    """Save a home's identity durably. It takes effect when the last file is written. With `keys`, it is a new identity,
    and the former member list is discarded.
    """
    directory = Path(home, Layout.NODE_FOLDER)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if keys is not None:
        files.remove(Path(home, Layout.NODE_MEMBERS))
        names = Layout.NODE_CERTIFICATE, Layout.NODE_KEY, Layout.NODE_AUTHORITY, Layout.NODE_AUTHORITY_KEY
        for name, text in zip(names, keys, strict=True):
            if text:
                files.replace(Path(home, name), text.encode(), durable=True)
            else:
                files.remove(Path(home, name))
    fields = {"schema": SCHEMA, **identity._asdict()}
    del fields["home"]
    files.replace(Path(home, Layout.NODE_IDENTITY), json.dumps(fields, indent=1).encode(), durable=True)
    return identity._replace(home=os.fspath(home))


def remove(home: str | os.PathLike[str]) -> None:
    """Make the home a standalone platform again. Only the record of its former membership remains."""
    files.remove_durably(Path(home, Layout.NODE_IDENTITY))  # first: without it, the other files are ignored
    directory = Path(home, Layout.NODE_FOLDER)
    for file in directory.iterdir() if directory.is_dir() else ():
        if file != Path(home, Layout.NODE_FORMER):
            files.remove_durably(file)


def require_server(identity: Identity | None, action: str) -> None:
    """Fail early on an edge node. The servers would refuse the action anyway."""
    if identity is not None and identity.edge:
        raise edge_denied(identity.name, action)


def edge_denied(node: str, action: str) -> Denied:
    """The error for an action that edge nodes may not perform."""
    return Denied(f"cannot {action}: {node} is an edge node", hint="run the command on a server", code=EDGE)


def certified_node(certificate: dict[str, Any]) -> tuple[str, bool]:
    """The node name in a verified peer certificate, and whether it is an edge node."""
    subject = {key: value for part in certificate["subject"] for key, value in part}
    return subject["commonName"], subject.get("organizationalUnitName") == EDGE


def checked_name(name: str) -> str:
    """Return `name`, or raise Refused if it is not a valid node name."""
    if not NAME.fullmatch(name) or name in CHOICES:
        hint = "use up to 63 lower-case letters, digits and `-`, beginning and ending with a letter or digit"
        hint = "choose another name; this one is reserved for selecting nodes" if name in CHOICES else hint
        raise Refused(f"cannot use {name[:80]!r} as a node name", hint=hint, code="bad_name")
    return name


def usual_name() -> str:
    """The default node name: the first label of the host name."""
    return _label(socket.gethostname().partition(".")[0]) or "node"


def server_name(node: str, platform: str) -> str:
    """The name of a node's API in its certificate."""
    return f"api.{node}.{_label(platform) or 'platform'}.internal"


def _label(text: str) -> str:
    """Convert a string to a DNS label."""
    return re.sub(r"[^a-z0-9]+", "-", text.lower())[:63].strip("-")


def host_and_port(address: str) -> tuple[str, int]:
    """Split an address. A missing host is empty, and a missing port is 0. Raises Refused if it is invalid."""
    match = ADDRESS.fullmatch(address)
    if match is None or int(match["port"] or match["only"] or 0) > 65535:
        hint = (
            f"write [{address}], or [{address}]:PORT" if _is_ip6(address) else "use HOST:PORT, or [HOST]:PORT for IPv6"
        )
        raise Refused(f"cannot use {address[:200]!r} as an address", hint=hint)
    return match["name"] or match["ip6"] or "", int(match["port"] or match["only"] or 0)


def _is_ip6(text: str) -> bool:
    try:
        return bool(socket.inet_pton(socket.AF_INET6, text))
    except OSError, ValueError:
        return False
