"""Output survives the death of its reader and a full disk, each line exactly once."""

import resource
import subprocess
from pathlib import Path

import pytest

from headworks.host.output.files import prepare
from headworks.host.output.lines import Line
from headworks.host.output.output import Output
from headworks.host.output.reader import LogQuery, read_logs
from support.processes import started
from support.streams import tailer, writer
from support.waiting import TIMEOUT_S, wait_for

RUN = "main/web.1#1"
COUNT = 40_000


def finish(home: Path) -> list[Line]:
    """Return the log after a final reader has drained the output."""
    output = Output(home)
    output.start()
    output.ended(RUN).result(TIMEOUT_S)
    output.close()
    return list(read_logs(home))


def check(lines: list[Line], count: int) -> None:
    """Every number once, in order, on its stream, none shortened."""
    for stream, numbers in (("stdout", [n for n in range(count) if n % 3]), ("stderr", list(range(0, count, 3)))):
        received = [line.data for line in lines if line.stream == stream]
        assert received == [b"%d " % number + b"x" * (number * 31 % 500) for number in numbers]


def test_the_checker_detects_lost_duplicated_and_truncated_lines() -> None:
    good = [Line(RUN, "stdout" if n % 3 else "stderr", 0.0, b"%d " % n + b"x" * (n * 31 % 500)) for n in range(9)]
    check(good, 9)
    for bad in (good[:5] + good[6:], good[:5] + good[4:], [*good[:5], good[5]._replace(data=b"5 xx"), *good[6:]]):
        with pytest.raises(AssertionError):
            check(bad, 9)


def test_killing_the_reader_neither_loses_nor_duplicates_a_line(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, RUN)
    kills = 0
    with started(writer(stdio.stdout, stdio.stderr, COUNT)) as child:
        while child.poll() is None or kills < 5:
            before = sum(1 for _ in read_logs(tmp_path))
            with started(tailer(tmp_path), stdout=subprocess.PIPE) as reader:
                assert reader.stdout is not None and reader.stdout.readline() == b"started\n"
                wait_for(lambda before=before: sum(1 for _ in read_logs(tmp_path)) > before or child.poll() is not None)
                reader.kill()
            kills += 1
        assert child.returncode == 0
    assert kills >= 5
    check(finish(tmp_path), COUNT)


def test_output_is_readable_while_the_system_process_is_down(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, RUN)
    with started(writer(stdio.stdout, stdio.stderr, 3000)) as child:
        child.wait(TIMEOUT_S)
    check(list(read_logs(tmp_path, wanted=LogQuery(unread=True))), 3000)
    check(finish(tmp_path), 3000)
    check(list(read_logs(tmp_path, wanted=LogQuery(unread=True))), 3000)


def test_on_a_full_disk_lines_wait_until_there_is_room(tmp_path: Path) -> None:
    stdio = prepare(tmp_path, RUN)
    with started(tailer(tmp_path), stdout=subprocess.PIPE) as reader:
        assert reader.stdout is not None and reader.stdout.readline() == b"started\n"
        limit = resource.prlimit(reader.pid, resource.RLIMIT_FSIZE)
        resource.prlimit(reader.pid, resource.RLIMIT_FSIZE, (100_000, limit[1]))
        with started(writer(stdio.stdout, stdio.stderr, 3000)) as child:
            child.wait(TIMEOUT_S)
            assert child.returncode == 0
        assert b"cannot write to the journal" in reader.stdout.readline()
        assert sum(1 for _ in read_logs(tmp_path)) < 3000
        resource.prlimit(reader.pid, resource.RLIMIT_FSIZE, limit)
        wait_for(lambda: sum(1 for _ in read_logs(tmp_path)) == 3000)
    check(finish(tmp_path), 3000)
