"""Reconstructs the order of a program's writes when both stdout and stderr have pending data. Pure.

Linux provides two inputs. *Marks* are queued signals, one per write, that give the sequence of streams. *Packets* are
the bytes in each FIFO, split at write boundaries and into pieces of up to a page. A write precedes its mark, so each
mark takes the next write of its stream, and a leftover write waits for its mark.

A write that blocks on a full FIFO produces an extra mark: one before it blocks, and one when it completes. Counting
finds the extra mark, and is exact while the program is blocked. So a program that writes continuously is left alone
until it blocks. Then everything is moved, the blocking FIFO last. Another extra mark is possible only if a FIFO filled
up between a read and the move, and `_rooms` records after how many packets.

A write that ends on a page boundary looks like the start of a longer one. `write_packets` finds the probable ends.

If a program has reopened its stream, Linux joins several writes into one packet, and each mark takes one line of it.
The exit of a FIFO's last writer also produces a mark: see `drop_hang_up`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate

from hwboot.write_packets import PACKET_BYTES_MAX, may_miss_a_mark, writes

OUT, ERR, NONE = 0, 1, -1

Turns = list[tuple[int, int]]  # [(stream, size in bytes), …]
Packets = tuple[Sequence[bytes], Sequence[bytes]]


MARK_S_MAX = 0.1  # how long a write waits for its mark; the program may be waiting for a CPU
WAIT_S_MAX = 0.005  # how long a full FIFO waits for the mark of a blocked write, which is rarely late


class WriteOrder:
    """The ordering state of one pair of FIFOs, which hold `pages` packets each.

    The caller appends to `marks` as they arrive. `used` counts the consumed marks of each stream.
    """

    def __init__(self, pages: Sequence[int]) -> None:
        self.marks: list[int] = []
        self.used = [0, 0]
        self.waits_for = NONE  # the stream on which the program was blocked at the last read
        self._pages = list(pages)
        self._rooms = list(pages)  # a write after this many packets may have blocked
        self._taken = [0, 0]  # packets at the last read
        self._first = [True, True]  # nothing was taken yet
        self._late = [False, False]  # a write may have been taken before its mark arrived
        self._ended = [False, False]  # the mark of the hang-up is dropped

    def turns(self, packets: Packets, waited_s: float = 0.0) -> Turns:
        """The segments to move next, in order; empty while the order is uncertain.

        `packets` must be all pending packets, captured at the same moment as `marks`. `waited_s` is how long nothing
        has changed. Once that is long enough, the most probable order is used.
        """
        marks = self.marks
        if marks and self._is_plain(only := marks[0], packets):  # the common case
            self.drop_marks()
            self._record_taken([len(pending) for pending in packets], NONE)
            return [(only, sum(map(len, packets[only])))]
        sure = [
            _pages(pending) < room and not late
            for pending, room, late in zip(packets, self._rooms, self._late, strict=True)
        ]
        kept, waits_for, settle_s = self._without_waits(packets, sure)
        unclear = waits_for == NONE and any(map(may_miss_a_mark, packets, (kept.count(OUT), kept.count(ERR))))
        if waited_s < max(settle_s, unclear * MARK_S_MAX) and all(packets):  # a single stream needs no ordering
            return []
        if settle_s:
            self._late = [True, True]
        turns = in_order(kept, packets, sure, self._first)
        rest = [sum(map(len, pending)) for pending in packets]
        for stream, size in turns:
            rest[stream] -= size
        if any(rest) and waited_s >= MARK_S_MAX:
            turns += [(stream, size) for stream, size in enumerate(rest) if size]
            self._late = [size > 0 for size in rest]
            rest = [0, 0]
        self.drop_marks()
        self._record_taken(
            [len(pending) - _tail_len(pending, size) for pending, size in zip(packets, rest, strict=True)], waits_for
        )
        return turns

    def _is_plain(self, stream: int, packets: Packets) -> bool:
        """Whether only this stream was written, with one packet per write, and no write can have blocked."""
        count, room = len(self.marks), self._rooms[stream]
        is_alone = not packets[1 - stream] and 1 - stream not in self.marks
        return is_alone and len(packets[stream]) == count and (count < room or count == room == 1)

    @property
    def fill_ratio(self) -> float:
        """The fill ratio of the fuller FIFO at the last read."""
        return max(self._taken[OUT] / (self._pages[OUT] or 1), self._taken[ERR] / (self._pages[ERR] or 1))

    def drop_old_marks(self, packets: Packets) -> None:
        """Drop the marks of writes that an earlier collector has moved. The newest marks match the pending data."""
        surplus = [self.marks.count(stream) - len(writes(packets[stream], 0, True)) for stream in (OUT, ERR)]
        marks, self.marks = self.marks, []
        for stream in marks:
            if surplus[stream] > 0:
                surplus[stream] -= 1
                self.used[stream] += 1
            else:
                self.marks.append(stream)

    def drop_hang_up(self, stream: int) -> None:
        """Drop the last mark of a FIFO without writers, which signals the hang-up rather than a write."""
        if stream in self.marks and not self._ended[stream]:
            del self.marks[-1 - self.marks[::-1].index(stream)]
            self.used[stream] += 1
            self._ended[stream] = True

    def drop_marks(self) -> None:
        for stream in (OUT, ERR):
            self.used[stream] += self.marks.count(stream)
        self.marks = []

    def resized(self, pages: Sequence[int]) -> None:
        """Note the new capacities. The last turns have not been moved yet."""
        self._pages = list(pages)
        self._record_taken(self._taken, NONE)

    def moved(self, waiting: Sequence[int]) -> None:
        """Note that the last turns were moved. `waiting` and `marks` reflect what the program wrote meanwhile."""
        for stream, count in enumerate(self._taken):
            if count + self.marks.count(stream) + 1 + waiting[stream] // PACKET_BYTES_MAX < self._pages[stream]:
                self._rooms[stream] = self._pages[stream]  # the FIFO was never full

    def _record_taken(self, taken: list[int], waits_for: int) -> None:
        self._taken, self.waits_for = taken, waits_for
        for stream, count in enumerate(taken):
            self._first[stream] &= not count
            if waits_for != NONE:  # it stays blocked until everything is moved
                self._rooms[stream] = self._pages[stream]
            elif count:
                self._rooms[stream] = max(0, self._pages[stream] - count)

    def _without_waits(self, packets: Packets, sure: Sequence[bool]) -> tuple[list[int], int, float]:
        """Return the marks of real writes, the blocked stream, and how long to wait before trusting both."""
        marks, waits_for, settle_s = self.marks, NONE, 0.0
        spurious: set[int] = set()
        for stream in (marks[-1], 1 - marks[-1]) if marks else ():
            indices = [index for index, mark in enumerate(marks) if mark == stream]
            full = stream == marks[-1] and _pages(packets[stream]) >= self._pages[stream]
            lines = full and any(packet.endswith(b"\n") for packet in packets[stream])
            cut = full and len(packets[stream][-1]) == PACKET_BYTES_MAX and not packets[stream][-1].endswith(b"\n")
            count = len(indices) - (full and not (lines and cut))  # of writes; the last mark may be a blocked one
            sizes = [size for size, _, _ in writes(packets[stream], count, sure[stream], self._first[stream])]
            surplus = len(indices) - len(sizes)
            earlier = self._earlier_wait(stream, indices, sizes, packets[stream])
            if cut and (surplus == 0 or (surplus > 0 and len(sizes) < len(packets[stream]))):
                waits_for = stream  # within a large write; the last mark is for its first part
            elif full and surplus > 0:
                spurious.add(indices.pop())
                waits_for = stream
                surplus -= 1
            if waits_for == stream and surplus == 0 and 0 <= earlier < len(indices):
                settle_s = WAIT_S_MAX  # or it blocked earlier, and is about to block again
            if 0 <= earlier < len(indices):
                if surplus > 0:
                    spurious.add(indices.pop(earlier))
                    surplus -= 1
                elif surplus == 0 and waits_for == NONE:
                    settle_s = MARK_S_MAX  # or it blocked, and the last write has no mark yet
            ended = len(sizes) - 1 > sum(len(packet) < PACKET_BYTES_MAX for packet in packets[stream])
            if surplus > 0 and cut and ended and waits_for == stream:
                spurious.add(indices.pop())  # the last write has its mark; this one is for a write that has not begun
                surplus -= 1
            if (
                surplus > 0
                and (self._late[stream] or indices[1:2] == [indices[0] + 1])
                and not any(b"\n" in packet[:-1] for packet in packets[stream])  # else several writes are joined
            ):
                spurious.add(indices[0])  # it belongs to what was moved before
                self._late[stream] = False
        return [stream for index, stream in enumerate(marks) if index not in spurious], waits_for, settle_s

    def _earlier_wait(self, stream: int, indices: list[int], sizes: list[int], packets: Sequence[bytes]) -> int:
        """The index of a mark that may stem from blocking between the last read and the move, or -1.

        The next mark of the stream then signals the completion of that write.
        """
        room = self._rooms[stream]
        end = sum(map(len, packets[:room]))
        write = sum(size <= end for size in accumulate(sizes))
        possible = (
            len(packets) >= room
            and write < len(indices)
            and indices[write + 1 : write + 2] in ([], [indices[write] + 1])
        )
        return write if possible else -1


def in_order(
    marks: Sequence[int], packets: Packets, sure: Sequence[bool] = (True, True), first: Sequence[bool] = (False, False)
) -> Turns:
    """Match writes to marks, and return them in write order. For `sure` and `first`, see `writes`."""
    rest = [len(marks) - sum(marks), sum(marks)]
    queues = [writes(*arguments)[::-1] for arguments in zip(packets, rest, sure, first, strict=True)]
    turns: Turns = []
    before, was_large = NONE, False
    for stream in marks:
        queue = queues[stream]
        joined = rest[stream] > len(queue)
        rest[stream] -= 1
        if not queue or (joined and was_large and stream == before):  # several marks for a large write
            continue
        size, text, start = queue.pop()
        if joined and size == len(text) - start and start < (end := text.find(b"\n", start) + 1) < len(text):
            queue.append((len(text) - end, text, end))
            size = end - start
        before, was_large = stream, size > PACKET_BYTES_MAX
        if turns and turns[-1][0] == stream:
            size += turns.pop()[1]
        turns.append((stream, size))
    return turns


def _pages(packets: Sequence[bytes]) -> int:
    """The number of FIFO pages that these packets occupy. Joined packets may exceed a page."""
    return max(len(packets), sum(map(len, packets)) // PACKET_BYTES_MAX)


def _tail_len(packets: Sequence[bytes], size: int) -> int:
    """The number of trailing packets that hold `size` bytes."""
    count = 0
    while size > 0 and count < len(packets):
        count += 1
        size -= len(packets[-count])
    return count
