"""Reading logs of several instances: merged, filtered, from the end, and while being written."""

import os
import re
import shutil
import time
from pathlib import Path

import pytest

from headworks.errors import NotFound
from headworks.host.output.drain import Drain
from headworks.host.output.files import directory_of, prepare
from headworks.host.output.follower import Follower
from headworks.host.output.lines import Line, pack_lines
from headworks.host.output.reader import LogQuery, ReadBudget, read_logs
from headworks.model.specs import Logs
from headworks.streams.log.journal import Journal
from support.waiting import wait_for


def fill(home: Path, name: str, runs: int = 3, lines: int = 1000) -> None:
    """Write runs from 1. Line n of run r has the timestamp 1000 * r + n, and every tenth is on stderr."""
    with Journal.open(directory_of(home, name) / "log") as journal:
        for run in range(1, runs + 1):
            for number in range(lines):
                stream = "stderr" if number % 10 == 0 else "stdout"
                line = Line(f"{name}#{run}", stream, 1000 * run + number, b"")
                journal.append_packed(pack_lines(line, [b"%s %d.%d" % (name.encode(), run, number)], {}), durable=False)


@pytest.fixture
def home(tmp_path: Path) -> Path:
    fill(tmp_path, "main/a")
    fill(tmp_path, "main/b.2", runs=2)
    return tmp_path


def texts(home: Path, *names: str, **wanted: object) -> list[str]:
    return [line.data.decode() for line in read_logs(home, names, LogQuery(**wanted))]  # type: ignore[arg-type]


def test_logs_of_all_instances_are_merged_by_timestamp(home: Path) -> None:
    lines = list(read_logs(home))
    assert len(lines) == 5000
    assert [line.at for line in lines] == sorted(line.at for line in lines)
    assert [line.instance for line in lines[:4]] == ["main/a", "main/b.2"] * 2


def test_lines_are_filtered_by_time_range(home: Path) -> None:
    assert texts(home, "main/a", since=1998, until=2001) == ["main/a 1.998", "main/a 1.999", "main/a 2.0", "main/a 2.1"]
    assert texts(home, "main/a", since=1998, until=3001, tail=2) == ["main/a 3.0", "main/a 3.1"]
    assert texts(home, "main/a", since=9000) == texts(home, until=10) == []


def test_searches_see_the_text_without_colours(tmp_path: Path) -> None:
    with Journal.open(directory_of(tmp_path, "main/web") / "log") as journal:
        lines = [b"\x1b[32m INFO\x1b[0m app: listening", b"\x1b[1mERROR\x1b[m\x1b[K cannot reach the pump", b"plain"]
        journal.append_packed(pack_lines(Line("main/web#1", "stdout", 1, b""), lines, {}), durable=False)
    for pattern, number in ((rb"INFO app", 0), (rb"^ERROR cannot", 1), (rb"\x1b\[32m", 0), (rb"^plain$", 2)):
        assert texts(tmp_path, grep=re.compile(pattern)) == [lines[number].decode()]


def test_tail_returns_the_newest_lines(home: Path) -> None:
    assert texts(home, tail=2) == ["main/a 3.998", "main/a 3.999"]
    assert texts(home, "main/b.2", tail=1, stream="stderr") == ["main/b.2 2.990"]
    assert texts(home, tail=0) == []
    assert len(texts(home, "main/a", tail=100_000)) == 3000


def test_grep_works_with_and_without_tail(home: Path) -> None:
    pattern = re.compile(rb"\.(1|999)$")
    assert texts(home, "main/b.2", grep=pattern) == [f"main/b.2 {n}" for n in ("1.1", "1.999", "2.1", "2.999")]
    assert texts(home, "main/b.2", grep=pattern, tail=3) == [f"main/b.2 {n}" for n in ("1.999", "2.1", "2.999")]


def test_a_search_stops_at_its_effort_limit(tmp_path: Path) -> None:
    with Journal.open(directory_of(tmp_path, "main/a") / "log") as journal:
        for number, stream in enumerate(["stderr", *["stdout"] * 40]):
            line = Line("main/a#1", stream, 1000 + number, b"")
            journal.append_packed(pack_lines(line, [b"%d" % number + b"." * 100_000], {}), durable=False)
    assert texts(tmp_path, "main/a", tail=1, stream="stderr")[0].startswith("0.")
    assert texts(tmp_path, "main/a", tail=1, stream="stderr", effort=ReadBudget(1_000_000)) == []
    assert 0 < len(texts(tmp_path, "main/a", effort=ReadBudget(1_000_000))) < 40
    given_up = ReadBudget()
    given_up.end()
    assert texts(tmp_path, "main/a", tail=1, stream="stderr", effort=given_up) == []


def test_a_given_or_the_previous_run_can_be_selected(home: Path) -> None:
    assert texts(home, "main/a", run="main/a#2") == [f"main/a 2.{n}" for n in range(1000)]
    assert texts(home, "main/a", previous=True, tail=1) == ["main/a 2.999"]
    prepare(home, "main/a#4")  # a run that has written nothing yet
    assert texts(home, "main/a", previous=True, tail=1) == ["main/a 3.999"]
    fill(home, "main/new", runs=1, lines=1)
    assert texts(home, "main/new", previous=True) == []


def test_an_unknown_instance_is_not_found(home: Path) -> None:
    with pytest.raises(NotFound):
        read_logs(home, ["main/c"])


