"""Reconstructs the order of a program's two streams from the marks and packets that Linux reports."""

import fcntl
import os
import random
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import NamedTuple

import pytest

from hwboot.write_order import ERR, MARK_S_MAX, NONE, OUT, WriteOrder, in_order
from hwboot.write_packets import PACKET_BYTES_MAX

FULL, SMALL = 2 * PACKET_BYTES_MAX, PACKET_BYTES_MAX + 900
LARGE = FULL + 1000
LINE = b"x" * (PACKET_BYTES_MAX - 1) + b"\n"


def packets(*writes: bytes) -> list[bytes]:
    """Split writes into packets as Linux does."""
    return [write[at : at + PACKET_BYTES_MAX] for write in writes for at in range(0, len(write), PACKET_BYTES_MAX)]


@pytest.mark.parametrize(
    ("marks", "out", "err", "turns"),
    [
        ([0, 1, 0, 1, 0], [b"1\n", b"3\n", b"5\n"], [b"2\n", b"4\n"], [(0, 2), (1, 2), (0, 2), (1, 2), (0, 2)]),
        ([0, 0, 1, 0], [b"a\n", b"b\nc\n", b"d\n"], [b"x\n"], [(0, 6), (1, 2), (0, 2)]),
        ([0, 1, 0], packets(b"x" * LARGE, b"y\n"), [b"e\n"], [(0, LARGE), (1, 2), (0, 2)]),  # one large write
        (
            [0, 0, 1],
            packets(b"x" * FULL),
            [b"e\n"],
            [(0, FULL), (1, 2)],
        ),  # two writes of a full packet each
        ([0, 1, 0], packets(b"x" * FULL), [b"e\n"], [(0, FULL // 2), (1, 2), (0, FULL // 2)]),
        # one full packet is no large write: what follows was opened again, and does not wait
        ([0, 0, 1, 0], packets(b"x" * (FULL // 2), b"a\nb\n"), [b"e\n"], [(0, FULL // 2 + 2), (1, 2), (0, 2)]),
        # a line of exactly a packet among longer ones ends where its line ends
        ([0, 1, 0], packets(LINE, b"x" * LARGE + b"\n"), [b"e\n"], [(0, len(LINE)), (1, 2), (0, LARGE + 1)]),
        (
            [0, 1, 0],
            packets(b"x" * LARGE + b"\n", LINE, b"y\n")[:-1],
            [b"e\n"],
            [(0, LARGE + 1), (1, 2), (0, len(LINE))],
        ),
        # a program with a buffer writes all of it each time
        ([0, 1, 0, 1, 0], packets(b"x" * FULL * 3), [b"1\n", b"2\n"], [(0, FULL), (1, 2)] * 2 + [(0, FULL)]),
        ([0, 1, 0, 1], [b"1\n", b"3\n"], [b"2\n4\n"], [(0, 2), (1, 2), (0, 2), (1, 2)]),  # stderr was opened again
        ([0], [b"1\n", b"2\n"], [b"3\n"], [(0, 2)]),  # the others have no mark yet
        ([1, 0], [b"1\n"], [], [(0, 2)]),  # a mark of something that was moved before
        ([], [], [], []),
    ],
)
def test_each_mark_consumes_one_write(
    marks: list[int], out: list[bytes], err: list[bytes], turns: list[tuple[int, int]]
) -> None:
    assert in_order(marks, (out, err)) == turns


def test_the_packet_size_matches_linux_pipes() -> None:
    """Some ARM machines have larger pages."""
    reader, writer = os.pipe2(os.O_DIRECT | os.O_NONBLOCK)
    room = fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ) // PACKET_BYTES_MAX
    assert os.write(writer, b"x" * LARGE) == LARGE
    assert [len(os.read(reader, LARGE)) for _ in range(3)] == [PACKET_BYTES_MAX, PACKET_BYTES_MAX, 1000]
    for _ in range(room):
        os.write(writer, b"x")
    with pytest.raises(BlockingIOError):
        os.write(writer, b"x")
    os.close(reader)
    os.close(writer)


def test_linux_hides_the_boundary_of_a_write_of_full_packets() -> None:
    """Ordering therefore needs a heuristic. If this fails, Linux has become more precise."""
    seen = []
    for sizes in ((PACKET_BYTES_MAX, FULL), (FULL, PACKET_BYTES_MAX)):
        reader, writer = os.pipe2(os.O_DIRECT)
        for size in sizes:
            os.write(writer, b"x" * size)
        seen.append([os.read(reader, LARGE) for _ in range(3)])
        os.close(reader)
        os.close(writer)
    assert seen[0] == seen[1]


def test_interleaved_small_writes_keep_their_order() -> None:
    chance = random.Random(1)
    for _ in range(300):
        writes = [(chance.randrange(2), b"x" * chance.randrange(1, SMALL)) for _ in range(chance.randrange(30))]
        actual = in_order(
            [stream for stream, _ in writes],
            (packets(*(w for s, w in writes if s == OUT)), packets(*(w for s, w in writes if s == ERR))),
        )
        expected: list[tuple[int, int]] = []
        for stream, write in writes:
            size = expected.pop()[1] if expected and expected[-1][0] == stream else 0
            expected.append((stream, size + len(write)))
        assert actual == expected


def c_writes(lines: list[bytes]) -> Iterator[bytes]:
    """Like stdio: a long line fills the buffer, and whole pages of the remainder bypass it."""
    buffer = b""
    for line in lines:
        rest = line
        if buffer and len(buffer + line) > PACKET_BYTES_MAX:
            rest = line[PACKET_BYTES_MAX - len(buffer) :]
            yield (buffer + line)[:PACKET_BYTES_MAX]
            buffer = b""
        if whole := len(rest) // PACKET_BYTES_MAX * PACKET_BYTES_MAX:
            yield rest[:whole]
        buffer += rest[whole:]
    yield buffer


def go_writes(lines: list[bytes]) -> Iterator[bytes]:
    """Like bufio: data longer than the buffer is written directly."""
    buffer = b""
    for line in lines:
        rest = line
        if buffer and len(buffer + line) > PACKET_BYTES_MAX:
            rest = line[PACKET_BYTES_MAX - len(buffer) :]
            yield (buffer + line)[:PACKET_BYTES_MAX]
            buffer = b""
        if len(rest) > PACKET_BYTES_MAX:
            yield rest
        else:
            buffer += rest
    yield buffer


def perl_writes(lines: list[bytes]) -> Iterator[bytes]:
    """Everything goes through a buffer of two pages."""
    text = b"".join(lines)
    for at in range(0, len(text), 2 * PACKET_BYTES_MAX):
        yield text[at : at + 2 * PACKET_BYTES_MAX]


@pytest.mark.parametrize("line_bytes", [80, 6000, 30000])
@pytest.mark.parametrize("language", [c_writes, go_writes, perl_writes])
def test_stderr_keeps_its_position_between_stdout_buffers(
    language: Callable[[list[bytes]], Iterator[bytes]], line_bytes: int
) -> None:
    wrong = 0
    for seed in range(40):
        chance = random.Random(seed)
        count = 500_000 // line_bytes
        lines = [b"x" * chance.randrange(line_bytes // 2, line_bytes) + b"\n" for _ in range(count)]
        out = [write for write in language(lines) if write]
        marks, expected = [], [(OUT, 0)]
        for write in out:
            marks.append(OUT)
            expected[-1] = OUT, expected[-1][1] + len(write)
            if chance.random() < 0.3:
                marks.append(ERR)
                expected += [(ERR, 2), (OUT, 0)]
        actual = in_order(marks, (packets(*out), [b"e\n"] * marks.count(ERR)), first=(True, True))
        wrong += actual != [turn for turn in expected if turn[1]]
    assert wrong <= 2, "of 40: by chance the number of writes may fit another way, too"


def test_a_line_that_exactly_fills_the_buffer_counts_as_one_write() -> None:
    long, short = b"x" * (LARGE - 1) + b"\n", b"x" * (PACKET_BYTES_MAX // 2) + b"\n"
    out = [write for write in go_writes([long, LINE, long, short, long, long]) if write]
    assert out[1] == LINE
    actual = in_order([OUT, ERR] * len(out), (packets(*out), [b"e\n"] * len(out)))
    assert actual == [turn for write in out for turn in ((OUT, len(write)), (ERR, 2))]


@pytest.mark.parametrize("was_full", [False, True])
def test_a_write_after_a_page_sized_line_waits_for_its_mark(was_full: bool) -> None:
    """Without its mark it looks like the rest of that line's write. On a busy machine a mark can be very late."""
    order = WriteOrder([4, 4])
    if was_full:
        order.marks += [OUT, ERR] * 4
        assert order.turns(([b"1\n"] * 4, [b"2\n"] * 4))
    waiting = [b"1\n", LINE, b"5\n"], [b"2\n", b"4\n"]
    order.marks += [OUT, ERR] * 2
    assert order.turns(waiting, MARK_S_MAX / 2) == []
    order.marks.append(OUT)
    assert order.turns(waiting, MARK_S_MAX) == [(OUT, 2), (ERR, 2), (OUT, len(LINE)), (ERR, 2), (OUT, 2)]


class Pieces(NamedTuple):
    """The lines that a program writes."""

    full_packets_max: int = 0  # before the last one
    full_share: float = 0.0  # of lines whose last packet is full, too


SHORT, LONG, WHOLE_PAGES = Pieces(), Pieces(3), Pieces(3, 0.3)


class Machine:
    """A stepwise model of two small FIFOs, their program and a collector. Either process may be preempted between any
    steps, including between a write and its mark.
    """

    def __init__(self, seed: int, sizes: tuple[int, int], numbers: list[int], pieces: Pieces) -> None:
        self.chance = random.Random(seed)
        self.pages, self.pages_max = [sizes[0]] * 2, sizes[1]
        self.fifos: tuple[list[bytes], list[bytes]] = ([], [])
        self.marks: list[int] = []
        self.order = WriteOrder(self.pages)
        self.now = self.program_pauses_until = 0
        self.program: Iterator[int] | None = self.writes(numbers)
        self.pieces = pieces
        self.needs_room = NONE
        self.found: list[int] = []

    def writes(self, numbers: list[int]) -> Iterator[int]:
        """Models Linux's `write`. Yields the stream on which it blocks."""
        for number, stream in enumerate(numbers):
            text = b"%d" % number
            size = PACKET_BYTES_MAX - 1 if self.chance.random() < self.pieces.full_share else 0
            full = [text.ljust(PACKET_BYTES_MAX)] * self.chance.randint(0, self.pieces.full_packets_max)
            for packet in [*full, text.ljust(size) + b"\n"]:
                while len(self.fifos[stream]) >= self.pages[stream]:
                    yield NONE
                    self.marks.append(stream)
                    yield stream
                self.fifos[stream].append(packet)
            yield NONE
            self.marks.append(stream)
            yield NONE

    def pass_time(self, steps_max: int) -> None:
        for _ in range(self.chance.randrange(steps_max)):
            self.now += 1
            asleep = self.needs_room != NONE and len(self.fifos[self.needs_room]) >= self.pages[self.needs_room]
            if self.program and not asleep and self.now > self.program_pauses_until:
                self.needs_room = next(self.program, -2)
                if self.needs_room == -2:
                    self.program = None
                if self.chance.random() < 0.002:
                    self.program_pauses_until = self.now + self.chance.randrange(500)

    def hear(self) -> int:
        self.order.marks += self.marks
        self.marks.clear()
        return len(self.order.marks)

    def collect(self) -> None:
        """Models the collector."""
        seen, since = None, 0
        while self.program or any(self.fifos):
            self.pass_time(500 if self.chance.random() < 0.1 else 30)
            before = self.hear()
            packets = []
            for fifo in self.fifos:
                self.pass_time(3)
                packets.append(list(fifo))
            self.pass_time(3)
            now_seen = before, *map(len, packets)
            if self.hear() != before or now_seen != seen:
                seen, since = now_seen, self.now
            if len(self.order.marks) == before:
                self.move(self.order.turns((packets[OUT], packets[ERR]), (self.now - since) / 5000 * MARK_S_MAX))

    def move(self, turns: list[tuple[int, int]]) -> None:
        taken: list[list[bytes]] = [[], []]
        first, last = (ERR, OUT) if self.order.waits_for == OUT else (OUT, ERR)
        self.pass_time(100)
        if self.order.waits_for != NONE and self.pages[OUT] < self.pages_max:
            for stream in (first, last):
                self.pages[stream] = self.pages_max
                self.pass_time(10)
            self.order.resized(self.pages)
        for stream in (first, last):
            missing = sum(size for each, size in turns if each == stream)
            while missing:
                taken[stream].append(self.fifos[stream].pop(0))
                missing -= len(taken[stream][-1])
            self.pass_time(30)
        if turns:
            self.hear()
            self.order.moved([sum(map(len, fifo)) for fifo in self.fifos])
        for stream, size in turns:
            end = sum(map(len, taken[stream])) - size
            while sum(map(len, taken[stream])) > end:
                number = int(taken[stream].pop(0))
                if self.found[-1:] != [number]:
                    self.found.append(number)


@pytest.mark.parametrize("pieces", [SHORT, LONG, WHOLE_PAGES], ids=["short", "longer than a page", "whole pages"])
@pytest.mark.parametrize("sizes", [(2, 2), (2, 64), (16, 16), (16, 64)], ids=str)
def test_a_program_blocked_on_a_full_pipe_keeps_its_write_order(sizes: tuple[int, int], pieces: Pieces) -> None:
    wrong = []
    for seed in range(25):
        chance = random.Random(seed)
        numbers = [chance.randrange(2) if seed % 2 else number % 2 for number in range(200)]
        machine = Machine(seed, sizes, numbers, pieces)
        machine.collect()
        assert set(machine.found) == set(range(200))
        wrong.append(sum(after != before + 1 for before, after in pairwise(machine.found)))
    assert sum(map(bool, wrong)) <= 2, f"a very late mark may cost the order of one look, but see how often: {wrong}"
