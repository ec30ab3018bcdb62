"""Reconstructs the write order of a run's two streams from two files and a list of changes."""

import os
import random
import sys
from itertools import count
from pathlib import Path
from threading import Thread

import pytest

from headworks.host.output.drain import Drain
from headworks.host.output.files import directory_of, prepare
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.sparse_files import BLOCK_BYTES, punch
from headworks.host.output.stream_order import END, RECORD, Change, Order, Window, arrange, order_path
from headworks.model.specs import Logs

NAME = "main/web.1"
NOW = 1_800_000_000.0
Written = list[tuple[int, bytes]]


def write(home: Path, written: Written, step_s: float = 1.0) -> None:
    """Write the collector's files for a program that prints one piece every `step_s`."""
    stdio = prepare(home, f"{NAME}#1")
    files = (stdio.stdout, stdio.stderr)
    sizes = [file.stat().st_size for file in files]
    last = -1
    for number, (stream, data) in enumerate(written):
        if stream != last and any(sizes):
            with order_path(stdio.stdout).open("ab") as order:
                order.write(RECORD.pack(NOW + number * step_s, *sizes))
        last = stream
        with files[stream].open("ab") as file:
            file.write(data)
        sizes[stream] += len(data)


def drain(home: Path, logs: Logs | None = None) -> Drain:
    drainer = Drain(directory_of(home, NAME), NAME, logs or Logs())
    while drainer.step(NOW + 1000).more:
        pass
    drainer.close()
    return drainer


def test_lines_are_ordered_by_their_last_write(tmp_path: Path) -> None:
    write(tmp_path, [(0, b"1\n"), (1, b"2\n"), (0, b"3 "), (1, b"4\n"), (0, b"5\n"), (1, b"6\n7\n"), (0, b"8\n")])
    expected = [b"1", b"2", b"4", b"3 5", b"6", b"7", b"8"]
    assert [line.data for line in read_logs(tmp_path, wanted=LogQuery(unread=True))] == expected, (
        "it has not been moved yet"
    )
    drain(tmp_path)
    lines = list(read_logs(tmp_path))
    assert [line.data for line in lines] == expected
    assert [line.stream for line in lines if line.data in (b"2", b"4", b"6", b"7")] == ["stderr"] * 4
    assert [line.at for line in lines] == sorted(line.at for line in lines)


def test_timestamps_stay_monotonic_after_a_clock_step(tmp_path: Path) -> None:
    write(tmp_path, [(number % 2, b"%d\n" % number) for number in range(6)], step_s=-10.0)
    for file in (directory_of(tmp_path, NAME) / "stdio").iterdir():
        os.utime(file, (NOW + 100, NOW + 100))
    drain(tmp_path)
    lines = list(read_logs(tmp_path))
    assert [line.data for line in lines] == [b"%d" % number for number in range(6)]
    assert [line.at for line in lines] == sorted(line.at for line in lines)


def test_a_run_of_an_older_boot_has_no_order_and_loses_nothing(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, f"{NAME}#1")
    stdio.stdout.write_bytes(b"1\n2\n")
    stdio.stderr.write_bytes(b"a\nb\n")
    os.utime(stdio.stderr, (NOW, NOW))
    os.utime(stdio.stdout, (NOW - 1, NOW - 1))
    drain(tmp_path)
    assert [line.data for line in read_logs(tmp_path)] == [b"1", b"2", b"a", b"b"], "the file that was quiet first"


def test_a_run_that_has_ended_leaves_nothing_behind(tmp_path: Path) -> None:
    write(tmp_path, [(0, b"1\n"), (1, b"2\n"), (0, b"3\n")])
    prepare(tmp_path, f"{NAME}#2")
    drainer = Drain(directory_of(tmp_path, NAME), NAME, Logs())
    drainer.ended.add(1)
    while drainer.step(NOW).more:
        pass
    drainer.close()
    assert not list((directory_of(tmp_path, NAME) / "stdio").glob("1.*"))


def test_excess_output_of_both_streams_is_dropped_and_counted(tmp_path: Path) -> None:
    write(tmp_path, [(number % 2, b"%d\n" % number * 100) for number in range(1000, 3000)])
    drainer = drain(tmp_path, Logs(backlog_bytes=100_000))
    lines = list(read_logs(tmp_path))
    kept = sum(len(line.data) + 1 for line in lines if not line.dropped)
    assert drainer.dropped_bytes == sum(line.dropped for line in lines) == 2000 * 500 - kept > 0


def test_a_gap_may_begin_within_a_block(tmp_path: Path) -> None:
    """After a full disk, the collector resumes after a hole with the rest of the truncated line."""
    stdio = prepare(tmp_path, f"{NAME}#1")
    with stdio.stdout.open("wb") as file:
        file.write(b"before\n")
        file.seek(5 * BLOCK_BYTES)
        file.write(b"\nafter\n")
    drain(tmp_path)
    lines = list(read_logs(tmp_path))
    assert [line.data for line in lines if not line.dropped] == [b"before", b"after"]
    assert sum(line.dropped for line in lines) == 5 * BLOCK_BYTES - len(b"before\n") + 1


