"""No run is stopped for a restart that is certain to fail."""

import asyncio
import os
import sys
import threading
from pathlib import Path
from typing import Any

import msgspec
import pytest

from headworks.errors import Refused
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Instance, Run, State
from headworks.system.requests import restart_check
from headworks.system.runs.spawn_request import Installation

RUN = Run("main/web#1", 1, "", "", 1, 0.0)


def _see(folder: Path, verb: str = "restart", *, instance: dict[str, Any] | None = None, **unit: Any) -> None:
    """Check whether `web`, which runs in this directory, can be restarted."""
    spec = msgspec.structs.replace(UnitSpec("main", "web", "service", (sys.executable,), str(folder)), **unit)
    web = msgspec.structs.replace(Instance("main/web", "main/web", up=True, run=RUN, number=1), **(instance or {}))
    state = State(spec=PlatformSpec("p", {"main/web": spec}), instances={"main/web": web})
    installation = Installation(str(folder), b"secret")
    asyncio.run(restart_check.check_restart(installation, state, verb, ["main/web"]))


@pytest.mark.parametrize(
    ("unit", "said"),
    [
        ({"directory": "/nowhere/at/all"}, "cannot restart main/web: directory /nowhere/at/all does not exist"),
        ({"command": ("no-such-program",)}, "cannot restart main/web: program `no-such-program` not found"),
        ({"user": "no-such-user"}, "cannot restart main/web: user `no-such-user` does not exist"),
        ({"env": {"KEY": "${file:/nowhere/key}"}}, "cannot restart main/web: .*/nowhere/key"),
    ],
)
def test_missing_prerequisites_are_reported_before_anything_stops(
    tmp_path: Path, unit: dict[str, Any], said: str
) -> None:
    _see(tmp_path)
    with pytest.raises(Refused, match=said) as error:
        _see(tmp_path, **unit)
    assert error.value.hint.startswith("nothing was stopped") and error.value.code == "cannot_start"


def test_only_requests_that_stop_a_run_are_checked(tmp_path: Path) -> None:
    gone = {"directory": "/nowhere/at/all"}
    with pytest.raises(Refused, match="cannot reload"):
        _see(tmp_path, "reload", **gone)
    _see(tmp_path, "reload", reload_signal="HUP", **gone)
    _see(tmp_path, "stop", **gone)
    for instance in ({"run": None}, {"held": True}, {"run": msgspec.structs.replace(RUN, stop_at=1.0)}):
        _see(tmp_path, instance=instance, **gone)


def test_hung_files_block_no_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    is_back, asked = threading.Event(), []

    def isdir(path: str) -> bool:
        asked.append(path)
        return is_back.wait(60)

    monkeypatch.setattr(restart_check, "CHECK_TIMEOUT_S", 0.05)
    monkeypatch.setattr(os.path, "isdir", isdir)
    try:
        _see(tmp_path)
        _see(tmp_path)
        assert len(asked) == 1, "the second request takes no thread"
    finally:
        is_back.set()
        restart_check._hanging[0].result(60)
