"""The parts of a recipe's expansion that concern `nodes:`: member ids, ports, peer lists and hooks.

The declaring node expands the recipe to validate it and to derive the `Definition`. Each member's node expands it again
from that definition (`operations/services/member.py`).
"""

import hashlib
import json
import os
import re
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Literal

from msgspec.structs import replace
from pydantic import Field

from headworks.config.building.host_checks import Checks
from headworks.config.hosted_store import OWNER, generation, hosted_address, hosting_service, tenant_prefix
from headworks.config.node_name import node_name
from headworks.config.reading.variable_scopes import text_of
from headworks.config.reading.variables import Scope
from headworks.config.reading.yaml_nodes import MappingNode, Node, SequenceNode
from headworks.config.recipes.definitions import join_times, read_definitions
from headworks.config.recipes.pins import PinnedPrograms, admin_secret, read_pins
from headworks.config.schema.field_types import Boolean, Command, Constant
from headworks.config.schema.section import Section
from headworks.errors import Refused
from headworks.home import Layout
from headworks.model.cluster.replication import MEMBERS_MAX, STORE_URL, Definition, ReplicaMember
from headworks.model.limits import NAME
from headworks.model.recipes.provisions import LeaderRoute, RouteMember

# A hook may need the quorum, so it is retried for hours.
PERSISTENT_TASK = {"retries": 1000, "restart": {"backoff": "1s", "backoff_max": "30s"}}
_REFERENCE = re.compile(r"\$\$|\$\{(env:)?(\w+)(?::-[^{}]*)?\}")


class LeaderProbe(Section):
    """The HTTP request that identifies the leader. `port` is the name of a member's port."""

    port: Constant
    path: Constant = "/"
    text: Constant = ""


class Replication(Section):
    """The `replication:` of a recipe, documented in docs/contributors/recipes.md."""

    lists: dict[str, Constant] = Field(default={})
    synced: Command | None = None
    join: Command | None = None
    leave: Command | None = None
    recover: Command | None = None
    leader: Command | None = None
    step_down: Command | None = None
    leader_ports: dict[str, Constant] = Field(default={})
    leader_probe: LeaderProbe | None = None
    store: Boolean = False
    converts: Boolean = False
    quorum: Literal["majority", "one"] = "majority"


def node_names(node: Node | None, scope: Scope) -> list[str]:
    """Validate the value of `nodes:`."""
    names = [scope.constant(text_of(item)) for item in node.items] if isinstance(node, SequenceNode) else []
    has_duplicates = len(set(names)) < len(names)
    if has_duplicates or not 1 <= len(names) <= MEMBERS_MAX or not all(map(NAME.fullmatch, names)):
        raise Refused(f"`nodes` must list 1 to {MEMBERS_MAX} different nodes", hint="for example `nodes: [a, b, c]`")
    return names


def with_nodes(
    old: Definition, nodes: Sequence[str], checks: Checks, allocate: Callable[[], dict[str, int]]
) -> Definition:
    """Keep the members whose nodes are still listed, and create the others."""
    joined = join_times(checks.home) if checks.home is not None else {}
    members = [
        member
        for member in old.members
        if member.node in nodes
        and member.node not in checks.renewed_nodes
        and joined.get(member.node, member.joined_at) == member.joined_at
    ]
    former = (*old.former, *(member for member in old.members if member not in members))
    for node in nodes:
        if all(member.node != node for member in members):
            members.append(ReplicaMember(len(members) + len(former) + 1, node, allocate(), joined.get(node, 0.0)))
    return replace(old, members=tuple(members), founders=old.founders or tuple(members), former=former)


def with_route(definition: Definition, settings: Replication, allocate: Callable[[str], int]) -> Definition:
    """Keep the existing leader ports, and allocate the new ones by their variable."""
    old, probe, route = definition.provision.route, settings.leader_probe, None
    if settings.leader_ports and probe is not None:
        kept = old.ports if old else {}
        ports = {variable: kept.get(variable) or allocate(variable) for variable in settings.leader_ports}
        members = tuple(
            RouteMember(
                member.node,
                {variable: member.ports[name] for variable, name in settings.leader_ports.items()},
                member.ports[probe.port],
                is_former=member not in definition.members,
            )
            for member in (*definition.members, *definition.former[-MEMBERS_MAX:])
        )
        route = LeaderRoute(ports, members, probe.path, probe.text)
    return replace(definition, provision=replace(definition.provision, route=route))


def check_route(settings: Replication, ports: Collection[str]) -> None:
    """Raise Refused unless the leader ports and their probe refer to the recipe's `ports`."""
    if not settings.leader_ports:
        return
    if (probe := settings.leader_probe) is None or not re.fullmatch(r"/[!-~]*", probe.path):
        hint = "for example `leader_probe: {port: api_port, path: /leader}`"
        raise Refused("`replication.leader_ports` needs a `leader_probe` with a valid path", hint=hint)
    if unknown := sorted({probe.port, *settings.leader_ports.values()}.difference(ports)):
        raise Refused(f"`replication` refers to the unknown port `{unknown[0]}`", hint="declare it in `ports:`")
    if duplicates := sorted(settings.leader_ports.keys() & ports):
        raise Refused(f"`{duplicates[0]}` is both a port and a leader port", hint="rename one of them")


