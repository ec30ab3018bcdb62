"""A start is prepared with little work: ten thousand may come at once."""

import subprocess
import sys
from pathlib import Path

from headworks.host.output import files
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.system.runs import spawn_request
from headworks.system.runs.spawn_request import Installation
from support.effort import calls_of

CALLS_MAX = 425
SEARCHES_MAX = 20
UNIT = UnitSpec("main", "web", "service", ("/bin/sleep", "1000"), "/tmp", instances=10_000)


def test_a_start_is_prepared_with_little_work(tmp_path: Path) -> None:
    installation, platform = Installation(str(tmp_path), b"secret"), PlatformSpec("p", {UNIT.full_name: UNIT})

    def prepare(run: str) -> None:
        launch = spawn_request.expand(installation, platform, UNIT, run)
        spawn_request.check(launch, run)
        spawn_request.note_private(installation, UNIT, launch)
        spawn_request.initial_request(installation, UNIT, launch, 0)
        files.prepare(tmp_path, run)

    for number in range(1, 4):
        prepare(f"main/web.1#{number}")
    assert calls_of(lambda: prepare("main/web.2#1")) <= CALLS_MAX
    assert calls_of(lambda: prepare("main/web.1#4")) <= CALLS_MAX, "files of earlier runs are not looked at"


def test_imports_trigger_few_garbage_collections() -> None:
    """Without a home the system process ends when it has loaded its modules."""
    code = (
        "import atexit, gc, runpy; searches = lambda: sum(one['collections'] for one in gc.get_stats()); "
        "before = searches(); atexit.register(lambda: print(searches() - before)); "
        "runpy.run_module('headworks.system', run_name='__main__')"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert "usage" in done.stderr and int(done.stdout) <= SEARCHES_MAX