def test_order_records_are_found_after_a_punched_hole(tmp_path: Path) -> None:
    file = tmp_path / "out"
    changes = [Change(NOW + n, 10.0 * n, 5.0 * n) for n in range(1, 9000)]
    order_path(file).write_bytes(b"".join(RECORD.pack(at, int(out), int(err)) for at, out, err in changes))
    assert Order(file).changes(88_000, 44_000) == [*changes[8800:], END]
    with order_path(file).open("rb+") as held:
        punch(held.fileno(), 0, 8800 * RECORD.size)
    assert Order(file).changes(88_000, 44_000) == [*changes[8800:], END]
    assert Order(file).changes(10**9, 10**9) == [END]


def test_lines_stay_ordered_when_files_are_partially_visible() -> None:
    """No line is lost, duplicated or reordered when files grow during reads, with any window size."""
    for seed in range(400):
        chance = random.Random(seed)
        truth: Written = []
        data, changes, last = [b"", b""], list[Change](), -1
        for number in range(chance.randrange(1, 60)):
            stream = chance.choice((0, 1, 0))
            if stream != last and truth:
                changes.append(Change(NOW, len(data[0]), len(data[1])))
            last = stream
            truth.append((stream, b"%d" % number + b"x" * chance.choice((0, 0, 5, 30))))
            data[stream] += truth[-1][1] + b"\n"
        collected: Written = []
        at, seen = [0, 0], [0, 0]
        while len(collected) < len(truth):
            seen = [min(len(all_), size + chance.randrange(40)) for all_, size in zip(data, seen, strict=True)]
            ends = [min(seen[s], at[s] + chance.choice((50, 100, 1000))) for s in (0, 1)]
            windows = [Window(at[s], data[s][at[s] : ends[s]], seen[s] > ends[s]) for s in (0, 1)]
            here = [change for change in changes if change.out > at[0] or change.err > at[1]]
            arranged = arrange((windows[0], windows[1]), [*here, END], chance.choice((3, 4096)))
            collected += [(stream, line) for stream, line, _ in arranged.lines]
            at = [position + size for position, size in zip(at, arranged.sizes, strict=True)]
        assert collected == truth


def test_lines_keep_their_order_while_the_program_writes(tmp_path: Path) -> None:
    """A stream can grow between the size checks of the two streams."""
    count = 4_000
    stdio = prepare(tmp_path, f"{NAME}#1")
    writer = Thread(target=write, args=(tmp_path, [(number % 2, b"%d\n" % number) for number in range(count)]))
    moved = Drain(directory_of(tmp_path, NAME), NAME, Logs())
    writer.start()
    while writer.is_alive():
        moved.step(NOW + count)
    writer.join()
    moved.close()
    drain(tmp_path)
    assert stdio.stdout.stat().st_size
    assert [int(line.data) for line in read_logs(tmp_path)] == list(range(count))


@pytest.mark.parametrize("first", [0, 1], ids=["stdout", "stderr"])
@pytest.mark.parametrize("waiting", [False, True], ids=["nothing waits", "a line waits"])
def test_lines_written_at_any_point_of_a_step_stay_ordered(tmp_path: Path, first: int, waiting: bool) -> None:
    """The lines are written after each system call of the step in turn."""
    for moment in count():
        home = tmp_path / str(moment)
        write(home, [(0, b"a\n"), (1, b"b\n")])
        drainer = drain(home)
        write(home, [(first, b"c\n")] * waiting)
        calls = count()

        def meanwhile(_, event, function, home=home, moment=moment, calls=calls):
            if event == "c_return" and function.__module__ == "posix" and next(calls) == moment:
                write(home, [(first, b"d\n"), (1 - first, b"e\n"), (first, b"f\n")])

        sys.setprofile(meanwhile)
        try:
            drainer.step(NOW + 1000)
        finally:
            sys.setprofile(None)
            drainer.close()
        if next(calls) <= moment:
            break
        drain(home)
        assert b"".join(line.data for line in read_logs(home)) == (b"abcdef" if waiting else b"abdef"), moment
    assert moment > 4


def half_moved(home: Path, first: int) -> Path:
    """The collector has recorded the order of three lines, and moved one stream. Return the other stream's file."""
    write(home, [(0, b"a\n"), (1, b"b\n")])
    drain(home)
    write(home, [(first, b"c\n"), (1 - first, b"d\n"), (first, b"e\n")], step_s=0.0)
    stdio = prepare(home, f"{NAME}#1")
    other = (stdio.stdout, stdio.stderr)[1 - first]
    os.truncate(other, 2)
    return other


@pytest.mark.parametrize("first", [0, 1], ids=["stdout", "stderr"])
def test_lines_wait_for_the_stream_that_the_collector_moves_second(tmp_path: Path, first: int) -> None:
    other = half_moved(tmp_path, first)
    drainer = Drain(directory_of(tmp_path, NAME), NAME, Logs())
    for _ in range(3):
        step = drainer.step(NOW)
        assert step.more or step.wait_s
    drainer.close()
    with other.open("ab") as file:
        file.write(b"d\n")
    drain(tmp_path)
    assert b"".join(line.data for line in read_logs(tmp_path)) == b"abcde"


def test_lines_do_not_wait_for_ever_for_bytes_that_a_full_disk_has_lost(tmp_path: Path) -> None:
    half_moved(tmp_path, 0)
    drain(tmp_path)
    assert b"".join(line.data for line in read_logs(tmp_path)) == b"abce"
