"""A wrong clock is corrected while the platform runs. Only boot and the system process see the fake clock."""

import os
import sys
from pathlib import Path

from headworks.host.boot_process import install_boot
from headworks.model.specs import Ready
from support.platform import running, service, task

WRONG = "import time, pathlib; _t = time.time; time.time = lambda: _t() + float(pathlib.Path({path!r}).read_text())\n"
SYSTEM = """
import runpy, sys
sys.argv = ["headworks.system", {home!r}]
runpy.run_module("headworks.system", None, "__main__")
"""


def test_a_corrected_clock_ends_no_task(tmp_path: Path) -> None:
    home, by_s = tmp_path / "home", tmp_path / "by_s"
    by_s.write_text("-36000")
    wrong = WRONG.format(path=str(by_s))
    system = [sys.executable, "-c", wrong + SYSTEM.format(home=str(home))]
    install_boot(home, system, {"PATH": os.environ["PATH"]})
    loop = home / "runtime/boot/modules/hwboot/loop.py"
    first = "from __future__ import annotations\n"
    loop.write_text(loop.read_text().replace(first, first + wrong, 1))
    with running(home, argv=system) as platform:
        slow = task("slow", ["sleep", "1000"], timeout_s=7200.0)
        platform.apply(slow, service("web", ["sleep", "1000"], ready=Ready("spawned")))
        platform.call("POST", "/v1/requests", {"verb": "run", "targets": ["main/slow"]})
        before = {name: platform.until_found(name, "ready") for name in ("main/slow", "main/web")}
        by_s.write_text("0")
        platform.kill_system()
        for name, was in before.items():
            now = platform.instance(name)
            assert (now["found"], now["pid"], now["run"]) == ("ready", was["pid"], was["run"])
            assert 0 <= now["since_at"] - was["since_at"] - 36_000 < 60
