"""Draining one instance step by step, on a fake clock."""

import os
import time
from pathlib import Path

import pytest

from headworks.errors import Refused
from headworks.host.output.drain import UNFINISHED_S, Drain
from headworks.host.output.files import Stdio, directory_of, instances, prepare, raw_files
from headworks.host.output.lines import PART_BYTES_MAX
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.output.sparse_files import punch
from headworks.model.specs import Logs
from headworks.streams.log.recovery.quarantine import quarantined_files
from support.effort import calls_of

NAME = "main/web.1"
NOW = time.time()


def write(path: Path, data: bytes) -> None:
    with path.open("ab") as file:
        file.write(data)


def drain_of(home: Path, backlog_bytes: int = 2**30) -> Drain:
    return Drain(directory_of(home, NAME), NAME, Logs(backlog_bytes=backlog_bytes))


def drain_all(drain: Drain) -> None:
    while drain.step(NOW).more:
        pass


def texts(home: Path) -> list[bytes]:
    return [line.data for line in read_logs(home, [NAME])]


@pytest.fixture
def stdio(tmp_path: Path) -> Stdio:
    return prepare(tmp_path, f"{NAME}#1")


def test_instance_and_directory_names_map_to_each_other(tmp_path: Path) -> None:
    prepare(tmp_path, "main/web.12#1")
    prepare(tmp_path, "other/a.b#3")
    assert instances(tmp_path) == ["main/web.12", "other/a.b"]
    assert directory_of(tmp_path, "main/web.12") == tmp_path / "runtime/units/main/web/12"
    for wrong in ("web", "main/../x", "main/", "/x", "../web.1"):
        with pytest.raises(Refused):
            directory_of(tmp_path, wrong)


def test_files_are_prepared_once_and_the_links_show_the_newest_run(tmp_path: Path, stdio: Stdio) -> None:
    assert prepare(tmp_path, f"{NAME}#1") == stdio
    merged = prepare(tmp_path, f"{NAME}#2", merge=True)
    assert merged.stdout == merged.stderr != stdio.stdout
    folder = directory_of(tmp_path, NAME) / "stdio"
    assert (folder / "stdout").resolve() == merged.stdout == (folder / "stderr").resolve()


