"""Builds a unit's placement: its eligible nodes, its reserved resources, and whether it is a singleton.

Only deployed apps can span nodes, because the directory of a platform.yaml exists on one machine.

Read next: `core/cluster/placement.py`, which chooses the nodes.
"""

from typing import Any

from headworks.config.building.declared import Declared
from headworks.config.reading.layers import MAIN
from headworks.config.schema.placement import ONLY_DEPLOYED
from headworks.config.schema.units import Task
from headworks.model.cluster.edge_access import NODE_VARIABLE, UnitAccess
from headworks.model.cluster.placement import UNIT_LEASE_S, Needs, NodeChoice
from headworks.model.limits import NODE_NAME
from headworks.model.stage.specs import is_topic

LEASE_S_MIN = 3.0  # allows several renewals before the node kills the unit, one second before expiry
ANY, EVERY = "any", "every"


def build_placement(declared: Declared) -> dict[str, Any]:
    """The fields `node`, `needs`, `exclusive` and `lease_s` of a unit."""
    settings = declared.settings
    if declared.app == MAIN:
        for key in ONLY_DEPLOYED:
            if key in settings.model_fields_set:
                message = f"`{key}` is valid only in deployed apps, because this directory exists on only one machine"
                hint = "move the unit to an `app.yaml` and run `hw deploy DIRECTORY`"
                declared.refuse((key,), message, hint, key=True)
        return {"node": None, "needs": None, "exclusive": False, "access": None}
    node = _node(declared)
    resources = settings.needs
    needs = Needs(resources.memory or 0, resources.cpus or 0.0) if resources is not None else None
    _check_count(declared, node)
    return {
        "node": node,
        "needs": needs,
        "exclusive": settings.exclusive,
        "lease_s": _lease_s(declared, node),
        "access": _access(declared),
    }


def _node(declared: Declared) -> NodeChoice | None:
    chosen = declared.settings.node
    if chosen is None:
        return None
    if not chosen:
        declared.refuse(("node",), "no node is specified", "write `any`, `every`, a name, or a label: {site: north}")
    if isinstance(chosen, dict):
        if isinstance(labels := chosen.get(EVERY), dict):
            return NodeChoice(labels=labels, every=True)
        return NodeChoice(labels={name: str(value) for name, value in chosen.items()})
    if len(chosen) == 1 and chosen[0] in (ANY, EVERY):
        return NodeChoice(every=chosen[0] == EVERY)
    for index, name in enumerate(chosen):
        if name in (ANY, EVERY):
            declared.refuse(("node", index), f"`{name}` cannot be combined with node names", "keep one of them")
        elif not NODE_NAME.fullmatch(name):
            hint = "use up to 63 lowercase letters, digits and `-`; write a label as `{site: north}`"
            declared.refuse(("node", index), f"invalid node name `{name}`", hint)
    return NodeChoice(names=tuple(dict.fromkeys(chosen)))


def _access(declared: Declared) -> UnitAccess | None:
    if (access := declared.settings.access) is None:
        return None

    def topics(key: str, texts: list[str]) -> tuple[str, ...]:
        names = tuple(declared.text(text, "access", key, index) for index, text in enumerate(texts))
        for index, name in enumerate(names):
            if not is_topic(NODE_VARIABLE.sub("x", name)):
                hint = "list each topic by name, without `shared:` or wildcards"
                declared.refuse(("access", key, index), f"invalid topic name `{name}`", hint)
        return names

    services = tuple(map(declared.full, access.services))
    return UnitAccess(topics("read", access.read), topics("write", access.write), services)


def _check_count(declared: Declared, node: NodeChoice | None) -> None:
    """Check the instance count: one per node for `node: every`, and one in total for a singleton."""
    settings = declared.settings
    if node is not None and node.every and settings.instances is not None:
        hint = "remove `instances`, or use `node: any` to spread the instances across nodes"
        declared.refuse(("instances",), "`node: every` runs exactly one instance per node", hint, key=True)
    if not settings.exclusive:
        return
    if node is not None and node.every:
        hint = "use `node: any` to run it on one node with failover to another"
        declared.refuse(("node",), "an exclusive unit cannot run on every node", hint)
    for key in ("instances", "concurrency"):
        if (getattr(settings, key, None) or 1) > 1:
            hint = f"remove `{key}` or `exclusive`"
            declared.refuse((key,), "an exclusive unit cannot have concurrent runs", hint, key=True)


def _lease_s(declared: Declared, node: NodeChoice | None) -> float:
    settings = declared.settings
    if not settings.exclusive:
        if settings.lease is not None:
            declared.refuse(
                ("lease",), "`lease` has no effect here", "add `exclusive: true`, or remove `lease`", key=True
            )
        return 0.0
    if node is None or len(node.names) == 1:
        kind = "task" if isinstance(settings, Task) else "service"
        message = f"this {kind} is restricted to one node, so it cannot fail over"
        declared.warn(("exclusive",), message, "use `node: any` to allow failover")
    if settings.lease is not None and settings.lease < LEASE_S_MIN:
        declared.refuse(
            ("lease",), "the lease is too short to be renewed in time", f"allowed: at least {LEASE_S_MIN:g}s"
        )
    return UNIT_LEASE_S if settings.lease is None else settings.lease
