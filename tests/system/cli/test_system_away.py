"""Commands wait while boot restarts the system process, and report the reason if it does not start."""

import json
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from headworks.client import Client
from headworks.client.boot import connect_to_boot
from headworks.errors import Unavailable
from support.cli import HW, Site, site
from support.processes import alive
from support.waiting import wait_for

COMMANDS = (
    "send sleeper drain", "values set level 2", "values ls", "values get level", "next", "next sleeper", "events",
    "events sleeper", "requests", "config", "graph", "why sleeper", "status sleeper", "store ls", "start sleeper",
    "topic ls",
)  # fmt: skip


def _waits_long(here: Site) -> bool:
    """Return whether repeated failures have made boot's backoff long."""
    with connect_to_boot(here.home) as boot:
        system = boot.call("hello")["system"]
    return system["state"] == "waiting" and (system["next_try_at"] or 0) - time.time() > 1.5


@pytest.mark.slow
def test_every_command_waits_for_the_system_process() -> None:
    with site() as here:
        here.up()
        here.hw("values", "set", "level", "1").good()
        wait_for(lambda: "level" in "".join(map(Path.read_text, here.home.rglob("values.json"))), "its copy")
        settings = here.home / "runtime/boot/settings.json"
        good = settings.read_text()
        response = json.loads(good)
        response["system"]["argv"] = ["/bin/false"]
        settings.write_text(json.dumps(response))
        os.kill(here.pid("system"), signal.SIGKILL)
        wait_for(lambda: _waits_long(here), "boot to wait before its next try")
        with pytest.raises(Unavailable, match="its system process is starting"):
            Client(here.home).call("GET", "/v1/config")
        log_file = here.folder / "said"
        with log_file.open("w") as file:
            told_why = subprocess.Popen([HW, "values", "get", "level"], env=here.environment(), stderr=file)
        wait_for(lambda: "its system process is starting; waiting" in log_file.read_text(), "the reason")

        begun = {
            line: subprocess.Popen(
                [HW, *line.split()], env=here.environment(), cwd=here.folder, stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT, text=True,
            )
            for line in COMMANDS
        }  # fmt: skip
        settings.write_text(good)
        answers = {line: process.communicate(timeout=180)[0] for line, process in begun.items()}
        assert {line: answers[line] for line, process in begun.items() if process.returncode} == {}
        assert told_why.wait(180) == 0
        assert "queued `drain` for sleeper#1" in answers["send sleeper drain"]


def test_commands_do_not_wait_for_a_held_system_process() -> None:
    with site() as here:
        here.up()
        here.hw("debug", "system", "hold").good()
        wait_for(lambda: here.hw("ps").code == 69, "the system process to be away")
        for line in ("send sleeper drain", "values ls", "stop sleeper"):
            done = here.hw(*line.split())
            assert done.code == 69 and "hw debug system release" in done.err, done
        here.hw("debug", "system", "release").good()
        here.hw("values", "ls").good()
        assert here.units()["sleeper"]["wanted"] == "up", "what was refused is not done later"


def test_a_restart_returns_when_the_new_process_responds() -> None:
    """The next command must be served by the updated code."""
    with site() as here:
        here.up()
        old = here.pid("system")
        response = here.hw("debug", "system", "restart", "--json").good().json
        assert response["state"] == "up" and response["pid"] not in (None, old)
        assert here.hw("status", "--json").good().json["system_pid"] == response["pid"]


def test_without_boot_commands_report_surviving_units_and_up_adopts_them() -> None:
    with site() as here:
        here.up("services: {web: {command: [sleep, '86400'], instances: 2, ready: spawned}}")
        pids = {name: unit["pid"] for name, unit in here.units().items()}
        boot, system = here.pid("boot"), here.pid("system")
        os.kill(boot, signal.SIGSTOP)  # or it would bring the system process back at once
        os.kill(system, signal.SIGKILL)
        os.kill(boot, signal.SIGKILL)
        wait_for(lambda: not alive(boot) and not alive(system), "both to be gone")
        for line in ("ps", "status", "start web", "why web", "requests", "values ls", "apply", "session"):
            done = here.hw(*line.split())
            assert done.code == 69 and "the boot process was killed; 2 units are still running" in done.err, done
            assert "run `hw up` to adopt them" in done.err, done
        here.hw("up", "-d").good()
        assert {name: here.until(name, "ready")["pid"] for name in pids} == pids
        here.hw("down").good()
