"""The option `types`, which defines a vendor's type names for any protocol. Pure."""

import re
from collections.abc import Mapping
from decimal import Decimal

from headworks.connector_api.lists.device_lists import Row, plain_cell
from headworks.connector_api.lists.formats import ListTable
from headworks.errors import Refused

_TYPE_MAPPING = r"(?P<name>.*):(?P<type>[\w\[\]-]+)(?:\*(?P<scale>[0-9]{1,9}(?:\.[0-9]{1,12})?))?"


def type_mappings(options: Mapping[str, str]) -> dict[str, re.Match[str]]:
    """By the vendor's name in lower case. Raises Refused."""
    mappings = {}
    for pair in filter(None, options.get("types", "").split(",")):
        if not (match := re.fullmatch(_TYPE_MAPPING, pair)) or not Decimal(match["scale"] or 1):
            raise Refused(f"`{pair[:80]}` is not a valid type mapping", hint="write `types=int:int16,temp:int16*0.1`")
        mappings[match["name"].strip().lower()] = match
    return mappings


def apply_mapping(table: ListTable, row: Row, mapping: re.Match[str]) -> str:
    """Multiply the row's scale by the factor, and return the type."""
    if mapping["scale"] and row["scale"] != 1:
        message = f"the type `{mapping['name'].lower()[:40]}` has a factor, and some of its rows have a scale"
        table.findings.warn(message, "both are applied; remove one if they describe the same scale")
    row["scale"] = plain_cell(Decimal(str(row["scale"])) * Decimal(mapping["scale"] or 1))
    return mapping["type"]
