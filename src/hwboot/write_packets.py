"""Groups the packets of a FIFO into writes. Pure.

Linux splits a write into page-sized packets, and does not indicate whether a full packet ends its write. But each write
has a mark, so the number of writes is known. The grouping is certain if all full packets must be ends, or none.
Otherwise the number of marks selects among the usual buffering patterns:

* line-buffered: a packet that ends a line ends its write;
* a one-page buffer, as in C and Go: it is flushed when the next line does not fit, and anything longer than the buffer
  follows in one write;
* a larger buffer, such as two pages in Perl and Java.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence

PACKET_BYTES_MAX = os.sysconf("SC_PAGE_SIZE")  # 4 KiB on most machines, 16 or 64 KiB on some with ARM
WAITS_MAX = 2  # the most marks per read that can stem from blocking
BUFFER_PAGES = (2, 4, 8, 16, 32)


def writes(packets: Sequence[bytes], marks: int, sure: bool, first: bool = False) -> list[tuple[int, bytes, int]]:
    """The size, first packet and offset in that packet of each write.

    `sure` means that no mark stems from blocking, and `first` that these are the stream's first packets.
    """
    result: list[tuple[int, bytes, int]] = []
    full = False
    ends = _full_ends(packets, marks, sure, first)
    for index, packet in enumerate(packets):
        if full and index - 1 not in ends:
            size, text, start = result.pop()
            result.append((size + len(packet), text, start))
        else:
            result.append((len(packet), packet, 0))
        full = len(packet) == PACKET_BYTES_MAX
    return result


def may_miss_a_mark(packets: Sequence[bytes], marks: int) -> bool:
    """Whether the packets may contain another write whose mark has not arrived yet."""
    full, missing = _full_packets(packets, marks)
    return max(0, missing) < len(_line_ends(packets, full))


def _full_packets(packets: Sequence[bytes], marks: int) -> tuple[list[int], int]:
    """The indices of the full packets before the last one, and how many of them must end a write."""
    full = [index for index, packet in enumerate(packets[:-1]) if len(packet) == PACKET_BYTES_MAX]
    return full, marks - (len(packets) - len(full))


def _full_ends(packets: Sequence[bytes], marks: int, sure: bool, first: bool) -> Collection[int]:
    """The indices of the full packets that end a write although more packets follow."""
    full, missing = _full_packets(packets, marks)
    if missing <= 0 or not full:
        return ()
    lines = _line_ends(packets, full)
    if missing >= len(full) and (sure or not lines):
        return set(full)
    if not sure and missing <= len(lines) + WAITS_MAX and (lines or len(full) < len(packets) - 1):
        return set(lines)  # some marks stem from blocking, or the last write has none yet
    if missing <= len(lines):
        return set(lines[:missing])
    best = min(_candidate_ends(packets, full, sure, first), key=lambda ends: abs(missing - len(ends)))
    return best if abs(missing - len(best)) <= (0 if sure else WAITS_MAX) else _equal_ends(packets, marks, missing)


def _line_ends(packets: Sequence[bytes], full: Sequence[int]) -> list[int]:
    """The full packets that end a line, provided that the program writes exactly one line at a time."""
    lines = [index for index in full if packets[index].endswith(b"\n")]
    if lines and all(
        packet.endswith(b"\n") if len(packet) < PACKET_BYTES_MAX else not _begins_line(packet) for packet in packets
    ):
        return lines
    return []


def _candidate_ends(packets: Sequence[bytes], full: Sequence[int], sure: bool, first: bool) -> Iterator[set[int]]:
    """Yield the write ends for each buffering pattern, most common first."""
    yield set()
    begins = [len(packet) == PACKET_BYTES_MAX and _begins_line(packet) for packet in packets]
    flushed = {index for index in full if begins[index] or begins[index + 1] or packets[index].endswith(b"\n")}
    yield flushed
    for pages in BUFFER_PAGES:
        yield set(_buffer_ends(packets, pages))
    if sure and len(packets[-1]) < PACKET_BYTES_MAX:
        yield flushed | {full[-1]}  # it flushed the rest of its buffer at exit
    yield flushed | {index for index in full if (packets[index - 1].endswith(b"\n") if index else first)}


def _buffer_ends(packets: Sequence[bytes], pages: int) -> Iterator[int]:
    """The write ends for a buffer of this many pages."""
    count = 0
    for index, packet in enumerate(packets[:-1]):
        count = count + 1 if len(packet) == PACKET_BYTES_MAX else 0
        if count == pages:
            yield index
            count = 0


def _equal_ends(packets: Sequence[bytes], marks: int, missing: int) -> set[int]:
    """The write ends, assuming that all writes have about the same size."""
    ends: set[int] = set()
    average, count = len(packets) / marks, 0
    for index, packet in enumerate(packets):
        count += 1
        if len(packet) < PACKET_BYTES_MAX:
            count = 0
        elif count >= average and len(ends) < missing:
            ends.add(index)
            count = 0
    return ends


def _begins_line(packet: bytes) -> bool:
    """Whether another line begins inside the packet."""
    return packet.find(b"\n", 0, -1) >= 0
