"""Which `python` of the installation the units of other users can run."""

import sys
import tempfile
from pathlib import Path

import pytest

from headworks.system.runs.spawn_request import Installation


@pytest.mark.parametrize(("mode", "expected"), [(0o755, "first"), (0o700, "/usr/bin")], ids=["open", "closed"])
def test_a_user_who_cannot_enter_the_home_gets_the_python_of_headworks(
    monkeypatch: pytest.MonkeyPatch, mode: int, expected: str
) -> None:
    monkeypatch.setattr(sys, "executable", "/usr/bin/python3")
    with tempfile.TemporaryDirectory() as home:
        first = Path(home, "first")
        first.mkdir()
        Path(home).chmod(mode)
        installation = Installation(home, b"", interpreter_dir=str(first))
        assert installation.interpreter_dir_for("nobody") == str(Path(home, expected))
        assert installation.interpreter_dir_for("") == str(first)
