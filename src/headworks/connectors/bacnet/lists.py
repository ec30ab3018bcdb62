"""The columns of `hosts` and `tags` for BACnet. Pure."""

import re
from collections.abc import Hashable
from dataclasses import replace

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.lists.exports import CONFIRM_HINT
from headworks.connector_api.lists.formats import IP_ADDRESS, SELECTORS, ListTable, Selector
from headworks.connector_api.polling import lists
from headworks.connector_api.polling.addresses import listed_server
from headworks.connectors.bacnet.exports import EXPORTS
from headworks.connectors.bacnet.objects import FLAGS, OBJECT_TYPES, object_type
from headworks.connectors.bacnet.options import DEVICE_OPTIONS, DRIVER_OPTIONS, PORT, station_of
from headworks.errors import Refused
from headworks.model.stage.specs import Address

_TYPE_NAMES = {kind.number: kind.name for kind in OBJECT_TYPES}
_NUMBER = r"[0-9]+(\.0)?"
_DEVICE = rf"(?i)(dev(ice)?[:,] ?)?{_NUMBER}|{IP_ADDRESS}"
_PROPERTY_WORDS = "value|flag|state$|priority|limit|units|reliab|service|default|time|count$|^[0-9]+$"  # or a building


def locate(address: Address, row: Row) -> Hashable:
    """Cells may be empty. The instance is only checked, so it does not tell two devices at one address apart."""
    texts = {name: row.get(name) or address.options.get(name) for name in DEVICE_OPTIONS}
    try:
        station = station_of({name: _parse(name, text) for name, text in texts.items() if text})
    except ValueError as error:
        raise Refused(str(error)) from None
    return listed_server(address, row, PORT), station


def _parse(name: str, text: str) -> object:
    try:
        return DRIVER_OPTIONS[name].parse(text)
    except ValueError as error:
        raise Refused(f"invalid `{name}`: {error}") from None


def _normalize(table: ListTable) -> None:
    """A vendor's list has all objects of a device, including its schedules and logs."""
    lists.normalize(table)
    if table.titles["name"] == "description" and "object_name" in table.unused_cells and "name" not in table.mapped:
        hint = "add `map=object_name:name` to use the objects' names, or `map=object_name:other`"
        table.findings.warn("the fields are named after the column `description`", hint)
    has_properties = table.titles.get("property") != "property" or any(
        re.search(_PROPERTY_WORDS, cell.lower()) for cell in table.cells("property")
    )
    has_type_numbers = "type" in table.mapped or "object" in table.titles.get("type", "")
    for line, row in list(table.rows.items()):
        if has_type_numbers and (number := re.fullmatch(r"([0-9]{1,4})(\.0)?", row.get("type") or "")):
            row["type"] = _TYPE_NAMES.get(int(number[1]), "other")
            row["address"] = row["address"].removesuffix(".0")
        cause = ""
        if has_properties and not re.fullmatch("present.?value|pv|85(.0)?|", (row.get("property") or "").lower()):
            cause = "only present values can be read"
        elif not _resolve_type(row) and (table.is_export or not table.is_native):
            cause = "their object type is not supported"
        if cause:
            table.findings.warn(f"tags are skipped because {cause}", CONFIRM_HINT, line)
            del table.rows[line]


def _resolve_type(row: Row) -> bool:
    """Remove a type that the address already has. Return whether it is supported; other errors are reported later."""
    address = re.fullmatch(r"([a-z][a-z_ -]*?)[ :,_-]*[0-9]+", row["address"].lower())
    kind = object_type(address[1] if address else row.get("type") or "")
    if address and kind and object_type(row.get("type") or "") == kind:
        row["type"] = None
    has_type = address or (row["address"].isdecimal() and re.fullmatch("[A-Za-z _-]+", row.get("type") or ""))
    is_flagged = (row.get("type") or "").lower().endswith(FLAGS)
    return bool(kind) or not has_type or is_flagged


HOST_TITLES = {
    "device": "device_instance instance",
    "network": "network_number net dnet",
    "mac": "mac_address mstp_address mstp_mac dadr",
}
TAGS = replace(
    lists.TAGS,
    titles={
        "name": "object_name",
        "address": "object object_id object_identifier object_instance instance inst_num",
        "type": "object_type bacnet_object_type",
        "property": "property_id property_identifier",
    },
    selectors=(
        Selector("(bacnet)?dev(ice)?(obj(ect)?)?inst(ance)?(no|nr|number)?", option="device"),
        Selector("(bacnet)?dev(ice)?(obj(ect)?)?(id(entifier)?)?(no|nr|number)?", option="device", cells=_DEVICE),
        Selector("network(no|number)?|d?net", option="network", cells=_NUMBER),
        Selector("(mstp)?mac(address)?|mstpaddress", option="mac"),
        Selector("bacnetdevice(name)?|(bacnet)?deviceaddress"),
        Selector("devicename", cells=_DEVICE),
        Selector("(slot)?path", prefix="(?i).*?/points/"),  # of Niagara
        *SELECTORS,
    ),
    exports=EXPORTS,
    normalize=_normalize,
)
