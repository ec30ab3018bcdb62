"""Live values on the command line: get, set, ls, watch, also while the system process is replaced."""

import json
import os
import signal
import subprocess
import threading
from collections.abc import Iterator

import pytest

from support.cli import HW, Site, site
from support.terminal import Terminal
from support.waiting import wait_for


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up()
        yield test_site


def test_values_can_be_set_read_and_listed(here: Site) -> None:
    here.hw("values", "set", "line.speed", "12.5").good()
    here.hw("values", "set", "line.recipe", "Stout", "--quality", "uncertain").good()
    assert here.hw("values", "get", "line.speed").good().out == "12.5\n"
    assert here.hw("values", "get", "line.*", "-o", "name").out.split() == ["line.recipe", "line.speed"]
    answer = here.hw("values", "ls", "line.*", "--json").json
    assert answer["schema"] == "hw.values/1"
    assert [(reading["value"], reading["quality"]) for reading in answer["values"]] == [
        ("Stout", "uncertain"),
        (12.5, "good"),
    ]
    missing = here.hw("values", "get", "line.sped")
    assert missing.code == 4 and "cannot find a value" in missing.err
    refused = here.hw("values", "set", "a\nb", "1")
    assert refused.code == 2 and "names must consist of" in refused.err


def test_negative_numbers_are_values_and_not_options(here: Site) -> None:
    for typed, meant in (("-3", -3), ("-1e5", -100000.0), ("-0.5", -0.5), ("-.5", -0.5)):
        here.hw("values", "set", "temp", typed, "--quality", "bad").good()
        (reading,) = here.hw("values", "ls", "temp", "--json").json["values"]
        assert (reading["value"], reading["quality"]) == (meant, "bad")
    here.hw("session", "-c", "values set temp -7").good()
    assert here.hw("values", "get", "temp").out == "-7\n"
    here.hw("store", "put", "/user/temp", "-3").good()
    assert here.hw("store", "get", "/user/temp").out == "-3"
    assert "No such option" in here.hw("values", "set", "temp", "3", "--qualty", "bad").err


def test_an_invalid_value_does_not_block_valid_values(here: Site) -> None:
    body = '{"fine": 1, "list": [1], "a*": 2}'
    curl = ["curl", "-sS", "--unix-socket", str(here.home / "runtime/system/sock"), "-X", "PUT", "-d", body]
    done = subprocess.run([*curl, "http://hw/v1/values"], capture_output=True, check=True, timeout=120)
    answer = json.loads(done.stdout)
    assert answer["taken"] == 1 and set(answer["refused"]) == {"list", "a*"}
    assert here.hw("values", "get", "fine").out == "1\n"


def test_values_are_listed_beyond_one_page(here: Site) -> None:
    names = [f"many.{number:05d}" for number in range(10_500)]
    body = json.dumps(dict.fromkeys(names, 1))
    curl = ["curl", "-sS", "--unix-socket", str(here.home / "runtime/system/sock"), "-X", "PUT", "-d", "@-"]
    done = subprocess.run(
        [*curl, "http://hw/v1/values"], input=body.encode(), capture_output=True, check=True, timeout=120
    )
    assert json.loads(done.stdout) == {"taken": len(names), "refused": {}}
    assert here.hw("values", "ls", "many.*", "-o", "name").out.split() == names


def test_watch_continues_when_the_system_process_is_killed(here: Site) -> None:
    """Earlier readings are not repeated."""
    here.hw("values", "set", "moving", "0").good()
    lines: list[str] = []
    command = [HW, "values", "watch", "moving"]
    with subprocess.Popen(command, env=here.environment(), cwd=here.folder, stdout=subprocess.PIPE, text=True) as watch:
        assert watch.stdout is not None
        reading = threading.Thread(target=lambda: lines.extend(watch.stdout or ()))
        reading.start()
        try:
            _until(here, lines, "0")
            here.hw("values", "set", "moving", "1").good()
            _until(here, lines, "1")
            pid = here.pid("system")
            os.kill(pid, signal.SIGKILL)
            wait_for(lambda: here.pid("system") != pid)
            wait_for(lambda: here.hw("values", "set", "moving", "2").code == 0)
            _until(here, lines, "2")
        finally:
            watch.kill()
            reading.join()
    printed = [line.split()[-1] for line in lines]
    assert printed[:2] == ["0", "1"] and printed[-1] == "2" and printed.count("2") == 1


def test_watch_redraws_its_table_on_a_terminal(here: Site) -> None:
    here.hw("values", "set", "drawn.b", "first").good()
    terminal = Terminal(here, "values", "watch", "drawn.*")
    try:
        terminal.until_shown("first")
        for name in ("drawn.a", "drawn.b"):
            here.hw("values", "set", name, f"new-{name}").good()
        lines = terminal.until_shown("new-drawn.a", "new-drawn.b", but="first")
        assert len(list(filter(None, lines))) == 3
    finally:
        terminal.hang_up()


def _until(here: Site, lines: list[str], value: str) -> None:
    wait_for(lambda: any(line.split()[-1] == value for line in lines), f"the reading {value}")
