"""The `hosts` and `tags` of a stage that differ between nodes. Pure.

The spec has the rows of all nodes, so that servers know every device and a rollback needs no file. The hidden column
`ASSIGNED` holds the node name or label value for which a row is meant. A run receives only its own rows.

Read next: `config/building/node_lists.py`, which builds such lists, and `config/node_values.py`, which expands them.
"""

from collections.abc import Callable, Iterable, Iterator

from msgspec.structs import replace

from headworks.connector_api.lists.device_lists import Row, pack, unpack
from headworks.model.stage.specs import BY_NODE, StageSpec

ASSIGNED = "$for"  # no title yields this name
VARIABLE_COLUMNS = ("name", "host", "port", "unit_id")  # of `hosts`


def grouped(rows: Iterable[Row]) -> dict[str, list[Row]]:
    """The rows by their assignment, without that column. Those of an unassigned list are under an empty string."""
    groups: dict[str, list[Row]] = {}
    for row in rows:
        groups.setdefault(row.get(ASSIGNED, ""), []).append({name: row[name] for name in row if name != ASSIGNED})
    return groups


def rows_by_name(packed: str) -> dict[str, Row]:
    """The rows under distinct names for display, such as `pump (north)`."""
    groups = grouped(unpack(packed)).items()
    return {row["name"] + (group and f" ({group})"): row for group, rows in groups for row in rows}


def assigned_nodes(stage: StageSpec) -> set[str]:
    """The nodes that the stage's lists name."""
    if (lists := stage.node_lists) is None:
        return set()
    selectors = ((lists.devices_by, stage.devices), (lists.tags_by, stage.tags))
    return {row[ASSIGNED] for selector, packed in selectors if selector == BY_NODE for row in unpack(packed)}


def with_values(row: Row, expand: Callable[[str, str], str]) -> Row:
    """Replace each cell of `hosts` that has a variable with the result of `expand` for its column and text."""
    return row | {name: expand(name, row[name]) for name in VARIABLE_COLUMNS if "${" in str(row.get(name))}


def with_placeholders(row: Row) -> Row:
    """A row of `hosts` for validation, with a valid stand-in for each cell that is known only on its node."""
    return with_values(row, lambda column, _: "x" if column in ("name", "host") else "1")


def sample_stages(stage: StageSpec) -> Iterator[StageSpec]:
    """Stages with plain lists for validation, which together have every group of rows."""
    if stage.node_lists is None:
        yield stage
        return
    device_groups = list(grouped(map(with_placeholders, unpack(stage.devices))).values()) or [[]]
    tag_groups = list(grouped(unpack(stage.tags)).values()) or [[]]
    for index in range(max(len(device_groups), len(tag_groups))):
        devices, tags = (groups[index % len(groups)] for groups in (device_groups, tag_groups))
        yield replace(stage, devices=pack(devices), tags=pack(tags), node_lists=None)
