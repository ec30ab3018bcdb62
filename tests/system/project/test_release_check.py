"""The summary and the exit status of `make release-check` never hide a part that failed or did not run."""

import json
import re
from functools import partial
from pathlib import Path

import pytest

from release_check import ROOT, check, git, main, parts, run


def interrupt() -> None:
    raise KeyboardInterrupt


PARTS = {
    "bad": partial(run, "false"),
    "missing": partial(run, "/nonexistent"),
    "interrupted": interrupt,
    "good": partial(run, "true"),
}


def summary(capsys: pytest.CaptureFixture[str]) -> list[str]:
    rows = capsys.readouterr().out.partition("Release check of")[2].splitlines()[1:]
    return [re.sub(r" in \d+ s", "", row.split(maxsplit=1)[1]) for row in rows]


def test_a_failure_does_not_stop_later_parts(capsys) -> None:
    assert check(PARTS, ["bad", "missing", "good"], None) == 1
    assert summary(capsys) == ["FAILED", "FAILED", "not run", "passed"]


def test_separate_runs_share_one_summary(capsys, tmp_path: Path) -> None:
    assert check(PARTS, ["bad"], tmp_path / "commit.json") == 1
    capsys.readouterr()
    assert check(PARTS, ["good"], tmp_path / "commit.json") == 0
    assert summary(capsys) == ["FAILED (earlier run)", "not run", "not run", "passed"]


def test_an_interrupted_run_fails_despite_an_earlier_success(capsys, tmp_path: Path) -> None:
    assert check(PARTS, ["good"], tmp_path / "commit.json") == 0
    capsys.readouterr()
    assert check(PARTS, ["interrupted", "good"], tmp_path / "commit.json") == 1
    assert summary(capsys) == ["not run"] * 4


def test_uncommitted_changes_do_not_count_for_their_commit(capsys, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("release_check.ROOT", tmp_path)
    monkeypatch.setattr("release_check.parts", lambda small: PARTS)
    git("init", "--quiet")
    git("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--allow-empty", "-m", "Start")
    (tmp_path / "change").touch()
    assert main(["good"]) == 0
    assert "Release check of uncommitted changes" in capsys.readouterr().out
    (tmp_path / "change").unlink()
    assert main(["bad"]) == 1
    assert summary(capsys) == ["FAILED", "not run", "not run", "not run"]


def test_an_unknown_part_is_a_usage_error(capsys) -> None:
    with pytest.raises(SystemExit, match="2"):
        main(["whel"])
    assert "choose from wheel, git" in capsys.readouterr().err


def test_the_scheduled_workflow_runs_every_part() -> None:
    """The gate and the shards replace the part `suite`."""
    workflow = (ROOT / ".github/workflows/ci.yml").read_text()
    assert json.dumps([part for part in parts(small=False) if part != "suite"]) in workflow
    assert all(command in workflow for command in (".ci/run", "scripts/budget.py", "./test --shard"))
