"""The tests that a change selects, in a small project."""

import subprocess
from pathlib import Path

import pytest

from subjects import Subjects, changed_files
from suite import Suite

TIDY = "tests/tidy/test_rules.py"
ALARMS = "tests/unit/core/alarms/test_alerts.py"
PAGER = "tests/system/cli/test_pager.py"
REPORTS = "tests/system/history/test_reports.py"
PAGES = "tests/docs/test_pages.py"
PROJECT = {
    "tests/subjects.txt": "alarms *pager*\nhistory  # only its directories\ndocs\n",
    TIDY: "",
    ALARMS: "from headworks.model import (\n    limits,\n    periods,\n)\n",
    PAGER: "from support.receiver import start\nGUIDE = 'docs/pagers.md'\n",
    REPORTS: "from headworks.core.alarms.episodes import Episode\n",
    PAGES: "",
    "tests/system/history/conftest.py": "from support import archives\n",
    "tests/support/receiver.py": "import support.ports\n",
    "tests/support/archives.py": "HOMES = 'homes'\n",
    "tests/support/ports.py": "",
}


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name, text in PROJECT.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


@pytest.mark.parametrize(
    ("changed", "selected"),
    [
        pytest.param("src/headworks/stage/alarms/rule.py", {ALARMS, PAGER}, id="a directory of the subject"),
        pytest.param("src/headworks/notifications/pagers.py", {ALARMS, PAGER}, id="a pattern of the subject"),
        pytest.param("src/headworks/core/alarms/episodes.py", {ALARMS, PAGER, REPORTS}, id="an importer elsewhere"),
        pytest.param("src/headworks/history/days.py", {REPORTS}, id="another subject"),
        pytest.param("src/headworks/errors.py", {ALARMS, PAGER, REPORTS, PAGES}, id="shared code"),
        pytest.param("docs/pagers.md", {PAGES, PAGER}, id="a page that a test reads"),
        pytest.param(ALARMS, {ALARMS}, id="a test"),
        pytest.param("tests/unit/core/alarms/test_deleted.py", set(), id="a deleted test"),
        pytest.param("tests/support/ports.py", {PAGER}, id="support code of support code"),
        pytest.param("tests/support/archives.py", {REPORTS}, id="support code of a conftest"),
        pytest.param("tests/conftest.py", {ALARMS, PAGER, REPORTS, PAGES}, id="the top conftest"),
        pytest.param("tests/support/homes/abc/home.tar.xz", {REPORTS}, id="data that is found by its directory"),
        pytest.param("tests/system/cli/story.txt", {PAGER}, id="data beside a test"),
    ],
)
def test_a_change_selects_the_tests_that_it_can_break(project: Path, changed: str, selected: set[str]) -> None:
    assert Subjects(Suite(project)).impact([changed]).files == {TIDY, *selected}


def test_no_change_selects_no_test(project: Path) -> None:
    assert Subjects(Suite(project)).impact([]).files == set()


def test_changes_count_from_the_merge_base_and_include_uncommitted_files(project: Path) -> None:
    def git(command: str) -> None:
        identity = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
        subprocess.run(["git", *identity, *command.split()], cwd=project, check=True, capture_output=True)

    for command in ("init -b main", "add .", "commit -m first", "branch work", f"rm {PAGES}", "commit -m later"):
        git(command)
    for command in ("switch work", f"mv {PAGER} {PAGER}.moved", "commit -m move"):
        git(command)
    (project / ALARMS).write_text("")
    (project / "new file").touch()
    assert changed_files(project, "main") == ["new file", PAGER, f"{PAGER}.moved", ALARMS]
    with pytest.raises(ValueError, match="missing"):
        changed_files(project, "missing")
