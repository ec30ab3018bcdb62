"""Runs the tests of the trends' pure JavaScript in Node.js."""

import shutil
import subprocess
from pathlib import Path

from headworks.console.pages import STATIC


def test_calendar_state_and_traces(tmp_path: Path) -> None:
    shutil.copytree(STATIC / "trends", tmp_path / "trends")
    (tmp_path / "package.json").write_text('{"type": "module"}')
    tests = shutil.copy(Path(__file__).with_name("trend_logic.test.mjs"), tmp_path)
    done = subprocess.run(["node", tests], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
