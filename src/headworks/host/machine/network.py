"""Reads the network interfaces and their counters.

The kernel is asked over netlink: /sys shows the interfaces of another network namespace if it was mounted there. Who
calls this: `machine_reader.py`.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator

from headworks.model.readings import NetworkInterface

_GET_LINKS, _NEW_LINK, _DONE, _ERROR = 18, 16, 3, 2
_REQUEST_ALL = 0x301
_NAME, _STATE, _INFO, _COUNTERS = 3, 16, 18, 23  # attributes of a link
_KIND = 1  # attribute of its info
_IS_ON, _IS_LOOPBACK = 0x1, 0x8  # flags
_UP = (0, 6)  # states: unknown, as drivers without one say, and up
_HEADER, _LINK, _ATTRIBUTE = struct.Struct("=IHHII"), struct.Struct("=BxHiII"), struct.Struct("=HH")
_STATISTICS = struct.Struct("=16Q")  # packets, bytes, errors, dropped: each received, then sent; the last: missed
_BYTES_MAX = 1 << 20
TIMEOUT_S = 2.0
LINKS_MAX = 100


def links() -> tuple[NetworkInterface, ...]:
    """Those that are switched on, without the loopback interface."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, socket.NETLINK_ROUTE) as kernel:
        kernel.settimeout(TIMEOUT_S)
        size = _HEADER.size + _LINK.size
        kernel.sendto(_HEADER.pack(size, _GET_LINKS, _REQUEST_ALL, 1, 0) + _LINK.pack(0, 0, 0, 0, 0), (0, 0))
        found: list[NetworkInterface] = []
        while True:
            for kind, body in _messages(kernel.recv(_BYTES_MAX)):
                if kind in (_DONE, _ERROR):
                    return tuple(found[:LINKS_MAX])
                if kind == _NEW_LINK and (link := _link(body)) is not None:
                    found.append(link)


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + _HEADER.size <= len(data):
        size, kind, *_ = _HEADER.unpack_from(data, at)
        yield kind, data[at + _HEADER.size : at + size]
        at += (max(size, _HEADER.size) + 3) & ~3


def _attributes(data: bytes) -> dict[int, bytes]:
    found, at = {}, 0
    while at + _ATTRIBUTE.size <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, at)
        found[kind & 0x3FFF] = data[at + _ATTRIBUTE.size : at + size]
        at += (max(size, _ATTRIBUTE.size) + 3) & ~3
    return found


def _link(body: bytes) -> NetworkInterface | None:
    flags = _LINK.unpack_from(body)[3]
    if not flags & _IS_ON or flags & _IS_LOOPBACK:
        return None
    told = _attributes(body[_LINK.size :])
    state = told.get(_STATE, b"\0")[0]
    numbers = _STATISTICS.unpack_from(told.get(_COUNTERS, b"").ljust(_STATISTICS.size, b"\0"))
    received, sent, received_bytes, sent_bytes, bad, unsendable, ignored, unsent, *_, missed = numbers
    return NetworkInterface(
        told.get(_NAME, b"?").rstrip(b"\0").decode("utf-8", "replace"),
        up=state in _UP,
        packets=received + sent + bad + unsendable + unsent + missed,  # `received` has those that were ignored
        errors=bad + unsendable,
        dropped=ignored + unsent + missed,
        received_bytes=received_bytes,
        sent_bytes=sent_bytes,
        kind=_attributes(told.get(_INFO, b"")).get(_KIND, b"").rstrip(b"\0").decode("ascii", "replace"),
    )
