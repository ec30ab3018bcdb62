"""Refuses an app whose persistent files would be divided among several nodes, unless it has `per_node_files`.

`shared:` paths and `${data_dir}` are on the disk of each node, and never follow a unit to another one.
"""

from collections.abc import Collection, Sequence

from headworks.config.building.data import mentions
from headworks.config.building.declared import Declared
from headworks.config.node_name import node_name
from headworks.model.cluster.placement import may_move
from headworks.model.specs import UnitSpec

_OTHERWISE = "if each node should have its own files, add `per_node_files: true` to the app"


def check_divided_files(
    units: Collection[tuple[Declared, UnitSpec]], shared: Sequence[str], data_dir: str, home: str
) -> None:
    """Report each unit that would not find the files of the others, or its own after a move."""
    for declared, unit in units:
        if unit.data is None and may_move(unit.node) and mentions(unit, data_dir):
            message = f"`{unit.name}` uses `${{data_dir}}` and may move to another node, but its data does not move"
            declared.refuse(("node",), message, f"to keep the data, name one node and add `data: true`\n{_OTHERWISE}")
    users = [(declared, unit) for declared, unit in units if _may_use(unit, shared)]
    nodes = set[str]()
    for declared, unit in users:
        is_on_one_node = unit.node is None or (len(unit.node.names) == 1 and not unit.node.labels)
        if is_on_one_node:
            nodes.add(unit.node.names[0] if unit.node else node_name(home))
        if not is_on_one_node or len(nodes) > 1:
            message = f"`{unit.name}` would get a separate copy of the shared `{shared[0]}` on each node"
            hint = f"run the app's units on one node, or keep the files in a database or S3\n{_OTHERWISE}"
            declared.refuse(("node",), message, hint)
            return


def _may_use(unit: UnitSpec, shared: Sequence[str]) -> bool:
    """Any program may open a shared path. A built-in stage opens only those in its settings."""
    if unit.stage is None or unit.stage.program or unit.stage.plugin:
        return bool(shared)
    return any(path.rstrip("/") in address for path in shared for address in unit.stage.addresses)
