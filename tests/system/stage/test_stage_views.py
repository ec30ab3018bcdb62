"""What `hw status`, `ps`, `graph` and `stage try` show of a cut uplink and of a bypassed stage."""

import re
from collections.abc import Iterator

import pytest

from support.cli import Site, site
from support.ports import free_port
from support.waiting import wait_for

PLATFORM = """
topics: {{raw: {{}}}}
stages:
  clean: {{from: raw, to: clean, sql: select n from records, bypass: true}}
  uplink: {{from: clean, to: "kafka://127.0.0.1:{port}/far"}}
"""


@pytest.fixture(scope="module")
def port() -> int:
    return free_port()


@pytest.fixture(scope="module")
def here(port: int) -> Iterator[Site]:
    with site(in_process=True) as test_site:
        test_site.up(PLATFORM.format(port=port))
        test_site.hw("topic", "produce", "raw", '{"n":1}').good()
        yield test_site


@pytest.mark.parametrize("command", ["ps", "graph", "graph --dot", "graph --mermaid", "status clean"])
def test_a_bypassed_stage_is_marked(here: Site, command: str) -> None:
    (line,) = (row for row in here.hw(*command.split()).good().out.splitlines() if "bypass" in row)
    assert "uplink" not in line


def test_a_preview_reports_that_the_stage_is_bypassed(here: Site) -> None:
    assert "bypass: true" in here.hw("stage", "try", "clean").good().err
    assert "bypass" not in here.hw("stage", "try", "clean", "--sql", "select n from records").good().err


def test_a_record_that_is_not_written_has_no_offset(here: Site) -> None:
    assert re.fullmatch(r'[\d:]+  \{"n":1\}\n', here.hw("stage", "try", "clean").good().out)


def test_a_cut_uplink_is_shown_and_fails_no_command(here: Site, port: int) -> None:
    wait_for(lambda: "cannot reach" in here.hw("topic", "lag", "--over", "0").out, "the report")
    output = here.hw("status").good().out
    assert "all healthy" not in output and "1 stage cannot deliver" in output and "hw why uplink" in output
    assert f"uplink cannot deliver to kafka://127.0.0.1:{port}/far" in output
    here.hw("up", "-d", "--wait").good()
    here.hw("apply").good()
    with site(in_process=True) as central:
        central.up(f'engines: {{streams: "embedded://127.0.0.1:{port}"}}\ntopics: {{far: {{}}}}\n')
        wait_for(lambda: "all healthy" in here.hw("status").out, "the uplink")
