"""Decodes the data changes in OPC UA publish responses (OPC 10000-6, section 5.2).

asyncua builds several objects and a task for each change, which is most of a stage's CPU time. Good numbers and
booleans are therefore read here. Every other value, and the rest of the response, is left to asyncua.
"""

import struct
from functools import lru_cache
from itertools import chain
from math import isfinite
from typing import NamedTuple

from asyncua import ua
from asyncua.common.utils import Buffer
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.ua_binary import extensionobject_from_binary, nodeid_from_binary, struct_from_binary
from asyncua.ua.uaerrors import UaStructParsingError
from asyncua.ua.uatypes import win_epoch_to_datetime

from headworks.connector_api.float32 import float32_text
from headworks.connectors.opcua.runtime.session import Circumstances, Value, decode

_DATA_CHANGE = ua.NodeId(ObjectIds.DataChangeNotification_Encoding_DefaultBinary)
_SCALARS = dict(enumerate("?bBhHiIqQfd", 1))  # by variant type
_FLOAT = 10
UNIFORM_CHANGES_MIN = 8  # fewer are read faster one by one
_VALUE, _STATUS, _SOURCE_TIME, _SERVER_TIME, _SOURCE_PICOSECONDS, _SERVER_PICOSECONDS = (1 << bit for bit in range(6))
_YEAR_1602 = 365 * 86400 * 10**7  # in ticks; an earlier time means "none"


class Changes(NamedTuple):
    """Readings as columns, with the client handles of their items."""

    handles: list[int]
    values: list[Value]
    circumstances: list[Circumstances]

    def add(self, item: ua.MonitoredItemNotification) -> None:
        """Append a change that asyncua has decoded."""
        reading = decode(item.Value)
        self.handles.append(item.ClientHandle)
        self.values.append(reading.value)
        self.circumstances.append(Circumstances.of(reading))


class Message(NamedTuple):
    """A notification message. `status` is that of its subscription."""

    number: int
    changes: Changes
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
    changes, status = Changes([], [], []), "Good"
    for _ in range(count):
        body = data.copy()
        is_data_change = nodeid_from_binary(body) == _DATA_CHANGE and body.read(1) == b"\x01"
        if is_data_change and (size_bytes := int.from_bytes(body.read(4), "little", signed=True)) > 0:
            content = bytes(body.read(size_bytes))
            if not _add_uniform(changes, content):
                _add_each(changes, content)
            data = body
        elif isinstance(notification := extensionobject_from_binary(data), ua.DataChangeNotification):
            for item in notification.MonitoredItems or ():
                changes.add(item)
        elif isinstance(notification, ua.StatusChangeNotification):
            status = notification.Status.name
    return Message(number, changes, count <= 0, status)


def _add_uniform(changes: Changes, body: bytes) -> bool:
    """Add all changes at once, if they are good numbers of one type with the same parts."""
    count = int.from_bytes(body[:4], "little", signed=True)
    if count < UNIFORM_CHANGES_MIN or not (layout := _layout(mask := body[8], variant_type := body[9])):
        return False
    step, end = layout.size, 4 + count * layout.size
    if body[8:end:step].count(mask) != count or body[9:end:step].count(variant_type) != count:
        return False
    cells = list(chain.from_iterable(layout.iter_unpack(body[4:end])))
    handles, values, statuses, ticks = (cells[column::4] for column in range(4))
    if len(handles) < count or any(statuses) or not isfinite(sum(values)):
        return False
    by_ticks = {item: _good_at(item) for item in set(ticks)}
    changes.handles.extend(handles)
    changes.values.extend(map(float, map(float32_text, values)) if variant_type == _FLOAT else values)
    changes.circumstances.extend(map(by_ticks.__getitem__, ticks))
    return True


def _add_each(changes: Changes, body: bytes) -> None:
    at = 4
    previous_ticks, circumstances = 0, _good_at(0)  # the variables of one scan share their time
    for _ in range(int.from_bytes(body[:4], "little", signed=True)):
        if layout := _layout(body[at + 4], variant_type := body[at + 5]):
            handle, value, status, ticks = layout.unpack_from(body, at)
            if not status and isfinite(value):
                if ticks != previous_ticks:
                    previous_ticks, circumstances = ticks, _good_at(ticks)
                changes.handles.append(handle)
                changes.values.append(float(float32_text(value)) if variant_type == _FLOAT else value)
                changes.circumstances.append(circumstances)
                at += layout.size
                continue
        rest = Buffer(body, at)
        changes.add(struct_from_binary(ua.MonitoredItemNotification, rest))
        at = len(body) - len(rest)


def _good_at(ticks: int) -> Circumstances:
    return Circumstances("Good", win_epoch_to_datetime(ticks) if ticks and ticks >= _YEAR_1602 else None)


@lru_cache(maxsize=256)
def _layout(mask: int, variant_type: int) -> struct.Struct | None:
    """Unpacks the handle, value, status and source time. An absent part is an empty string."""
    if not mask & _VALUE or mask & (_SOURCE_PICOSECONDS | _SERVER_PICOSECONDS) or variant_type not in _SCALARS:
        return None
    status = "I" if mask & _STATUS else "0s"
    source_time = "q" if mask & _SOURCE_TIME else "0s"
    server_time = "8x" if mask & _SERVER_TIME else ""
    return struct.Struct(f"<I2x{_SCALARS[variant_type]}{status}{source_time}{server_time}")
