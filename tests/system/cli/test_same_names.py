"""Names resolve alike in commands, the API and the client, including those of runs and removed units."""

from collections.abc import Iterator

import pytest

from headworks.client import Client
from headworks.errors import NotFound, Refused
from support.cli import Site, site
from support.waiting import wait_for

UNITS = "tasks:\n  db-backup: {command: [echo]}\n"


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as test_site:
        test_site.up(UNITS + "  db: {command: [echo]}\n")
        for name, text in (("db", "removed"), ("db-backup", "first"), ("db-backup", "second")):
            test_site.hw("run", name, "--", text).good()
        wait_for(lambda: len(output(test_site)) == 3, "all output")
        test_site.up(UNITS)
        wait_for(lambda: "db" not in test_site.units(), "db to be removed")
        yield test_site


def output(here: Site, *names: str) -> list[str]:
    return [line["text"] for line in Client(here.home).call("GET", "/v1/logs", name=names)["lines"]]


@pytest.mark.parametrize(
    ("name", "lines"), [("db", ["removed"]), ("db-b", ["first", "second"]), ("db-backup#1", ["first"])]
)
def test_cli_and_api_select_the_same_runs_for_logs(here: Site, name: str, lines: list[str]) -> None:
    assert here.hw("logs", name, "--raw").good().out.split() == lines
    assert output(here, name) == lines


def test_a_second_run_is_not_left_out_silently(here: Site) -> None:
    with pytest.raises(Refused, match="cannot combine a run with other runs"):
        output(here, "db-backup#1", "db-backup#2")


def test_events_of_a_removed_unit_are_its_own(here: Site) -> None:
    events = Client(here.home).events(about="db", kind="RunEnded")["events"]
    assert [event["about"].partition("#")[0] for event in events] == ["main/db"]
    assert here.hw("events", "db", "--kind", "RunEnded", "--json").good().json["events"] == events


@pytest.mark.parametrize(
    ("name", "hint"), [("db*", "wildcards are not supported"), ("DB-BACKUP", "did you mean db-backup")]
)
def test_patterns_and_capitals_are_explained(here: Site, name: str, hint: str) -> None:
    assert hint in here.hw("restart", name).err
    with pytest.raises(NotFound, match=hint):
        output(here, name)


def test_the_client_accepts_the_same_names_as_the_cli(here: Site) -> None:
    client = Client(here.home)
    assert [line.data for line in client.logs(["db"])] == [b"removed"]
    assert [line.data for line in client.logs(["db-backup#1"])] == [b"first"]
    assert list(client.log_lines("db-b")) == [b"first", b"second"]
    assert client.log_part("db-b") == client.log_part("main/db-backup")
    assert client.search_logs(["db-b"], find="s") == client.search_logs(["main/db-backup"], find="s")


def test_names_in_logs_do_not_depend_on_which_units_have_output(here: Site) -> None:
    assert here.hw("logs", "d", "--raw").good().out.split() == output(here, "d") == ["first", "second"]
    here.up(UNITS + "  db-back: {command: [echo]}\n")
    try:
        shown = here.hw("logs", "db-back")
        assert not shown.out
        assert "has not run yet" in shown.err
    finally:
        here.up(UNITS)
        wait_for(lambda: "db-back" not in here.units(), "db-back to be removed")


def test_why_explains_the_instance_that_fails() -> None:
    with site(in_process=True) as test_site:
        command = "[sh, -c, 'printenv HEADWORKS_INSTANCE | grep -q 1 && exec sleep 600']"
        test_site.write(f"services:\n  web: {{command: {command}, instances: 2, restart: never}}\n")
        test_site.hw("up", str(test_site.folder), "-d").good()
        test_site.until("web.1", "ready")
        test_site.until("web.2", "failed")
        assert test_site.hw("why", "web", "--json").json["instance"] == "main/web.2"
        assert Client(test_site.home).why("web")["instance"] == "main/web.2"
