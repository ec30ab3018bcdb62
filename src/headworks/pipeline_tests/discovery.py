"""Finds the test files of a configuration."""

import os
from pathlib import Path

from headworks.config.deployed_app import APP_FILES
from headworks.config.reading.locate import FILE_NAMES

SUFFIX = ".hwtest.yaml"
SUFFIXES = (SUFFIX, ".hwtest.yml")
TESTS_DIRECTORY = "tests"
THIRD_PARTY_DIRECTORIES = ("node_modules", "site-packages")


def is_test_file(path: Path) -> bool:
    """Whether the path has the name of a test file."""
    return path.name.lower().endswith(SUFFIXES)


def files_in(directory: Path) -> list[Path]:
    """The test files in and below the directory of a configuration. Of other directories, only `tests/` is entered."""
    files = _search(directory, is_recursive=_has_configuration(directory))
    return list(dict.fromkeys([*files, *_search(directory / TESTS_DIRECTORY, is_recursive=True)]))


def _search(directory: Path, *, is_recursive: bool) -> list[Path]:
    """Hidden names belong to editors and tools, and a directory with its own configuration has its own tests."""
    files = []
    for parent, directories, names in os.walk(directory):
        files += [Path(parent, name) for name in sorted(names) if not name.startswith(".") and is_test_file(Path(name))]
        directories[:] = [name for name in sorted(directories) if is_recursive and _is_searched(Path(parent, name))]
    return files


def _is_searched(directory: Path) -> bool:
    if directory.name.startswith(".") or directory.name in THIRD_PARTY_DIRECTORIES:
        return False
    return not _has_configuration(directory)


def _has_configuration(directory: Path) -> bool:
    return any(os.path.isfile(directory / name) for name in (*FILE_NAMES, *APP_FILES))
