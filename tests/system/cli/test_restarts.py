"""The messages for restarts that are due, fail, cannot succeed, or time out."""

from collections.abc import Iterator

import pytest

from support.cli import Site, site

pytestmark = pytest.mark.ordered

UNITS = """
services:
  api:
    command: [sh, -c, 'test ! -e broken || { echo "line 3: no port" >&2; exit 3; }; exec sleep 86400']
    ready: {alive: 200ms}
    restart: {policy: never}
  sub: {command: [sleep, "86400"], directory: sub, ready: spawned, env: {MOTTO: "${file:motto.txt}"}}
"""
SLOW = """
  slow: {command: [sleep, "86400"], ready: {exec: ["false"], every: 100ms}}
  late: {command: [sleep, "86400"], ready: spawned, depends_on: {slow: ready}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as here:
        (here.folder / "sub").mkdir()
        (here.folder / "motto.txt").write_text("one")
        here.up(UNITS)
        yield here


def test_a_failed_restart_shows_the_exit_code_and_the_last_output(here: Site) -> None:
    (here.folder / "broken").touch()
    try:
        done = here.hw("restart", "api")
        assert (done.code, done.out) == (1, "main/api failed: exited with status 3; restart policy is 'never'\n")
        assert done.err.startswith("recent output of api#2:\n  line 3: no port\n")
    finally:
        (here.folder / "broken").unlink()
        here.hw("restart", "api").good()


def test_a_restart_that_cannot_work_stops_nothing(here: Site) -> None:
    pid, other = here.units()["sub"]["pid"], here.units()["api"]["pid"]
    (here.folder / "sub").rename(here.folder / "elsewhere")
    try:
        done = here.hw("restart", "sub")
        assert done.code == 2 and "cannot restart main/sub: directory " in done.err
        assert "nothing was stopped" in done.err and here.units()["api"]["pid"] == other
        done = here.hw("restart", "--all")  # the others restart
        assert (done.code, done.out) == (1, "main/api is ready\n")
        assert "cannot restart main/sub: directory " in done.err
        assert here.units()["sub"]["pid"] == pid and here.units()["api"]["pid"] != other
    finally:
        (here.folder / "elsewhere").rename(here.folder / "sub")
    here.hw("restart", "sub").good()


def test_a_deleted_directory_does_not_count_as_an_edited_file(here: Site) -> None:
    elsewhere = here.root / "elsewhere"
    here.folder.rename(elsewhere)
    try:
        done = here.hw("restart", "sub", folder=here.root)
        assert done.code == 2 and "platform.yaml is missing" in done.err and "hw apply" not in done.err
    finally:
        elsewhere.rename(here.folder)


def test_a_changed_file_is_reported_until_the_service_has_read_it(here: Site) -> None:
    expected_message = "motto.txt has changed, but sub still runs with the old contents; run `hw restart sub`"
    asked = (("status",), ("up", "-d"), ("up", ".", "-d"), ("plan",), ("apply",))
    for words in asked:
        assert expected_message not in "".join(here.hw(*words).good()[1:]), words
    (here.folder / "motto.txt").write_text("two")
    for words in asked:
        assert expected_message in "".join(here.hw(*words).good()[1:]), words
    here.hw("restart", "sub").good()
    assert expected_message not in here.hw("status").good().out


def test_a_failed_wait_reports_its_reason(here: Site) -> None:
    here.write(UNITS + SLOW)
    done = here.hw("up", str(here.folder), "--wait", "--timeout", "2")
    assert done.code == 124
    assert "  slow is starting: not ready yet: `false` exited with status 1\n" in done.err
    assert "  late is waiting: needs main/slow to be ready (it is starting)\n" in done.err
    done = here.hw("restart", "slow", "--timeout", "2")
    assert done.code == 124 and "  slow is starting: not ready yet: `false` exited with status 1\n" in done.err


def test_restart_and_stop_report_that_they_had_to_kill() -> None:
    with site(in_process=True) as here:
        here.up("""
services:
  db: {command: [sleep, "86400"], ready: spawned, stop: {signal: WINCH, grace: 200ms}}
""")
        note = "was killed because it did not exit within stop.grace"
        assert here.hw("restart", "db").good().out == f"main/db is ready (main/db#1 {note})\n"
        assert here.hw("stop", "db").good().out == f"main/db is stopped (main/db#2 {note})\n"
        assert here.hw("restart", "db").good().out == "main/db is ready\n"
