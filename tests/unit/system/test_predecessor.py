"""The imports of a system process before it starts units, or asks its predecessor to exit."""

import subprocess
import sys
from pathlib import Path

SCRIPT = """
import asyncio, sys
from importlib import import_module
from pathlib import Path
import headworks.system.__main__
from headworks.store import open_store
from headworks.system.startup.predecessor import LATER
from headworks.values.embedded import open_values

async def begin(folder):
    await (await open_store(folder)).close()
    await (await open_values(folder)).close()
    from headworks.system.api import application
    from headworks.system.transport import server
    server.Server(application.application(None))

for name in LATER[int(sys.argv[2]):]:
    import_module(name)
before = set(sys.modules)
asyncio.run(begin(Path(sys.argv[1])))
print(*sorted(name for name in set(sys.modules) - before if name.startswith(("headworks", "uvicorn", "sqlite3"))))
"""


def _loaded_late(folder: Path, without: int) -> list[str]:
    argv = [sys.executable, "-c", SCRIPT, str(folder), str(without)]
    return subprocess.run(argv, stdout=subprocess.PIPE, check=True, text=True).stdout.split()


def test_no_module_is_imported_while_requests_wait(tmp_path: Path) -> None:
    assert _loaded_late(tmp_path, 0) == []
    assert "headworks.store.sqlite.engine" in _loaded_late(tmp_path, 1), "the check sees what is missing"


def test_units_start_before_the_config_loader_and_web_server_are_imported() -> None:
    """The first unit starts when the imports of this process are done; pydantic alone would take half of that time."""
    code = "import sys, headworks.system.__main__; print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], stdout=subprocess.PIPE, check=True, text=True).stdout.split()
    assert "headworks.config.run_environment" in loaded
    assert [name for name in ("pydantic", "yaml", "starlette", "uvicorn") if name in loaded] == []
