"""Hints about missing directories, clock skew, and limits that block file writes."""

import re
import resource
import subprocess
from fnmatch import fnmatchcase
from pathlib import Path

import pytest
from click.testing import CliRunner

from headworks.cli.commands.configuration import explain
from headworks.model.scheduling.triggers import any_case
from headworks.operations.doctor import CheckedPlatform, resource_limits
from headworks.operations.machine_hints import hints
from support.config import loaded_from

WAITS = """version: 2
platform: p
tasks:
  load: {command: [x], trigger: {file: inbox/*.csv}}
services:
  web: {command: [x], watch: [conf/*.toml]}
"""


def test_a_missing_directory_is_reported_until_it_exists(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    assert list(hints(loaded_from(tmp_path, WAITS))) == [
        "web waits for files in conf, which does not exist; run `mkdir conf`",
        "load waits for files in inbox, which does not exist; run `mkdir inbox`",
    ]
    (tmp_path / "inbox").mkdir()
    (tmp_path / "conf").mkdir()
    assert list(hints(loaded_from(tmp_path, WAITS))) == []


def test_the_suggested_command_creates_exactly_the_missing_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    loaded = loaded_from(tmp_path, WAITS.replace("inbox/*.csv", "in/new files/*.csv"))
    commands = [re.findall("`(.*)`", hint)[0] for hint in hints(loaded)]
    assert len(commands) == 2
    subprocess.run(["sh", "-ec", "; ".join(commands)], check=True)
    assert list(hints(loaded)) == []


@pytest.mark.parametrize(("written", "variable"), [("~", "HOME"), ("$DATA", "DATA")])
def test_no_directory_is_suggested_for_a_path_with_shell_syntax(tmp_path: Path, written: str, variable: str) -> None:
    (tmp_path / "conf").mkdir()
    (hint,) = hints(loaded_from(tmp_path, WAITS.replace("inbox/", f"{written}/inbox/")))
    assert hint.endswith(f"`{written}` is not expanded, use `${{env:{variable}}}`")


def test_a_zone_that_differs_from_the_host_is_reported_unless_configured(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "version: 2\nplatform: p\ntasks:\n  a: {command: [x], trigger: {cron: 0 6 * * *}}\n"
    monkeypatch.setenv("TZ", "Europe/Berlin")
    (hint,) = hints(loaded_from(tmp_path, text))
    assert hint.startswith(
        "schedules use UTC, but the local time zone is Europe/Berlin; set a top-level `zone: Europe/Berlin`"
    )
    assert list(hints(loaded_from(tmp_path, f"{text}zone: UTC\n"))) == []
    monkeypatch.setenv("TZ", "Africa/Abidjan")  # the same time all year
    assert list(hints(loaded_from(tmp_path, text))) == []


def test_a_file_size_limit_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert list(resource_limits.file_size(CheckedPlatform(tmp_path))) == []
    monkeypatch.setattr(resource, "getrlimit", lambda _: (1 << 20, resource.RLIM_INFINITY))
    (trouble,) = resource_limits.file_size(CheckedPlatform(tmp_path))
    assert "ulimit -f" in str(trouble)


def test_shells_complete_the_fields_that_can_be_explained() -> None:
    def completed(word: str) -> str:
        env = {"_EXPLAIN_COMPLETE": "bash_complete", "COMP_WORDS": f"explain {word}", "COMP_CWORD": "1"}
        return CliRunner().invoke(explain, prog_name="explain", env=env).output

    assert "plain,services.web.restart.policy\n" in completed("services.web.restart.p")
    assert completed("resta") == "plain,restart\n"
    assert completed("no.such.").strip() == ""


@pytest.mark.parametrize(
    ("pattern", "fitting", "other"),
    [
        ("*.csv", "DATA.CsV", "data.tsv"),
        ("[a-c]?.ü", "B1.Ü", "D1.ü"),
        ("[!a]*", "B", "A"),
        ("[!-a]*", "b", "A"),
        ("[0-Z]", "b", "_"),
        ("[a-]x", "-X", "bx"),
        ("[]a]", "A", "b"),
        ("a[b", "A[B", "ab"),
        ("ß[0-9]", "ß1", "S1"),
    ],
)
def test_a_case_insensitive_pattern_is_generated(pattern: str, fitting: str, other: str) -> None:
    assert fnmatchcase(fitting, any_case(pattern)) and not fnmatchcase(other, any_case(pattern))
