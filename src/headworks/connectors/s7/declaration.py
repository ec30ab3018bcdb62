"""`s7://HOST`: Siemens controllers, with the PUT/GET service of the classic S7 protocol.

variables.py      addresses, types and encodings
request_plan.py   groups variables into requests
tag_tables.py     the tag tables that TIA Portal exports
exports.py        the exports of WinCC and Kepware
"""

from functools import partial

from headworks.connector_api.polling.builtin_drivers import (
    ACCEPT_STOPPED,
    ENCODING,
    BuiltinDriver,
    DocumentedOption,
    integer_up_to,
    one_of,
)
from headworks.connectors.s7.tag_tables import TAGS
from headworks.connectors.s7.variables import parse_point

CONNECTION_TYPES = ("pg", "op", "basic")  # numbered from 1 in the protocol
S7 = BuiltinDriver(
    name="s7",
    title="Siemens S7",
    default_port=102,
    options={
        "rack": DocumentedOption(partial(integer_up_to, 7), 0, per_device=True, meaning="The rack of the CPU"),
        "slot": DocumentedOption(
            partial(integer_up_to, 31), 1, per_device=True, meaning="Its slot: 1 for S7-1200 and S7-1500, 2 for S7-300"
        ),
        "connection": DocumentedOption(
            partial(one_of, CONNECTION_TYPES), "pg", meaning="The connection resource to occupy: `pg`, `op` or `basic`"
        ),
        "encoding": ENCODING,
        "accept": ACCEPT_STOPPED,
        "timeout_per": DocumentedOption(
            partial(one_of, ("poll", "response")),
            "poll",
            meaning="`response` applies `timeout` to each request of a poll, as many tags or a slow link need",
        ),
    },
    point=parse_point,
    example_field="DB1.DBD4 REAL",
    can_write=True,
)
_SOURCE = S7.source("headworks.connectors.s7.runtime.driver:create_source")
SOURCES = (_SOURCE._replace(tags=TAGS, suggested_every="1s"),)
EXTRAS = {"s7": ("snap7",)}
