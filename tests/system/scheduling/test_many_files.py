"""Detecting a new file among ten thousand that match the same pattern."""

import json
import os

from support.cli import site
from support.waiting import wait_for

LOAD = """
tasks:
  load:
    command: [sh, -c, 'cat "$HEADWORKS_RECORDS" >> diary']
    trigger: {file: {path: "in/*.csv", stable: 1s, mode: coalesce}}
"""


def test_a_new_file_starts_its_task_in_a_large_directory() -> None:
    with site() as here:
        here.write(LOAD)
        inbox = here.folder / "in"
        inbox.mkdir()
        for number in range(10_000):
            (inbox / f"2026-{number:05}.csv").touch()
        (inbox / "2027-newest.csv").touch()
        os.utime(inbox / "2027-newest.csv", (1, 1))  # the oldest come first: none waits for all others
        here.hw("up", ".", "-d").good()
        diary = here.folder / "diary"
        wait_for(lambda: "2027-newest" in diary.read_text(), "the run of the newest name", timeout_s=30.0)
        wait_for(lambda: diary.read_text().count("\n") == 10_001, "the runs of all others")

        here.hw("debug", "system", "restart").good()
        (inbox / "next.csv").touch()
        wait_for(lambda: "next.csv" in diary.read_text(), "the run of the next file")
        lines = diary.read_text().splitlines()
        assert len(lines) == len({json.loads(line)["file"] for line in lines}) == 10_002
