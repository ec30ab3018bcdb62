"""The FIFOs of one run are copied to files in order, even after a crash between two steps."""

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from hwboot.fifos import BLOCK_BYTES, ERR, OUT, RECORD, Pair
from hwboot.write_packets import PACKET_BYTES_MAX


class Home:
    """A directory with the FIFOs of one run, their writers, and their output files."""

    def __init__(self, path: Path) -> None:
        self.path, self.folder = path, os.open(path, os.O_PATH | os.O_DIRECTORY)
        self.writers = []
        for suffix in (".out", ".err"):
            os.mkfifo(path / f"1{suffix}")
            (path / f"1{suffix}.to").symlink_to(f"log{suffix}")
            self.writers.append(os.open(path / f"1{suffix}", os.O_RDWR))

    def collector(self) -> Pair:
        """The run's state in a new collector."""
        pair = Pair(self.folder, "1", {})
        pair.begin()
        return pair

    def files(self) -> tuple[bytes, bytes]:
        paths = [self.path / name for name in ("log.out", "log.err")]
        out, err = (path.read_bytes() if path.exists() else b"" for path in paths)
        return out, err

    def changes(self) -> list[tuple[int, int]]:
        """The sizes of both files where the program changed from one stream to the other."""
        order = self.path / "log.out.order"
        return [(out, err) for _, out, err in RECORD.iter_unpack(order.read_bytes())] if order.exists() else []


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Home]:
    home = Home(tmp_path)
    yield home
    for fd in (home.folder, *home.writers):
        os.close(fd)


def test_a_new_collector_keeps_the_order_recorded_by_its_predecessor(home: Home) -> None:
    os.write(home.writers[OUT], b"one\n")
    os.write(home.writers[ERR], b"two\n")
    home.collector().record_order([(OUT, 4), (ERR, 4)])  # it is killed before it moves them
    pair = home.collector()
    assert pair.move()
    assert home.files() == (b"one\n", b"")
    pair.record_order([(ERR, 4)])
    assert pair.move()
    assert home.files() == (b"one\n", b"two\n")
    assert home.changes()[0] == (4, 0)


def test_a_standby_reorders_output_that_was_recorded_but_not_moved(home: Home) -> None:
    """The collector was killed before it recorded which marks it had consumed."""
    os.write(home.writers[OUT], b"one\n")
    os.write(home.writers[ERR], b"two\n")
    home.collector().record_order([(OUT, 4), (ERR, 4)])
    pair = Pair(home.folder, "1", {})
    pair.settled = [0, 0]  # already recorded
    pair.begin()
    assert pair.move()
    assert home.files() == (b"", b""), "the marks of these bytes are still to be used"
    os.write(home.writers[OUT], b"three\n")
    pair.record_order([(OUT, 4), (ERR, 4), (OUT, 6)])
    assert pair.move()
    assert home.files() == (b"one\nthree\n", b"two\n")
    assert home.changes() == [(4, 0), (4, 4)]


def test_output_lost_to_a_full_disk_is_counted_at_the_end(home: Home) -> None:
    pair = home.collector()
    os.write(home.writers[OUT], b"kept\n")
    pair.record_order([(OUT, 5)])
    assert pair.move()
    os.write(home.writers[OUT], b"lost\n")
    nothing = os.open(os.devnull, os.O_WRONLY)
    pair.give_up(nothing)
    os.close(nothing)
    pair.close(OUT)
    assert home.files()[OUT] == b"kept\n".ljust(BLOCK_BYTES, b"\0")


def test_output_resumes_on_a_new_line_after_a_hole(home: Home) -> None:
    pair = home.collector()
    nothing = os.open(os.devnull, os.O_WRONLY)
    os.write(home.writers[ERR], b"lost\n")
    pair.give_up(nothing)
    os.close(nothing)
    os.write(home.writers[ERR], b"kept\n")
    pair.record_order([(ERR, 5)])
    assert pair.move()
    assert home.files()[ERR] == bytes(BLOCK_BYTES) + b"\nkept\n"
    assert pair.waiting(ERR) == 0


@pytest.mark.parametrize(
    ("packets", "writes", "urgent_from"),
    [([b"line\n"] * 4, 4, 12), ([bytes(PACKET_BYTES_MAX)] * 4, 1, 3), ([b"line\n" * 5], 5, 60)],
    ids=["lines", "large writes", "joined lines"],
)
def test_a_fifo_pair_is_urgent_when_its_write_rate_would_fill_it(
    home: Home, packets: list[bytes], writes: int, urgent_from: int
) -> None:
    """A FIFO holds 16 packets."""
    pair = home.collector()
    assert pair.is_urgent(OUT)
    pair.order.marks = [OUT] * writes
    assert pair.order.turns((packets, []))
    pair.note_room(writes)
    pair.order.marks = [OUT] * (urgent_from - 1)
    assert not pair.is_urgent(OUT)
    pair.order.marks.append(OUT)
    assert pair.is_urgent(OUT)
    pair.order.marks, pair.fresh = [], True
    assert pair.is_urgent(OUT)


@pytest.mark.parametrize("sign", ["event", "mark", "lost marks"])
def test_an_idle_stream_is_skipped_until_a_write_is_signalled(home: Home, sign: str) -> None:
    pair, (copied, pipe) = home.collector(), os.pipe()
    try:
        os.write(home.writers[OUT], b"one\n")
        assert [pair.copy(OUT, pipe), pair.copy(OUT, pipe), pair.copy(ERR, pipe)] == [4, 4, 0]
        os.write(home.writers[ERR], b"second\n")
        pair.order.marks.append(OUT)
        assert pair.copy(ERR, pipe) == 0
        if sign == "event":
            pair.silent[ERR] = False
        elif sign == "mark":
            pair.order.marks.append(ERR)
        else:
            pair.fresh = True
        assert pair.copy(ERR, pipe) == 7
        assert os.read(copied, 100) == b"one\none\nsecond\n"
    finally:
        os.close(copied)
        os.close(pipe)
