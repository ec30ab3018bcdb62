"""Every test and every source package has a subject, and the unit tests mirror the source."""

import fnmatch
import subprocess
from pathlib import Path

from subjects import Subjects
from suite import Suite
from support.tidy import ROOT

SUITE = Suite(ROOT)
SUBJECTS = Subjects(SUITE)
SHARED_DIRECTORIES = {".", "foundation", "model", "operations"}  # their loose modules serve every subject


def project_files() -> list[str]:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout.splitlines()


def test_every_test_file_has_a_subject() -> None:
    assert [file for file in SUITE.files() if not SUBJECTS.of(file)] == [], "add them to tests/subjects.txt"


def test_every_pattern_matches_a_file() -> None:
    paths = project_files()
    patterns = [pattern for patterns in SUBJECTS.patterns.values() for pattern in patterns]
    assert [pattern for pattern in patterns if not fnmatch.filter(paths, pattern)] == []


def test_every_source_package_has_a_subject() -> None:
    shared = [Path(file) for file in fnmatch.filter(project_files(), "src/*") if not SUBJECTS.of(file)]
    assert {path.parent.relative_to("src/headworks").as_posix() for path in shared} == SHARED_DIRECTORIES


def test_the_directories_of_unit_tests_mirror_the_source() -> None:
    directories = {
        Path(file).parent.relative_to("tests/unit") for file in fnmatch.filter(SUITE.files(), "tests/unit/*")
    }
    roots = (ROOT / "src/headworks", ROOT / "src", ROOT)
    assert [path for path in directories if not any((root / path).is_dir() for root in roots)] == []
