"""The launcher tries a new version at most three times, then falls back to the last known good one.

The versions are small programs, and boot is the real one. Real versions: system/releases/test_platform_upgrade.py.
"""

import os
import resource
import signal
import subprocess
import time
from pathlib import Path

import pytest

from headworks.home import Layout
from headworks.host.boot_process import start_boot, stop_boot
from headworks.host.platform_versions import (
    Version,
    Versions,
    broken_version,
    changed,
    create,
    launcher_argv,
    prove,
    record_fallback,
    switch,
    versions_of,
)
from headworks.streams.log.recovery.redo_replay import new_header
from headworks.streams.log.redo_format import FRAMES_START, Extent, encode_frame
from support.boot import PYTHON, TELL, Node
from support.processes import alive
from support.waiting import wait_for

GOOD = TELL + "\ntell('READY=1')\nwhile True: time.sleep(0.05); tell('WATCHDOG=1')"
BROKEN = {
    "raises": "raise ImportError('no module named tomorrow')",
    "is never ready": "import time; print('I think', flush=True); time.sleep(1000)",
    "dies": TELL + "\ntell('READY=1'); time.sleep(0.3); sys.exit('out of ideas')",
}
STRIKES = """
import os, runpy, signal, sys
left = int(sys.argv.pop(1))
def struck(real):
    def call(*words, **more):
        global left
        left -= 1
        if left == 0: os.kill(os.getpid(), signal.SIGKILL)
        return real(*words, **more)
    return call
for name in ("open", "fsync", "replace", "close", "execv"): setattr(os, name, struck(getattr(os, name)))
sys.argv.pop(0)
runpy.run_path(sys.argv[0], run_name="__main__")
"""


def install(node: Node, number: int, code: str) -> Version:
    """Install a version whose Python runs this script, regardless of its arguments."""
    name = f"0.{number}"
    program = Path(node.home, "modules/headworks/version", name, "bin/python")
    program.parent.mkdir(parents=True)
    note = f"import sys\nwith open('{node.home}/starts', 'a') as file: file.write('{name}\\n')"
    program.write_text(f"#!{PYTHON[0]} -IS\n{note}\n{code}\n")
    program.chmod(0o755)
    return Version(number, name, f"version/{name}/bin/python", "trial", at=time.time())


def begin(node: Node, code: str) -> Version:
    """A home whose current version is on trial."""
    node.install(watchdog_s=0.3, load_s=0.6)
    good = install(node, 1, GOOD)
    create(Path(node.home), Version(1, "0.1", good.python, "good", proved_at=1.0), "")
    new = install(node, 2, code)
    switch(Path(node.home), new)
    return new


def starts(node: Node) -> list[str]:
    return Path(node.home, "starts").read_text().split()


def found(node: Node) -> Versions:
    versions = versions_of(node.home)
    assert versions is not None
    return versions


@pytest.mark.parametrize("how", BROKEN)
def test_a_version_that_fails_three_times_is_rolled_back(node: Node, how: str) -> None:
    begin(node, BROKEN[how])
    boot = start_boot(node.home)["pid"]
    unit = node.spawn("main/web#1", "sleep", "1000")
    wait_for(lambda: found(node).current == 1 and node.hello()["system"]["state"] == "up", "the old version")
    assert starts(node) == ["0.2"] * 3 + ["0.1"]
    rejected = found(node).rejected
    assert rejected is not None and rejected.starts == 3
    expected = {"raises": "tomorrow", "dies": "out of ideas", "is never ready": "I think"}
    assert expected[how] in rejected.reason
    assert node.hello()["pid"] == boot and alive(unit)
    stop_boot(node.home)  # and after a reboot
    start_boot(node.home)
    wait_for(lambda: starts(node)[-2:] == ["0.1", "0.1"], "the same version")


def launch(node: Node, *, strike: int = 0, full: bool = False) -> tuple[int, str]:
    """Run the launcher as boot does; the version that it starts only prints its name."""
    argv = launcher_argv(node.home)
    words = [*argv[:3], "-c", STRIKES, str(strike), *argv[5:]] if strike else argv
    limit = (lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (0, 0))) if full else None
    done = subprocess.run(words, capture_output=True, text=True, check=False, preexec_fn=limit)
    return done.returncode, done.stdout.strip()


