"""When basic OS operations fail, `hw` prints the reason without a traceback and leaves nothing running."""

import shutil
import subprocess

import pytest

from headworks.client import Client
from headworks.client.boot import pid_of
from headworks.errors import Unavailable
from headworks.operations import platform_start
from support.cli import HW, SLEEPER, Site, site
from support.disks import fill, mounted


def _used(here: Site) -> None:
    """A home in which a platform ran before."""
    here.write(SLEEPER)
    here.hw("up", "-d", ".").good()
    here.hw("down").good()


def test_a_read_only_home_is_refused() -> None:
    with site() as here, mounted(here.home, "size=24m,mode=700"):
        _used(here)
        subprocess.run(["mount", "-o", "remount,ro", str(here.home)], check=True)
        for words in (("up", "-d", "."), ("up", "-d")):
            done = here.hw(*words)
            assert (done.code, done.err.splitlines()[0]) == (
                2,
                f"hw: cannot use {here.home} as a home directory: read-only file system",
            )
        here.hw("down").good()


def test_a_start_on_a_full_disk_without_a_reserve_is_refused() -> None:
    with site() as here, mounted(here.home, "size=24m,mode=700"):
        _used(here)
        shutil.rmtree(here.home / "runtime/reserve", ignore_errors=True)
        fill(here.home / "filler")
        done = here.hw("up", "-d")
        assert done.code == 2 and f"cannot use {here.home} as a home directory: no space left on device" in done.err
        assert pid_of(here.home) is None
        here.hw("down").good()
        (here.home / "filler").unlink()
        here.hw("up", "--wait").good()
        here.hw("down").good()


@pytest.mark.parametrize("is_new", [True, False])
def test_a_low_open_file_limit_is_reported_with_a_hint(is_new: bool) -> None:
    with site() as here:
        here.write(SLEEPER)
        if not is_new:
            _used(here)
        done = here.hw("up", "-d", ".", before=("prlimit", "--nofile=64:64"))
        assert done.code == 69 and "too many open files" in done.err and "ulimit -n" in done.err, done


def _refused_start() -> Unavailable:
    """Return the error from starting a new home, which leaves nothing behind."""
    with site() as here:
        early = platform_start.EarlyBoot.begin(here.home)
        assert early is not None
        with pytest.raises(Unavailable) as raised, platform_start.rollback_on_failure(here.home, early):
            early.join()
            platform_start.start(Client(here.home).at_once())
        assert not (here.home / "runtime").exists()
    return raised.value


def test_a_failed_system_start_is_reported_sooner_than_a_slow_start(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(platform_start, "system_argv", lambda home: [f"{home}/runtime/system/python"])
    monkeypatch.setattr(platform_start, "SYSTEM_S", 3600.0)
    assert _refused_start().message == "cannot start the system process: No such file or directory"


@pytest.mark.parametrize(
    ("said", "message", "hint"),
    [
        ("echo first; echo the reason", "cannot start the system process: the reason", "first\nthe reason"),
        ("echo the reason", "cannot start the system process: the reason", ""),
        (
            "echo Too many open files",
            "cannot start the system process: Too many open files",
            "run `hw down`, then raise the limit with `ulimit -n 1024`",
        ),
    ],
)
def test_a_discarded_new_home_reports_the_cause_and_no_deleted_path(
    said: str, message: str, hint: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(platform_start, "system_argv", lambda home: ["/bin/sh", "-c", f"{said}; exit 1"])
    error = _refused_start()
    assert error.message == message
    assert error.hint.removeprefix("last output:\n") == hint


def test_unwritable_stdout_is_handled_cleanly() -> None:
    with site() as here:
        here.up()
        for words, code, expected_message in (
            ("ps >/dev/full", 1, "hw: cannot write the output: no space left on device\n"),
            ("ps --json >/dev/full", 1, "hw: cannot write the output: no space left on device\n"),
            ("--help >/dev/full", 1, "hw: cannot write the output: no space left on device\n"),
            ("ps >&-", 0, ""),
            ("status <&- >&- 2>&-", 0, ""),
        ):
            done = subprocess.run(
                ["bash", "-c", f"{HW} {words}"], env=here.environment(), capture_output=True, text=True, check=False
            )
            assert (done.returncode, done.stdout, done.stderr) == (code, "", expected_message), words
