"""Validates and commits changes to definitions."""

import asyncio
import os
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace

from headworks.config.recipes.pins import admin_secret, is_in_use, read_pins
from headworks.config.secret_files import random_value
from headworks.config.secrets import read_secret
from headworks.errors import Conflict, Denied, Refused, Unavailable
from headworks.foundation.addresses import is_loopback
from headworks.host.service_data import data_root
from headworks.model.cluster.replication import Definition, unsafe_change
from headworks.names import short
from headworks.nodes import topic_location
from headworks.nodes.identity import host_and_port
from headworks.nodes.topic_location import HostedKafka
from headworks.system.replicas.catalog import ReplicaCatalog


async def commit_change(catalog: ReplicaCatalog, new: Definition) -> None:
    """A refusal changes nothing on any node."""
    name = new.name
    if not catalog.node and not new.removed:
        hint = "add nodes with `hw node invite`, or remove `nodes:`"
        raise Refused(f"cannot replicate {name}: this platform is not part of a cluster", hint=hint)
    responses = await catalog.exchange()
    old = catalog.current().get(name)
    if old is None and name in catalog.definitions and not catalog.definitions[name].removed:
        if not new.removed:
            raise Refused(f"cannot change {name}: it belongs to a former cluster", hint=f"run `hw service rm {name}`")
        await catalog.accept(new)  # with its former authority, so that it stays on this node
        return
    if any(response.stamps.get(name, (0, ""))[0] >= new.revision for response in responses.values()):
        raise Conflict(f"cannot change {name}: it was changed concurrently", hint="run the command again")
    _check_new_members(catalog, new, responses.keys())
    if new.removed and (kafka := topic_location.read(catalog.context.home).kafka) and kafka.service == name:
        hint = "return to embedded topics with `hw node topics here` first"
        raise Refused(f"cannot remove {name}: it holds the cluster's topics", hint=hint)
    former_account = HostedKafka(name, ()).account
    if new.removed and (clients := [client for client in catalog.clients(new) if client != former_account]):
        units = ", ".join(short(client.unit) for client in clients)
        raise Refused(f"cannot remove {name}: it is bound to {units}", hint="remove the bindings first")
    is_new = old is None or old.removed
    if not is_new and not new.forced and (reason := unsafe_change(catalog.health(responses)[name], new)):
        hint = "start the missing members, and replace one member at a time; nothing was changed"
        raise Conflict(f"cannot change {name}: {reason}", hint=hint, code="quorum")
    new = replace(new, change_id=os.urandom(8).hex(), authority=catalog.secrets.files.new_lineage())
    others = sorted(responses.keys() - {catalog.node})
    await check_node(catalog, new)
    for node in others:
        await catalog.call(node, "PUT", f"/{name}?check=1", new)
    if is_new and not new.removed:
        kept = read_secret(str(catalog.context.home), admin_secret(name)) if new.converts else None
        await catalog.secrets.change(admin_secret(name), kept or random_value(), local=False, force=True, restart=False)
    for client in new.accounts:
        await asyncio.to_thread(catalog.secrets.files.generate, client.secret)
    await catalog.accept(new)
    stamps = [response.stamps.get(name) for response in (await catalog.exchange()).values()]
    if any(stamp != new.stamp for stamp in stamps):
        raise Conflict(f"cannot change {name}: it was changed concurrently", hint="run the command again")


def _check_new_members(catalog: ReplicaCatalog, new: Definition, reachable: Collection[str]) -> None:
    old = catalog.current().get(new.name)
    if (identity := catalog.context.nodes.identity) is not None and identity.edge:
        raise Denied(f"cannot change {new.name} on an edge node", hint="run the command on a server")
    for node in (member.node for member in new.members if old is None or member not in old.members):
        if node not in (catalog.node, *catalog.servers):
            raise Refused(
                f"cannot run {new.name} on {node}: it is not a server of this cluster", hint="see `hw node ls`"
            )
        if node not in reachable:
            message = f"cannot run {new.name} on {node}: the node is unreachable"
            raise Unavailable(message, hint="see `hw node ls`; nothing was changed")


async def check_node(catalog: ReplicaCatalog, new: Definition) -> None:
    """Raise Refused if the definition collides with something on this node."""
    old, identity = catalog.current().get(new.name), catalog.context.nodes.identity
    if new.removed or identity is None:
        return
    prefix = f"cannot replicate {new.name}"
    is_origin = any(new.is_origin(member) for member in new.members if member.node == identity.name)
    for name in () if is_origin else new.provision.units:
        if (unit := catalog.context.controller.state.unit(name)) is not None and unit.replica_of != new.name:
            raise Refused(f"{prefix}: a unit named {unit.name} exists", hint="choose another name for the service")
    for port in sorted(new.ports - (old.ports if old else set())):
        if is_in_use(port):
            raise Refused(f"{prefix}: port {port} is in use", hint="set another first port in `vars:`")
    if any(member.node == identity.name for member in new.members):
        host, port = host_and_port(identity.address)
        if port == host_and_port(identity.listen)[1] and not is_loopback(host):
            hint = "run `hw install-nginx` on every server"
            raise Refused(f"{prefix}: {identity.name} cannot publish ports", hint=hint)
        home = Path(catalog.context.home)
        pin = (await asyncio.to_thread(read_pins, home)).get(new.name)
        if not is_origin and (pin is None or not pin.member) and any((data_root(home) / new.name).glob("*")):
            hint = f"choose another name, or delete the data with `hw service rm {new.name}`"
            raise Refused(f"{prefix}: an unreplicated service of that name has left data", hint=hint)
