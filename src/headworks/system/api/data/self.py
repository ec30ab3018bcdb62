"""`/v1/self`: a unit's identity and self-reports, for shell scripts and programs that send few messages.

    curl --unix-socket "$HEADWORKS_SOCKET" -H "Authorization: Bearer $HEADWORKS_TOKEN" http://hw/v1/self

A readiness report is acknowledged once it is committed. `channel.py` is the WebSocket equivalent. The other endpoints
below /v1/self are in the modules of their resources.
"""

import asyncio
from pathlib import Path
from typing import Annotated

import msgspec
from msgspec.structs import replace

from headworks import names
from headworks.connector_api.registry import parse_address
from headworks.core.releases.deployed_apps import release_of
from headworks.errors import NotFound, Unavailable
from headworks.model.home_format import FORMAT
from headworks.model.specs import UnitSpec
from headworks.model.stage.home import StageHome
from headworks.model.stage.specs import group_of, is_topic
from headworks.model.state import State
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, content, unit_of
from headworks.system.stage import history as stage_history
from headworks.system.stage import memory as stage_memory
from headworks.system.stage import wiring as stage_wiring
from headworks.system.stage.release_journals import known_stages

READY_S_MAX = 30.0
MEMORY_BYTES_MAX = 64 * 1024  # of one request
NODE_START_S = 30.0  # the API is served before this node connects to its cluster


class Self(msgspec.Struct, frozen=True):
    """Response of GET /v1/self: the run that owns the token."""

    run: str
    instance: str
    app: str
    platform: str
    version: str
    ready: bool
    status: str
    schema: str = "hw.self/1"


class OwnStage(msgspec.Struct, frozen=True):
    """Response of GET /v1/self/stage.

    `wiring` maps the consumer group of each stage in the chain to the topic that it should read. `writers` does the
    same for the stages of all apps that write to a topic, with "" for a source that is not a topic. `nodes` has the
    members of the cluster, with the topics that each edge node may write. It is null while those are unknown.
    """

    wiring: dict[str, str]
    writers: dict[str, str] = {}
    home: StageHome = StageHome()
    nodes: dict[str, tuple[str, ...] | None] | None = None
    schema: str = "hw.self.stage/1"


class Done(msgspec.Struct, frozen=True):
    """Acknowledges a report. `heeded` is false if the unit's spec uses a different check."""

    heeded: bool = True


