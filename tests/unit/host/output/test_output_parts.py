"""Outside Linux, raw output is split into parts, and consumed parts are deleted."""

import os
import re
import time
from pathlib import Path

import pytest

from headworks.host.output import drain, files
from headworks.host.output.reader import LogQuery, read_logs
from headworks.host.portable_boot import output_pipe
from headworks.model.specs import Logs
from support.waiting import wait_for

NAME = "main/web"
LINES = [b"line %05d" % number for number in range(1000)]
TEXT = b"\n".join([*LINES, b""])


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drain, "IS_LINUX", False)
    monkeypatch.setattr(output_pipe, "PART_BYTES", 500)
    monkeypatch.setattr(output_pipe, "READ_BYTES", 37)


def write(path: Path, data: bytes, backlog_bytes: int = 1 << 20) -> None:
    pipe = output_pipe.OutputPipe(str(path), backlog_bytes)
    with os.fdopen(pipe.write_end, "wb") as file:
        file.write(data)
    wait_for(lambda: pipe.is_drained)


def consume(home: Path, **limits: int) -> None:
    """Each step has a new drain, as after a crash of the system process."""
    has_more = True
    while has_more:
        consumer = drain.Drain(files.directory_of(home, NAME), NAME, Logs(**limits))
        has_more = consumer.step(time.time()).more
        consumer.close()


def logged(home: Path, stream: str = "stdout") -> list[bytes]:
    return [line.data for line in read_logs(home, [NAME], LogQuery(stream=stream, unread=True))]


def raw_bytes(home: Path) -> int:
    return sum(file.path.stat().st_size for file in files.raw_files(files.directory_of(home, NAME)))


def test_every_line_is_logged_once_and_its_space_is_freed(tmp_path: Path) -> None:
    stdio = files.prepare(tmp_path, f"{NAME}#1")
    write(stdio.stdout, TEXT)
    write(stdio.stderr, TEXT[:3300])
    assert logged(tmp_path) == LINES
    consume(tmp_path)
    assert (logged(tmp_path), logged(tmp_path, "stderr")) == (LINES, LINES[:300])
    assert raw_bytes(tmp_path) < 1200


def test_a_line_may_span_parts(tmp_path: Path) -> None:
    write(files.prepare(tmp_path, f"{NAME}#1").stdout, b"x" * 5000 + b"\n")
    consume(tmp_path)
    assert logged(tmp_path) == [b"x" * 5000]
    assert raw_bytes(tmp_path) < 1100


def test_windows_line_endings_are_converted_across_reads(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(output_pipe, "LINE_ENDING", b"\r\n")
    write(files.prepare(tmp_path, f"{NAME}#1").stdout, TEXT.replace(b"\n", b"\r\n") + b"end\r")
    assert logged(tmp_path) == [*LINES, b"end\r"]


def test_without_a_consumer_the_oldest_parts_are_dropped(tmp_path: Path) -> None:
    write(files.prepare(tmp_path, f"{NAME}#1").stdout, TEXT, backlog_bytes=2000)
    assert 1500 < raw_bytes(tmp_path) < 2200
    kept = [line for line in logged(tmp_path) if b"dropped" not in line]
    assert kept == LINES[-len(kept) :]
    assert sum(map(int, re.findall(rb"(\d+) bytes dropped", b"".join(logged(tmp_path))))) == len(TEXT) - 11 * len(kept)


def test_the_backlog_limit_covers_all_parts(tmp_path: Path) -> None:
    write(files.prepare(tmp_path, f"{NAME}#1").stdout, TEXT)
    consume(tmp_path, backlog_bytes=2200)
    kept = [line for line in logged(tmp_path) if b"dropped" not in line]
    assert 140 < len(kept) <= 200
    assert kept == LINES[-len(kept) :]


def test_a_part_is_kept_until_it_is_both_complete_and_consumed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drain, "PART_BYTES_MAX", 200)
    write(files.prepare(tmp_path, f"{NAME}#1").stdout, TEXT[:1320])
    consume(tmp_path)
    assert logged(tmp_path) == LINES[:120]
    assert raw_bytes(tmp_path) > 0
