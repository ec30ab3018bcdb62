"""Secrets: the endpoints behind `hw secret`, and those between nodes (`system/secrets/distribution.py`)."""

import asyncio

import msgspec

from headworks.config.secret_files import check_name, check_value
from headworks.errors import Denied, NotFound, Unavailable
from headworks.model.access.secrets import SecretChange, SecretCopy, status_of
from headworks.model.cluster.merged_response import Unreachable
from headworks.names import split_node
from headworks.nodes.identity import edge_denied
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, calling_edge, is_set
from headworks.system.cluster.peers import Question, decode_response
from headworks.system.secrets.distribution import ABSENT, RESPONSE_S, SecretCopies, SecretQuery, SecretTransfer
from headworks.system.secrets.queued_secrets import discard_queued, queue_secret, queued_secrets

NODE_SECRET = "/v1/secrets/{name}/nodes/{node}"


class SecretEntry(msgspec.Struct, frozen=True):
    """A secret on one node. `status` is shared, local, missing, outdated, conflict or queued."""

    name: str
    node: str
    status: str
    used_by: tuple[str, ...]


class SecretList(msgspec.Struct, frozen=True):
    """Response of GET /v1/secrets."""

    secrets: list[SecretEntry]
    unreachable: list[Unreachable]
    schema: str = "hw.secrets/1"


