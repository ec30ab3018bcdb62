"""The client side of joining: the requests that a machine makes before it has a certificate.

`hw node join` first validates the request, so that an error changes nothing. The new node's system process then
requests the certificate (`system/cluster/membership.py`). The server side is `system/api/cluster/nodes.py`.
"""

import hashlib
import json
import os
import socket
import ssl
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from headworks.errors import Conflict, Corrupt, Denied, Error, Unavailable, from_dict
from headworks.foundation import http_client
from headworks.foundation.addresses import is_loopback
from headworks.home import Layout
from headworks.nodes.calls import call, client_context, exchange
from headworks.nodes.identity import Identity, Peer, host_and_port, load
from headworks.nodes.invitation import Invitation, ca_fingerprint
from headworks.nodes.own_address import is_local_address

AUTHORITY_PATH, NODES_PATH = "/v1/nodes/authority", "/v1/nodes"
REQUEST_TIMEOUT_S = 15.0
LOCATE_TIMEOUT_S = 4.0  # for each of several addresses


def check_home(home: str | os.PathLike[str], invitation: Invitation) -> None:
    """Raise Conflict if this home belongs to another platform or is already a node. A removed node may rejoin."""
    platform = invitation.platform
    identity, text = load(home), f"cannot join {platform}: this home"
    if identity is not None and not _was_removed(identity):
        hint = (
            f"leave that cluster with `hw node rm {identity.name}`, or use --node NAME to create a second node on this "
            "machine (with HEADWORKS_HOME unset, or set to a new directory); nothing was changed"
        )
        is_same = ca_fingerprint(Path(home, Layout.NODE_AUTHORITY).read_text()) == invitation.authority
        # boot.sh matches this text
        cluster = identity.platform if is_same else f"{identity.platform}, a different cluster"
        raise Conflict(f"{text} is already node {identity.name} of {cluster}", hint=hint, code="is_member")
    with suppress(OSError):
        present = Path(home, Layout.PLATFORM_NAME).read_text().strip()
        if present not in ("", platform):
            hint = "use --home NAME to create a separate home for the node; nothing was changed"
            raise Conflict(f"{text} belongs to platform {present}", hint=hint, code="other_platform")


def _was_removed(identity: Identity) -> bool:
    """Whether this node is rejected by the first peer that responds."""
    for peer in _known_peers(identity):
        try:
            return call(identity, peer, "GET", NODES_PATH)[0] == Denied.http_status
        except Unavailable:
            continue
    return False


def _known_peers(identity: Identity) -> Iterator[Peer]:
    """The first node, if there is one, and then the other members as last seen."""
    if identity.first_node:
        yield identity.first_peer
    with suppress(OSError, ValueError, KeyError, TypeError):
        for name, seen in json.loads(Path(identity.home, Layout.NODE_MEMBERS).read_bytes()).items():
            if name not in (identity.name, identity.first_node):
                yield Peer(name, seen["member"]["address"])


def located(invitation: Invitation) -> Invitation:
    """Narrow the invitation to the address at which this machine reaches the first node."""
    addresses = invitation.address.split(" ")
    if len(addresses) == 1:
        return invitation
    failed: dict[str, Error] = {}
    for address in addresses:
        candidate = invitation._replace(address=address)
        try:
            authority_of(candidate, LOCATE_TIMEOUT_S)
            return candidate
        except (Unavailable, Denied) as error:
            failed[address] = error
    elsewhere = [address for address in addresses if not is_local_address(host_and_port(address)[0])]
    raise failed[(elsewhere or addresses)[0]]


def authority_of(invitation: Invitation, timeout_s: float = REQUEST_TIMEOUT_S) -> str:
    """Download the CA certificate. TLS is not verified, because the result is checked against the token's digest."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    first = Peer(invitation.node, invitation.address)
    hint, host = "", host_and_port(invitation.address)[0]
    if is_local_address(host) and not is_loopback(host):  # behind NAT, many machines have the same address
        named = f"run `hw node invite --address HOST` on {invitation.node} with a different address"
        hint = f"{host} is also an address of this machine; {named}; nothing was changed"
    try:
        message = http_client.request("GET", AUTHORITY_PATH)
        status, body = exchange(context, invitation.platform, first, message, timeout_s)
    except Unavailable as error:
        raise Unavailable(error.message, hint=hint or error.hint) from error
    try:
        if status == 200 and ca_fingerprint(body.decode()) == invitation.authority:
            return body.decode()
    except ValueError:
        pass
    text = f"cannot join {invitation.platform}: the server at {invitation.address} did not issue this join token"
    other = (
        "check whether the address has been reassigned, and get a new token with `hw node invite`; nothing was changed"
    )
    raise Denied(text, hint=hint or other, code="wrong_authority")


def request_join(invitation: Invitation, authority: str, **fields: Any) -> dict[str, Any]:
    """Send a join request, and return the response or raise its error."""
    common: dict[str, Any] = {"token": invitation.token.hex(), "machine": _machine_id(), "reached": invitation.address}
    common["knows_edges"] = True  # required by a server of 0.6.0 in a cluster with edge nodes
    message = http_client.request("POST", NODES_PATH, json.dumps(common | fields).encode())
    first = Peer(invitation.node, invitation.address)
    status, received = exchange(client_context(authority), invitation.platform, first, message, REQUEST_TIMEOUT_S)
    try:
        response = json.loads(received)
    except ValueError as error:
        raise Corrupt(f"cannot read the response from {invitation.node} (HTTP {status})") from error
    if status >= 400:
        raise from_dict(response)
    return dict(response)


def _machine_id() -> str:
    """An id by which the first node recognises this machine when it retries an interrupted join."""
    try:
        machine_id = Path("/etc/machine-id").read_bytes()  # only a digest of it may leave the machine: machine-id(5)
    except OSError:
        machine_id = b""
    return hashlib.sha256(b"headworks" + (machine_id.strip() or socket.gethostname().encode())).hexdigest()[:32]
