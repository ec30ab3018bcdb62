"""Reads delay no other client: neither a file that does not respond nor a log of gigabytes."""

import os
import signal
from itertools import pairwise
from pathlib import Path

from headworks.client import Answer, Client
from headworks.host.output.files import directory_of
from headworks.host.output.lines import Line, pack_lines
from headworks.streams.log.journal import Journal
from support.cli import site, troubles
from support.platform import running, task
from support.waiting import TIMEOUT_S, wait_for

UNITS = """
services:
  web: {command: [sleep, "86400"], ready: spawned}
  hung: {command: [echo, "${file:away}"]}
tasks:
  also-hung: {command: [echo], env_file: away}
  other: {command: [echo, hello]}
"""


def test_a_file_that_hangs_blocks_only_its_own_unit() -> None:
    """A FIFO without a writer simulates an unavailable network drive: opening it blocks in the kernel."""
    with site() as here:
        os.mkfifo(here.folder / "away")
        here.write(UNITS)
        here.hw("up", str(here.folder), "-d").good()
        web = here.until("web", "ready")
        platform = Client(here.home)  # quicker than commands: Headworks waits only 5 s for the file
        platform.ask("run", ["also-hung"])
        os.kill(web["pid"], signal.SIGKILL)
        other = platform.ask("run", ["other"])
        assert platform.request(other["id"], wait_s=TIMEOUT_S)["status"] == "done"
        wait_for(lambda: _unit(platform, "web")["pid"] not in (None, web["pid"]), "web to run again")
        assert _unit(platform, "also-hung")["found"] == "starting"  # so all this happened while the file was awaited
        here.hw("stop", "hung").good()
        assert here.until("also-hung", "failed")["reason"].endswith("or a FIFO without a writer)")
        assert any("timed out after 3 s" in text for text in troubles(here, "variables"))


def _unit(platform: Client, name: str) -> Answer:
    matching: Answer = next(unit for unit in platform.units()["units"] if unit["name"] == name)
    return matching


def test_a_long_log_is_not_scanned_for_stderr_lines() -> None:
    """Showing a unit that never writes to stderr must not read its whole log."""
    with running() as platform:
        platform.apply(task("talkative", ["true"]))
        with Journal.open(directory_of(platform.home, "main/talkative") / "log") as journal:
            for number in range(60):
                line = Line("main/talkative#1", "stdout", 1000.0 + number, b"")
                journal.append_packed(pack_lines(line, [b"x" * 999] * 1000, {}), durable=False)
        read = [_bytes_read(platform.system_pid())]
        for _ in range(5):
            assert platform.get("/v1/units/talkative")["stderr"] == []
            read.append(_bytes_read(platform.system_pid()))
        # Once it may have read the log for another reason, such as looking for damage.
        assert min(after - before for before, after in pairwise(read)) < 20_000_000


def _bytes_read(pid: int) -> int:
    lines = Path(f"/proc/{pid}/io").read_text().splitlines()
    return int(next(line for line in lines if line.startswith("rchar")).split()[1])
