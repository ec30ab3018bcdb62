"""Output costs the same per unit beside ten thousand others, and grows linearly in total."""

import os
from pathlib import Path

import pytest

from headworks.cli.commands.logs import _instances
from headworks.cli.context import CliContext
from headworks.errors import NotFound
from headworks.host.output.files import directory_of, has_directory, instances, prepare
from headworks.host.output.follower import READERS_OPEN, Follower
from headworks.host.output.lines import Line, pack_lines
from headworks.host.output.reader import LogQuery, read_logs
from headworks.model.supervision.selection import Selector
from headworks.streams.log.journal import Journal
from support.effort import calls_of, processor_s_of
from support.waiting import wait_for


def _home(path: Path, count: int) -> Path:
    for number in range(count):
        directory_of(path, f"main/u{number}").mkdir(parents=True)
    return path


def test_reading_one_unit_does_not_scan_other_units(tmp_path: Path) -> None:
    few, many = _home(tmp_path / "few", 2), _home(tmp_path / "many", 200)

    def work(home: Path) -> int:
        return calls_of(lambda: list(read_logs(home, ["main/u1"], LogQuery(tail=1, unread=True))))

    work(few)  # warm up
    assert work(many) == work(few)


def _write(home: Path, name: str, at: float, text: bytes) -> None:
    with Journal.open(directory_of(home, name) / "log") as journal:
        journal.append_packed(pack_lines(Line(f"{name}#1", "stdout", at, b""), [text], {}), durable=False)


def test_reading_all_units_does_not_keep_a_file_open_per_unit(tmp_path: Path) -> None:
    """Most shells allow 1,024 open files."""
    count = READERS_OPEN + 20
    for number in range(count):
        _write(tmp_path, f"main/u{number}", 1000.0 + number, b"%d" % number)
    before = len(os.listdir("/proc/self/fd"))
    lines = read_logs(tmp_path)
    first = next(lines)
    assert len(os.listdir("/proc/self/fd")) < before + 10
    assert [int(line.data) for line in (first, *lines)] == list(range(count))
    with Follower(tmp_path) as follower:
        assert len(list(follower.past())) == count
        assert follower.lines() == []
        assert len(os.listdir("/proc/self/fd")) < before + READERS_OPEN + 10


def test_units_without_output_are_cheap_to_read(tmp_path: Path) -> None:
    for name in ("main/silent", "main/spoke"):
        stdio = prepare(tmp_path, f"{name}#1")
    stdio.stdout.write_bytes(b"hello\n")

    def read(name: str) -> list[bytes]:
        return [line.data for line in read_logs(tmp_path, [name], LogQuery(tail=5, unread=True))]

    assert (read("main/silent"), read("main/spoke")) == ([], [b"hello"])
    assert calls_of(lambda: read("main/silent")) * 3 < calls_of(lambda: read("main/spoke"))


def test_following_idle_units_is_cheap(tmp_path: Path) -> None:
    names = [f"main/u{number}" for number in range(200)]
    with Follower(_home(tmp_path, len(names)), names) as follower:
        first, again = calls_of(follower.lines), calls_of(follower.lines)
        assert again * 20 < first
        for text in (b"the first makes the log", b"the second is added to it"):
            _write(tmp_path, "main/u7", 1000.0, text)
            assert [line.data for line in wait_for(follower.lines)] == [text]
        assert calls_of(follower.lines) * 20 < first


def test_a_unit_that_has_not_run_yet_can_be_followed(tmp_path: Path) -> None:
    with Follower(tmp_path, ["main/later"]) as follower:
        assert follower.lines() == []
        _write(tmp_path, "main/later", 1000.0, b"now")
        assert [line.data for line in wait_for(follower.lines)] == [b"now"]


def test_selecting_all_units_has_linear_cost(tmp_path: Path) -> None:
    sizes, taken = (500, 4000), []
    for size in sizes:
        caller = CliContext()
        caller.home_given = str(_home(tmp_path / str(size), size))
        assert len(_instances(caller, (), Selector())) == size
        taken.append(processor_s_of(lambda caller=caller: _instances(caller, (), Selector())))  # type: ignore[misc]
    assert taken[1] < 2.5 * sizes[1] / sizes[0] * taken[0]


def test_only_instance_directories_are_read(tmp_path: Path) -> None:
    for name in ("main/b", "main/a.10", "main/a.2", "shop/a", "main/a"):
        directory_of(tmp_path, name).mkdir(parents=True)
    (tmp_path / "runtime/units/main/a/notes").mkdir()
    (tmp_path / "runtime/units/main/file").touch()
    assert instances(tmp_path) == ["main/a", "main/a.10", "main/a.2", "main/b", "shop/a"]
    assert all(has_directory(tmp_path, name) for name in instances(tmp_path))
    for name in ("main/c", "main/a.3", "main/a.0", "main/a.notes", "main/file", "main", "../main/a", "main/../a"):
        assert not has_directory(tmp_path, name)
        with pytest.raises(NotFound):
            read_logs(tmp_path, [name])
