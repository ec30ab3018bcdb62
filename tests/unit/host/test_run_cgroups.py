"""Cgroup placement and reporting, on ordinary files. tests/vm/test_limits.py covers enforcement by the kernel."""

import os
import socket
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.core.health.unit_limits import OOM_ALERT_S, oom_faults, saturation_faults
from headworks.errors import Refused
from headworks.host import port_owners
from headworks.host.cgroups.delegation import choose_delegation, holder_name, holder_unit_file, slice_name
from headworks.host.cgroups.run_group import usage_of, with_group_kill
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Exit, Instance, Now, Run, State
from headworks.model.supervision.resource_limits import CgroupUsage, ResourceLimits
from headworks.operations.machine.systemd_service import unit_file
from headworks.system.boot.messages import ended
from headworks.system.requests.validate import check_config
from headworks.system.runs.hooks.cgroup import check_enforceable

USER = "/user.slice/user-1000.slice"


@pytest.mark.parametrize(
    ("group", "uid", "has_systemd", "parent"),
    [
        (f"{USER}/user@1000.service/app.slice/a.service", 1000, True, f"{USER}/user@1000.service/app.slice"),
        (f"{USER}/user@1000.service/app.slice/a.scope", 1001, True, None),
        (f"{USER}/session-4.scope", 1000, True, None),
        (f"{USER}/session-4.scope", 0, True, "/system.slice"),
        ("/system.slice/headworks.service", 999, True, None),  # as installed by version 0.1.0
        ("/", 0, False, ""),
    ],
)
def test_the_cgroup_subtree_depends_on_how_the_platform_runs(
    group: str, uid: int, has_systemd: bool, parent: str | None
) -> None:
    delegation = choose_delegation(group, uid, has_systemd=has_systemd)
    assert (delegation and str(delegation.parent).removeprefix("/sys/fs/cgroup")) == parent


def test_a_system_service_finds_its_installed_holder() -> None:
    home = Path("/srv/my plant")
    service, holder = unit_file("plant", ["python"], root=True, user="ann", home=home), holder_unit_file(home, "ann")
    assert all(f"Slice={slice_name(home)}\n" in text for text in (service, holder))
    assert f"Wants={holder_name(home)}\n" in service
    delegation = choose_delegation(f"/system.slice/{slice_name(home)}/a.service", 1000, has_systemd=True)
    assert delegation and f"{delegation.parent}/{holder_name(home)}/keep" in holder


def test_a_node_without_cgroups_rejects_only_its_own_units(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("headworks.foundation.procfs.CGROUP_MOUNT", tmp_path)
    unit = UnitSpec("main", "web", "service", ("sh",), "/", resources=ResourceLimits(pids=5))
    check_enforceable([replace(unit, here=())])
    with pytest.raises(Refused, match="limits of main/web: this machine does not use cgroup v2"):
        check_config(State(), PlatformSpec("p", {unit.full_name: unit}), Now(1.0, 1.0), 1 << 20)


@pytest.mark.parametrize(
    ("events", "message", "expected"),
    [
        ("oom 1\noom_kill 2", {"known": False}, "killed by SIGKILL (out of memory: exceeded its limit of 500 MB)"),
        ("oom 0\noom_kill 2", {"code": 0}, "killed by SIGKILL (out of memory)"),
        ("oom 0\noom_kill 0", {"signal": 9}, "killed by SIGKILL"),
    ],
)
def test_only_an_exceeded_limit_is_blamed(tmp_path: Path, events: str, message: dict[str, int], expected: str) -> None:
    (tmp_path / "memory.max").write_text("499998720\n")
    (tmp_path / "memory.events").write_text(events)
    assert str(ended("main/web#1", with_group_kill(tmp_path, message)).exit) == expected


def test_usage_excludes_the_page_cache(tmp_path: Path) -> None:
    assert usage_of(tmp_path) is None
    (tmp_path / "cpu.stat").write_text("usage_usec 1500000\nnr_throttled 30\n")
    (tmp_path / "memory.stat").write_text("anon 100\nfile 9000\nshmem 20\n")
    assert usage_of(tmp_path) == CgroupUsage(cpu_s=1.5, memory_bytes=120, throttled_s=3.0)


def test_only_current_saturation_is_a_fault() -> None:
    before = CgroupUsage(throttled_s=100, forks_denied=3)
    assert not list(saturation_faults("main/web", before, replace(before, throttled_s=102), 15))
    faults = saturation_faults("main/web", before, CgroupUsage(throttled_s=110, forks_denied=4), 15)
    assert [fault.id for fault in faults] == ["limits.cpus:main/web", "limits.pids:main/web"]


def test_an_oom_fault_expires() -> None:
    run = Run("main/web#1", 1, "", "", 1, 0.0, exit=Exit(signal="KILL", oom=True), ended_at=50.0)
    instance = Instance("main/web", "main/web", last=run)
    assert [fault.text for fault in oom_faults(instance, 60.0)] == ["web was killed by SIGKILL (out of memory)"]
    assert not list(oom_faults(instance, 50.0 + OOM_ALERT_S))


def test_a_listener_in_the_cgroup_belongs_to_the_run(tmp_path, monkeypatch):
    """A container's processes do not descend from the run's main process."""
    monkeypatch.setattr(port_owners, "group_of", lambda home, run: tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as server, subprocess.Popen(["cat"], stdin=subprocess.PIPE) as main:
        run, port = port_owners.CheckedRun("main/a#1", main.pid, str(tmp_path), "lock"), server.getsockname()[1]
        assert port_owners.Processes(run).listener(port).who == "unrelated"
        (tmp_path / "cgroup.procs").write_text(f"{os.getpid()}\n")
        assert port_owners.Processes(run).listener(port).who == "run"


@pytest.mark.parametrize(("denied", "code", "expected"), [
    (16, 0, "out of resources: its limit of 12 processes denied 16 new ones"),
    (16, 3, "exited with status 3"),
    (0, 0, "exited with status 0"),
])  # fmt: skip
def test_a_run_whose_process_limit_dropped_work_does_not_succeed(tmp_path, denied, code, expected) -> None:
    (tmp_path / "pids.max").write_text("12\n")
    (tmp_path / "pids.events").write_text(f"max {denied}\n")
    assert str(ended("main/job#1", with_group_kill(tmp_path, {"code": code})).exit) == expected
