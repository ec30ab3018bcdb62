"""Write packets: which packets of a FIFO are one write. Pure.

Linux cuts a write into packets of a page each, and does not tell whether a full packet is the end of its write. But
each write has a mark, so their number is known. Which full packets are ends is certain when all of them must be, or
none. Otherwise it depends on how the program writes, and the number of marks tells which of these is the case:

* whole lines, one at a time: a packet that ends a line ends its write;
* through a buffer of a page, as programs in C and Go do: the buffer is written when a line does not fit into it any
  more, and then what is longer than the buffer, in one write;
* through a larger buffer: two pages in Perl and Java.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator, Sequence

PACKET_BYTES_MAX = os.sysconf("SC_PAGE_SIZE")  # 4 KiB on most machines, 16 or 64 KiB on some with ARM
WAITS_MAX = 2  # so many marks of one look are for waits
BUFFER_PAGES = (2, 4, 8, 16, 32)


def writes(packets: Sequence[bytes], marks: int, sure: bool, first: bool = False) -> list[tuple[int, bytes, int]]:
    """Of each write its size, its first packet, and where it begins in there. `sure`: no mark is for a wait. `first`:
    nothing came before.
    """
    found: list[tuple[int, bytes, int]] = []
    full = False
    ends = _full_ends(packets, marks, sure, first)
    for place, packet in enumerate(packets):
        if full and place - 1 not in ends:
            size, text, start = found.pop()
            found.append((size + len(packet), text, start))
        else:
            found.append((len(packet), packet, 0))
        full = len(packet) == PACKET_BYTES_MAX
    return found


def may_miss_a_mark(packets: Sequence[bytes], marks: int) -> bool:
    """Whether there may be another write, whose mark will tell."""
    full, missing = _full(packets, marks)
    return max(0, missing) < len(_line_ends(packets, full))


def _full(packets: Sequence[bytes], marks: int) -> tuple[list[int], int]:
    """The full packets before the last one, and how many of them must be the end of a write."""
    full = [place for place, packet in enumerate(packets[:-1]) if len(packet) == PACKET_BYTES_MAX]
    return full, marks - (len(packets) - len(full))


def _full_ends(packets: Sequence[bytes], marks: int, sure: bool, first: bool) -> Collection[int]:
    """Which full packets are the end of a write, although others follow."""
    full, missing = _full(packets, marks)
    if missing <= 0 or not full:
        return ()
    lines = _line_ends(packets, full)
    if missing >= len(full) and (sure or not lines):
        return set(full)
    if not sure and missing <= len(lines) + WAITS_MAX and (lines or len(full) < len(packets) - 1):
        return set(lines)  # some marks are for waits, or the last write has none yet
    if missing <= len(lines):
        return set(lines[:missing])
    best = min(_ways(packets, full, sure, first), key=lambda ends: abs(missing - len(ends)))
    return best if abs(missing - len(best)) <= (0 if sure else WAITS_MAX) else _equal_ends(packets, marks, missing)


def _line_ends(packets: Sequence[bytes], full: Sequence[int]) -> list[int]:
    """Those that end a line, if each write of this program does, and has only one."""
    lines = [place for place in full if packets[place].endswith(b"\n")]
    if lines and all(
        packet.endswith(b"\n") if len(packet) < PACKET_BYTES_MAX else not _begins_line(packet) for packet in packets
    ):
        return lines
    return []


def _ways(packets: Sequence[bytes], full: Sequence[int], sure: bool, first: bool) -> Iterator[set[int]]:
    """The ends of writes for each way in which programs write, the most usual first."""
    yield set()
    begins = [len(packet) == PACKET_BYTES_MAX and _begins_line(packet) for packet in packets]
    flushed = {place for place in full if begins[place] or begins[place + 1] or packets[place].endswith(b"\n")}
    yield flushed
    for pages in BUFFER_PAGES:
        yield set(_every(packets, pages))
    if sure and len(packets[-1]) < PACKET_BYTES_MAX:
        yield flushed | {full[-1]}  # at its end it has written the rest of its buffer
    yield flushed | {place for place in full if (packets[place - 1].endswith(b"\n") if place else first)}


def _every(packets: Sequence[bytes], pages: int) -> Iterator[int]:
    """The ends of a buffer of so many pages."""
    count = 0
    for place, packet in enumerate(packets[:-1]):
        count = count + 1 if len(packet) == PACKET_BYTES_MAX else 0
        if count == pages:
            yield place
            count = 0


def _equal_ends(packets: Sequence[bytes], marks: int, missing: int) -> set[int]:
    """The ends of writes when all have about one size."""
    ends: set[int] = set()
    usual, count = len(packets) / marks, 0
    for place, packet in enumerate(packets):
        count += 1
        if len(packet) < PACKET_BYTES_MAX:
            count = 0
        elif count >= usual and len(ends) < missing:
            ends.add(place)
            count = 0
    return ends


def _begins_line(packet: bytes) -> bool:
    """Whether another line begins in it."""
    return packet.find(b"\n", 0, -1) >= 0
