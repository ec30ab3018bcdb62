"""The columns of `hosts` and `tags` for a driver that declares none of its own. Pure."""

import re
from collections.abc import Hashable, Mapping

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.exports import Export, ExportRows
from headworks.connector_api.lists.formats import SELECTORS, HostsFormat, ListTable, Lookalike, Selector, TagsFormat
from headworks.connector_api.lists.type_names import apply_mapping, type_mappings
from headworks.connector_api.polling.addresses import SERVER_COLUMNS, is_list, listed_server
from headworks.connector_api.polling.fields import RESERVED
from headworks.model.stage.specs import Address

KEPWARE_TYPES = {  # with their names in IEC 61131-3
    "BOOLEAN": "BOOL",
    "SHORT": "INT",
    "LONG": "DINT",
    "LLONG": "LINT",
    "QWORD": "LWORD",
    "FLOAT": "REAL",
    "DOUBLE": "LREAL",
}


def skip_unsupported_kepware(rows: ExportRows) -> None:
    """Remove the rows that no driver can read, unless the option `types` defines their type."""
    defined = type_mappings(rows.options)
    for line, cells in list(rows.by_line.items()):
        written = cells.get("datatype", "").lower()
        if written.endswith(("array", "bcd", "date")) and written not in defined:
            rows.skip(line, "whole arrays, BCD and dates are not supported")
        elif cells.get("scaling", "").lower() == "square root":
            rows.skip(line, "square root scaling is not supported", "read them in `fields`, and scale them in SQL")


KEPWARE = Export(
    "Kepware export",
    titles="respectdatatype",
    convert=skip_unsupported_kepware,
    ignored="respectdatatype|clientaccess|scanrate|scaleddatatype",
)


def _locate(address: Address, row: Row) -> Hashable:
    """Only the driver knows which further columns tell devices apart, so `devices.py` looks for duplicates."""
    return listed_server(address, row, 0), row["name"]


def _tag(row: Row) -> Row:
    """Translate the columns into the syntax of `fields`."""
    words = [row["address"], row.get("type"), *scaling_words(row)]
    return {"name": row["name"], "address": " ".join(filter(None, words)), "unit": row.get("unit")}


def normalize(table: ListTable, type_names: Mapping[str, str] | None = None) -> None:
    """Apply the option `types`, and then `type_names`, which are in upper case. Refuse a bit that would be lost."""
    mappings = type_mappings(table.options)
    for line, row in table.rows.items():
        if mapping := mappings.get((row.get("type") or "").lower()):
            row["type"] = apply_mapping(table, row, mapping)
        if type_names and row.get("type"):
            row["type"] = type_names.get(row["type"].upper(), row["type"])
        bit = row.get("bit") or ""
        if bit.isdecimal() and not re.search(r"[./\[][0-9]+\]?( |$)", row["address"]):
            title = table.titles["bit"]
            hint = f"write the bit into the address, or add `map={title}:other` to read the whole value"
            table.findings.refuse(f"the column `{title}` may select a bit", hint, line)


def scaling_words(row: Row) -> list[str]:
    """The columns `scale` and `offset` in the syntax of `fields`."""
    words = []
    if row.get("scale") not in (None, 1):
        words.append(f"* {row['scale']}")
    if row.get("offset"):
        words.append(f"+{row['offset']}".replace("+-", "-"))
    return words


def hosts_format(example: str) -> HostsFormat:
    """`example` is an address with the host `*`."""
    return HostsFormat(columns=SERVER_COLUMNS, is_list=is_list, example=example, locate=_locate, reserved=RESERVED)


TAGS = TagsFormat(
    columns=("name", "address", "type", "scale", "offset", "unit", "description"),
    required=("name", "address"),
    titles={"bit": "bit_number bit_no bit_position bit_index bit_offset"},
    lookalikes=(Lookalike(r"^(invert(ed)?|(byte|word)_?swap)$", (), r"(?i)true|yes|y|x|1"),),
    selectors=(*SELECTORS, Selector("(device|slave|unit)(id|instance)|slave", cells=r"[0-9]+(\.0)?")),
    options={"types": ()},
    normalize=normalize,
    translate=_tag,
    definition="address",
)
