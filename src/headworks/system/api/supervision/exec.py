"""The process settings of a unit, for `hw exec`. They contain secrets, so other nodes cannot request them."""

import asyncio

import msgspec

from headworks import names
from headworks.errors import NotFound, Refused
from headworks.host.data_directories import credentials
from headworks.model.state import Instance
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.forwarding import other_nodes
from headworks.system.api.request_body import body_of
from headworks.system.runs import spawn_request
from headworks.system.runs.port_conflicts import port_conflict


class ExecTarget(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of POST /v1/exec: a unit or an instance."""

    name: str


class ExecSettings(msgspec.Struct, frozen=True):
    """Response of POST /v1/exec. The IDs are None if the unit runs as the platform's user."""

    instance: str
    env: dict[str, str]
    directory: str
    umask: int | None
    user: int | None = None
    group: int | None = None
    extra_groups: list[int] = []
    container: str = ""  # the run in whose container the command must be executed
    schema: str = "hw.exec/1"


@endpoint("POST", "/v1/exec", role="admin", body=ExecTarget)
async def exec_settings(context: ApiContext, http: Http) -> ExecSettings:
    """Get the environment, including secrets, and the user and working directory of a unit."""
    instance = await _local_instance(context, (await body_of(http, ExecTarget)).name)
    state, shown = context.controller.state, names.short(instance.name)
    spec, platform = state.spec_of(instance), state.platform_of(instance)
    if spec is None or platform is None:
        raise NotFound(f"cannot run a command in {shown}: the unit is being removed", code="no_such_unit")
    if spec.container is not None:
        if instance.run is None or instance.run.pid is None or instance.run.exit is not None:
            hint = "start the service, or declare a task with the same image and use `hw run`"
            raise Refused(f"cannot run a command in {shown}: its container is not running", hint=hint)
        return ExecSettings(instance.name, {}, "/", None, container=instance.run.id)
    if conflict := await asyncio.to_thread(port_conflict, context.home, state, spec):
        hint = "the command could reach the wrong server; resolve the conflict first"
        raise Refused(f"cannot run a command in {shown}: {conflict}", hint=hint)
    if spec.uses_topics:
        await asyncio.to_thread(context.broker.check_port)
    run = instance.run.id if instance.run is not None else f"{instance.name}#0"
    launch = await asyncio.to_thread(spawn_request.expand, context.installation, platform, spec, run)
    try:
        account = await asyncio.to_thread(credentials, spec)
    except KeyError:
        raise Refused(f"cannot run a command in {shown}: group `{spec.group}` does not exist") from None
    env = {name: value for name, value in launch.env.items() if name != "FENCE_TOKEN"}  # the command holds no lease
    return ExecSettings(instance.name, env, launch.directory, spec.umask, **account)


async def _local_instance(context: ApiContext, name: str) -> Instance:
    """Resolve a name on this node, preferring a running instance."""
    instances = context.controller.state.instances
    try:
        matches = names.resolve(name, instances)
    except NotFound:
        if context.nodes.identity is None:
            raise
        matches = (await other_nodes.collect_names(context, context.nodes.peers.managed))[0].resolve(name)
    if len({names.unit_of(names.split_node(match)[0]) for match in matches}) > 1:
        raise Refused(f"cannot run a command in {name}: it matches several units", hint="specify one unit")
    local = [instances[match] for match in matches if match in instances]
    if not local:
        node = names.split_node(matches[0])[1]
        raise Refused(f"cannot run a command in {name}: it is on node {node}", hint=f"run `hw exec` on {node}")
    return min(local, key=lambda instance: instance.run is None)