class Health(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/self/health."""

    ok: bool = True
    detail: str = ""


@endpoint("GET", "/v1/self")
async def about(context: ApiContext, http: Http) -> Self:
    """Identify the run that owns the token."""
    caller = unit_of(context, http)
    run, state = context.unit_data.run_of(caller), context.controller.state
    instance = state.instances.get(caller.instance)
    spec = state.spec_of(instance) if instance is not None else None
    return Self(
        run=caller.run,
        instance=caller.instance,
        app=caller.app,
        platform=state.spec.name if state.spec is not None else "",
        version=spec.version if spec is not None else "",
        ready=run.ready_at is not None,
        status=run.status,
    )


@endpoint("GET", "/v1/self/stage")
async def stage(context: ApiContext, http: Http) -> OwnStage:
    """Get the current configuration of the calling stage's chain. `writers=0` omits those, which visit every unit."""
    state = context.controller.state
    instance = state.instances.get(unit_of(context, http).instance)
    spec = state.spec_of(instance) if instance is not None else None
    if spec is None or spec.stage is None:
        raise NotFound("cannot look up the stage configuration: this unit is not currently a stage")
    wiring = spec.stage.wiring
    if state.spec is not None and stage_wiring.unresolved_stages(wiring):
        wiring = await asyncio.to_thread(stage_wiring.resolved_wiring, context.home, state.spec, wiring)
    writers = {} if http.query_params.get("writers") == "0" else _topic_writers(state)
    return OwnStage(wiring, writers, _stage_home(context, spec), _nodes(context))


def _nodes(context: ApiContext) -> dict[str, tuple[str, ...] | None] | None:
    """An edge node may not know all members."""
    identity, members, apps = context.nodes.identity, context.nodes.members, context.nodes.apps
    if identity is None or identity.edge or members is None or apps is None or not apps.edges.is_known:
        return None
    return {name: apps.edges.of(name).write if members.is_edge(name) else None for name in members.seen}


def _stage_home(context: ApiContext, unit: UnitSpec) -> StageHome:
    path, platform, members = Path(context.home), context.controller.state.spec, context.nodes.members
    home = stage_history.stage_home(path, stage_history.current(path), platform.name if platform else "", unit)
    is_starting = 0 <= context.clock.now().wall - context.started_at < NODE_START_S
    if home.is_clustered and (members.may_be_copy() if members else is_starting):
        problem = members.trouble if members else ""
        return replace(home, shared_problem=problem or "checking whether a copy of this node is running")
    return home


class StageMemory(msgspec.Struct, frozen=True):
    """Body and response of /v1/self/stage/memory. Unless the home `is_migrated`, an update may still roll back."""

    entries: dict[str, str]
    is_migrated: bool = False


@endpoint("GET", "/v1/self/stage/memory")
async def recall(context: ApiContext, http: Http) -> StageMemory:
    """Get the facts that the calling stage keeps in the home."""
    name = _position_name(context, http)
    entries = await asyncio.to_thread(stage_memory.entries_of, Path(context.home), name)
    return StageMemory(entries, _is_migrated(context))


@endpoint("POST", "/v1/self/stage/memory", body=StageMemory)
async def remember(context: ApiContext, http: Http) -> Done:
    """Store facts of the calling stage in the home."""
    name, body = _position_name(context, http), await body_of(http, StageMemory, MEMORY_BYTES_MAX)
    declared = known_stages(context.controller.state)
    home, may_append = Path(context.home), _is_migrated(context)
    await asyncio.to_thread(stage_memory.store, home, name, body.entries, declared, may_append=may_append)
    return Done()


def _is_migrated(context: ApiContext) -> bool:
    return context.store.limits.format >= FORMAT


def _position_name(context: ApiContext, http: Http) -> str:
    unit = context.controller.state.unit(names.unit_of(unit_of(context, http).instance))
    if unit is None or unit.stage is None:
        raise NotFound("cannot look up the memory of a stage: this unit is not currently a stage")
    return unit.stage.position_name(unit.app, unit.name)


class ReaderRegistration(msgspec.Struct, frozen=True):
    """Body of POST /v1/self/readers."""

    group: Annotated[str, msgspec.Meta(min_length=1, max_length=255)]


@endpoint("POST", "/v1/self/readers", body=ReaderRegistration)
async def register_reader(context: ApiContext, http: Http) -> Done:
    """Declare a consumer group as a reader of the calling unit."""
    unit = names.unit_of(unit_of(context, http).instance)
    await context.readers.register(unit, (await body_of(http, ReaderRegistration, 10_000)).group)
    return Done()


def _topic_writers(state: State) -> dict[str, str]:
    units = list(state.spec.units.values()) if state.spec else []
    for app, deployment in state.deployments.items():
        number = deployment.current or (deployment.rollout.new if deployment.rollout else 0)
        if (release := release_of(state, app, number)) is not None:
            units += release.elsewhere.values()
    return {
        group_of(spec.position_name(unit.app, unit.name), parse_address(target)): spec.source * is_topic(spec.source)
        for unit in units
        if (spec := unit.stage) is not None
        for target in spec.target_topics
    }


@endpoint("POST", "/v1/self/ready")
async def ready(context: ApiContext, http: Http) -> Done:
    """Report readiness. The response is sent once it is recorded."""
    caller = unit_of(context, http)
    if not context.unit_data.ready(caller):
        return Done(heeded=False)

    def noted(state: State) -> bool:
        instance = state.instances.get(caller.instance)
        run = instance.run if instance is not None else None
        return run is None or run.id != caller.run or run.ready_at is not None

    try:
        await context.controller.until(noted, READY_S_MAX)
    except TimeoutError:
        raise Unavailable("cannot record readiness: the store is not writable") from None
    return Done()


@endpoint("POST", "/v1/self/status", body=bytes)
async def status(context: ApiContext, http: Http) -> Done:
    """Set the calling run's status text to the request body."""
    caller = unit_of(context, http)
    context.unit_data.status(caller, (await content(http, 10_000)).decode("utf-8", "replace").strip())
    return Done()


@endpoint("POST", "/v1/self/health", body=Health)
async def health(context: ApiContext, http: Http) -> Done:
    """Report the calling run's health, which counts as a health check result."""
    caller = unit_of(context, http)
    body = await body_of(http, Health, 10_000)
    context.unit_data.health(caller, body.ok, body.detail)
    return Done()
