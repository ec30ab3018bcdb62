"""The output thread detects writes, notifies followers, and reports when a run's last line is stored."""

import gc
import os
import shutil
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from headworks.errors import Error
from headworks.host.output.files import directory_of, raw_files
from headworks.host.output.output import Line, Output
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.written import is_fully_journaled
from headworks.model.specs import Logs
from hwboot.look_queue import STEADY_READS, LookQueue
from support.waiting import TIMEOUT_S, wait_for

WEB = "main/web.1"


class Seen:
    """The arguments of the callbacks."""

    def __init__(self) -> None:
        self.lines: list[Line] = []
        self.problems: list[Error] = []

    def texts(self) -> list[bytes]:
        return [line.data for line in self.lines]


@pytest.fixture
def seen() -> Seen:
    return Seen()


@pytest.fixture
def output(tmp_path: Path, seen: Seen) -> Iterator[Output]:
    output = Output(tmp_path, lambda _, lines: seen.lines.extend(lines), lambda _, error: seen.problems.append(error))
    output.start()
    yield output
    output.close()
    assert seen.problems == []


def write(path: Path, data: bytes) -> None:
    with path.open("ab") as file:
        file.write(data)


def test_lines_of_followed_instances_are_streamed(output: Output, seen: Seen) -> None:
    output.follow(WEB)
    stdio, other = output.prepare(f"{WEB}#1"), output.prepare("main/db#1")
    write(other.stdout, b"not for us\n")
    for number in range(20):
        write(stdio.stderr, b"%d\n" % number)
        wait_for(lambda number=number: seen.texts()[-1:] == [b"%d" % number])
    assert seen.texts() == [b"%d" % number for number in range(20)]
    assert {(line.run, line.stream) for line in seen.lines} == {(f"{WEB}#1", "stderr")}
    output.unfollow(WEB)
    write(stdio.stdout, b"unseen")
    output.ended(f"{WEB}#1").result(TIMEOUT_S)
    assert len(seen.lines) == 20


def test_the_next_run_is_detected_after_its_directory_was_removed(output: Output, seen: Seen, tmp_path: Path) -> None:
    output.follow(WEB)
    write(output.prepare(f"{WEB}#1").stdout, b"old\n")
    output.ended(f"{WEB}#1").result(TIMEOUT_S)
    shutil.rmtree(directory_of(tmp_path, WEB))
    stdio = output.prepare(f"{WEB}#2")
    for text in (b"one", b"two", b"three"):
        write(stdio.stdout, text + b"\n")
        wait_for(lambda text=text: text in seen.texts())
    assert [line.data for line in read_logs(tmp_path, [WEB])] == [b"one", b"two", b"three"]


def test_ended_returns_once_the_last_line_is_readable(output: Output, tmp_path: Path) -> None:
    for number in range(1, 30):
        stdio = output.prepare(f"main/task#{number}")
        write(stdio.stdout, b"line\n" * number + b"end")
        output.ended(f"main/task#{number}").result(TIMEOUT_S)
        assert sum(line.run == f"main/task#{number}" for line in read_logs(tmp_path)) == number + 1
    wait_for(lambda: {file.number for file in raw_files(directory_of(tmp_path, "main/task"))} == {29})


def test_dead_runs_count_as_ended_after_startup(tmp_path: Path) -> None:
    first = Output(tmp_path)
    stdio = [first.prepare(f"{WEB}#{number}") for number in (1, 2, 3)]
    first.close()
    for files in stdio:
        write(files.stdout, b"half")
    with_lines = Output(tmp_path)
    with_lines.start()
    with_lines.living({f"{WEB}#3"})
    wait_for(lambda: {file.number for file in raw_files(directory_of(tmp_path, WEB))} == {3})
    with_lines.close()
    assert [line.run for line in read_logs(tmp_path)][:2] == [f"{WEB}#1", f"{WEB}#2"]


