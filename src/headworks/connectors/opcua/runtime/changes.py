"""Decodes the data changes in OPC UA publish responses (OPC 10000-6, section 5.2).

asyncua builds several objects and a task for each change, which is most of a stage's CPU time. Good numbers and
booleans are therefore read here. Every other value, and the rest of the response, is left to asyncua.
"""

from __future__ import annotations

import struct
from functools import lru_cache, partial
from math import isfinite
from typing import NamedTuple

from asyncua import ua
from asyncua.common.utils import Buffer
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.ua_binary import extensionobject_from_binary, nodeid_from_binary, struct_from_binary
from asyncua.ua.uaerrors import UaStructParsingError
from asyncua.ua.uatypes import win_epoch_to_datetime

from headworks.connector_api.float32 import float32_text
from headworks.connectors.opcua.runtime.session import Reading, decode

Change = tuple[int, Reading]  # with the client handle
_DATA_CHANGE = ua.NodeId(ua.Int32(ObjectIds.DataChangeNotification_Encoding_DefaultBinary))
_SCALARS = dict(enumerate("?bBhHiIqQfd", 1))  # by variant type
_FLOAT = 10
_VALUE, _STATUS, _SOURCE_TIME, _SERVER_TIME, _SOURCE_PICOSECONDS, _SERVER_PICOSECONDS = (1 << bit for bit in range(6))
_YEAR_1602 = 365 * 86400 * 10**7  # in ticks; an earlier time means "none"
_new_reading = partial(tuple.__new__, Reading)  # twice as fast as `Reading(…)`


class Message(NamedTuple):
    """A notification message. `status` is that of its subscription."""

    number: int
    changes: list[Change]
    is_keep_alive: bool
    status: str


def parse_published(data: Buffer) -> tuple[int, Message]:
    """The subscription id and the message in the body of a Publish response."""
    subscription_id, available = struct.unpack("<Ii", data.read(8))
    data.skip(4 * max(0, available) + 1)  # AvailableSequenceNumbers and MoreNotifications
    return subscription_id, parse_message(data)


def parse_message(data: Buffer) -> Message:
    """A message, which is also the body of a Republish response."""
    try:
        return _message(data)
    except Exception as error:  # asyncua's decoders raise many types
        raise UaStructParsingError("the server sent a malformed notification") from error


def _message(data: Buffer) -> Message:
    number, count = struct.unpack("<I8xi", data.read(16))
    changes, status = list[Change](), "Good"
    for _ in range(count):
        body = data.copy()
        is_data_change = nodeid_from_binary(body) == _DATA_CHANGE and body.read(1) == b"\x01"
        if is_data_change and (size_bytes := int.from_bytes(body.read(4), "little", signed=True)) > 0:
            changes += _changes(bytes(body.read(size_bytes)))
            data = body
        elif isinstance(notification := extensionobject_from_binary(data), ua.DataChangeNotification):
            changes += [(item.ClientHandle, decode(item.Value)) for item in notification.MonitoredItems or ()]
        elif isinstance(notification, ua.StatusChangeNotification):
            status = notification.Status.name
    return Message(number, changes, count <= 0, status)


def _changes(body: bytes) -> list[Change]:
    changes, at = list[Change](), 4
    previous_ticks, source_time = 0, None  # the variables of one scan share their time
    for _ in range(int.from_bytes(body[:4], "little", signed=True)):
        if layout := _layout(body[at + 4], variant_type := body[at + 5]):
            handle, value, status, ticks = layout.unpack_from(body, at)
            if not status and isfinite(value):
                if ticks != previous_ticks:
                    previous_ticks = ticks
                    source_time = win_epoch_to_datetime(ticks) if ticks and ticks >= _YEAR_1602 else None
                value = float(float32_text(value)) if variant_type == _FLOAT else value
                changes.append((handle, _new_reading((value, "Good", source_time, False))))
                at += layout.size
                continue
        rest = Buffer(body, at)
        item = struct_from_binary(ua.MonitoredItemNotification, rest)
        changes.append((item.ClientHandle, decode(item.Value)))
        at = len(body) - len(rest)
    return changes


@lru_cache(maxsize=256)
def _layout(mask: int, variant_type: int) -> struct.Struct | None:
    """Unpacks the handle, value, status and source time. An absent part is an empty string."""
    if not mask & _VALUE or mask & (_SOURCE_PICOSECONDS | _SERVER_PICOSECONDS) or variant_type not in _SCALARS:
        return None
    status = "I" if mask & _STATUS else "0s"
    source_time = "q" if mask & _SOURCE_TIME else "0s"
    server_time = "8x" if mask & _SERVER_TIME else ""
    return struct.Struct(f"<I2x{_SCALARS[variant_type]}{status}{source_time}{server_time}")
