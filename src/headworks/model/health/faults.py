"""The `faults` field of `hw status` and `hw why`: the conditions of the kinds `fault` and `incident`."""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from headworks.model.cluster.merged_response import with_node_suffix
from headworks.model.health.conditions import FAULT_KINDS, FAULTS, Condition, of_kind


class Fault(msgspec.Struct, frozen=True):
    """A condition that makes `hw status` exit with status 3 although no unit's state reveals it."""

    id: str  # without the prefix `faults:`
    text: str
    fix: str = ""
    command: str = "hw doctor"
    affects: tuple[str, ...] = ()
    final: bool = False
    alert_only: bool = False  # always false
    cluster_wide: bool = False


def faults_among(conditions: Iterable[Condition]) -> list[Fault]:
    """Select this node's faults."""
    return [
        Fault(fault_id(item), item.text, item.fix, item.command, item.affects, item.final, False, item.cluster_wide)
        for item in of_kind(conditions, *FAULT_KINDS)
    ]


def fault_id(condition: Condition) -> str:
    """A condition's ID without the prefix of its health group."""
    return condition.id.removeprefix(f"{FAULTS}:")


def merge_faults(by_node: Mapping[str, Iterable[Fault]], local_node: str) -> list[Fault]:
    """Combine the faults of several nodes. Cluster-wide faults are listed once; remote ones name their node."""
    merged: dict[tuple[str, str], Fault] = {}
    for node, faults in by_node.items():
        for fault in faults:
            if fault.cluster_wide:
                merged.setdefault(("", fault.id), fault)
            else:
                merged[node, fault.id] = replace(fault, text=with_node_suffix(fault.text, node, local_node))
    return list(merged.values())
