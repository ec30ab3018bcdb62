"""The messages between a `Link` and the transport, as lines of JSON. A link makes one call at a time."""

from typing import NamedTuple

import msgspec

from headworks.connectors.bacnet.options import Station
from headworks.connectors.bacnet.runtime.messages import Request, WriteRequest

NAME = "headworks-bacnet-1"  # an incompatible change needs a new number, since processes may run different versions
LINE_BYTES_MAX = 4 << 20
HEARTBEAT_S = 1.0
Endpoint = tuple[str, int]  # an IPv4 address and a UDP port


class Read(msgspec.Struct, tag=True):
    """A confirmed request. `timeout_s` begins when it leaves the queue. A `local_port` of 0 is any port."""

    endpoint: Endpoint
    local_port: int
    station: Station | None
    request: Request
    timeout_s: float


class Write(msgspec.Struct, tag=True):
    """Like `Read`, but it is sent at most once, and not after `deadline`, a time of the machine's monotonic clock."""

    endpoint: Endpoint
    local_port: int
    station: Station | None
    request: WriteRequest
    timeout_s: float
    deadline: float


class WhoIs(msgspec.Struct, tag=True):
    """A broadcast for one instance or for all."""

    endpoint: Endpoint
    local_port: int
    instance: int | None
    wait_s: float


class Responder(NamedTuple):
    """With a `station`, the host is its router."""

    instance: int
    host: str
    port: int
    station: Station | None


class Heartbeat(msgspec.Struct, tag=True):
    """The call is in progress."""


class Received(msgspec.Struct, tag=True):
    """The device's response, or its router's rejection."""

    datagram: bytes
    elapsed_s: float


class Silence(msgspec.Struct, tag=True):
    """The request has timed out."""


class Expired(msgspec.Struct, tag=True):
    """A `Write` was not sent, because its deadline had passed."""


class Unreachable(msgspec.Struct, tag=True):
    """No request can reach the endpoint."""

    reason: str


class Found(msgspec.Struct, tag=True):
    """The result of `WhoIs`."""

    responders: list[Responder]


Call = Read | Write | WhoIs
Reply = Received | Silence | Expired | Unreachable | Found
CALLS: msgspec.json.Decoder[Call] = msgspec.json.Decoder(Call)
REPLIES: msgspec.json.Decoder[Reply | Heartbeat] = msgspec.json.Decoder(Reply | Heartbeat)


def line_of(message: Call | Reply | Heartbeat) -> bytes:
    """The encoded message."""
    return msgspec.json.encode(message) + b"\n"
