"""Replacing the system process, as after an update, refuses no request and barely delays clients."""

import os
import subprocess
import sys
import threading
import time
from statistics import median

from headworks.client.calls import exchange
from support.platform import Platform, running, service

REPLACED = 5
LOAD = "import headworks.system.__main__, headworks.system.api.application, headworks.system.transport.server"
PAUSE_S = 0.005


class _Caller(threading.Thread):
    """Sends requests continuously, each on a new connection."""

    def __init__(self, platform: Platform) -> None:
        super().__init__()
        self._path = str(platform.socket)
        self.over = threading.Event()
        self.longest_s = 0.0
        self.problems: list[str] = []

    def run(self) -> None:
        while not self.over.wait(PAUSE_S):
            began = time.monotonic()
            try:
                status, _ = exchange(self._path, "GET", "/v1/platform", timeout_s=60)
                assert status == 200, status
            except Exception as error:
                self.problems.append(repr(error))
            self.longest_s = max(self.longest_s, time.monotonic() - began)


def _load_s() -> float:
    """Return the import time of the system process."""
    began = time.monotonic()
    subprocess.run([sys.executable, "-c", LOAD], check=True, env={"PATH": os.environ["PATH"]})
    return time.monotonic() - began


def test_requests_wait_less_than_the_startup_time_during_a_replacement() -> None:
    """The comparison is relative, because absolute times depend on the machine's load."""
    waits, loads = [], []
    with running() as platform:
        platform.apply(*(service(f"unit{number}", ["sleep", "1000"]) for number in range(20)))
        for _ in range(REPLACED):
            caller = _Caller(platform)
            caller.start()
            try:
                platform.replace_system()
            finally:
                caller.over.set()
                caller.join()
            assert caller.problems == []
            waits.append(caller.longest_s)
            loads.append(_load_s())
    print(f"waited {[round(each, 2) for each in waits]} s, loading takes {[round(each, 2) for each in loads]} s")
    assert median(waits) < 0.6 * median(loads)
