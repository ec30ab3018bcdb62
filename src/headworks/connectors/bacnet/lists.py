"""The columns of `hosts` and `tags` for BACnet. Pure."""

from __future__ import annotations

from collections.abc import Hashable
from dataclasses import replace

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.polling import lists
from headworks.connector_api.polling.addresses import listed_server
from headworks.connectors.bacnet.options import DEVICE_OPTIONS, DRIVER_OPTIONS, PORT, station_of
from headworks.errors import Refused
from headworks.model.stage.specs import Address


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


HOST_TITLES = {
    "device": "device_instance instance",
    "network": "network_number net dnet",
    "mac": "mac_address mstp_address mstp_mac dadr",
}
TAGS = replace(
    lists.TAGS,
    titles={
        "name": "object_name",
        "address": "object object_id object_identifier object_instance instance",
        "type": "object_type",
    },
)
