"""The options of a BACnet address, among them the route to a device behind a router. Pure."""

import re
from collections.abc import Mapping
from functools import partial
from ipaddress import IPv4Address
from typing import Any, NamedTuple

from headworks.connector_api.polling.builtin_drivers import DocumentedOption, integer_up_to
from headworks.connectors.bacnet.objects import FLAGS, WILDCARD_INSTANCE

PORT = 47808
PORT_MAX = 65535
BATCH = 16  # their values and flags fit into the 480 bytes of an MS/TP frame
BATCH_MAX = 50  # likewise for the 1,476 bytes of BACnet/IP
NETWORK_MAX = 65534  # 65535 is the global broadcast
DOUBTFUL_FLAGS = FLAGS[1:]  # an alarm says nothing against the value
_MSTP_BROADCAST = b"\xff"


class Station(NamedTuple):
    """A device on another BACnet network."""

    network: int
    mac: bytes


def station_of(options: Mapping[str, Any]) -> Station | None:
    """None for a device with its own IP address. `options` are parsed. Raises ValueError."""
    network, mac = options.get("network"), options.get("mac")
    if bool(network) != bool(mac):
        raise ValueError("a device behind a router needs both `network` and `mac`, and other devices need neither")
    return Station(network, _mac_bytes(mac)) if network and mac else None


def mac_text(mac: bytes) -> str:
    """The notation of the option `mac`."""
    return str(mac[0]) if len(mac) == 1 else f"0x{mac.hex()}"


def _mac_bytes(text: str) -> bytes:
    if re.fullmatch(r"0x([0-9a-fA-F]{2}){1,18}", text):
        return bytes.fromhex(text[2:])
    if match := re.fullmatch(r"([0-9]+(?:\.[0-9]+){3})(?::([0-9]+))?", text):
        return IPv4Address(match[1]).packed + integer_up_to(PORT_MAX, match[2] or str(PORT)).to_bytes(2)
    if re.fullmatch("[0-9]{1,3}", text) and int(text) <= 255:
        return bytes([int(text)])
    raise ValueError("use an MS/TP address from 0 to 254, IP:PORT, or bytes such as 0x0a0b")


def _mac(text: str) -> str:
    mac = _mac_bytes(text)
    if mac == _MSTP_BROADCAST:
        raise ValueError("255 is the broadcast address")
    return mac_text(mac)


def _accepted_flags(text: str) -> frozenset[str]:
    flags = frozenset(text.split(","))
    if not flags.issubset(DOUBTFUL_FLAGS):
        raise ValueError(f"use any of {', '.join(DOUBTFUL_FLAGS)}, separated by commas")
    return flags


DRIVER_OPTIONS = {
    "device": DocumentedOption(
        partial(integer_up_to, WILDCARD_INSTANCE - 1),
        per_device=True,
        meaning="The device instance. Polls fail if another device has the address",
    ),
    "network": DocumentedOption(
        partial(integer_up_to, NETWORK_MAX), per_device=True, meaning="The network number behind a router"
    ),
    "mac": DocumentedOption(
        _mac, per_device=True, meaning="The address on that network: `12`, `10.1.0.7:47808` or `0x0a0b`"
    ),
    "accept": DocumentedOption(_accepted_flags, meaning="Store values despite these status flags"),
    "batch": DocumentedOption(
        partial(integer_up_to, BATCH_MAX),
        BATCH,
        meaning=f"Objects per request, up to {BATCH_MAX}. `0` uses only ReadProperty",
    ),
    "local_port": DocumentedOption(
        partial(integer_up_to, PORT_MAX), meaning="A fixed UDP port, for devices that respond only to 47808"
    ),
}
DEVICE_OPTIONS = tuple(name for name, option in DRIVER_OPTIONS.items() if option.per_device)