def with_store(definition: Definition, checks: Checks) -> Definition:
    """Choose the ensemble for a service with several members. Afterwards, only `hw store host` changes it."""
    if len(definition.members) == 1:
        return replace(definition, store="")
    if definition.store or checks.home is None or not checks.machine:
        return definition
    hosted = [item for item in read_definitions(checks.home).values() if item.managed_by == OWNER]
    if not (ensembles := [item for item in hosted if item.recipe == "etcd" and not item.removed]):
        raise Refused(f"`{definition.name}` needs the cluster store on etcd", hint="first run `hw store host a b c`")
    return replace(definition, store=address_of_store(min(ensembles, key=lambda item: generation(item.name))))


def address_of_store(ensemble: Definition) -> str:
    """The address of a hosted ensemble, with a reference to its password."""
    ports = [member.ports["port"] for member in ensemble.members]
    return hosted_address(ensemble.recipe, f"${{secret:{admin_secret(ensemble.name)}}}", ports)


def origin(name: str, recipe: str, checks: Checks) -> tuple[str, PinnedPrograms] | None:
    """This node's name and the service's programs, if the node has data from the same recipe without `nodes:`."""
    if checks.home is None or (pin := read_pins(checks.home).get(name)) is None or pin.member or pin.recipe != recipe:
        return None
    has_data = any(Path(checks.home, Layout.VOLUMES, "main", name).glob("*"))
    return (node_name(str(checks.home)), pin.programs) if has_data else None


def new_definition(name: str, revision: int = 0) -> Definition:
    """A service without members."""
    return Definition(name, _cluster_id(os.urandom(16)), (), (), revision=revision)


def standalone(name: str, ports: dict[str, int]) -> Definition:
    """The membership of a replicable recipe that is used without `nodes:`."""
    members = (ReplicaMember(1, "local", ports),)
    return Definition(name, _cluster_id(name.encode()), members, members)


def member_settings(definition: Definition, member: ReplicaMember, settings: Replication) -> dict[str, Any]:
    """The variables and environment that describe the membership to a member."""
    identity, lists = {"member_id": str(member.id), "cluster_id": definition.cluster_id}, settings.lists
    variables = {name: ",".join(_fill(text, peer) for peer in definition.members) for name, text in lists.items()}
    groups = {"MEMBERS": definition.members, "FOUNDERS": definition.founders, "FORMER_MEMBERS": definition.former}
    env = {
        name: "\n".join(" ".join(map(str, (peer.id, peer.node, *peer.ports.values()))) for peer in peers)
        for name, peers in groups.items()
    }
    env |= {name.upper(): value for name, value in identity.items()}
    if settings.store:
        prefix = tenant_prefix(hosting_service(definition.store), definition.cluster_id)
        env[STORE_URL] = definition.store and definition.store + prefix
    own_ports = {variable: member.ports[name] for variable, name in settings.leader_ports.items()}  # without `nodes:`
    leader_ports = route.ports if (route := definition.provision.route) else own_ports
    return {"vars": {**variables, **identity, **member.ports, **leader_ports}, "env": env}


def portable_yaml(node: Node, scope: Scope, own_variables: Collection[str]) -> str:
    """Serialize a declaration for other nodes, which lack this file's variables and this shell's environment."""

    def resolve(match: re.Match[str]) -> str:
        is_outer = match[1] or (match[2] and match[2] in scope.values and match[2] not in own_variables)
        return scope.resolve(match[0]) if is_outer else match[0]

    if isinstance(node, MappingNode):
        entries = sorted((key, portable_yaml(value, scope, own_variables)) for key, value in node.entries.items())
        return "{" + ", ".join(f"{json.dumps(key, ensure_ascii=False)}: {value}" for key, value in entries) + "}"
    if isinstance(node, SequenceNode):
        return "[" + ", ".join(portable_yaml(item, scope, own_variables) for item in node.items) + "]"
    if not isinstance(node.value, str):
        return node.text or "null"
    text = _REFERENCE.sub(resolve, node.text)
    return (
        text if text != node.text and re.fullmatch(r"[\d.]+|true|false", text) else json.dumps(text, ensure_ascii=False)
    )


def _fill(template: str, member: ReplicaMember) -> str:
    values = {"id": member.id, "node": member.node, **member.ports}
    try:
        return re.sub(r"\{(\w+)\}", lambda match: str(values[match[1]]), template)
    except KeyError as error:
        message = f"`replication.lists` uses the unknown placeholder `{{{error.args[0]}}}`"
        raise Refused(message, hint=f"available: {', '.join(values)}") from None


def _cluster_id(seed: bytes) -> str:
    """22 characters that are also the canonical Base64 form of a UUID."""
    return f"h{hashlib.blake2b(seed, digest_size=10).hexdigest()}A"
