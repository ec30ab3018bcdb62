"""Replicated services: their state and definitions for `hw`, and the exchange between servers."""

import asyncio
from pathlib import Path

import msgspec

from headworks.config.differences.compare import changed_definition
from headworks.config.recipes.definitions import read_definitions
from headworks.errors import NotFound, Refused
from headworks.model.cluster.replication import Definition, ServiceHealth, health_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.recording import attach_plan
from headworks.system.api.request_body import body_of, is_set
from headworks.system.replicas.catalog import ReplicaExchange, StepDown
from headworks.system.replicas.changes import check_node, commit_change
from headworks.system.replicas.guards import protect_quorums


class ReplicatedServices(msgspec.Struct, frozen=True):
    """Response of GET /v1/replicated."""

    services: list[ServiceHealth]
    schema: str = "hw.replicated/1"


@endpoint("GET", "/v1/replicated", role="admin", query=("check_shutdown",))
async def replicated_services(context: ApiContext, http: Http) -> ReplicatedServices:
    """List replicated services and their members; `check_shutdown=1` fails if a quorum needs this node."""
    if is_set(http, "check_shutdown"):
        await protect_quorums(context.replicas, "shut down this node", {context.replicas.node: None})
    return ReplicatedServices([health for health in (await context.replicas.survey()).values() if health.members])


@endpoint("GET", "/v1/replicated/{name}", role="admin")
async def replicated_service(context: ApiContext, http: Http) -> ReplicatedServices:
    """Get the members of a replicated service."""
    name, catalog = http.path_params["name"], context.replicas
    health = (await catalog.survey()).get(name)
    if name not in catalog.definitions:
        raise NotFound(f"cannot find the replicated service {name!r}", hint="see `hw service ls`")
    return ReplicatedServices([health or health_of(catalog.definitions[name], [catalog.local[name].report()])])


@endpoint("PUT", "/v1/replicated/{name}", role="admin", body=Definition)
async def change_definition(context: ApiContext, http: Http) -> ReplicatedServices:
    """Submit the next revision of a replicated service."""
    new, home = await _definition(http), Path(context.home)
    old = (await asyncio.to_thread(read_definitions, home)).get(new.name)
    await commit_change(context.replicas, new)
    attach_plan(await asyncio.to_thread(lambda: changed_definition(old, new, context.secrets.redactor())))
    return await replicated_service(context, http)


@endpoint("POST", "/v1/nodes/replicated", role="admin", body=ReplicaExchange, nodes=True)
async def exchange_replicas(context: ApiContext, http: Http) -> ReplicaExchange:
    """Exchange the state of replicated services between servers."""
    return await context.replicas.respond(await body_of(http, ReplicaExchange))


@endpoint("PUT", "/v1/nodes/replicated/{name}", role="admin", query=("check",), body=Definition, nodes=True)
async def store_definition(context: ApiContext, http: Http) -> ReplicaExchange:
    """Store a definition from another server; `check=1` only validates it."""
    if is_set(http, "check"):
        await check_node(context.replicas, await _definition(http))
    else:
        await context.replicas.accept(await _definition(http))
    return context.replicas.local_state()


@endpoint("POST", "/v1/nodes/replicated/{name}/step-down", role="admin", nodes=True)
async def step_down(context: ApiContext, http: Http) -> StepDown:
    """Make this node's member hand the leader's role to another one."""
    return StepDown(await context.replicas.step_down(http.path_params["name"], context.replicas.node))


async def _definition(http: Http) -> Definition:
    definition = await body_of(http, Definition)
    is_complete = definition.is_backup or definition.removed != bool(definition.members)
    if definition.name != http.path_params["name"] or not is_complete:
        raise Refused("cannot use the definition: it needs the name in the path, and either members or `removed`")
    return definition
