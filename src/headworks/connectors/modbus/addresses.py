"""The addresses of Modbus devices, for `declaration.py` and `lists.py`. Pure."""

from __future__ import annotations

import re
from typing import NamedTuple
from urllib.parse import urlsplit

from headworks.connectors.declaration import Problem
from headworks.connectors.device_lists import Row
from headworks.connectors.servers import server_problem
from headworks.errors import Refused
from headworks.model.report_limits import value_fault
from headworks.model.stages import Address

NAME_CHARS_MAX = 128  # of a device in a list
_OCTET = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_IPV4 = re.compile(rf"{_OCTET}(\.{_OCTET}){{3}}")  # the resolver would read 010 as octal, and accept a plain number


class DeviceAddress(NamedTuple):
    """Where a device of a list is."""

    host: str
    port: int
    unit: int


def is_list(address: Address) -> bool:
    """Whether the host is `*`, which stands for the stage's `hosts`."""
    return bool(re.match(r"modbus://\*([:/]|$)", address.place))


def device_address(address: Address, row: Row) -> DeviceAddress:
    """Validate a row of `hosts`, and complete it from the stage's address. Raises Refused."""
    if len(row["name"]) > NAME_CHARS_MAX or value_fault(row["name"], None):
        hint = f"use up to {NAME_CHARS_MAX} letters, digits, single spaces and any of . : / @ % + = _ -"
        raise Refused("invalid device name", hint=hint)
    host = row["host"]
    if host.count(":") > 1 and "[" not in host:
        host = f"[{host}]"
    server = f"{host}:{row['port']}" if row.get("port") else host
    if re.search(r"[/@?#\s]", server) or server_problem(Address("modbus", f"modbus://{server}", "", {})):
        raise Refused(f"{server[:80]!r} is not a valid host and port")
    url = urlsplit(f"//{server}")
    if re.fullmatch(r"[\d.]+", url.hostname or "") and not _IPV4.fullmatch(url.hostname or ""):
        hint = "write four numbers without leading zeros; in a spreadsheet, format the column as text"
        raise Refused(f"{url.hostname} is not a valid IP address", hint=hint)
    unit = row.get("unit_id") or units_of(address)
    if problem := check_integer("unit_id", 0, 255, unit):
        raise Refused(problem.message)
    default_port = re.match(r"modbus://\*:([0-9]{1,5})", address.place)
    return DeviceAddress(url.hostname or "", url.port or (int(default_port[1]) if default_port else 502), int(unit))


def units_of(address: Address) -> str:
    """The unit ids, separated by commas."""
    return address.resource or address.options.get("unit", "1")


def check_integer(name: str, low: int, high: int, value: str) -> Problem | None:
    """Require an integer in a range."""
    is_valid = re.fullmatch("[0-9]{1,9}", value) and low <= int(value) <= high
    return None if is_valid else Problem(f"`{name}` must be an integer from {low} to {high}")
