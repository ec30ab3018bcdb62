"""The variables of an OPC UA stage, from `fields`, `tags` and the option `subtree`."""

import re
import zlib
from collections import Counter
from dataclasses import dataclass, field

import msgspec

from headworks.connector_api.lists.device_lists import NODE_COLUMNS, TAGS_MAX, Row, further, unpack
from headworks.connectors.opcua.declaration import NAME_CHARS_MAX
from headworks.connectors.opcua.lists import ROW_FIELDS_MAX
from headworks.connectors.opcua.runtime.browsing import BrowsePath, node_id_text, unlisted_warning, walk
from headworks.connectors.opcua.runtime.session import Circumstances, OpcUaSession, Reading, Value
from headworks.model.stage.specs import StageSpec
from headworks.stage.signals.device_time import KeyOrder

SUBTREE_NODES_MAX = 2 * TAGS_MAX


@dataclass(slots=True)
class Variable:
    """`name` begins with `device`, if there is one."""

    name: str
    node_id: str
    device: str
    columns: Row
    path: BrowsePath = ()  # within the subtree
    is_monitored: bool = False
    value: Value = None
    circumstances: Circumstances | None = None  # of `value`; None before the first reading
    is_initial: bool = True  # the next notification is the current value, however old
    is_compared: bool = False  # with the end of the previous run
    order: KeyOrder = field(default_factory=KeyOrder)
    arrived_ms: int = 0  # of its last reading without a source time of its own
    withdrawn_ms: int = 0  # of the last such reading that a much older change has overtaken
    stale_checks: int = 0
    verified_in: int = -1  # the last check in which it was read, or before which it had changed
    position: int = -1  # in the subscription's list, if it is there
    value_name: str = ""  # of its live value, once that is published
    key: bytes = field(init=False)
    json_end: bytes = field(init=False)  # of its records: `columns` and the closing brace

    def __post_init__(self) -> None:
        self.key = self.name.encode()
        self.json_end = b"," + msgspec.json.encode(self.columns)[1:] if self.columns else b"}"

    @property
    def latest(self) -> Reading | None:
        """The last reading."""
        return Reading(self.value, *circumstances) if (circumstances := self.circumstances) else None


def declared_variables(spec: StageSpec) -> list[Variable]:
    """Those of `fields` and `tags`."""
    rows = [*({"name": name, "node": node_id} for name, node_id in spec.fields), *unpack(spec.tags)]
    return [Variable(row["name"], row["node"], row.get("device") or "", further(row, NODE_COLUMNS)) for row in rows]


async def subtree_variables(session: OpcUaSession) -> tuple[list[Variable], dict[BrowsePath, str]]:
    """Those below the node `subtree`, named after their browse paths, and the nodes that cannot be listed."""
    paths, unlisted, is_truncated = await walk(session, "subtree", SUBTREE_NODES_MAX, with_properties=False)
    if is_truncated or len(paths) > TAGS_MAX:
        raise ValueError(f"`subtree` has more than {TAGS_MAX:,} variables or {SUBTREE_NODES_MAX:,} nodes")
    if not paths:
        raise ValueError("; ".join(filter(None, ("`subtree` has no variables", unlisted_warning(unlisted)))))
    names = {node: ".".join(re.sub(r"[^\w-]", "_", step) or "_" for step in path) for node, path in paths.items()}
    counts, namespaces, variables = Counter(names.values()), await session.client.get_namespace_array(), []
    for node, name in names.items():
        node_id, unique = node_id_text(node, namespaces), name
        if counts[name] > 1 or len(name) > NAME_CHARS_MAX:
            unique = f"{name[: NAME_CHARS_MAX - 9]}_{zlib.crc32(node_id.encode(errors='replace')):08x}"
        variables.append(Variable(unique, node_id, unique.rpartition(".")[0], {}, paths[node]))
    if (
        "sample" in session.address.options
        and max(Counter(item.device for item in variables).values()) > ROW_FIELDS_MAX
    ):
        raise ValueError(f"a node in `subtree` has more than {ROW_FIELDS_MAX} variables, too many for `sample`")
    return variables, unlisted
