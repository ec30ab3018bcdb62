"""Groups variables into ranges of bytes, and those into requests that fit the negotiated PDU size. Pure.

No variable is divided between two ranges, because the controller could change it between them.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from headworks.connectors.s7.variables import S7Variable

RANGES_MAX = 20  # in one request
GAP_BYTES_MAX = 32  # of unused bytes between the variables of a range
REQUEST_HEADER_BYTES, REQUEST_ITEM_BYTES = 12, 12
RESPONSE_HEADER_BYTES, RESPONSE_ITEM_BYTES = 14, 4


@dataclass
class ByteRange:
    """One item of a request, with its variables by field name."""

    area: str
    block: int
    start: int
    size_bytes: int
    variables: dict[str, S7Variable]


def plan_requests(variables: Mapping[str, S7Variable], pdu_bytes: int, apart: Collection[str]) -> list[list[ByteRange]]:
    """The fields in `apart` get a range of their own. Of a string that exceeds the PDU, only the start is read."""
    ranges_max = min(RANGES_MAX, (pdu_bytes - REQUEST_HEADER_BYTES) // REQUEST_ITEM_BYTES)
    range_bytes_max = (pdu_bytes - RESPONSE_HEADER_BYTES - RESPONSE_ITEM_BYTES) // 2 * 2
    requests: list[list[ByteRange]] = []
    free_bytes = 0
    for byte_range in _ranges(variables, range_bytes_max, apart):
        needed_bytes = RESPONSE_ITEM_BYTES + byte_range.size_bytes + byte_range.size_bytes % 2
        if needed_bytes > free_bytes or len(requests[-1]) == ranges_max:
            requests.append([])
            free_bytes = pdu_bytes - RESPONSE_HEADER_BYTES
        requests[-1].append(byte_range)
        free_bytes -= needed_bytes
    return requests


def _ranges(variables: Mapping[str, S7Variable], size_bytes_max: int, apart: Collection[str]) -> list[ByteRange]:
    shared: list[ByteRange] = []
    single: list[ByteRange] = []
    for name, variable in sorted(variables.items(), key=lambda item: item[1]):
        size_bytes = min(variable.size_bytes, size_bytes_max)
        own = ByteRange(variable.area, variable.block, variable.offset, size_bytes, {name: variable})
        if name in apart:
            single.append(own)
        elif shared and _can_join(shared[-1], own, size_bytes_max):
            last = shared[-1]
            last.size_bytes = max(last.size_bytes, own.start + size_bytes - last.start)
            last.variables[name] = variable
        else:
            shared.append(own)
    return shared + single


def _can_join(first: ByteRange, second: ByteRange, size_bytes_max: int) -> bool:
    if (first.area, first.block) != (second.area, second.block):
        return False
    is_near = second.start - (first.start + first.size_bytes) <= GAP_BYTES_MAX
    return is_near and second.start + second.size_bytes - first.start <= size_bytes_max
