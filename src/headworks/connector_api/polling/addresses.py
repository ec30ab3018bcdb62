"""The hosts and ports of polled devices, from a stage's address and the rows of its `hosts`. Pure."""

import re
from urllib.parse import urlsplit

from headworks.connector_api.lists.device_lists import Row
from headworks.connector_api.servers import server_problem
from headworks.errors import Refused
from headworks.model.report_limits import value_fault
from headworks.model.stage.specs import Address

DRIVER_NAME = "[a-z][a-z0-9-]{0,62}"  # of a plugin; it is a URL scheme
SERVER_COLUMNS = ("name", "host", "port")
NAME_CHARS_MAX = 128  # of a device in a list
_OCTET = r"(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)"
_IPV4 = re.compile(rf"{_OCTET}(\.{_OCTET}){{3}}")  # the resolver would read 010 as octal, and accept a plain number
_LIST = re.compile(r"[^:/]+://\*(?::(?P<port>[0-9]{1,5})|[:/]|$)")


def is_list(address: Address) -> bool:
    """Whether the host is `*`, which stands for the stage's `hosts`."""
    return bool(_LIST.match(address.place))


def has_valid_server(address: Address) -> bool:
    """Whether the address has a host or `*`, and a valid port if any."""
    place = address.place.replace("*", "host", 1) if is_list(address) else address.place
    return not server_problem(address._replace(place=place, options={}))


def listed_server(address: Address, row: Row, default_port: int) -> tuple[str, int]:
    """Validate a row of `hosts`, and return its host and port. Raises Refused."""
    if len(row["name"]) > NAME_CHARS_MAX or value_fault(row["name"], None):
        hint = f"use up to {NAME_CHARS_MAX} letters, digits, single spaces and any of . : / @ % + = _ -"
        raise Refused("invalid device name", hint=hint)
    host = row["host"]
    if host.count(":") > 1 and "[" not in host:
        host = f"[{host}]"
    server = f"{host}:{row['port']}" if row.get("port") else host
    if re.search(r"[/@?#\s]", server) or server_problem(Address(address.kind, f"//{server}", "", {})):
        raise Refused(f"{server[:80]!r} is not a valid host and port")
    url = urlsplit(f"//{server}")
    if re.fullmatch(r"[\d.]+", url.hostname or "") and not _IPV4.fullmatch(url.hostname or ""):
        hint = "write four numbers without leading zeros; in a spreadsheet, format the column as text"
        raise Refused(f"{url.hostname} is not a valid IP address", hint=hint)
    if (match := _LIST.match(address.place)) and match["port"]:
        default_port = int(match["port"])
    return url.hostname or "", url.port or default_port