def prepared(node: Node) -> None:
    """As `begin`, with versions that print their names."""
    begin(node, "print('new')")
    Path(node.home, "modules/headworks/version/0.1/bin/python").write_text("#!/bin/sh\necho old\n")
    Path(node.home, "modules/headworks/version/0.2/bin/python").write_text("#!/bin/sh\necho new\n")


def test_a_killed_launcher_counts_at_most_one_extra_start(node: Node) -> None:
    prepared(node)
    record = Path(node.home, "modules/headworks/versions.json")
    before = record.read_bytes()
    for strike in range(1, 100):
        record.write_bytes(before)
        code, _ = launch(node, strike=strike)
        if code != -signal.SIGKILL:
            break
        outputs = [launch(node)[1] for _ in range(4)]
        assert outputs in (["new", "new", "new", "old"], ["new", "new", "old", "old"]), strike
        assert found(node).current == 1
    assert strike > 8, "the launcher was killed at each step"


def test_a_full_disk_starts_the_old_version_and_counts_no_attempt(node: Node) -> None:
    """A start that cannot be counted could be repeated for ever."""
    prepared(node)
    assert [launch(node, full=True) for _ in range(5)] == [(0, "old")] * 5
    assert launch(node) == (0, "new") and found(node).current == 2


def test_a_version_without_its_environment_is_rolled_back_immediately(node: Node) -> None:
    prepared(node)
    os.unlink(f"{node.home}/modules/headworks/version/0.2/bin/python")
    assert launch(node) == (0, "old")
    rejected = found(node).rejected
    assert rejected is not None and "no such file" in rejected.reason.lower()


@pytest.mark.parametrize("damage", ["no longer exists", "python3.13 has replaced python3.11", "__main__.py is empty"])
def test_a_proved_version_with_a_broken_environment_is_skipped_and_reported(node: Node, damage: str) -> None:
    prepared(node)
    prove(node.home, 2)
    python = Path(node.home, "modules/headworks/version/0.2/bin/python")
    module = python.parent.parent / "lib/python3.11/site-packages/headworks/system/__main__.py"
    module.parent.mkdir(parents=True)
    module.write_text("pass")
    record_fallback(node.home, 1)
    assert launch(node) == (0, "new") and not broken_version(node.home)
    if "exists" in damage:
        python.unlink()
    elif "replaced" in damage:
        python.symlink_to(python.rename(python.with_name("python3.13")))
    else:
        module.write_text("")
    assert launch(node) == (0, "old")
    assert found(node).current == 2 and damage in broken_version(node.home)
    record_fallback(node.home, 1)
    assert found(node).current == 1 and "0.2 was rolled back to 0.1" in broken_version(node.home)


@pytest.mark.parametrize(
    ("fallback", "log_state", "is_started"),
    [
        ("0.2.0", "after a power cut", False),
        ("0.1.0", "after a power cut", False),
        ("0.3.0", "after a power cut", True),
        ("0.20.0", "after a power cut", True),
        *(("0.2.0", state, True) for state in ("same boot", "checkpointed", "zeroed", "missing")),
    ],
)
def test_a_fallback_that_would_discard_the_redo_log_is_refused(node, fallback, log_state, is_started):
    prepared(node)
    prove(node.home, 2)
    home = Path(node.home)
    with changed(home) as record:
        record["versions"][0]["name"] = fallback
    (home / "modules/headworks/version/0.2/bin/python").unlink()
    header = new_header(home)
    frame = encode_frame(header.generation, [Extent("orders-0", 0, 0, 1, b"batch")])
    if log_state == "checkpointed":
        header = new_header(home)
    if log_state != "same boot":
        header = header._replace(boot_id=b"the earlier boot")
    content = header.encode().ljust(FRAMES_START, b"\0") + frame
    (home / Layout.REDO_LOG).parent.mkdir(parents=True, exist_ok=True)
    if log_state != "missing":
        (home / Layout.REDO_LOG).write_bytes(bytes(len(content)) if log_state == "zeroed" else content)
    result = subprocess.run(launcher_argv(home), capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == ((0, "old\n") if is_started else (1, ""))
    assert ("would discard records" in result.stderr.strip().rpartition("\n")[2]) != is_started


def test_a_home_can_be_moved(node: Node, tmp_path: Path) -> None:
    prepared(node)
    moved = tmp_path / "home"
    os.rename(node.home, moved)
    try:
        argv = launcher_argv(moved)
        assert str(moved) in argv[-1]
        assert subprocess.run(argv, capture_output=True, text=True, check=True).stdout == "new\n"
    finally:
        os.rename(moved, node.home)