def test_many_instances_share_few_open_files(output: Output, tmp_path: Path) -> None:
    runs = [f"main/many.{number}#1" for number in range(1, 151)]
    stdio = [output.prepare(run) for run in runs]
    for _ in range(2):
        for files in stdio:
            write(files.stdout, b"hello\n")
    for ended in [output.ended(run) for run in runs]:
        ended.result(TIMEOUT_S)
    assert len(list(read_logs(tmp_path))) == 300
    assert sum(counts["lines"] for counts in output.statistics().values()) == 300


def test_a_flood_delays_no_other_unit(output: Output, seen: Seen) -> None:
    """While one child writes at full speed, every line of another arrives, and dropped output is counted."""
    output.configure("main/flood", Logs(backlog_bytes=2**20, keep_bytes=2**20))
    flood, quiet = output.prepare("main/flood#1"), output.prepare(f"{WEB}#1")
    stop = threading.Event()

    def pour() -> None:
        with flood.stdout.open("ab", buffering=0) as file:
            while not stop.wait(0.001):  # about 200 MB/s
                file.write(b"y\n" * 100_000)

    pouring = threading.Thread(target=pour)
    pouring.start()
    try:
        output.follow(WEB)
        wait_for(lambda: output.statistics()["main/flood"]["dropped_bytes"] > 0)
        for number in range(20):
            write(quiet.stdout, b"%d\n" % number)
            wait_for(lambda number=number: seen.texts()[-1:] == [b"%d" % number])
    finally:
        stop.set()
        pouring.join()
    output.ended("main/flood#1").result(TIMEOUT_S)
    counts = output.statistics()["main/flood"]
    assert counts["bytes"] + counts["dropped_bytes"] == flood.stdout.stat().st_size
    assert counts["backlog_bytes"] == 0


def test_a_reader_of_the_last_lines_and_the_output_thread_do_not_disturb_each_other(
    output: Output, tmp_path: Path
) -> None:
    """`unread` locks the journal briefly, which must not cause an error or a lost or duplicate line."""
    stdio = output.prepare(f"{WEB}#1")
    for number in range(100):
        write(stdio.stdout, b"%d\n" % number)
        for line_number, line in enumerate(read_logs(tmp_path, [WEB], LogQuery(unread=True))):
            assert line.data == b"%d" % line_number
    output.ended(f"{WEB}#1").result(TIMEOUT_S)
    assert [int(line.data) for line in read_logs(tmp_path)] == list(range(100))


def test_calls_after_close_do_not_write_to_another_file(tmp_path: Path) -> None:
    """Starts may still be in preparation after the descriptor numbers have been reused."""
    output = Output(tmp_path)
    output.start()
    output.close()
    with ExitStack() as stack:
        others = [stack.enter_context((tmp_path / str(number)).open("wb")) for number in range(5)]
        output.prepare(f"{WEB}#1")
        assert [os.fstat(file.fileno()).st_size for file in others] == [0] * 5


def test_statistics_can_be_read_while_units_start(output: Output) -> None:
    """Garbage collection can let the other thread add a unit during the iteration. The test needs internal access to
    reproduce that timing.
    """
    output.prepare(f"{WEB}#1")
    wait_for(output.statistics, "it")
    known, before = dict(output._drains), gc.get_threshold()
    output._drains |= {f"main/many.{number}": known[WEB] for number in range(5000)}

    def begin(phase: str, _: object) -> None:
        output._drains[f"main/new.{len(output._drains)}"] = known[WEB]

    gc.callbacks.append(begin)
    gc.set_threshold(10)
    try:
        for _ in range(3):
            assert len(output.statistics()) >= 5000
    finally:
        gc.set_threshold(*before)
        gc.callbacks.remove(begin)
        for name in output._drains.keys() - known.keys():
            del output._drains[name]


def test_steady_output_that_no_one_follows_does_not_wake_the_thread_for_each_line(
    output: Output, tmp_path: Path
) -> None:
    status = Path(f"/proc/self/task/{output._thread.native_id}/status")

    def wakes() -> int:
        return int(status.read_text().partition("\nvoluntary_ctxt_switches:")[2].split()[0])

    stdio, count = output.prepare(f"{WEB}#1"), 1000
    before, begun = wakes(), time.monotonic()
    for _ in range(count):
        write(stdio.stdout, b"line\n")
        time.sleep(0.001)
    assert wakes() - before < 100 + 200 * (time.monotonic() - begun)
    wait_for(lambda: len(list(read_logs(tmp_path))) == count)


