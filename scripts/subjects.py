"""Divides the project into subjects, and finds the tests that a change can break.

A subject, such as `alarms`, has every directory of that name and the patterns in tests/subjects.txt. A changed file
selects:

    a test file                  itself
    other files in tests/        the tests that use them, also through other support modules or a conftest.py
    a page of the manual         the subject `docs`, and the tests that read the page
    source                       its subjects, and the tests that import it
    anything without a subject   every test, because all subjects share it
"""

import fnmatch
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path, PurePosixPath

from suite import Suite

TABLE = "tests/subjects.txt"
FROM_IMPORT = re.compile(r"^\s*from ([\w.]+) import (\([^)]*\)|.*)", re.MULTILINE)
DOTTED_NAME = re.compile(r"\b(?:headworks|hwboot|support)(?:\.\w+)*")  # also in strings, as for `python -m`


@dataclass(slots=True)
class Impact:
    """The test files that a change can break. `shared` are the changed files that belong to every subject."""

    files: set[str] = field(default_factory=set)
    subjects: set[str] = field(default_factory=set)
    shared: list[str] = field(default_factory=list)


class Subjects:
    """The subjects of a suite. Paths are relative to its root."""

    def __init__(self, suite: Suite) -> None:
        self._suite = suite
        self._files = suite.files()
        self.patterns: dict[str, list[str]] = {}
        for _, entry in suite.entries(TABLE):
            name, *patterns = entry.split()
            self.patterns.setdefault(name, [f"*/{name}/*"]).extend(patterns)

    def of(self, path: str) -> list[str]:
        """Return the subjects that a file belongs to."""
        return [name for name, patterns in self.patterns.items() if _matches(path, patterns)]

    def files(self, name: str) -> list[str]:
        """Return the test files of a subject."""
        return [file for file in self._files if _matches(file, self.patterns[name])]

    def impact(self, changed: Iterable[str]) -> Impact:
        """Return the tests of the changed files. Any change can break the conventions in tests/tidy/."""
        impact = Impact()
        for path in changed:
            impact.files.update(fnmatch.filter(self._files, "tests/tidy/*"))
            if path.startswith("tests/"):
                impact.files.update(self._affected_tests(path))
                continue
            impact.files.update(self._users(path))
            subjects = ["docs"] if path.endswith(".md") else self.of(path)
            impact.subjects.update(subjects or self.patterns)
            if not subjects:
                impact.shared.append(path)
        impact.files.update(file for name in impact.subjects & self.patterns.keys() for file in self.files(name))
        impact.files.intersection_update(self._files)
        return impact

    def _affected_tests(self, changed: str) -> set[str]:
        """A changed file in tests/, and all that use it directly or indirectly."""
        affected: set[str] = set()
        waiting = [changed]
        while waiting:
            path = waiting.pop()
            if path not in affected:
                affected.add(path)
                waiting += self._users(path)
        return affected

    def _users(self, path: str) -> list[str]:
        """The modules in tests/ that import or read a file."""
        file = PurePosixPath(path)
        if file.name == "conftest.py":
            return fnmatch.filter(self._files, f"{file.parent}/*")
        if file.name.startswith("test_") and file.suffix == ".py":
            return []
        if file.suffix == ".py" and path.startswith(("src/", "tests/support/")):
            module = ".".join(file.with_suffix("").parts[1:]).removesuffix(".__init__")
            if importers := [user for user, modules in self._imports.items() if module in modules]:
                return importers
        return self._readers(file) if path.startswith("tests/") else self._mentions(path)

    def _readers(self, file: PurePosixPath) -> list[str]:
        """Tests find their data by its name, or by that of a directory: one of their own, or one that they mention."""
        if readers := self._mentions(file.name):
            return readers
        for directory in file.parents[:-2]:
            if readers := fnmatch.filter(self._files, f"{directory}/*") or self._mentions(directory.name):
                return readers
        return []

    def _mentions(self, text: str) -> list[str]:
        return [user for user, source in self._sources.items() if text in source]

    @cached_property
    def _sources(self) -> dict[str, str]:
        root = self._suite.root
        files = (path.relative_to(root).as_posix() for path in (root / "tests").rglob("*.py"))
        return {file: self._suite.source(file) for file in files}

    @cached_property
    def _imports(self) -> dict[str, set[str]]:
        return {file: _named_modules(source) for file, source in self._sources.items()}


def changed_files(root: Path, base: str) -> list[str]:
    """Return the files that changed since the branch left `base`, including uncommitted ones. Raises ValueError."""
    differing = _git(root, "diff", "--name-only", "--no-renames", "-z", "--merge-base", "--end-of-options", base, "--")
    untracked = _git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return sorted({*differing, *untracked})


def _git(root: Path, *arguments: str) -> list[str]:
    done = subprocess.run(["git", *arguments], cwd=root, capture_output=True, text=True, check=False)
    if done.returncode:
        raise ValueError(done.stderr.strip().partition("\n")[0].removeprefix("fatal: "))
    return [path for path in done.stdout.split("\0") if path]


def _matches(path: str, patterns: Iterable[str]) -> bool:
    return any(fnmatch.fnmatchcase(path, pattern) for pattern in patterns)


def _named_modules(source: str) -> set[str]:
    """Every dotted name that may be a module. `from a import b` names both `a` and `a.b`."""
    modules = set(DOTTED_NAME.findall(source))
    for package, names in FROM_IMPORT.findall(source):
        modules.update(f"{package}.{name}" for name in re.findall(r"\w+", names))
    return modules
