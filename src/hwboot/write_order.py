"""Write order: in which order a program wrote to its two streams, when both have something to read. Pure.

Linux tells two things. *Marks*: the program made a write to this stream, then one to that, and so on (a signal for each
write, in their order). *Packets*: the bytes in each FIFO, divided as they were written, in pieces of up to a page. A
write comes before its mark, so each mark takes the next write of its stream, and a write that is left over waits for
its mark.

A program that finds a FIFO full makes a mark too many: one before it waits, and one when it has written. Such a mark is
found by counting, and that is exact where the program can do nothing meanwhile. So while a program writes without a
pause it is left alone until it waits; then all is moved, the FIFO for which it waits last. Only when a FIFO became full
between a look and the move there may be another such mark, and it is known after how many packets: `_rooms`.

A write that ends with a whole page looks like the beginning of a longer one: `write_packets` finds the probable ends.

Other marks have no write of their own since a program has opened its stream again: then Linux joins several writes into
one packet, and each mark takes a line of it. And the end of a FIFO's last writer makes a mark: `drop_hang_up`.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import accumulate

from hwboot.write_packets import PACKET_BYTES_MAX, may_miss_a_mark, writes

OUT, ERR, NONE = 0, 1, -1

Turns = list[tuple[int, int]]  # [(stream, so many bytes), …]
Packets = tuple[Sequence[bytes], Sequence[bytes]]


MARK_S_MAX = 0.1  # so long a write waits for its mark: its program may have to wait for a processor
WAIT_S_MAX = 0.005  # and so long a full FIFO for the mark of a program that waits: that one is hardly ever late


class WriteOrder:
    """`pages`: how many packets each FIFO can hold. `marks` are added as they come. `used` counts those of each stream
    that are done with.
    """

    def __init__(self, pages: Sequence[int]) -> None:
        self.marks: list[int] = []
        self.used = [0, 0]
        self.waits_for = NONE  # the program waited for room in this stream at the last look
        self._pages = list(pages)
        self._rooms = list(pages)  # a write after so many packets may have found its FIFO full
        self._taken = [0, 0]  # packets at the last look
        self._first = [True, True]  # nothing was taken yet
        self._late = [False, False]  # a write may have been taken without its mark, which still comes
        self._ended = [False, False]  # the mark of the hang-up is dropped

    def turns(self, packets: Packets, waited_s: float = 0.0) -> Turns:
        """What to move next, in order. `packets` are all that wait, and `marks` those of the same moment. The result is
        empty while it is not certain. When nothing has changed for `waited_s`, the most probable order is taken.
        """
        marks = self.marks
        if marks and self._is_plain(only := marks[0], packets):  # as nearly always
            self.drop_marks()
            self._note_taken([len(each) for each in packets], NONE)
            return [(only, sum(map(len, packets[only])))]
        sure = [
            _pages(each) < room and not late for each, room, late in zip(packets, self._rooms, self._late, strict=True)
        ]
        kept, waits_for, doubt_s = self._without_waits(packets, sure)
        unclear = waits_for == NONE and any(map(may_miss_a_mark, packets, (kept.count(OUT), kept.count(ERR))))
        if waited_s < max(doubt_s, unclear * MARK_S_MAX) and all(packets):  # one stream alone has an order
            return []
        if doubt_s:
            self._late = [True, True]
        turns = in_order(kept, packets, sure, self._first)
        left = [sum(map(len, each)) for each in packets]
        for stream, size in turns:
            left[stream] -= size
        if any(left) and waited_s >= MARK_S_MAX:
            turns += [(stream, size) for stream, size in enumerate(left) if size]
            self._late = [size > 0 for size in left]
            left = [0, 0]
        self.drop_marks()
        self._note_taken([len(each) - _last(each, size) for each, size in zip(packets, left, strict=True)], waits_for)
        return turns

    def _is_plain(self, stream: int, packets: Packets) -> bool:
        """Whether only this stream was written to, a packet each time, and its program cannot have waited."""
        count, room = len(self.marks), self._rooms[stream]
        is_alone = not packets[1 - stream] and 1 - stream not in self.marks
        return is_alone and len(packets[stream]) == count and (count < room or count == room == 1)

    @property
    def share_taken(self) -> float:
        """Which part of the fuller FIFO the packets of the last look took."""
        return max(self._taken[OUT] / (self._pages[OUT] or 1), self._taken[ERR] / (self._pages[ERR] or 1))

    def drop_old_marks(self, packets: Packets) -> None:
        """Forget the marks of what an earlier collector has moved. What waits was written last."""
        more = [self.marks.count(stream) - len(writes(packets[stream], 0, True)) for stream in (OUT, ERR)]
        marks, self.marks = self.marks, []
        for stream in marks:
            if more[stream] > 0:
                more[stream] -= 1
                self.used[stream] += 1
            else:
                self.marks.append(stream)

    def drop_hang_up(self, stream: int) -> None:
        """This FIFO has no writer left: forget its last mark, which says so and stands for no write."""
        if stream in self.marks and not self._ended[stream]:
            del self.marks[-1 - self.marks[::-1].index(stream)]
            self.used[stream] += 1
            self._ended[stream] = True

    def drop_marks(self) -> None:
        for stream in (OUT, ERR):
            self.used[stream] += self.marks.count(stream)
        self.marks = []

    def resized(self, pages: Sequence[int]) -> None:
        """The FIFOs have this size now, before anything of the last turns was moved."""
        self._pages = list(pages)
        self._note_taken(self._taken, NONE)

    def moved(self, waiting: Sequence[int]) -> None:
        """The last turns are moved, so many bytes wait now, and `marks` has what the program wrote meanwhile."""
        for stream, count in enumerate(self._taken):
            if count + self.marks.count(stream) + 1 + waiting[stream] // PACKET_BYTES_MAX < self._pages[stream]:
                self._rooms[stream] = self._pages[stream]  # the FIFO was never full

    def _note_taken(self, taken: list[int], waits_for: int) -> None:
        self._taken, self.waits_for = taken, waits_for
        for stream, count in enumerate(taken):
            self._first[stream] &= not count
            if waits_for != NONE:  # it can do nothing until all is moved
                self._rooms[stream] = self._pages[stream]
            elif count:
                self._rooms[stream] = max(0, self._pages[stream] - count)

    def _without_waits(self, packets: Packets, sure: Sequence[bool]) -> tuple[list[int], int, float]:
        """The marks of writes, for which stream the program waits now, and how long to doubt both."""
        marks, waits_for, doubt_s = self.marks, NONE, 0.0
        wrong: set[int] = set()
        for stream in (marks[-1], 1 - marks[-1]) if marks else ():
            places = [place for place, each in enumerate(marks) if each == stream]
            full = stream == marks[-1] and _pages(packets[stream]) >= self._pages[stream]
            lines = full and any(packet.endswith(b"\n") for packet in packets[stream])
            cut = full and len(packets[stream][-1]) == PACKET_BYTES_MAX and not packets[stream][-1].endswith(b"\n")
            count = len(places) - (full and not (lines and cut))  # of writes, as the last mark may be for a wait
            sizes = [size for size, _, _ in writes(packets[stream], count, sure[stream], self._first[stream])]
            more = len(places) - len(sizes)
            earlier = self._earlier_wait(stream, places, sizes, packets[stream])
            if cut and (more == 0 or (more > 0 and len(sizes) < len(packets[stream]))):
                waits_for = stream  # in the middle of a large write: the last mark is for its first part
            elif full and more > 0:
                wrong.add(places.pop())
                waits_for = stream
                more -= 1
            if waits_for == stream and more == 0 and 0 <= earlier < len(places):
                doubt_s = WAIT_S_MAX  # or it waited earlier, and does so again in a moment
            if 0 <= earlier < len(places):
                if more > 0:
                    wrong.add(places.pop(earlier))
                    more -= 1
                elif more == 0 and waits_for == NONE:
                    doubt_s = MARK_S_MAX  # or it waited, and the last write has no mark yet
            ended = len(sizes) - 1 > sum(len(packet) < PACKET_BYTES_MAX for packet in packets[stream])
            if more > 0 and cut and ended and waits_for == stream:
                wrong.add(places.pop())  # the last write has its mark, and this one is for a write that has not begun
                more -= 1
            if (
                more > 0
                and (self._late[stream] or places[1:2] == [places[0] + 1])
                and not any(b"\n" in packet[:-1] for packet in packets[stream])  # else several writes are joined
            ):
                wrong.add(places[0])  # it belongs to what was moved before
                self._late[stream] = False
        return [stream for place, stream in enumerate(marks) if place not in wrong], waits_for, doubt_s

    def _earlier_wait(self, stream: int, places: list[int], sizes: list[int], packets: Sequence[bytes]) -> int:
        """Which mark of this stream may be that of a wait between the last look and the move, or -1. The program made
        the next one when it had written.
        """
        room = self._rooms[stream]
        end = sum(map(len, packets[:room]))
        write = sum(size <= end for size in accumulate(sizes))
        possible = (
            len(packets) >= room and write < len(places) and places[write + 1 : write + 2] in ([], [places[write] + 1])
        )
        return write if possible else -1


def in_order(
    marks: Sequence[int], packets: Packets, sure: Sequence[bool] = (True, True), first: Sequence[bool] = (False, False)
) -> Turns:
    """What the marks explain, in the order in which it was written. `sure` and `first` of each stream: see `writes`."""
    left = [len(marks) - sum(marks), sum(marks)]
    queues = [writes(*each)[::-1] for each in zip(packets, left, sure, first, strict=True)]
    turns: Turns = []
    before, was_large = NONE, False
    for stream in marks:
        queue = queues[stream]
        joined = left[stream] > len(queue)
        left[stream] -= 1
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
    """How many pages of a FIFO they need. Joined ones may be longer than a page."""
    return max(len(packets), sum(map(len, packets)) // PACKET_BYTES_MAX)


def _last(packets: Sequence[bytes], size: int) -> int:
    """How many of the last packets hold so many bytes."""
    count = 0
    while size > 0 and count < len(packets):
        count += 1
        size -= len(packets[-count])
    return count
