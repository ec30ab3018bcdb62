"""Reading machine health: cgroup limits, unresponsive file systems, and mounts with unusual names."""

import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest

from headworks.foundation.procfs import Mount, mount_of, mounts, mounts_in
from headworks.host.machine import compute, control_groups, storage
from headworks.host.machine.machine_reader import MachineReader
from headworks.host.machine.storage import FileSystems, Question
from support.waiting import wait_for


def group(folder: Path, **files: str) -> Path:
    folder.mkdir(parents=True)
    for name, text in files.items():
        (folder / name.replace("__", ".")).write_text(f"{text}\n")
    return folder


def test_cgroup_v2_limits_are_read(tmp_path: Path) -> None:
    """Models a container limited to half a CPU, below a service without a limit."""
    below = group(
        tmp_path / "a/b",
        cpu__max="50000 100000",
        cpu__stat="usage_usec 1500000\nnr_throttled 3",
        memory__max="1000000",
        memory__current="900000",
        memory__stat="anon 1\ninactive_file 300000",
    )
    (tmp_path / "a/cpu.max").write_text("max 100000\n")
    (tmp_path / "a/memory.max").write_text("max\n")
    assert list(control_groups.quotas([below, tmp_path / "a"])) == [control_groups.Quota(0.5, 1.5)]
    (memory,) = control_groups.memories([below, tmp_path / "a"], ("memory.max", "memory.current", "inactive_file"))
    assert (memory.size_bytes, memory.available_bytes, memory.limited) == (1_000_000, 400_000, True)


@pytest.fixture
def small_group() -> Iterator[Path]:
    """A v1 cgroup limited to a fifth of a CPU."""
    folder = next(iter(control_groups.cgroup_directories("cpu")), Path("/nowhere")) / f"headworks-test-{os.getpid()}"
    try:
        folder.mkdir()
        (folder / "cpu.cfs_quota_us").write_text("20000")
    except OSError:
        with suppress(OSError):
            folder.rmdir()
        pytest.skip("needs the right to make a group of version 1 that limits processors")
    yield folder
    wait_for(lambda: not (folder / "cgroup.procs").read_text(), "the end of its processes")
    folder.rmdir()


def test_cpu_usage_is_measured_in_a_group_of_its_own(small_group: Path) -> None:
    """Usage is relative to the cgroup's quota, not to all CPUs."""
    code = f"""
import time
open("{small_group}/cgroup.procs", "w").write("0")
from headworks.host.machine.compute import available_cpus
first, at = available_cpus(), time.monotonic()
while time.monotonic() < at + 1:
    pass
now = available_cpus()
print(now.count, now.limited, 0 < now.busy_s - first.busy_s)
"""
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["0.2", "True", "True"]


def test_a_hung_call_does_not_delay_other_readings() -> None:
    ends = threading.Event()
    question = Question(ends.wait)
    assert not question.is_over(0.0)
    ends.set()
    assert question.is_over(question.began_s + 60)


def test_a_hung_file_system_is_queried_once() -> None:
    """Other file systems are still read."""
    ends = threading.Event()
    file_systems = FileSystems()
    file_systems._open["/proc"] = Question(lambda: ends.wait() and os.statvfs("/"))  # like an unavailable server
    for _ in range(2):
        by_path = {file_system.path: file_system for file_system in file_systems.read(["/"], ["/proc/self/fd"])}
        assert by_path["/proc"].silent_s > 0
        assert by_path["/"].size_bytes > 0
    ends.set()


def test_paths_resolve_to_their_mounts() -> None:
    known = mounts()
    assert mount_of("/proc/self", known) == next(known_mount for known_mount in known if known_mount.path == "/proc")
    facts = ("ext4", "/dev/x", "1:2", "/", frozenset[str](), frozenset[str]())
    known = [Mount("/", *facts), Mount("/data", *facts), Mount("/data x", *facts)]
    places = {
        path: mount.path for path in ("/database", "/data/a", "/data", "/data x/b") if (mount := mount_of(path, known))
    }
    assert places == {"/database": "/", "/data/a": "/data", "/data": "/data", "/data x/b": "/data x"}


