"""The CIP replies of a controller, and the Multiple Service Packet, which carries several requests. Pure."""

import struct
from collections.abc import Iterable, Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

SUCCESS, PARTIAL, NOT_SUPPORTED, NO_PRIVILEGE = 0x00, 0x06, 0x08, 0x0F
UNKNOWN_TAG = (0x04, 0x05)
EMBEDDED_ERROR, GENERAL_ERROR = 0x1E, 0xFF
BEYOND_END = 0x2105  # an extended status
INVALID = "the response is not valid in EtherNet/IP"
_MULTIPLE_SERVICES = bytes.fromhex("0a 02 2002 2401")  # the service, and the path to the message router
_REPLY_FLAG = 0x80
_REPLY_HEADER_BYTES, _OFFSET_BYTES = 4, 2
_PACKET_OVERHEAD_BYTES = 32  # its header and the sequence count, with a margin


class Reply(NamedTuple):
    """The result of a service."""

    status: int
    extended_status: int  # its first word
    data: bytes


class TagRequest(NamedTuple):
    """A Read Tag service, with the size that its reply's data should not exceed."""

    operand: str
    message: bytes
    data_bytes_max: int


def parse_reply(message: bytes, request: bytes) -> Reply:
    """Raises OSError unless the message replies to the request's service."""
    if len(message) < _REPLY_HEADER_BYTES or message[0] != request[0] | _REPLY_FLAG:
        raise OSError(INVALID)
    data_start = _REPLY_HEADER_BYTES + 2 * message[3]
    if data_start > len(message):
        raise OSError(INVALID)
    extended_status = int.from_bytes(message[_REPLY_HEADER_BYTES:data_start][:2], "little")
    return Reply(message[2], extended_status, message[data_start:])


def batches(requests: Iterable[TagRequest], connection_bytes: int) -> list[list[TagRequest]]:
    """Group requests so that both each packet and its reply fit the connection."""
    groups: list[list[TagRequest]] = []
    free_request_bytes = free_reply_bytes = 0
    for request in requests:
        request_bytes = _OFFSET_BYTES + len(request.message)
        reply_bytes = _OFFSET_BYTES + _REPLY_HEADER_BYTES + request.data_bytes_max
        if request_bytes > free_request_bytes or reply_bytes > free_reply_bytes:
            groups.append([])
            free_request_bytes = free_reply_bytes = connection_bytes - _PACKET_OVERHEAD_BYTES
        groups[-1].append(request)
        free_request_bytes -= request_bytes
        free_reply_bytes -= reply_bytes
    return groups


def join_requests(batch: Sequence[TagRequest]) -> bytes:
    """A Multiple Service Packet."""
    offsets = accumulate((len(request.message) for request in batch[:-1]), initial=_OFFSET_BYTES * (1 + len(batch)))
    table = struct.pack(f"<{1 + len(batch)}H", len(batch), *offsets)
    return b"".join([_MULTIPLE_SERVICES, table, *(request.message for request in batch)])


def split_replies(reply: Reply, batch: Sequence[TagRequest]) -> dict[str, Reply]:
    """The replies in such a packet, by operand. There are none if it has failed as a whole, or is incomplete."""
    table_bytes = _OFFSET_BYTES * (1 + len(batch))
    if reply.status not in (SUCCESS, EMBEDDED_ERROR) or len(reply.data) < table_bytes:
        return {}
    count, *offsets = struct.unpack_from(f"<{1 + len(batch)}H", reply.data)
    if count != len(batch) or offsets[0] != table_bytes:
        return {}
    messages = [reply.data[start:end] for start, end in pairwise([*offsets, len(reply.data)])]
    try:
        return {item.operand: parse_reply(message, item.message) for item, message in zip(batch, messages, strict=True)}
    except OSError:
        return {}
