"""`bacnet://HOST`: the objects of BACnet/IP devices. See `objects.py` for the fields, and `runtime/` for polling."""

import re
from dataclasses import replace

from headworks.connector_api.declaration import Problem
from headworks.connector_api.polling.addresses import is_list
from headworks.connector_api.polling.builtin_drivers import BuiltinDriver
from headworks.connector_api.polling.connector import POLLER_OPTIONS
from headworks.connectors.bacnet.lists import HOST_TITLES, TAGS, locate
from headworks.connectors.bacnet.objects import parse_point
from headworks.connectors.bacnet.options import DRIVER_OPTIONS, PORT
from headworks.model.stage.specs import Address

_SOURCE = BuiltinDriver(
    name="bacnet",
    title="BACnet/IP",
    default_port=PORT,
    options=DRIVER_OPTIONS,
    point=parse_point,
    example_field="analog-input:1",
    can_write=True,
).source("headworks.connectors.bacnet.runtime.source:BacnetSource")
_TIMEOUT = replace(POLLER_OPTIONS["timeout"], meaning="The wait for each response, up to `1m`")


def _validate(address: Address) -> Problem | None:
    if "[" in address.place:
        return Problem("BACnet over IPv6 is not supported", "use an IPv4 address")
    is_routed = address.options.get("network", "0").strip("0") != ""
    if not is_list(address) and is_routed != ("mac" in address.options):
        hint = "write bacnet://ROUTER?network=5&mac=12"
        return Problem("a device behind a router needs both `network` and `mac`", hint)
    return _SOURCE.validate(address)


def _with_interval(url: str) -> str:
    """The default of one second would occupy a building's network for values that change slowly."""
    if re.search("[?&]every=", url):
        return url
    return f"{url.rstrip('?&')}{'&' if '?' in url.rstrip('?') else '?'}every=10s"


assert _SOURCE.hosts
SOURCES = (
    _SOURCE._replace(
        options={**_SOURCE.options, "timeout": _TIMEOUT},
        validate=_validate,
        complete_address=_with_interval,
        hosts=replace(_SOURCE.hosts, titles=HOST_TITLES, locate=locate, identity="host, port, network and mac"),
        tags=TAGS,
        discover="headworks.connectors.bacnet.runtime.discovery:discover",
    ),
)
EXTRAS = {"bacnet": ("bacpypes3",)}
