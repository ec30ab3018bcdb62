"""Admission: issues join tokens and adds the machines that present them to the cluster.

This requires the CA key. The first node has it, and so does every server once the cluster store is external.

A token is valid for one hour. The store holds only its digest, under a lease, so clock steps do not affect expiry. The
transaction that adds the member also deletes the invitation, so a token admits only one machine.

    /invitation/DIGEST    leased: an invitation; `DIGEST.edge` for an edge node
    /joining/NAME         leased: a new member that has not connected yet

If a join is interrupted or its response is lost, the machine can retry with the same token. The member that never
connected is removed first.
"""

import asyncio
import time
from pathlib import Path

import msgspec

from headworks.errors import Conflict, Denied, Refused
from headworks.foundation.addresses import join_host_port
from headworks.foundation.redact import digest_of
from headworks.home import Layout
from headworks.model.cluster.edge_access import EDGE_LABELS
from headworks.nodes import own_address
from headworks.nodes.certificates import made
from headworks.nodes.identity import EDGE, Identity, checked_name, host_and_port, require_server
from headworks.nodes.invitation import VALID_S, Invitation, ca_fingerprint, new_token
from headworks.store import CreateRev, Delete, Entry, NotExists, Put, Store
from headworks.system.cluster.members import JOINING, NODES, Member, joining_key, node_key
from headworks.system.cluster.store.store_location import StoreNotice

INVITATIONS = "/invitation"
EDGE_SUFFIX = f".{EDGE}"
INVITATIONS_MAX = 1000
NODES_MAX = 1000
ADDRESSES_MAX = 4  # of the first node in an invitation


class NewNode(msgspec.Struct, frozen=True):
    """A join request. `machine` identifies the machine across retries, and `reached` is the address that it dialled.
    With `check`, the request is only validated and has no certificate signing `request`.
    """

    token: str
    name: str
    request: str = ""
    address: str = ""
    labels: dict[str, str] = {}
    machine: str = ""
    reached: str = ""
    check: bool = False


class Admitted(msgspec.Struct, frozen=True):
    """The response to `NewNode`: the certificate (empty for a check) and the location of the cluster store."""

    certificate: str = ""
    serial: str = ""
    store: StoreNotice | None = None
    edge: bool = False


class Invited(msgspec.Struct, frozen=True, omit_defaults=True):
    """`/invitation/DIGEST`. `by` is the issuer; the holder may download the files in the directory `setup`."""

    by: str
    setup: str = ""


class Joining(msgspec.Struct, frozen=True):
    """`/joining/NAME`: the machine that became this member, and the key of its invitation."""

    machine: str
    invitation: str
    by: str


def check_key(identity: Identity) -> None:
    """Raise Refused if this node cannot sign certificates."""
    require_server(identity, "create a join token")
    if not Path(identity.home, Layout.NODE_AUTHORITY_KEY).exists():
        first = identity.first_peer
        text, hint = (
            f"cannot create a join token on {identity.name}: ",
            f"run `hw node invite` on that node ({first.address})",
        )
        hint += f"; if it is permanently lost, leave the cluster with `hw node rm {identity.name} --force`"
        if first.name:
            raise Refused(f"{text}only the first node, {first.name}, issues tokens", hint=hint, code="not_first")
        raise Refused(
            f"{text}the node does not have the CA key yet",
            hint="try again when it has fetched the key from another node",
        )


async def invite(identity: Identity, shared: Store, by: str, *, edge: bool = False) -> Invitation:
    """Issue a join token."""
    count = len((await shared.list(INVITATIONS)).entries)
    if count >= INVITATIONS_MAX:
        raise Refused(
            f"cannot create a join token: {count} tokens are still unused",
            hint="use one of them, or wait an hour for them to expire",
        )
    token = new_token()
    lease = await shared.lease(VALID_S, keep=False)
    lease.release()  # nothing renews it
    await shared.put(_key(token.hex()) + EDGE_SUFFIX * edge, msgspec.json.encode(Invited(by)), lease=lease.id)
    authority = ca_fingerprint((Path(identity.home) / Layout.NODE_AUTHORITY).read_text())
    address = identity.address
    if identity.follows and len((await shared.list(NODES)).entries) <= 1:  # no other node has confirmed the address
        port = host_and_port(address)[1]
        address = " ".join(join_host_port(host, port) for host in own_address.possible()[:ADDRESSES_MAX])
    return Invitation(identity.platform, identity.name, address, authority, token)