def test_host_health_can_be_read(tmp_path: Path) -> None:
    health = MachineReader([str(tmp_path)]).read(["/nowhere/at/all"], [("the test", os.getpid()), ("none", 2**22 + 1)])
    assert set(health.unreadable) <= {"pressure"}
    assert health.processors is not None and health.processors.count <= (os.cpu_count() or 1)
    assert health.memory is not None and 0 < health.memory.available_bytes <= health.memory.size_bytes
    assert any(resource.needed for resource in health.file_systems)
    assert {resource.owner for resource in health.files} <= {"the machine", "the test"}


def test_mount_paths_may_contain_any_bytes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    names = [b"caf\xe9", b"a\rb", "a\u2028b".encode(), b"a\\040-\\040b"]
    lines = [b"9%d 1 0:5 / %s/%s rw - tmpfs  rw\n" % (at, bytes(tmp_path), name) for at, name in enumerate(names)]
    known = mounts_in(b"".join(lines))
    for mount in known:
        os.mkdir(mount.path)
    monkeypatch.setattr(storage, "mounts", lambda: known)
    errors = {Path(mount.path).name: mount.error for mount in FileSystems().read([mount.path for mount in known], [])}
    assert errors == {"caf\\xe9": "", "a\rb": "", "a\u2028b": "", "a - b": ""}


def test_a_shadowed_mount_is_ignored() -> None:
    places = ["3 2 0:3 / /data/in", "4 3 0:4 / /data/in/most", "1 1 0:1 / /", "2 1 0:2 / /data", "5 2 0:5 / /data"]
    known = mounts_in("".join(f"{location} rw shared:1 - tmpfs x rw\n" for location in places).encode())
    assert mount_of("/data/in/most/a", known) == known[4]
    assert mount_of("/data/in/most/a", known[:4]) == known[1]


def test_diskstats_of_all_kernel_versions_are_parsed() -> None:
    numbers = "5 0 0 1000 7 0 8 500 0 0 0"
    table = f"8 0 sda {numbers}\n8 1 sda1 1 2 3 4\n\n\0\0\0\n8 2 sda2 {numbers} 0 0 0 0\n8 3 sda3 {numbers} 0 0 0 0 0 0"
    assert storage.operations_in(table) == dict.fromkeys(("8:0", "8:2", "8:3"), (12, 1.5, 4096))


def test_cpus_renumbered_by_a_container_are_handled() -> None:
    stat = f"cpu  9 9 9 9\ncpu0 100 0 0 5 5 0 0\ncpu1 0 0 200 5 5 0 0 0 7 7\nintr {'0 ' * 100_000}\n"
    tick_s = 1 / os.sysconf("SC_CLK_TCK")
    assert compute.busy_in(stat, {1}) == (pytest.approx(200 * tick_s), 2)
    assert compute.busy_in(stat, {4, 5}) == (pytest.approx(300 * tick_s), 2)


def test_caches_count_as_available_memory(tmp_path: Path) -> None:
    meminfo = "MemTotal: 1000 kB\nMemFree: 10 kB\nMemAvailable: 20 kB\nHugePages_Total: 0\n\nOdd:\n"
    arcstats = "name type data\nc_min  4  102400\nsize  4  614400\nl2_size  4  99999999\n"
    assert compute.memory_in(meminfo).available_bytes == 20 * 1024
    assert compute.memory_in(meminfo, arcstats).available_bytes == 520 * 1024
    assert compute.memory_in(meminfo.replace("20 kB", "2000 kB")).available_bytes == 1000 * 1024
    full = group(tmp_path / "a", memory__max="1000", memory__current="999", memory__stat="active_file 800")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(control_groups, "cgroup_directories", lambda controller: () if controller else (full,))
        assert [limit.available_bytes for limit in control_groups.memory_limits()] == [801]
