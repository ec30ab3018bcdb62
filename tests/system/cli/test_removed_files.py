"""Sockets, logs and the working directory are removed while the platform runs."""

import shutil
from collections.abc import Iterator

import pytest

from headworks.home import Layout
from support.cli import Site, site
from support.waiting import wait_for

TALKER = "services:\n  talker: {command: [sh, -c, 'while :; do echo hello; sleep 0.1; done']}\n"
IN_REMOVED_FOLDER = ("sh", "-c", 'mkdir gone && cd gone && rmdir ../gone && exec "$@"', "sh")


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up(TALKER)
        yield test_site


def test_absolute_paths_need_no_working_directory(here: Site) -> None:
    here.hw("apply", str(here.folder), before=IN_REMOVED_FOLDER).good()


@pytest.mark.parametrize("command", ["validate", "init", "session -c ps"])
def test_a_command_that_needs_the_deleted_working_directory_reports_it(here: Site, command: str) -> None:
    done = here.hw(*command.split(), before=IN_REMOVED_FOLDER, timeout_s=20)
    assert done.code == 1
    assert "cannot use the current directory: it was removed" in done.err


def test_output_continues_in_a_new_log(here: Site) -> None:
    for file in wait_for(lambda: list((here.home / Layout.UNITS).rglob("*.log"))):
        file.unlink()
    wait_for(lambda: "hello" in here.hw("logs", "talker").out)


def test_removed_output_is_not_taken_for_a_unit_that_never_ran() -> None:
    with site() as test_site:
        test_site.up("services:\n  quiet: {command: [sleep, 1000]}\n")
        shutil.rmtree(test_site.home / Layout.UNITS / "main")
        assert "hw restart quiet" in test_site.hw("logs", "quiet").err


def test_boot_creates_its_socket_again(here: Site) -> None:
    (here.home / Layout.BOOT_SOCKET).unlink()
    here.hw("restart", "talker").good()  # boot checks on each request
    assert (here.home / Layout.BOOT_SOCKET).stat().st_mode & 0o777 == 0o600
    here.hw("up", "-d").good()


def test_down_needs_no_socket() -> None:
    with site() as test_site:
        test_site.up()
        (test_site.home / Layout.BOOT_SOCKET).unlink()
        test_site.hw("down", "--timeout", "20").good()
