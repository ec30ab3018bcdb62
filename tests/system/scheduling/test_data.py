"""Records and files that start tasks, on a real platform whose system process is killed meanwhile."""

import base64
import json
import os
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.model.scheduling.triggers import Data, File
from headworks.streams.log.log import Log
from headworks.streams.log.record_batch import Record
from support.platform import Platform, running, task
from support.waiting import wait_for

ROUNDS = 4


@pytest.fixture(scope="module")
def platform() -> Iterator[Platform]:
    with running() as instance:
        yield instance


def _append(log: Log, topic: str, numbers: range) -> None:
    """Records of which every second one is hot."""
    for number in numbers:
        now_ms = time.time_ns() // 1_000_000
        value = json.dumps({"number": number, "hot": number % 2 == 0}).encode()
        log.partition(topic, number % 2).write([Record(f"pump-{number}".encode(), value, (), now_ms)], now_ms=now_ms)
    log.flush()


def _told(diary: Path) -> list[int]:
    """Return the numbers that the runs have logged."""
    return [json.loads(line)["value"]["number"] for line in diary.read_text().splitlines()] if diary.exists() else []


def test_each_matching_record_is_in_exactly_one_run_across_kills(platform: Platform) -> None:
    diary, failpoint = platform.home / "diary", platform.home / "runtime/system/die_at"
    trigger = Data(topic="raw", key="pump-*", where="value.hot")
    script = f'cat "$HEADWORKS_RECORDS" >> {diary}'
    with Log.open(platform.home) as log:
        log.create("raw", partitions=2)
        _append(log, "raw", range(1000, 1010))  # before the first poll, so these do not count
        platform.apply(task("load", ["/bin/sh", "-c", script], triggers=(trigger,), concurrency=2))
        wait_for(lambda: _places(platform, "load") >= 3, "the trigger to know where it begins")
        for number in range(ROUNDS):
            _append(log, "raw", range(number * 10, number * 10 + 10))
            failpoint.write_text(f"after_commit:{number + 1}")  # committed, but not started
            platform.kill_system()
            wait_for(lambda: not failpoint.exists(), "the death")
    expected = [number for number in range(ROUNDS * 10) if number % 2 == 0]
    wait_for(lambda: len(_told(diary)) >= len(expected), "all records to be in a run")
    assert Counter(_told(diary)) == Counter(expected)
    assert not list((platform.home / "runtime/records/main").glob("*.new"))


def _places(platform: Platform, unit: str) -> int:
    """Return the number of positions that a unit's trigger stores."""
    watched = json.loads(platform.get(f"/v1/store/app/main/armed/{unit}"))["watched"]
    return len(watched["0"]["places"]) if watched else 0


def test_a_file_starts_a_task_once_it_is_complete(platform: Platform, tmp_path: Path) -> None:
    diary, inbox = platform.home / "files", tmp_path / "inbox"
    trigger = File(folder=f"{inbox}/", pattern="*.csv", stable_s=1.0)
    script = f'echo "$HEADWORKS_RECORDS_COUNT $(cat "$HEADWORKS_FILE")" >> {diary}'
    platform.apply(task("take", ["/bin/sh", "-c", script], triggers=(trigger,)))
    inbox.mkdir()
    (inbox / "one.csv").write_text("first")
    (inbox / "one.txt").write_text("another kind")
    wait_for(lambda: diary.exists() and "1 first" in diary.read_text(), "the run of the first file")
    platform.kill_system()
    (inbox / "new").write_text("second")
    os.rename(inbox / "new", inbox / "two.csv")
    wait_for(lambda: len(diary.read_text().splitlines()) >= 2, "the run of the second file")
    assert diary.read_text().splitlines() == ["1 first", "1 second"]


def test_a_file_with_a_non_utf8_name_starts_its_run_and_affects_no_other(platform: Platform, tmp_path: Path) -> None:
    diary, inbox = platform.home / "odd", tmp_path / "inbox"
    inbox.mkdir()
    script = f'cat "$HEADWORKS_FILE" "$HEADWORKS_RECORDS" >> {diary}'
    trigger = File(folder=f"{inbox}/", pattern="*", stable_s=0.2)
    platform.apply(task("odd", ["/bin/sh", "-c", script], triggers=(trigger,)))
    pid = platform.system_pid()
    name = os.fsencode(inbox) + b"/gr\xf6\xdfe.csv"
    with open(name, "wb") as file:
        file.write(b"8.5\n")
    wait_for(lambda: diary.exists() and diary.read_text().count("\n") >= 2, "the run of the file")
    content, printed = diary.read_text().splitlines()
    assert content == "8.5" and base64.b64decode(json.loads(printed)["file"]["base64"]) == name
    platform.until_found("main/odd", "done")
    (event,) = platform.get("/v1/events?kind=DataFired&about=main/odd")["events"]
    assert "gr\\xf6\\xdfe.csv" in event["text"]
    assert platform.system_pid() == pid
