"""The file source in a real platform, from `hw init --from` to repeated kills."""

import json
import subprocess
import sys

from support import csv_logger
from support.cli import site
from support.processes import end, end_subreaper, started, with_environment
from support.sizes import size
from support.waiting import TIMEOUT_S, wait_for

KILLS = size("LOGGER_KILLS", 4, gate=2)


def test_a_logger_that_is_killed_with_the_platform_yields_each_row_once() -> None:
    with site() as here:
        (logs := here.folder / "logs").mkdir()
        command = [sys.executable, csv_logger.__file__, str(logs)]

        def rows() -> list[dict[str, object]]:
            return list(map(json.loads, here.hw("topic", "tail", "readings", "--raw", "-n", "100000").out.splitlines()))

        def rotations() -> int:
            return len(list(logs.glob("tank.csv.*")))

        with started(command):
            wait_for(lambda: rotations() >= 2)
        assert "level" in here.hw("init", "plant", "--from", "file:logs/*.csv").good().out
        assert '"note":"two' in here.hw("stage", "try", "tank", folder=here.folder / "plant").good().out
        here.write("stages: {tank: {from: 'file:logs/*.csv', to: 'readings?every=0s'}}")
        for _ in range(KILLS):
            with started(command):
                goal = (rotations() + 3) * csv_logger.ROWS_PER_FILE
                here.hw("up", str(here.folder), "-d").good()
                wait_for(lambda goal=goal: len(rows()) > goal)  # type: ignore[misc]
                end_subreaper(here.pid("boot"))
                end(with_environment("HEADWORKS_HOME", str(here.home)))
        (logs / "stop").touch()
        count = int(subprocess.run(command, capture_output=True, check=True, timeout=TIMEOUT_S).stdout)
        here.hw("up", str(here.folder), "-d").good()
        wait_for(lambda: len(rows()) >= count)
        stored = rows()
        firsts = [row["n"] for row in stored[:: csv_logger.ROWS_PER_FILE]]
        by_age = [path.name for path in sorted(logs.iterdir(), key=lambda path: path.stat().st_mtime_ns)]
        expected = [{"n": number, "level": number + 0.5, "note": "two\nlines"} for number in range(count)]
        assert stored == expected, f"the files were read as {firsts}, and were modified as {by_age}"
        assert "tank.csv" not in here.hw("status").out