class NewSecret(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/secrets/{name}. `restart` applies to nodes that catch up later.

    With `queue`, a secret for one edge node waits in the cluster store if that node is unreachable.
    """

    value: str
    local: bool = False
    force: bool = False
    restart: bool = True
    queue: bool = False


class SecretPull(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/secrets. The caller will generate those in `generated` for `app` if they remain missing."""

    names: list[str]
    app: str = ""
    generated: list[str] = []


@endpoint("GET", "/v1/secrets", role="deployer", ssh_only=True)
async def list_secrets(context: ApiContext, _: Http) -> SecretList:
    """List the secrets of all nodes, without their values."""
    surveyed, errors = await context.distribution.survey(None)
    on_edges, offline = await context.distribution.survey_edges(None)
    entries = [
        SecretEntry(name, node, status_of(copy, [other.get(name, ABSENT) for other in surveyed.values()]), copy.used_by)
        for node, copies in (surveyed | on_edges).items()
        for name, copy in copies.items()
        if copy.exists or copy.used_by
    ]
    entries += [SecretEntry(name, node, "queued", ()) for node, name in await queued_secrets(context)]
    entries.sort(key=lambda entry: (entry.name, entry.node))
    unreachable = [Unreachable(node, error.message, edge=node in offline) for node, error in (errors | offline).items()]
    return SecretList(entries, unreachable)


@endpoint("POST", "/v1/secrets", role="admin", body=SecretPull)
async def pull_secrets(context: ApiContext, http: Http) -> SecretCopies:
    """Fetch shared secrets from other nodes."""
    body = await body_of(http, SecretPull)
    names = sorted({*body.names, *body.generated})
    errors = await context.distribution.request(names)
    copies = await context.distribution.own(names)
    releases = context.nodes.apps.registry.releases.get(body.app) if context.nodes.apps is not None else None
    home = releases[max(releases)].home if releases else ""
    if home in errors and isinstance(errors[home], Unavailable):
        for name in body.generated:
            if not copies[name].exists:
                hint = f"start that node, or run `hw secret set {name} --generate` if the secret is new"
                raise Unavailable(
                    f"cannot generate the secret {name}: {home} may have it but is unavailable", hint=hint
                )
    return SecretCopies(copies)


@endpoint("PUT", "/v1/secrets/{name}", role="deployer", ssh_only=True, body=NewSecret)
async def set_secret(context: ApiContext, http: Http) -> SecretChange:
    """Set a secret on the nodes that need it, and list the instances to restart."""
    body = await body_of(http, NewSecret)
    return await context.distribution.change(
        http.path_params["name"], body.value, local=body.local, force=body.force, restart=body.restart
    )


@endpoint("DELETE", "/v1/secrets/{name}", role="deployer", ssh_only=True, query=("local", "force"))
async def remove_secret(context: ApiContext, http: Http) -> SecretChange:
    """Remove an unused secret."""
    return await context.distribution.change(
        http.path_params["name"], None, local=is_set(http, "local"), force=is_set(http, "force"), restart=False
    )


@endpoint("PUT", NODE_SECRET, role="admin", body=NewSecret, nodes=True)
async def set_node_secret(context: ApiContext, http: Http) -> SecretChange:
    """Set a local secret on one node, and list the instances to restart."""
    body, name, node = await body_of(http, NewSecret), http.path_params["name"], http.path_params["node"]
    try:
        change = await _change_on_node(context, http, body.value)
    except Unavailable as error:
        if not context.nodes.peers.is_edge(node) or node == context.distribution.node:
            raise
        if not body.queue:
            error.hint = "add `--queue` to deliver it when the node reconnects"
            raise
        check_value(name, body.value)
        await queue_secret(context, node, name, body.value)
        return SecretChange(name, False, [], offline=[node])
    if node != context.distribution.node:
        await discard_queued(context, node, name)
    return change


@endpoint("DELETE", NODE_SECRET, role="admin", nodes=True)
async def remove_node_secret(context: ApiContext, http: Http) -> SecretChange:
    """Remove an unused secret from one node, or withdraw the value that is queued for it."""
    name, node = http.path_params["name"], http.path_params["node"]
    check_name(name)
    if node != context.distribution.node and await discard_queued(context, node, name):
        return SecretChange(name, False, [node])
    return await _change_on_node(context, http, None)


async def _change_on_node(context: ApiContext, http: Http, value: str | None) -> SecretChange:
    """Forward the change, so that only the target node stores the value."""
    name, node = http.path_params["name"], http.path_params["node"]
    check_name(name)
    if node == context.distribution.node:
        return await context.distribution.change(name, value, local=True, force=False, restart=False)
    body = b"" if value is None else msgspec.json.encode({"value": value})
    request = Question(http.method, NODE_SECRET.format(name=name, node=node), body)
    try:
        change = decode_response(
            node, await context.nodes.peers.request_long_running(node, request, RESPONSE_S), SecretChange
        )
    except Denied as error:
        error.hint = error.hint or f"run the command on {node}, with --local instead of --node"
        raise
    # An edge node must not cause restarts on other nodes.
    affected = {instance: phase for instance, phase in change.affected.items() if split_node(instance)[1] == node}
    return SecretChange(name, False, [node], affected=affected)


@endpoint("POST", "/v1/nodes/secrets", role="admin", body=SecretQuery, nodes=True, edges=True)
async def secret_copies(context: ApiContext, http: Http) -> SecretCopies:
    """Report the versions and users of this node's secrets to another node."""
    query = await body_of(http, SecretQuery)
    if (edge := calling_edge(http)) is not None:
        names = context.distribution.granted(edge) if query.names is None else query.names
        granted = await context.distribution.own(context.distribution.granted(edge))
        shared = {name: SecretCopy(copy.exists, copy.version) for name, copy in granted.items() if copy.version}
        return SecretCopies({name: shared.get(name, ABSENT) for name in names})
    if query.catch_up:
        context.distribution.wake.set()
    return SecretCopies(await context.distribution.own(query.names))


@endpoint("POST", "/v1/nodes/secrets/{name}/read", role="admin", nodes=True, edges=True)
async def read_shared_secret(context: ApiContext, http: Http) -> SecretTransfer:
    """Send a shared secret to another node."""
    name = http.path_params["name"]
    if (edge := calling_edge(http)) is not None and name not in context.distribution.granted(edge):
        raise edge_denied(edge, f"read the secret {name}, which no unit of the node uses")
    version, value = await asyncio.to_thread(context.distribution.files.read_shared, name)
    if version is None:
        raise NotFound(f"cannot send the secret {name}: it is not shared")
    return SecretTransfer(version, value)


@endpoint("POST", "/v1/nodes/secrets/{name}/store", role="admin", body=SecretTransfer, nodes=True)
async def store_shared_secret(context: ApiContext, http: Http) -> SecretCopies:
    """Accept a shared secret from another node."""
    name = http.path_params["name"]
    await context.distribution.store(name, await body_of(http, SecretTransfer))
    return SecretCopies(await context.distribution.own([name]))