def test_polling_a_run_without_output_is_cheap(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    drain.step(NOW)  # the first one takes paths apart
    untouched = calls_of(lambda: drain.step(NOW))
    write(stdio.stdout, b"one\n")
    assert untouched < 30 < calls_of(lambda: drain.step(NOW))
    assert texts(tmp_path) == [b"one"]


def test_lines_are_moved_with_run_stream_and_time(tmp_path: Path, stdio: Stdio) -> None:
    write(stdio.stdout, b"one\ntwo\n")
    write(stdio.stderr, b"bad\n")
    drain_all(drain_of(tmp_path))
    lines = list(read_logs(tmp_path, [NAME]))
    assert sorted((line.run, line.stream, line.data) for line in lines) == [
        (f"{NAME}#1", "stderr", b"bad"),
        (f"{NAME}#1", "stdout", b"one"),
        (f"{NAME}#1", "stdout", b"two"),
    ]
    assert all(abs(line.at - NOW) < 3600 for line in lines)


def test_a_new_reader_resumes_at_the_previous_position(tmp_path: Path, stdio: Stdio) -> None:
    for number in range(50):
        write(stdio.stdout if number % 3 else stdio.stderr, b"%d\n" % number)
        drain = drain_of(tmp_path)
        drain.step(NOW)
        drain.close()
    assert sorted(map(int, texts(tmp_path))) == list(range(50))


def test_a_partial_line_is_flushed_after_a_timeout(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, b"whole\nname? ")
    assert drain.step(NOW).more
    assert drain.step(NOW).wait_s == UNFINISHED_S
    assert texts(tmp_path) == [b"whole"]
    assert drain.step(NOW + UNFINISHED_S).wait_s is None
    assert texts(tmp_path) == [b"whole", b"name? "]
    write(stdio.stdout, b"Eve\n")
    drain_all(drain)
    assert texts(tmp_path) == [b"whole", b"name? Eve"]


def test_a_trailing_partial_line_is_flushed_when_the_run_ends(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, b"the end")
    assert not drain.drained(1)
    drain.ended.add(1)
    drain_all(drain)
    assert drain.drained(1)
    assert texts(tmp_path) == [b"the end"]


def test_binary_and_huge_lines_are_preserved(tmp_path: Path, stdio: Stdio) -> None:
    lines = [
        bytes(range(256)).replace(b"\n", b""),
        b"\0" * 9000,
        os.urandom(10 * 2**20).replace(b"\n", b" "),
        b"",
        b"end",
    ]
    write(stdio.stdout, b"\n".join(lines) + b"\n")
    drain = drain_of(tmp_path)
    drain_all(drain)
    assert texts(tmp_path) == lines
    assert drain.dropped_bytes == 0
    drain.close()
    assert [line.data for line in read_logs(tmp_path, [NAME], LogQuery(tail=3))] == lines[-3:]


def test_an_oversized_backlog_drops_its_oldest_lines_and_reports_the_bytes(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path, backlog_bytes=400_000)
    write(stdio.stdout, b"first\n")
    drain.step(NOW)
    data = b"".join(b"%09d\n" % number for number in range(100_000))
    write(stdio.stdout, data)
    drain_all(drain)
    first, marker, *rest = read_logs(tmp_path, [NAME])
    assert (first.data, first.dropped) == (b"first", 0)
    assert marker.dropped == drain.dropped_bytes == len(data) - 10 * len(rest) > 0
    assert b"%d bytes dropped" % marker.dropped in marker.data
    assert [int(line.data) for line in rest] == list(range(100_000 - len(rest), 100_000))
    assert len(rest) >= 29_000


def test_a_hole_that_boot_punched_is_counted(tmp_path: Path, stdio: Stdio) -> None:
    write(stdio.stdout, b"".join(b"%09d\n" % number for number in range(10_000)))
    with stdio.stdout.open("r+b") as raw:
        if not punch(raw.fileno(), 0, 50_000):
            pytest.fail("this disk cannot punch holes")
    drain_all(drain_of(tmp_path))
    marker, *rest = read_logs(tmp_path, [NAME])
    assert marker.dropped == 100_000 - 10 * len(rest)
    assert [int(line.data) for line in rest] == list(range(10_000 - len(rest), 10_000))
    assert 5_000 <= len(rest) < 6_000


def test_disk_space_of_consumed_output_is_freed(tmp_path: Path, stdio: Stdio) -> None:
    write(stdio.stdout, (b"x" * 99 + b"\n") * 200_000)
    drain_all(drain_of(tmp_path))
    with stdio.stdout.open("rb") as raw:
        os.fsync(raw.fileno())
    after = stdio.stdout.stat()
    assert after.st_size == 20_000_000
    assert after.st_blocks * 512 < 9 * 2**20


def test_raw_files_are_deleted_once_a_newer_run_starts(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, b"old\n")
    drain.ended.add(1)
    drain_all(drain)
    assert stdio.stdout.read_bytes() == b"old\n"
    newer = prepare(tmp_path, f"{NAME}#2")
    write(newer.stdout, b"new\n")
    drain_all(drain)
    assert {file.number for file in raw_files(directory_of(tmp_path, NAME))} == {2}
    drain.close()
    drain_all(drain_of(tmp_path))
    assert texts(tmp_path) == [b"old", b"new"]


def test_a_program_that_truncates_its_output_is_followed(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, b"a long first line\n")
    drain_all(drain)
    stdio.stdout.write_bytes(b"new\n")  # like `echo new > /dev/stdout`
    drain_all(drain)
    assert texts(tmp_path) == [b"a long first line", b"new"]


def test_journal_corruption_is_quarantined_and_output_continues(tmp_path: Path, stdio: Stdio) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, b"one\n")
    drain_all(drain)
    drain.close()
    log = directory_of(tmp_path, NAME) / "log" / ("0" * 20 + ".log")
    log.write_bytes(log.read_bytes()[:-3] + b"???")
    write(stdio.stdout, b"two\n")
    assert texts(tmp_path) == [b"[1 line was damaged here]"]
    drain_all(drain_of(tmp_path))
    assert texts(tmp_path) == [b"[1 line was damaged here]", b"one", b"two"]  # the raw file had it still
    assert [damaged.records for damaged in quarantined_files(log.parent)] == [1]