def test_lines_that_are_not_in_the_journal_yet_are_read_from_the_raw_files(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, "main/a#1")
    drain = Drain(directory_of(tmp_path, "main/a"), "main/a", Logs())
    stdio.stdout.write_bytes(b"one\ntwo\n")
    drain.step(time.time())
    with stdio.stdout.open("ab") as file:
        file.write(b"three\nfour")
    assert texts(tmp_path, unread=True) == ["one", "two"]  # a writer will drain them
    drain.close()
    assert texts(tmp_path) == ["one", "two"]
    assert texts(tmp_path, unread=True) == ["one", "two", "three", "four"]
    assert texts(tmp_path, unread=True, tail=3) == ["two", "three", "four"]


def test_truncation_of_raw_output_is_reported(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, "main/a#1")
    stdio.stdout.write_bytes(b"".join(b"%099d\n" % number for number in range(10**5)))
    marker, *rest = read_logs(tmp_path, wanted=LogQuery(unread=True))
    assert marker.dropped == 10**7 - 100 * len(rest) > 0
    assert [int(line.data) for line in rest] == list(range(10**5 - len(rest), 10**5))


@pytest.mark.parametrize(
    "wanted", [LogQuery(tail=1), LogQuery(grep=re.compile(rb"3\.999|new|late"))], ids=["tail", "grep"]
)
def test_following_has_no_gaps_or_duplicates(home: Path, wanted: LogQuery) -> None:
    with Follower(home, wanted=wanted) as follower:
        with Journal.open(directory_of(home, "main/a") / "log") as journal:
            line = Line("main/a#3", "stdout", 5000, b"")
            journal.append_packed(pack_lines(line, [b"new 1", b"new 2"], {}), durable=False)
            assert [line.data for line in follower.past()] == [b"main/a 3.999"]
            assert [line.data for line in follower.lines()] == [b"new 1", b"new 2"]
            assert follower.lines() == []
            journal.append_packed(pack_lines(line, [b"new 3"], {}), durable=False)
            follower.wait(30)
            assert [line.data for line in follower.lines()] == [b"new 3"]
        fill(home, "main/late", runs=1, lines=1)
        assert [line.data for line in wait_for(follower.lines)] == [b"main/late 1.0"]


def append(home: Path, at: float, lines: list[bytes]) -> list[bytes]:
    with Journal.open(directory_of(home, "main/a") / "log") as journal:
        journal.append_packed(pack_lines(Line("main/a#1", "stdout", at, b""), lines, {}), durable=False)
    return lines


@pytest.mark.parametrize("removed", ["*", "*/log", "*/log/*.log", "*/log/*.index"])
@pytest.mark.parametrize("count", [1, 2, 3], ids=["shorter", "as long", "longer"])
@pytest.mark.parametrize("reads_between", [False, True])
def test_following_continues_when_files_are_removed(tmp_path, removed, count, reads_between) -> None:
    append(tmp_path, 1000, [b"old"] * 2)
    with Follower(tmp_path, ["main/a"]) as follower:
        assert follower.lines() == []
        for at in (2000, 3000):
            (path,) = directory_of(tmp_path, "main/a").parent.glob(removed)
            (shutil.rmtree if path.is_dir() else os.unlink)(path)
            if reads_between:
                assert follower.lines() == []
            written = append(tmp_path, at, [b"%d.%d" % (at, n) for n in range(count)])
            assert [line.data for line in follower.lines()] == written


def test_a_deleted_file_costs_no_line_after_the_clock_was_set_back(tmp_path: Path) -> None:
    append(tmp_path, 2000, [b"old"])
    with Follower(tmp_path, ["main/a"]) as follower:
        assert follower.lines() == []
        append(tmp_path, 1000, [b"new"])
        next(tmp_path.rglob("*.index")).unlink()
        assert [line.data for line in follower.lines()] == [b"new"]


def test_the_last_lines_are_read_before_their_inotify_event(home: Path) -> None:
    with Follower(home, ["main/a"]) as follower:
        assert follower.lines() == []
        with Journal.open(directory_of(home, "main/a") / "log") as journal:
            journal.append_packed(pack_lines(Line("main/a#4", "stdout", 5000, b""), [b"last"], {}), durable=False)
        assert os.read(follower.fileno(), 65536)  # consume the event, as if it were still pending
        assert follower.lines() == []
        assert [line.data for line in follower.rest()] == [b"last"]
        assert list(follower.rest()) == []


def test_corruption_loses_only_the_affected_lines(tmp_path: Path) -> None:
    fill(tmp_path, "main/web", runs=3, lines=20)
    (log,) = (directory_of(tmp_path, "main/web") / "log").glob("*.log")
    whole = texts(tmp_path, "main/web")
    data = bytearray(log.read_bytes())
    data[len(data) // 2] ^= 1  # in the second run
    log.write_bytes(data)
    lines = texts(tmp_path, "main/web")
    position = lines.index("[1 line was damaged here]")
    assert lines == [*whole[:position], "[1 line was damaged here]", *whole[position + 1 :]]
    assert texts(tmp_path, "main/web", tail=30) == lines[-30:]
    assert [texts(tmp_path, "main/web", run=f"main/web#{run}") for run in (2, 3)] == [lines[20:40], lines[40:]]
    with Follower(tmp_path, ["main/web"]) as follower:
        assert [line.data.decode() for line in follower.past()] == lines
