"""`hw self-update` names the units whose behaviour may change. See also `system/releases/test_stage_update.py`."""

import subprocess
from pathlib import Path

import pytest
from headworks.config.behaviour.table import CHANGES
from headworks.model.compatibility import version_key
from headworks.operations.self_update.older_command import _write_to_stderr

from headworks import __version__
from headworks.model.specs import PlatformSpec
from headworks.operations.self_update.upgrade_notes import notes_for
from support.config import loaded_from
from support.platform_versions import ROOT

PLATFORM = """
version: 2
platform: plant
topics: {raw: {}, fixed: {retention: 7d}}
volumes: {frames: {expire: 1d}}
services:
  plain: {command: [sleep, "1"]}
  camera: {command: [ls, "${volume:frames}"]}
  limited: {command: [sleep, "1"], limits: {pids: 10}}
tasks:
  nightly: {command: [date], trigger: {cron: "0 3 * * *"}}
stages:
  good: {from: raw, to: good, sql: "select * from records where quality = 'good'"}
  bare: {from: raw, to: bare, sql: "select value as watts from records"}
  local: {from: raw, to: local, sql: "select at as time, 2 * v as v from records", zone: Europe/Berlin}
  store: {from: raw, to: "sqlite:a.db?table=a"}
  typed: {from: raw, to: "sqlite:a.db?table=b", fields: {time: time}}
  post: {from: raw, to: "https://example.org/a"}
  retried: {from: raw, to: "https://example.org/a#retry=303,409"}
  poll: {from: "https://example.org/a#every=1m", to: polled}
  first: {from: "https://example.org/a#every=1m&next=none", to: "pages?every=0s"}
"""


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> PlatformSpec:
    return loaded_from(tmp_path_factory.mktemp("notes"), PLATFORM).spec


@pytest.mark.parametrize(
    ("subject", "names"),
    [
        ("value_time", "store"),
        ("21.50", "bare, store"),
        ("`unknown`", "local, store"),
        ("without an offset", "local"),
        ("409", "post"),
        ("next=none", "poll"),
        ("every=0s", "poll"),
        ("`retention`", "topic raw"),
        ("`expire`", "camera"),
        ("denied a process", "limited"),
        ("catch-up", "nightly"),
    ],
)
def test_a_note_names_only_the_affected_units(platform: PlatformSpec, subject: str, names: str) -> None:
    (line,) = [line for line in notes_for(platform, "0.2.0") if subject in line]
    assert line.startswith(f"  {names}: since 0.3.0")


def test_only_changes_after_the_running_version_are_reported(platform: PlatformSpec) -> None:
    assert notes_for(platform, "") == notes_for(platform, "0.1.0") == notes_for(platform, "0.2.0+2") != []
    assert notes_for(platform, "0.6.0") == notes_for(platform, "0.10.0") == []
    corrections = [line for line in notes_for(platform, "0.3.0")[1:] if "with `version: 2`" not in line]
    assert {line.split("since ")[1][:5] for line in corrections} == {"0.4.0", "0.5.0", "0.6.0"}
    assert notes_for(PlatformSpec("empty", {}), "0.2.0") == []


def test_the_manual_lists_the_reported_changes() -> None:
    page = (ROOT / "docs/upgrading/0.3.0.md").read_text()
    section = page.partition("## Changes that the update reports")[2].partition("\n#")[0]
    promised = {line.split("|")[1].strip() for line in section.strip().splitlines()[2:]}
    assert promised <= {change.area for change in CHANGES["0.3.0"]}


@pytest.mark.parametrize("release", [name for name in CHANGES if version_key(name) <= version_key(__version__)])
def test_each_reported_change_is_in_the_upgrade_notes(release: str) -> None:
    page = (ROOT / f"docs/upgrading/{release}.md").read_text()
    areas = {change.area for change in CHANGES[release] if change.edition == 1}
    assert [area for area in areas if f"\n| {area} |" not in page] == []


def test_a_better_default_is_offered_only_to_units_that_lack_it(tmp_path: Path) -> None:
    text = PLATFORM.replace("2 * v", "v / 2").replace(", fields: {time: time}", "")
    (note,) = [line for line in notes_for(loaded_from(tmp_path, text).spec, "0.4.0") if "remainder" in line]
    assert note.startswith("  local: unchanged, but with `version: 2`, `/` keeps the remainder")
    raised = loaded_from(tmp_path, text.replace("version: 2", "version: 2")).spec
    assert notes_for(raised, "0.4.0") == notes_for(raised, "0.5.0")


def test_an_older_command_does_not_overwrite_the_notes_in_its_log_file(tmp_path: Path) -> None:
    log = tmp_path / "log"
    command = ["sh", "-c", "read line; echo updated >&2"]
    with log.open("wb") as stderr, subprocess.Popen(command, stdin=subprocess.PIPE, stderr=stderr) as process:
        _write_to_stderr(process.pid, b"notes\n")
    assert log.read_text().split() == ["updated", "notes"]
