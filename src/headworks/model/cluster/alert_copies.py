"""Recognizes the copies of an alert's event among the events of several nodes. Pure.

Every server records the alerts of the whole cluster, and those of edge nodes, which also record their own.
"""

from typing import Any

from headworks.model.events import is_shared_alert
from headworks.names import on_node

COPY_S = 300.0  # the nodes record an event of the same alert within this time


class AlertCopies:
    """Pass it the events in their order. A node's second event is a new occurrence."""

    def __init__(self) -> None:
        self._latest = dict[tuple[str, str], tuple[float, set[str]]]()  # its time, and the nodes that recorded it

    def is_copy(self, node: str, kind: str, about: str, at: float, data: dict[str, Any]) -> bool:
        """Whether another node's event was the same. `node` has recorded this one."""
        if "Alert" not in kind:
            return False
        id = about if is_shared_alert(data) else on_node(about.replace(f"@{node}", ""), node)  # as in `Condition.on`
        first_at, nodes = self._latest.get((kind, id), (0.0, set()))
        if nodes and node not in nodes and at - first_at <= COPY_S:
            nodes.add(node)
            return True
        self._latest[kind, id] = at, {node}
        return False
