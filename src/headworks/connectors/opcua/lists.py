"""The columns of a list of OPC UA variables. Pure. Read next: `runtime/variables.py`."""

import re
from collections import Counter
from collections.abc import Collection, Sequence

from headworks.connector_api.lists.device_lists import NODE_COLUMNS, Row, further
from headworks.connector_api.lists.formats import ListTable, Selector, TagsFormat, check_other_columns
from headworks.errors import Refused
from headworks.model.stage.specs import Address

ROW_FIELDS_MAX = 900  # with `sample`
RESERVED = ("value", "text", "quality", "status", "source_time", "arrival_time", "key", "time", "headers")


def _variable(row: Row) -> Row:
    return row | {"name": f"{row['device']}.{row['name']}"} if row.get("device") else row


def _check_namespaces(table: ListTable) -> None:
    """A node without a namespace is one of the standard's, such as the server's clock."""
    titles = [title for title in table.other_titles if re.fullmatch("(ns|namespace)(_?(index|uri))?", title)]
    for line, row in table.rows.items():
        if any(row.get(title) for title in titles) and not row["node"].startswith(("ns=", "nsu=")):
            hint = "write it into the node, as in `ns=2;i=7`, or as `ns=0;i=2258` for a node of the standard"
            table.findings.refuse(f"the column `{titles[0]}` may hold the node's namespace", hint, line)


def _check(address: Address, fields: Collection[str], rows: Sequence[Row]) -> None:
    columns = further(rows[0], NODE_COLUMNS) if rows else {}
    check_other_columns(columns, RESERVED)
    if "sample" not in address.options:
        return
    check_other_columns(columns, [_name_in_device(row) for row in rows])
    counts = Counter(row.get("device") for row in rows)
    counts[None] += len(fields)
    if max(counts.values()) > ROW_FIELDS_MAX:
        hint = "add a column `device` to `tags`, which gives each device its own row"
        raise Refused(f"a sampled row has at most {ROW_FIELDS_MAX} variables", hint=hint)


def _name_in_device(row: Row) -> str:
    name: str = row["name"]
    return name.removeprefix(f"{row['device']}.") if row.get("device") else name


TAGS = TagsFormat(
    columns=(*NODE_COLUMNS, "unit", "device"),
    required=NODE_COLUMNS,
    titles={"node": "node_id address opc_ua_node_id opc_ua_node opc_node item_id"},
    has_free_names=True,
    translate=_variable,
    definition="node",
    keeps_other_columns=True,
    location_columns=("node",),
    selectors=(Selector("(opc(ua)?)?(server|endpoint)(url|uri)?"),),
    normalize=_check_namespaces,
    check=_check,
)
