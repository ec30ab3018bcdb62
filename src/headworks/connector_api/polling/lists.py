"""The columns of `hosts` and `tags` for a driver that declares none of its own. Pure."""

from __future__ import annotations

from collections.abc import Hashable

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.formats import HostsFormat, TagsFormat
from headworks.connector_api.polling.addresses import SERVER_COLUMNS, is_list, listed_server
from headworks.connector_api.polling.fields import RESERVED
from headworks.model.stage.specs import Address


def _locate(address: Address, row: Row) -> Hashable:
    """Only the driver knows which further columns tell devices apart, so `devices.py` looks for duplicates."""
    return listed_server(address, row, 0), row["name"]


def _tag(row: Row) -> Row:
    """Translate the columns into the syntax of `fields`."""
    words = [row["address"], row.get("type"), *scaling_words(row)]
    return {"name": row["name"], "address": " ".join(filter(None, words)), "unit": row.get("unit")}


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
    translate=_tag,
    definition="address",
)
