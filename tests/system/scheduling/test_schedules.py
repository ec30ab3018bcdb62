"""Managing schedules from the command line, on a real platform."""

import os
import signal
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from support.cli import HW, Site, site
from support.waiting import wait_for

UTC_CLOCK = {"TZ": "UTC"}
UNITS = """
zone: Europe/London
calendars:
  business-days: {weekdays: Mo-Fr, without: holidays}
  holidays: {file: holidays.txt}
tasks:
  daily:
    command: [sh, -c, 'echo "$HEADWORKS_NOMINAL_AT $0 $1"', "${run_date}", "${run_time}"]
    trigger: {cron: 30 6 * * *}
  working:
    command: [echo, work]
    trigger: {cron: 0 9 * * *, days: business-days, spread: 10m}
  spring: {command: [echo, spring], trigger: {cron: 30 1 * 3 SuL, clock: {gap: skip}}}
  often: {command: [echo, tick], trigger: {every: 1s}}
  rests: {command: [echo, tock], trigger: {every: 1s, from: end}}
  sees: {command: [echo, seen], trigger: {change: /user/recipes}}
  follows: {command: [echo, followed], trigger: {after: [daily, sees], any: true}}
  one-of-many: {command: [sleep, "86400"], concurrency: 2}
  greets: {command: [echo, hello], trigger: on-start}
services:
  shop: {command: [sleep, "86400"], ready: spawned, calendar: {days: 1970-01-01, start: 06:00}}
  open: {command: [sleep, "86400"], ready: spawned, calendar: {restart: 04:00}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """One platform; each test has units of its own."""
    with site() as test_site:
        (test_site.folder / "holidays.txt").write_text(
            "2026-12-25 Christmas Day\n2030-01-01..2030-01-31 a long January\n"
        )
        test_site.write(UNITS)
        test_site.hw("up", str(test_site.folder), "-d").good()
        yield test_site


def _lines(here: Site, unit: str) -> list[str]:
    return [line.partition(" | ")[2] for line in here.hw("logs", unit).out.splitlines()]


def test_backfill_runs_each_past_time_with_its_own_date(here: Site) -> None:
    here.hw("backfill", "daily", "2026-03-28", "2026-03-30", env=UTC_CLOCK).good()

    def march() -> list[str]:
        return [line for line in _lines(here, "daily") if line.startswith("2026-03")]

    wait_for(lambda: len(march()) >= 3, "three lines of output")
    assert march() == [  # clocks went forward on the 29th
        "2026-03-28T06:30:00Z 2026-03-28 063000",
        "2026-03-29T05:30:00Z 2026-03-29 063000",
        "2026-03-30T05:30:00Z 2026-03-30 063000",
    ]
    none = here.hw("backfill", "daily", "2026-03-28 07:00", "2026-03-28 08:00", env=UTC_CLOCK)
    assert none.code == 2 and "no scheduled times in that range" in none.err
    wait_for(lambda: "followed" in _lines(here, "follows"), "the task that follows any of two")


def test_next_shows_upcoming_and_skipped_runs(here: Site) -> None:
    asked = ("next", "working", "--since", "2030-01-31 00:00", "-n", "3")
    shown = here.hw(*asked, "--json", env=UTC_CLOCK).json["firings"]
    assert [item["suppressed"] for item in shown] == [
        "2030-01-31 is not a scheduled day",
        "",
        "2030-02-02 is not a scheduled day",
    ]
    offset_s = shown[0]["at"] - datetime(2030, 1, 31, 9, tzinfo=UTC).timestamp()
    assert 0 <= offset_s < 600, "the share of `spread`"
    assert "skipped: " in here.hw(*asked, env=UTC_CLOCK).out
    real = here.hw(*asked, "--only-real", "--json", env=UTC_CLOCK).json["firings"]
    assert real[0]["at"] == shown[1]["at"] and not any(item["suppressed"] for item in real)
    spring = here.hw("next", "spring", "--since", "2026-03-01", "-n", "1", env=UTC_CLOCK).out
    assert "2026-03-29 01:00:00" in spring and "skipped: clocks go forward from 01:00 to 02:00" in spring


def test_next_has_one_line_for_each_unit(here: Site) -> None:
    """A frequent task hides no other task."""
    words = here.hw("next").good().out.split()
    assert {name: words.count(name) for name in ("often", "daily", "spring")} == {"often": 1, "daily": 1, "spring": 1}


def test_a_one_off_scheduled_run_can_be_listed_and_cancelled(here: Site) -> None:
    later = (datetime.now() + timedelta(days=2)).strftime("%Y-%m-%d %H:%M")
    assert f"working will run at {later}:00" in here.hw("run", "working", "--at", later).good().err
    (request,) = [item for item in here.hw("requests", "--json").json["requests"] if item["args"].get("at")]
    coming = here.hw("next", "working", "--json").json["firings"]
    assert f"scheduled by request {request['id']}" in [item["trigger"] for item in coming]
    here.hw("cancel", "working").good()
    wait_for(lambda: here.hw("requests", request["id"], "--json").json["requests"][0]["status"] == "failed", "its end")
    assert here.hw("run", "working", "--at", "2020-01-01 06:00").code == 2
    here.hw("run", "working", "--at", "1s").good()
    wait_for(lambda: "work" in _lines(here, "working"), "the booked run")


def test_a_change_in_the_store_starts_a_task_once(here: Site) -> None:
    here.hw("store", "put", "/user/recipes/bread", "flour").good()
    wait_for(lambda: _lines(here, "sees") == ["seen"], "the run")
    assert here.hw("store", "get", "/user/recipes/bread").out == "flour"
    assert here.hw("store", "put", "/app/main/x", "1").code == 8
    here.hw("store", "rm", "/user/recipes/bread").good()
    wait_for(lambda: _lines(here, "sees") == ["seen", "seen"], "the run after the removal")
    here.hw("store", "put", "/user/recipes", "all of them").good()
    wait_for(lambda: _lines(here, "sees") == ["seen"] * 3, "the run for the entry itself")
    here.hw("store", "rm", "/user/recipes").good()
    assert here.hw("store", "ls", "--json").json["entries"] == []


def test_a_store_watcher_sees_writes_and_deletions(here: Site, tmp_path: Path) -> None:
    log_file, key = tmp_path / "told", "/user/watched/one"
    with log_file.open("wb") as out:
        watching = subprocess.Popen([HW, "store", "watch", "/user/watched"], env=here.environment(), stdout=out)
    try:
        wait_for(
            lambda: here.hw("store", "put", key, "1").good() and f"  {key}\n" in log_file.read_text(), "the change"
        )
        here.hw("store", "rm", key).good()
        wait_for(lambda: f"  {key}  removed\n" in log_file.read_text(), "the removal")
    finally:
        watching.terminate()
        watching.wait()


def test_a_pause_suspends_schedules_until_it_expires(here: Site) -> None:
    for unit in ("often", "rests"):
        wait_for(lambda unit=unit: _lines(here, unit), f"{unit} to run")  # type: ignore[misc]
    here.hw("pause", "often", "rests").good()
    wait_for(lambda: not {here.units()[unit]["run"] for unit in ("often", "rests")} - {None}, "the last runs to end")
    runs = {unit: here.hw("status", unit, "--json").json["instances"][0]["last"]["id"] for unit in ("often", "rests")}
    wait_for(lambda: "ScheduleSkipped" in here.hw("events", "often", "--kind", "ScheduleSkipped").out, "a skipped time")
    assert "the unit is paused (scheduled runs are skipped)" in here.hw("why", "often").out
    for unit, run in runs.items():
        assert here.hw("status", unit, "--json").json["instances"][0]["last"]["id"] == run
    here.hw("resume", "often", "rests").good()
    for unit, run in runs.items():
        wait_for(
            lambda unit=unit, run=run: here.hw("status", unit, "--json").json["instances"][0]["last"]["id"] != run,  # type: ignore[misc]
            f"{unit} to run again",
        )


def test_all_schedules_are_paused_and_resumed_at_once(here: Site) -> None:
    paused = here.hw("pause", "--all", "--reason", "new disks").good().out
    assert "often is paused" in paused
    assert "one-of-many" not in paused
    assert "new disks" in here.hw("events", "often", "--kind", "TriggersPaused").out
    assert here.hw("pause", "--all", "often").code == 2
    here.hw("resume", "--all").good()
    again = here.hw("resume", "--all").good()
    assert "no schedule is paused" in again.out + again.err


def test_services_keep_their_hours_and_tasks_take_a_free_slot(here: Site) -> None:
    assert here.until("open", "ready")["wanted"] == "up"
    assert here.units()["shop"]["found"] == "inactive"
    assert "outside its service hours" in here.hw("why", "shop").out
    first, second, third = (here.hw("run", "one-of-many", "-d") for _ in range(3))
    assert first.code == second.code == third.code == 0
    wait_for(lambda: all(here.units()[f"one-of-many.{number}"]["pid"] for number in (1, 2)), "two runs at once")
    here.hw("cancel", "one-of-many").good()  # the third waits no longer
    here.hw("stop", "one-of-many").good()


def test_on_start_means_once_for_each_start_of_the_platform(here: Site) -> None:
    wait_for(lambda: _lines(here, "greets") == ["hello"], "its run")
    old = here.pid("system")
    os.kill(old, signal.SIGKILL)
    wait_for(lambda: here.pid("system") != old, "another system process")
    here.hw("up", str(here.folder), "-d").good()
    here.hw("run", "one-of-many", "-d").good()  # it looks at its units again
    assert _lines(here, "greets") == ["hello"]
    here.hw("down").good()
    here.hw("up", str(here.folder), "-d").good()
    wait_for(lambda: _lines(here, "greets") == ["hello", "hello"], "its second run")
