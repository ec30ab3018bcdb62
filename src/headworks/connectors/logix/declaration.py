"""`logix://HOST`: the tags of Rockwell's Logix and Micro800 controllers, over EtherNet/IP.

tags.py       names, types and decoding
services.py   the requests and replies of the Common Industrial Protocol (CIP)
lists.py      the lists of tags, with `studio.py` and `l5x.py` for the exports of Studio 5000
"""

import re
from functools import partial

from headworks.connector_api.polling.builtin_drivers import (
    ACCEPT_STOPPED,
    ENCODING,
    RESPONSE_TIMEOUT,
    BuiltinDriver,
    DocumentedOption,
    integer_up_to,
    one_of,
)
from headworks.connectors.logix.lists import TAGS
from headworks.connectors.logix.tags import parse_point

MICRO800 = "micro800"
BACKPLANE = 1  # the port of a module that leads to its chassis
HOPS_MAX = 8
_HOP = r"([1-9]|1[0-4]),([0-9]{1,3}(?:\.[0-9]{1,3}){3}|[0-9]{1,3})"


def _parse_route(text: str) -> tuple[tuple[int, int | str], ...]:
    """Pairs of a port, and a node number or an IP address."""
    if not re.fullmatch(f"{_HOP}(,{_HOP}){{0,{HOPS_MAX - 1}}}", text):
        raise ValueError(f"write up to {HOPS_MAX} pairs of a port and an address, such as 1,3,2,10.0.0.5")
    pairs = re.findall(_HOP, text)
    if int(pairs[-1][0]) == BACKPLANE:
        raise ValueError(f"it must end at the controller's chassis; replace its last pair with `slot={pairs[-1][1]}`")
    return tuple((int(port), link if "." in link else integer_up_to(255, link)) for port, link in pairs)


LOGIX = BuiltinDriver(
    name="logix",
    title="Rockwell Logix",
    default_port=44818,
    options={
        "slot": DocumentedOption(
            partial(integer_up_to, 255), 0, per_device=True, meaning="The slot of a ControlLogix controller"
        ),
        "route": DocumentedOption(
            _parse_route,
            meaning="The path to another chassis. `1,3,2,10.0.0.5` leads through the Ethernet module in slot 3",
        ),
        "family": DocumentedOption(partial(one_of, ("logix", MICRO800)), "logix", meaning="`logix` or `micro800`"),
        "encoding": ENCODING,
        "accept": ACCEPT_STOPPED,
    },
    point=parse_point,
    example_field="Tank.Level REAL",
)
_SOURCE = LOGIX.source("headworks.connectors.logix.runtime.driver:create_source")
SOURCES = (
    _SOURCE._replace(
        options={**_SOURCE.options, "timeout": RESPONSE_TIMEOUT},
        tags=TAGS,
        suggested_every="1s",
        discover="headworks.connectors.logix.runtime.discovery:discover",
    ),
)
EXTRAS = {"logix": ("pylogix",)}
