"""The order of a rolling restart across nodes. Pure.

Every node records the request at once. Its argument `after_nodes` lists the nodes that restart first, and running
services are not stopped while it is present. The restart therefore survives the loss of the client or of any system
process, and does not need the cluster store, which may be the service being restarted.

`system/cluster/apps/rolling_restarts.py` watches the preceding nodes. `core/supervision/rollout.py` orders the
instances within a node.
"""

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from headworks.core.draft import Draft, drop_starts, put_request
from headworks.model.events import RestartWaitEnded
from headworks.model.state import Now, Request
from headworks.names import split_node, unit_of

AFTER_NODES, CANCELLED = "after_nodes", "cancelled_because"  # keys of `Request.args`
OTHER_MEMBERS = "*"  # in `after_nodes`: the other members of a replicated service must be in sync
ROLLING_VERBS = ("restart", "reload")  # a reload restarts services that have no reload signal


def predecessors(targets: Mapping[str, Iterable[str]], coordinator: str) -> dict[str, list[str]]:
    """For each node, the earlier nodes that have a target unit in common with it.

    The coordinator goes last: it has reached all other nodes, but may itself be unreachable behind a firewall.
    """
    units = {node: {unit_of(split_node(name)[0]) for name in names} for node, names in targets.items()}
    order = sorted(units, key=lambda node: (node == coordinator, node))
    return {node: [other for other in order[:index] if units[other] & units[node]] for index, node in enumerate(order)}


def awaited_nodes(request: Request | None) -> list[str]:
    """The nodes that this request still waits for."""
    return list(request.args.get(AFTER_NODES, ())) if request is not None and request.verb in ROLLING_VERBS else []


def wait_ended(draft: Draft, event: RestartWaitEnded, now: Now) -> None:
    """Let the restart proceed on this node, or cancel it for the services that are still running."""
    request = draft.requests.get(event.request)
    if request is None or not awaited_nodes(request):
        return
    args = {key: value for key, value in request.args.items() if key != AFTER_NODES}
    put_request(draft, replace(request, args={**args, CANCELLED: event.failure} if event.failure else args))
    draft.touched.update(request.targets)
    for name in request.targets if event.failure else ():
        instance, unit = draft.instances.get(name), draft.unit(unit_of(name))
        if instance is None or unit is None or unit.kind != "service":
            continue
        starts = tuple(start for start in instance.starts if start.request == request.id)
        if starts and instance.run is not None and instance.run.stop_at is None:
            drop_starts(draft, instance, starts, f"not restarted because {event.failure}", now)
