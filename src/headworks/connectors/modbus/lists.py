"""The columns of Modbus device lists and register maps. Pure. Read next: `fields.py`."""

from __future__ import annotations

from headworks.connectors.device_lists import DEVICE_COLUMNS, Row
from headworks.connectors.list_formats import HostsFormat, TagsFormat
from headworks.connectors.modbus.addresses import device_address
from headworks.connectors.polling.addresses import is_list
from headworks.connectors.polling.fields import RESERVED
from headworks.connectors.polling.lists import scaling_words


def _register(row: Row) -> Row:
    """Translate the columns into the syntax of `fields`."""
    words = [row["table"].lower(), row["address"], (row.get("type") or "").lower(), (row.get("order") or "").upper()]
    words += scaling_words(row)
    words += [f"{option}={row[option]}" for option in ("null", "sf") if row.get(option)]
    return {"name": row["name"], "register": " ".join(filter(None, words)), "unit": row.get("unit")}


HOSTS = HostsFormat(
    columns=DEVICE_COLUMNS,
    synonyms=dict.fromkeys(("unitid", "slave", "slave_id", "slaveid", "unit"), "unit_id"),
    is_list=is_list,
    example="modbus://*/1",
    locate=device_address,
    identity="host, port and `unit_id`",
    reserved=RESERVED,
    path_column="unit_id",
)
TAGS = TagsFormat(
    columns=("name", "table", "address", "type", "order", "scale", "offset", "null", "sf", "unit", "description"),
    required=("name", "table", "address"),
    translate=_register,
    definition="register",
)