@pytest.fixture
def steady(output: Output, monkeypatch: pytest.MonkeyPatch) -> Callable[[bytes], Path]:
    """Make WEB a steady writer of this line, with a one-hour delay."""
    monkeypatch.setattr(LookQueue, "wait_s", 3600.0)
    monkeypatch.setattr(output._steady, "_wait_s_max", 3600.0)

    def make(line: bytes) -> Path:
        output.configure(WEB, Logs(backlog_bytes=2**20))
        stdout = output.prepare(f"{WEB}#1").stdout
        with monkeypatch.context() as patched:
            patched.setattr(LookQueue, "wait_s", 0.0)
            for count in range(1, STEADY_READS + 2):
                write(stdout, line)
                wait_for(lambda count=count: lines_of(output, WEB) == count)
        return stdout

    return make


def lines_of(output: Output, instance: str) -> int:
    return output.statistics().get(instance, {}).get("lines", 0)


def test_a_steady_writer_is_deferred_until_its_run_ends(output: Output, steady: Callable[[bytes], Path]) -> None:
    write(steady(b"line\n"), b"line\n")
    other = output.prepare("main/db#1").stdout
    for count in (1, 2, 3):
        write(other, b"seldom\n")
        wait_for(lambda count=count: lines_of(output, "main/db") == count)
    assert lines_of(output, WEB) == STEADY_READS + 1
    output.ended(f"{WEB}#1").result(TIMEOUT_S)
    assert lines_of(output, WEB) == STEADY_READS + 2


def test_a_steady_writer_does_not_wait_once_it_is_followed(
    output: Output, seen: Seen, steady: Callable[[bytes], Path]
) -> None:
    stdout = steady(b"line\n")
    output.follow(WEB)
    output.ended("main/db#1").result(TIMEOUT_S)  # commands run in order
    write(stdout, b"now\n")
    wait_for(lambda: seen.texts() == [b"now"])


def test_a_steady_writer_does_not_wait_when_it_could_fill_its_backlog(
    output: Output, steady: Callable[[bytes], Path]
) -> None:
    write(steady(b"x" * 40_000 + b"\n"), b"line\n")
    wait_for(lambda: lines_of(output, WEB) == STEADY_READS + 2)


def test_a_deferred_read_happens_without_another_write(
    output: Output, steady: Callable[[bytes], Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    stdout = steady(b"line\n")
    monkeypatch.setattr(LookQueue, "wait_s", 0.3)
    write(stdout, b"line\n")
    wait_for(lambda: lines_of(output, WEB) == STEADY_READS + 2)


def test_a_forgotten_instance_leaves_the_read_queue(output: Output, steady: Callable[[bytes], Path]) -> None:
    steady(b"line\n")
    output.ended(f"{WEB}#1").result(TIMEOUT_S)
    assert output.forget(WEB).result(TIMEOUT_S)
    assert output._steady.looked_at(WEB) < 0


@pytest.mark.parametrize("uses_stderr", [False, True])
def test_postponed_lines_keep_their_timestamps_and_a_reader_gets_them(output, tmp_path, monkeypatch, uses_stderr):
    stdio = output.prepare(f"{WEB}#1")
    write(stdio.stdout, b"first\n")
    wait_for(lambda: list(read_logs(tmp_path, [WEB])))
    noted = []
    monkeypatch.setattr(LookQueue, "postpone", lambda *_: noted.append(True) or True)
    expected = []
    for number in range(4):
        path = stdio.stderr if uses_stderr and number >= 2 else stdio.stdout
        noted.clear()
        write(path, b"%d\n" % number)
        expected.append(pytest.approx(path.stat().st_mtime, abs=0.002))
        wait_for(lambda: noted)
        wait_for(lambda path=path: time.time() > path.stat().st_mtime + 0.02)
    wait_for(lambda: is_fully_journaled(tmp_path, WEB, 0))
    assert [line.at for line in read_logs(tmp_path, [WEB])][1:] == expected