def test_old_lines_are_removed_beyond_the_limit(tmp_path: Path, stdio: Stdio) -> None:
    drain = Drain(directory_of(tmp_path, NAME), NAME, Logs(keep_bytes=4 * 2**20))
    for _ in range(10):
        write(stdio.stdout, (b"x" * (PART_BYTES_MAX // 4 - 1) + b"\n") * 16)
        drain_all(drain)
    drain.retain(NOW + 10**6)
    assert sum(path.stat().st_size for path in (directory_of(tmp_path, NAME) / "log").iterdir()) < 5 * 2**20


def size_of_log(home: Path) -> int:
    return sum(path.stat().st_size for path in (directory_of(home, NAME) / "log").iterdir())


def test_a_small_limit_holds_while_little_is_written(tmp_path: Path, stdio: Stdio) -> None:
    drain = Drain(directory_of(tmp_path, NAME), NAME, Logs(keep_bytes=2 * 2**20))
    for _ in range(12):
        write(stdio.stdout, (b"x" * 1023 + b"\n") * 1024)
        drain_all(drain)
        drain.retain(NOW)
        assert size_of_log(tmp_path) < 4 * 2**20


@pytest.mark.parametrize("whose", ["unit", "platform"])
def test_a_new_size_limit_applies_immediately(tmp_path: Path, stdio: Stdio, whose: str) -> None:
    drain = drain_of(tmp_path)
    write(stdio.stdout, (b"x" * 1023 + b"\n") * 24 * 1024)
    drain_all(drain)
    drain.retain(NOW)
    assert size_of_log(tmp_path) > 24 * 2**20
    if whose == "unit":
        drain.logs = Logs(keep_bytes=2 * 2**20)
    else:
        drain.bytes_max = 2 * 2**20
    drain.retain(NOW)
    assert size_of_log(tmp_path) < 10 * 2**20  # the newest segment is as large as it was allowed to be
    write(stdio.stdout, (b"x" * 1023 + b"\n") * 4 * 1024)
    drain_all(drain)
    drain.retain(NOW)
    assert size_of_log(tmp_path) < 4 * 2**20


def test_runs_whose_files_are_gone_are_forgotten(tmp_path: Path) -> None:
    drain = drain_of(tmp_path)
    for number in range(1, 21):
        write(prepare(tmp_path, f"{NAME}#{number}").stdout, b"%d\n" % number)
        drain.new_run(number)
        drain_all(drain)
        drain.ended.add(number)
    drain_all(drain)
    assert texts(tmp_path) == [b"%d" % number for number in range(1, 21)]
    assert {file.number for file in raw_files(drain.folder)} == {20} and drain.ended <= {19, 20}


def test_new_run_files_are_found_in_a_seemingly_unchanged_directory(tmp_path: Path, stdio: Stdio) -> None:
    """File timestamps have a granularity of several milliseconds."""
    folder, drain = stdio.stdout.parent, drain_of(tmp_path)
    write(stdio.stdout, b"one\n")
    drain_all(drain)
    before = folder.stat()
    write(prepare(tmp_path, f"{NAME}#2").stdout, b"two\n")
    os.utime(folder, ns=(before.st_atime_ns, before.st_mtime_ns))
    drain.new_run(2)
    drain_all(drain)
    assert texts(tmp_path) == [b"one", b"two"]


def test_concurrent_directory_creation_is_tolerated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The output thread creates it for a new unit."""
    makedirs = os.makedirs

    def make_both(path: str, mode: int = 0o777, exist_ok: bool = False) -> None:
        makedirs(path, mode, exist_ok)
        if path == str(directory_of(tmp_path, NAME)):
            os.mkdir(f"{path}/stdio")

    monkeypatch.setattr(os, "makedirs", make_both)
    assert prepare(tmp_path, f"{NAME}#1").stdout.exists()
