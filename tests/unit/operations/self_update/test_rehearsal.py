"""The error when a version fails to start on a copy of the state. Real versions are in system/releases."""

import sys
from pathlib import Path

import pytest

from headworks.errors import Error
from headworks.operations.self_update.rehearsal import rehearse


@pytest.mark.parametrize(
    ("program", "told"),
    [
        ("raise ImportError('no module named tomorrow')", "ImportError: no module named tomorrow"),
        ("import time; time.sleep(1000)", "was not ready within 0.5 s"),
        ("import os; os.abort()", "exited without output"),
    ],
)
def test_the_last_output_is_the_reason_for_a_failed_rehearsal(tmp_path: Path, program: str, told: str) -> None:
    python = tmp_path / "python"
    python.write_text(f"#!{sys.executable} -IS\n{program}\n")
    python.chmod(0o755)
    with pytest.raises(Error) as raised:
        rehearse(tmp_path / "home", str(python), tmp_path / "copy", 0.5 if "sleep" in program else 30.0)
    assert told in raised.value.hint
