"""`--all`, `--label`, and manual starts and stops affect only the selected units."""

from collections.abc import Iterator

import pytest

from headworks.client import Client
from headworks.errors import NotFound
from support.cli import Site, site
from support.waiting import TIMEOUT_S

UNITS = """
services:
  web: {command: [sleep, "86400"], ready: spawned, labels: {team: plant}, description: Shows  the levels}
  db: {command: [sleep, "86400"], ready: spawned, instances: 2, labels: {team: data}}
  maint: {command: [sleep, "86400"], ready: spawned, trigger: manual}
tasks:
  drop-db: {command: ["true"], trigger: manual}
  nightly: {command: ["true"], trigger: {cron: 0 2 * * *}, labels: {team: plant}}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    """A shared platform; each test begins in the state after the first start."""
    with site(in_process=True) as test_site:
        test_site.up(UNITS)
        yield test_site


def pids(here: Site) -> dict[str, int]:
    """Return the PIDs of the running units."""
    return {name: unit["pid"] for name, unit in here.units().items() if unit["pid"]}


def never_ran(here: Site, *names: str) -> bool:
    return all(here.units()[name]["run"] is None for name in names)


def test_restart_and_reload_affect_only_running_units(here: Site) -> None:
    here.hw("stop", "web", "db.2").good()
    for verb in ("restart", "reload"):
        before = pids(here)
        here.hw(verb, "--all").good()
        after = pids(here)
        assert before.keys() == after.keys() == {"db.1"} and before != after, verb
    output = here.hw("reload", "web").good().out
    assert "main/web remains stopped" in output and pids(here).keys() == {"db.1"}
    here.hw("stop", "--all").good()
    assert here.hw("restart", "--all").good().out == "no service is running\n"
    assert here.hw("reload", "--all", "--json").good().json["status"] == "done"
    assert not pids(here) and never_ran(here, "maint", "drop-db", "nightly")


def test_start_all_starts_only_autostart_units(here: Site) -> None:
    here.hw("stop", "--all").good()
    here.hw("hold", "db.1").good()
    here.hw("start", "--all").good()
    assert pids(here).keys() == {"web", "db.2"} and never_ran(here, "maint", "drop-db", "nightly")
    here.hw("unhold", "db.1").good()
    here.hw("start", "--all").good()
    assert pids(here).keys() == {"web", "db.1", "db.2"}


def test_a_label_narrows_the_all_selector(here: Site) -> None:
    here.hw("start", "--all").good()
    before = pids(here)
    here.hw("restart", "-l", "team=plant").good()
    after = pids(here)
    assert [name for name in before if before[name] != after[name]] == ["web"] and never_ran(here, "nightly", "maint")
    here.hw("stop", "-l", "team!=plant", "--app", "main").good()
    assert pids(here).keys() == {"web"}
    assert here.hw("restart", "-l", "team=data").good().out == "no service is running\n"
    here.hw("start", "db.2", "web", "-l", "team=data").good()
    assert pids(here).keys() == {"web", "db.2"}, "a name that is given is limited, too"
    here.hw("pause", "-l", "team=plant").good()
    assert "paused" in here.hw("why", "nightly").out and "paused" not in here.hw("why", "db.2").out
    here.hw("resume", "-l", "team").good()
    here.hw("start", "--all").good()
    done = here.hw("stop", "-l", "team=plnt")
    assert done.code == 4 and "labels: team=data, team=plant" in done.err
    assert pids(here).keys() == before.keys()


def test_the_api_selects_by_label_as_commands_do(here: Site) -> None:
    here.hw("start", "--all").good()
    client = Client(here.home)
    units = client.call("GET", "/v1/units", label="team=plant")["units"]
    assert [unit["name"] for unit in units] == ["nightly", "web"]
    request = client.call("POST", "/v1/requests", {"verb": "restart", "labels": ["team=plant"]})
    assert request["targets"] == ["main/web"]
    with pytest.raises(NotFound, match="no unit has team=x"):
        client.call("POST", "/v1/requests", {"verb": "stop", "labels": ["team=x"]})
    client.request(request["id"], wait_s=TIMEOUT_S)


def test_a_description_is_shown_with_the_unit(here: Site) -> None:
    here.hw("start", "--all").good()
    for words in (("ps",), ("status", "web"), ("why", "web")):
        assert "Shows the levels" in here.hw(*words).out, words
    assert here.units()["web"]["description"] == "Shows the levels"


def test_down_and_up_preserve_the_requested_states(here: Site) -> None:
    here.hw("start", "--all").good()
    here.hw("stop", "web").good()
    here.hw("start", "maint").good()
    here.hw("down").good()
    output = here.hw("up", "--wait").good().err
    assert pids(here).keys() == {"db.1", "db.2", "maint"}
    assert "web" in output and "`hw start --all`" in output, "a user who expects it to run is told"
    here.hw("stop", "maint").good()


def test_an_abbreviated_name_prints_the_resolved_unit_first(here: Site) -> None:
    for verb in ("stop", "start", "restart", "reload", "hold", "unhold"):
        result = here.hw(verb, "we").good()
        assert result.err.splitlines()[0] == "interpreting we as web", verb
    assert here.hw("run", "nigh").good().err.splitlines()[0] == "interpreting nigh as nightly"
    assert "interpreting" not in here.hw("restart", "web", "main/db", "db.2").good().err


def test_the_name_of_a_run_changes_no_other_run(here: Site) -> None:
    before = pids(here)
    for line in ("stop web#7", "restart web#7", "hold web#7", "stop web#7 --app main", "run nightly#7", "send web#7 1"):
        done = here.hw(*line.split())
        assert done.code == 4 and "expected a unit or instance, not a run" in done.err, line
    assert pids(here) == before


def test_scripts_can_require_exact_names(here: Site) -> None:
    exact, before = {"HEADWORKS_EXACT_NAMES": "1"}, pids(here)
    for words in (("stop", "db", "we"), ("restart", "we"), ("hold", "we"), ("run", "nigh"), ("pause", "nigh")):
        done = here.hw(*words, env=exact)
        assert done.code == 4 and "requires full names" in done.err, words
    assert pids(here) == before
    here.hw("restart", "web", "main/db", "db.2", env=exact).good()


def test_the_name_of_a_removed_unit_stops_no_other_unit(here: Site) -> None:
    """A script may still name it."""
    here.up(f"{UNITS}  ma: {{command: ['true'], trigger: on-start}}\n")
    here.hw("start", "maint").good()
    here.up(UNITS)
    before = pids(here)
    for words in (("stop", "ma"), ("restart", "ma"), ("hold", "ma"), ("stop", "ma", "-a", "main"), ("send", "ma", "x")):
        result = here.hw(*words)
        assert result.code == 4 and "the unit was removed" in result.err, words
    assert pids(here) == before and "maint" in before
    here.hw("stop", "maint").good()


def test_stop_lists_the_schedules_that_remain_active(here: Site) -> None:
    expected_message = "schedules will still start nightly; use `hw hold {}` to prevent that\n"
    assert here.hw("stop", "--all").good().err == expected_message.format("--all")
    assert here.hw("stop", "-l", "team=plant").good().err == expected_message.format("-l team=plant")
    assert here.hw("stop", "web", "drop-db").good().err == ""
    assert here.hw("stop", "nightly", "--json").good().err == ""
    here.hw("hold", "nightly").good()
    assert here.hw("stop", "nightly").good().err == ""
    here.hw("unhold", "nightly").good()