async def permit_download(shared: Store, token: str, invited: Invited) -> None:
    """Attach a setup directory to an invitation that has not been handed out yet."""
    if (entry := await _find(shared, token)) is not None:
        await shared.put(entry.key, msgspec.json.encode(invited), lease=entry.lease)


async def setup_directory(shared: Store, token: str) -> Path:
    """Return the setup directory of a valid invitation, or raise Denied."""
    entry = await _find(shared, token)
    if entry is None or not (setup := msgspec.json.decode(entry.value, type=Invited).setup):
        message = "cannot download the setup files: the join token was already used, has expired or does not permit it"
        raise Denied(message, hint="generate new user data with `hw node invite --cloud-init`", code="bad_invitation")
    return Path(setup)


async def add_node(identity: Identity, shared: Store, new: NewNode) -> Admitted:
    """Add a machine to the cluster and sign its certificate."""
    await _undo_interrupted(shared, _key(new.token), new.machine)
    entry = await _find(shared, new.token)
    if entry is None:
        reason = "the join token was already used, is more than an hour old, or belongs to another cluster"
        hint = f"get a new token with `hw node invite` on {identity.name}; nothing was changed"
        raise Denied(f"cannot join {identity.platform}: {reason}", hint=hint, code="bad_invitation")
    checked_name(new.name)
    if (await shared.get(node_key(new.name))).entry is not None:
        raise _name_taken_error(new.name, identity)
    key, edge = entry.key, entry.key.endswith(EDGE_SUFFIX)
    if edge:
        check_edge_labels(new.name, new.labels)
    if new.check:
        return Admitted(edge=edge)
    host_and_port(new.address)
    if len((await shared.list(NODES)).entries) >= NODES_MAX:
        raise Refused(f"cannot join {identity.platform}: the cluster has reached the limit of {NODES_MAX} nodes")
    home = Path(identity.home)
    authority = {"certificate": Layout.NODE_AUTHORITY, "key": Layout.NODE_AUTHORITY_KEY}
    fields = {name: (home / file).read_text() for name, file in authority.items()}
    fields |= {"request": new.request, "name": new.name, "platform": identity.platform, "role": EDGE if edge else ""}
    signed = await asyncio.to_thread(lambda: made("sign", **fields))
    by = msgspec.json.decode(entry.value, type=Invited).by
    labels, joining = new.labels | EDGE_LABELS if edge else new.labels, Joining(new.machine, key, by)
    member = Member(new.address, signed["serial"], time.time(), by, labels, edge=edge)
    compares = CreateRev(key, entry.create_rev), NotExists(node_key(new.name))
    put_member = Put(node_key(new.name), msgspec.json.encode(member))
    put_joining = Put(joining_key(new.name), msgspec.json.encode(joining), entry.lease)
    if not (await shared.txn(compares, (Delete(key), put_member, put_joining))).ok:  # lost a race with another machine
        return await add_node(identity, shared, msgspec.structs.replace(new, check=True))
    return Admitted(signed["certificate"], signed["serial"], edge=edge)


async def _find(shared: Store, token: str) -> Entry | None:
    return (await shared.get(_key(token))).entry or (await shared.get(_key(token) + EDGE_SUFFIX)).entry


def check_edge_labels(name: str, labels: dict[str, str]) -> None:
    """Raise Refused if these labels would replace the role of an edge node."""
    if any(labels.get(label, value) != value for label, value in EDGE_LABELS.items()):
        raise Refused(f"cannot change the label role of {name}: edge nodes have role=edge", hint="use another label")


async def _undo_interrupted(shared: Store, invitation: str, machine: str) -> None:
    """If this machine joined with this invitation but never connected, remove it and restore the invitation."""
    for entry in (await shared.list(JOINING)).entries:
        joining = msgspec.json.decode(entry.value, type=Joining)
        if machine and (joining.machine, joining.invitation.removesuffix(EDGE_SUFFIX)) == (machine, invitation):
            member = node_key(entry.key.removeprefix(f"{JOINING}/"))
            restore = Put(joining.invitation, msgspec.json.encode(Invited(joining.by)), entry.lease)
            await shared.txn((CreateRev(entry.key, entry.create_rev),), (Delete(entry.key), Delete(member), restore))


def _name_taken_error(name: str, identity: Identity) -> Conflict:
    hint = "choose another name with --node NAME"
    if name != identity.first_node:
        hint += f", or remove the existing node with `hw node rm {name}` on {identity.name}"
    return Conflict(
        f"cannot join {identity.platform}: a node named {name} already exists", hint=hint, code="name_taken"
    )


def _key(token: str) -> str:
    return f"{INVITATIONS}/{digest_of(token)}"
