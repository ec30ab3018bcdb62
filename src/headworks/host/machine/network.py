"""Reads the network interfaces and their counters, for `machine_reader.py`.

Uses netlink, because /sys shows the network namespace in which it was mounted, which may be another one.
"""

# ruff: noqa: TID251 (needs Linux)
import socket
import struct
from collections.abc import Iterator

from headworks.model.health.machine_readings import NetworkInterface

_GET_LINKS, _NEW_LINK, _DONE, _ERROR = 18, 16, 3, 2
_REQUEST_ALL = 0x301
_NAME, _STATE, _INFO, _COUNTERS = 3, 16, 18, 23  # attributes of a link
_KIND = 1  # attribute of its info
_IS_ON, _IS_LOOPBACK = 0x1, 0x8  # flags
_UP = (0, 6)  # operstates: unknown (the driver reports none) and up
_HEADER, _LINK, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=BxHiII"), struct.Struct("=HH")
_STATISTICS = struct.Struct("=16Q")  # packets, bytes, errors, dropped: each received, then sent; the last: missed
_BYTES_MAX = 1 << 20
TIMEOUT_S = 2.0
LINKS_MAX = 100


def links() -> tuple[NetworkInterface, ...]:
    """The interfaces that are administratively up, excluding loopback."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(TIMEOUT_S)
        size = _HEADER.size + _LINK.size
        kernel.sendto(_HEADER.pack(size, _GET_LINKS, _REQUEST_ALL, 1, 0) + _LINK.pack(0, 0, 0, 0, 0), (0, 0))
        interfaces: list[NetworkInterface] = []
        while True:
            for kind, body in _messages(kernel.recv(_BYTES_MAX)):
                if kind in (_DONE, _ERROR):
                    return tuple(interfaces[:LINKS_MAX])
                if kind == _NEW_LINK and (link := _link(body)) is not None:
                    interfaces.append(link)


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    offset = 0
    while offset + _HEADER.size <= len(data):
        size, kind, *_ = _HEADER.unpack_from(data, offset)
        yield kind, data[offset + _HEADER.size : offset + size]
        offset += (max(size, _HEADER.size) + 3) & ~3


def _attributes(data: bytes) -> dict[int, bytes]:
    attributes, offset = {}, 0
    while offset + _ATTRIBUTE.size <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, offset)
        attributes[kind & 0x3FFF] = data[offset + _ATTRIBUTE.size : offset + size]
        offset += (max(size, _ATTRIBUTE.size) + 3) & ~3
    return attributes


def _link(body: bytes) -> NetworkInterface | None:
    flags = _LINK.unpack_from(body)[3]
    if not flags & _IS_ON or flags & _IS_LOOPBACK:
        return None
    attributes = _attributes(body[_LINK.size :])
    state = attributes.get(_STATE, b"\0")[0]
    numbers = _STATISTICS.unpack_from(attributes.get(_COUNTERS, b"").ljust(_STATISTICS.size, b"\0"))
    received, sent, received_bytes, sent_bytes, receive_errors, send_errors, ignored, unsent, *_, missed = numbers
    return NetworkInterface(
        attributes.get(_NAME, b"?").rstrip(b"\0").decode("utf-8", "replace"),
        up=state in _UP,
        packets=received + sent + receive_errors + send_errors + unsent + missed,  # `received` includes `ignored`
        errors=receive_errors + send_errors,
        dropped=ignored + unsent + missed,
        received_bytes=received_bytes,
        sent_bytes=sent_bytes,
        kind=_attributes(attributes.get(_INFO, b"")).get(_KIND, b"").rstrip(b"\0").decode("ascii", "replace"),
    )
