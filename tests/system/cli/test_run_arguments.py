"""The arguments of `hw run NAME -- ARGUMENTS` apply to one run, including its retries and reruns."""

from collections.abc import Iterator

import pytest

from headworks.client import Client
from headworks.errors import Refused
from support.cli import Site, site
from support.waiting import wait_for

UNITS = """
services:
  web: {command: [sleep, "86400"], ready: spawned}
tasks:
  show: {command: [printf, "%s|"]}
  plain: {command: [sh, -c, "date; date"]}
  long: {command: [sh, -c, 'echo "long: $1"; exec sleep 86400']}
  quiet: {command: [sh, -c, "echo saved > saved"]}
  import:
    command: [sh, -c, 'echo "$# of $0: $1, $2"; test -e mended']
    retries: 1
    restart: {backoff: 10ms}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as test_site:
        test_site.up(UNITS)
        yield test_site


def test_arguments_arrive_as_they_were_typed_and_only_once(here: Site) -> None:
    given = ["two words", "--fast", "-d", "${home}", "$HOME", "", "Zürich", "--"]
    assert here.hw("run", "show", "--", *given).good().out.rstrip("\n") == "".join(f"{argument}|" for argument in given)
    assert here.hw("run", "show").good().out.rstrip("\n") == "|"
    assert here.hw("run", "-d", "--", "show", "x").good().out  # a name may stand behind -- as well
    wait_for(lambda: "x|" in here.hw("logs", "show", "--raw").out, "the run to print its argument")


def test_retries_and_reruns_keep_the_arguments_of_a_script(here: Site) -> None:
    done = here.hw("run", "import", "--", "monday.csv", "a b")
    assert done.code == 1 and done.out == "2 of sh: monday.csv, a b\n" * 2
    assert "arguments of import#2: monday.csv 'a b'" in here.hw("why", "import").out
    assert "rerun it on the same input with `hw run import --again import#2`" in here.hw("why", "import").out
    assert "given   monday.csv 'a b'" in here.hw("status", "import").out
    (here.folder / "mended").touch()
    assert here.hw("run", "import", "--again").good().out == "2 of sh: monday.csv, a b\n"
    assert here.hw("run", "import").good().out == "0 of sh: , \n"


def test_a_restart_repeats_the_run_with_its_arguments(here: Site) -> None:
    here.hw("run", "-d", "long", "--", "monday.csv").good()
    wait_for(lambda: here.hw("logs", "long", "--raw").out == "long: monday.csv\n", "the first run")
    here.hw("restart", "long", "-d").good()
    wait_for(lambda: here.hw("logs", "long", "--raw").out == "long: monday.csv\n" * 2, "the second run")
    here.hw("stop", "long").good()


def test_a_scheduled_run_gets_its_arguments(here: Site) -> None:
    request = here.hw("run", "show", "--at", "1s", "--json", "--", "later").good().json
    assert request["args"]["arguments"] == ["later"]
    wait_for(lambda: "later|" in here.hw("logs", "show", "--raw").out, "the planned run")


def test_arguments_are_refused_where_unsupported(here: Site) -> None:
    done = here.hw("run", "show", "import")
    assert done.code == 2 and "hw run NAME -- import" in done.err
    done = here.hw("run", "show", "--fast")
    assert done.code == 2 and "hw run NAME -- --fast" in done.err
    done = here.hw("run", "plain", "--", "x")
    assert done.code == 2 and "cannot pass arguments to main/plain: its script does not use them" in done.err
    done = here.hw("run", "web", "--", "x")
    assert done.code == 2 and "set a service's arguments in its `command:`" in done.err
    client = Client(here.home)
    for wrong in ("x", [1], ["\0"], ["x" * 70_000]):
        with pytest.raises(Refused, match="cannot use these arguments"):
            client.ask("run", ["show"], arguments=wrong)
    with pytest.raises(Refused, match="with arguments"):
        client.ask("restart", ["show"], arguments=["x"])


def test_empty_logs_are_explained(here: Site) -> None:
    assert here.hw("logs", "quiet").err == "quiet has not run yet\n"
    here.hw("run", "quiet").good()
    done = here.hw("logs", "quiet").good()
    assert (done.out, "no output from quiet; " in done.err) == ("", True)
    assert here.hw("logs", "quiet", "-g", "nothing like it").good().err == "no matching lines\n"
    assert here.hw("logs", "quiet", "--raw").good().err == here.hw("logs", "quiet", "--json").good().err == ""
