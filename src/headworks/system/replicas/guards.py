"""Keeps operator requests from breaking a quorum. Signals bypass the API, so a machine shutdown is never blocked."""

import asyncio
import random
import time
from collections.abc import Collection, Mapping
from contextlib import suppress

from msgspec.structs import replace

from headworks.core.cluster.replicas import serving_run
from headworks.core.cluster.restart_order import AFTER_NODES, OTHER_MEMBERS, ROLLING_VERBS, awaited_nodes
from headworks.errors import NODE_UNAVAILABLE, Conflict, Error
from headworks.model.cluster.replication import MemberReport
from headworks.model.state import Request, State
from headworks.names import split_node
from headworks.system.loop.tasks import start_task
from headworks.system.replicas.catalog import ReplicaCatalog

STOPPING_VERBS = ("stop", "hold")
FORCE_HINT = "use `--force` to accept the outage"
DOWN = ("stopped", "failed", "unreachable")
RETRY_S = 2.0
DOWN_S = 30.0
CATCH_UP_S = 1800.0


async def protect_quorums(catalog: ReplicaCatalog, action: str, units: Mapping[str, Collection[str] | None]) -> None:
    """Raise Conflict if a quorum needs these units. They are listed by node; None stands for the whole node."""
    affected: dict[str, set[str]] = {}
    for name, definition in catalog.current().items():
        for member in definition.members:
            names = units.get(member.node, ())
            if names is None or any(split_node(unit)[0] in definition.provision.services for unit in names):
                affected.setdefault(name, set()).add(member.node)
    for name, health in (await catalog.survey(affected) if affected else {}).items():
        if health.depends_on(affected.get(name, ())):
            state = f"it has {health.summary} and needs {health.required}"
            raise Conflict(f"cannot {action}: {name} would lose its quorum; {state}", hint=FORCE_HINT, code="quorum")


async def protect_from_drain(catalog: ReplicaCatalog, node: str) -> None:
    """A drain announces a shutdown, so the nodes that are already drained count as lost."""
    seen = catalog.context.nodes.members.seen if catalog.context.nodes.members else {}
    if any(member.node == node for definition in catalog.current().values() for member in definition.members):
        drained = [name for name in seen if seen[name].member.draining and name != node]
        action = f"drain {node}" + (f" in addition to {', '.join(drained)}" if drained else "")
        await protect_quorums(catalog, action, dict.fromkeys([node, *drained]))


async def hand_over_leaders(catalog: ReplicaCatalog, node: str, *, force: bool) -> list[str]:
    """Move the leaders off a node before it is drained. Returns their services."""
    moved = []
    for name, definition in catalog.current().items():
        nodes = [member.node for member in definition.members]
        if not definition.provision.step_down or node not in nodes or len(nodes) == 1:
            continue
        try:
            if await catalog.step_down(name, node):
                moved.append(name)
        except Error as error:
            if not force and error.code != NODE_UNAVAILABLE:  # a lost node loses its leaders by a failover
                hint = f"the node was not drained; try again, or {FORCE_HINT}"
                raise Conflict(error.message, hint=hint, code="quorum") from error
    return moved


async def guarded(catalog: ReplicaCatalog, request: Request) -> Request:
    """Refuse a request that would break a quorum, or make its restarts wait for the other members."""
    if request.args.get("force") or not catalog.current():
        return request
    if request.verb in STOPPING_VERBS:
        await protect_quorums(catalog, f"{request.verb} the member", {catalog.node: request.targets})
    if not (services := _restarted(catalog, request)):
        return request
    for name, health in (await catalog.survey()).items():
        if name in services and any(member.state in DOWN for member in health.members):
            raise Conflict(f"cannot restart {name}: it has {health.summary}", hint=FORCE_HINT, code="quorum")
    return replace(request, args={**request.args, AFTER_NODES: [OTHER_MEMBERS, *awaited_nodes(request)]})


async def await_restart_turn(catalog: ReplicaCatalog, request: Request) -> str:
    """Wait until all other members are in sync. Returns the reason if the restart must be cancelled."""
    started_at = complete_at = time.monotonic()
    while True:
        services, blockers, has_turn = _restarted(catalog, request), list[MemberReport](), False
        try:
            for name in services:
                blockers = blockers or await catalog.local[name].acquire_restart()
            has_turn = not blockers
        except Error as error:
            return error.message
        finally:
            for name in () if has_turn else services:
                catalog.local[name].release_restart()
        if has_turn:
            start_task(_release(catalog, request.id, services), catalog.tasks)
            return ""
        if not any(member.state in DOWN for member in blockers):
            complete_at = time.monotonic()
        if time.monotonic() > min(complete_at + DOWN_S, started_at + CATCH_UP_S):
            return f"the member on {blockers[0].node} is {blockers[0].state}"
        await asyncio.sleep(RETRY_S * random.uniform(0.5, 1.5))


async def _release(catalog: ReplicaCatalog, request_id: str, services: list[str]) -> None:
    def is_closed(state: State) -> bool:
        return request_id not in state.requests or state.requests[request_id].status != "open"

    with suppress(TimeoutError, Error):
        await catalog.context.controller.until(is_closed, CATCH_UP_S)
    for name in services:
        catalog.local[name].release_restart()


def _restarted(catalog: ReplicaCatalog, request: Request) -> list[str]:
    """The services whose running members this request would interrupt."""
    state = catalog.context.controller.state
    units = filter(None, map(state.unit, request.targets if request.verb in ROLLING_VERBS else ()))
    services = {
        unit.replica_of
        for unit in units
        if unit.kind == "service"
        and serving_run(state, unit.full_name)
        and (request.verb == "restart" or unit.reload_signal is None)
    }
    return sorted(services & catalog.current().keys())
