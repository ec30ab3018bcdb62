"""Stops, starts or replaces the system process through boot, while units keep running."""

import time
from pathlib import Path

from headworks.client import Answer
from headworks.client.boot import connect_to_boot
from headworks.host.boot_client_blocking import BootConnection

REPLACE_TIMEOUT_S = 60.0
POLL_INTERVAL_S = 0.02


def change_system(home: Path, action: str) -> Answer:
    """Ask boot to apply an action to the system process, and return the resulting status."""
    with connect_to_boot(home) as boot:
        old = boot.call("hello")["system"]
        status: Answer = boot.call("system", action="stop" if action == "hold" else action)["system"]
        return _wait_for_replacement(boot, old) if action == "restart" else status


def _wait_for_replacement(boot: BootConnection, old: Answer) -> Answer:
    """Return the system process's status once its replacement is up or has failed to start."""
    deadline = time.monotonic() + REPLACE_TIMEOUT_S
    while True:
        status: Answer = boot.call("hello")["system"]
        is_new = status["state"] == "up" and status["pid"] != old["pid"]
        has_failed = status["state"] == "waiting" and status["restarts"] > old["restarts"] + 1
        if is_new or has_failed or status["state"] == "held" or time.monotonic() > deadline:
            return status
        time.sleep(POLL_INTERVAL_S)
