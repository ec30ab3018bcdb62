"""Which test files a change can affect, and which of them have passed since.

A test file uses what it imports, what that imports, and so on. `.importlinter` keeps this small: topics, for example,
cannot import the system process. Tests start programs and read files, too, so a module, file, folder or program that a
text names counts like an import: `-m headworks.streams`, `boot.sh`, `examples/station`, `hw`. A module of the product
uses the data files of its package, and its whole folder if it imports what it finds out at run time. A test uses the
environment variables that it reads. All use SHARED, SHARED_VARIABLES, the Python version and the installed packages.

The digest of all that is the state of a test file. `Passed` keeps the states that passed, so that a run can leave out
what it would only repeat. It needs no commit: changes that are not committed count like all others.

Who calls this: stages.py.
"""

from __future__ import annotations

import ast
import hashlib
import json
import os
import re
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

SHARED = ("pyproject.toml", "pytest.*", "hw", "test", "scripts/*", "tests/*.txt", "tests/support/*/**/*")
SHARED_VARIABLES = ("PYTEST_ADDOPTS", "PYTEST_PLUGINS", "PYTHONOPTIMIZE", "PYTHONPATH", "PYTHONWARNINGS", "TZ")
ROOTS = ("src", "tests", "examples/station", "benchmarks")  # where Python looks for the modules of tests and benchmarks
FOLDERS = ("benchmarks", "docs", "examples", "schemas", "src")
PACKAGED = ("src", "examples", "schemas", "README.md", "LICENSE")  # what a test uses that installs the project
GENERATED = (".git", ".venv", "build", "dist")
COMMAND = (
    "headworks.cli.entry_point",
    "headworks.session.__main__",
)  # what `hw` runs, itself and through the system process
# The system process starts sessions for `hw session` only, so they count for tests that start `hw`.
ON_DEMAND = ("src/headworks/system/processes/sessions.py", "headworks.session")
NAME = re.compile(r"(?<![\w/.])(?:(?:headworks|support)(?:\.[a-z_]\w*)+|hwboot)\b")
OPEN_NAME = re.compile(r"(?<![\w/.])(headworks|support)\.$")  # as in f"support.{program}"
PATH = re.compile(r"[\w.-][\w./-]{0,200}")
# PATH differs from one terminal to the next. `size` is that of tests/support/sizes.py.
VARIABLE = re.compile(rb"""(?:environ\[|environ\.get\(|getenv\(|size\()\s*["'](?!PATH\b)([A-Z][A-Z0-9_]*)["']""")
DIGEST_BYTES = 16
Uses = dict[tuple[Path, bytes], frozenset[Path]]  # what each version of a file uses


@dataclass(frozen=True, slots=True)
class Version:
    """A file as it is now. `digest`: of its name, its content and whether it is executable."""

    digest: bytes = b""
    modified_ns: int = 0
    variables: frozenset[str] = frozenset()


class Project:
    """The files of a clone, and which of them use which."""

    def __init__(self, root: Path, uses: Uses | None = None) -> None:
        """`uses`: what an earlier look at the same clone has found."""
        self._root = root
        self._uses = {} if uses is None else uses
        self._versions: dict[Path, Version] = {}

    def state(self, test: Path) -> tuple[str, int]:
        """A digest of all that the test file uses, and a number that changes whenever one of those files is written."""
        versions = [self._version(path) for path in self.used(test)]
        names = set(SHARED_VARIABLES).union(*(one.variables for one in versions))
        values = json.dumps({name: os.environ.get(name) for name in sorted(names)}).encode()
        digest = _digest(self._installed, values, *sorted(one.digest for one in versions))
        return digest.hex(), sum(one.modified_ns for one in versions)

    def used(self, test: Path) -> set[Path]:
        """The test file, the files beside it that are no tests, and all that these use."""
        beside = {path for path in _files(test.parent) if not path.match("test_*.py")}
        folders = [folder for folder in test.parents if folder.is_relative_to(self._root)]
        above = {folder / name for folder in folders for name in ("conftest.py", "__init__.py")}
        found = {test, *beside, *filter(Path.exists, above)}
        left = list(found)
        while left:
            new = self._used_by(left.pop()) - found
            found |= new
            left += new
        return found | self._shared

    def _used_by(self, path: Path) -> frozenset[Path]:
        key = path, self._version(path).digest
        if key not in self._uses:
            self._uses[key] = frozenset(self._named_in(path) if path.suffix == ".py" else ())
        return self._uses[key]

    def _named_in(self, path: Path) -> Iterator[Path]:
        ours, comments = path.is_relative_to(self._root / "src"), set()
        try:
            tree = ast.parse(path.read_bytes())
        except (OSError, SyntaxError, ValueError):
            return  # the tests that use it fail, and run again when it is corrected
        if ours and path.name == "__init__.py":
            yield from _data(path.parent)
        for node in ast.walk(tree):  # a statement comes before its parts
            match node:
                case ast.Expr(value=ast.Constant() as text):
                    comments.add(text)
                case ast.Import(names=names):
                    for name in names:
                        yield from self._module(name.name)
                case ast.ImportFrom(module=str(module), names=names, level=0):
                    for name in names:
                        yield from self._module(f"{module}.{name.name}")
                case ast.ImportFrom(level=level):  # relative
                    yield from _files(path.parents[level - 1])
                case ast.Name(id="import_module") | ast.Attribute(attr="import_module") if ours:
                    yield from _files(path.parent)
                case ast.JoinedStr(values=parts):
                    for part in parts[:-1]:
                        if isinstance(part, ast.Constant) and (package := OPEN_NAME.search(str(part.value))):
                            yield from (file for root in ROOTS for file in _files(self._root / root / package[1]))
                case ast.Call(func=ast.Attribute(attr="relative_to" | "is_relative_to")):
                    pass
                case ast.Call(args=[ast.Name(id="ROOT")]) | ast.FormattedValue(value=ast.Name(id="ROOT")) if not ours:
                    yield from (file for name in PACKAGED for file in _files(self._root / name))
                case ast.Constant(value=str(text)) if node not in comments:
                    yield from self._packages(path, text)
                    yield from self._file(path.parent, text)
                    if not ours:
                        yield from self._file(self._root, text)
                        yield from self._programs(text)
                    if re.fullmatch(r"test_\w*\*\.py", text):
                        yield from path.parent.glob(text)

    def _module(self, name: str) -> Iterator[Path]:
        """The file of a module, or of the module that has the name in it, and the packages that it is in."""
        if name.partition(".")[0] == "hwboot":  # each platform runs a copy of the whole package
            yield from _files(self._root / "src" / "hwboot")
        while name:
            if name in self._modules:
                yield self._modules[name]
            name = name.rpartition(".")[0]

    def _packages(self, path: Path, text: str) -> Iterator[Path]:
        """What a text names: modules, and packages with all that is in them."""
        for name in NAME.findall(text):
            if (path.relative_to(self._root).as_posix(), name) != ON_DEMAND:
                yield from self._module(name)
                if name in self._modules and self._modules[name].name == "__init__.py":
                    yield from _files(self._modules[name].parent)

    def _file(self, folder: Path, text: str) -> Iterator[Path]:
        """The file of the project that has this path, as seen from a folder."""
        if PATH.fullmatch(text) and os.path.isfile(name := os.path.normpath(f"{folder}/{text}")):
            path = Path(name)
            if path.is_relative_to(self._root) and path.relative_to(self._root).parts[0] not in GENERATED:
                yield path

    def _programs(self, text: str) -> Iterator[Path]:
        """What a test names beside modules: `hw`, and folders of the project."""
        if text == "hw":
            for name in COMMAND:
                yield from self._module(name)
        if text.partition("/")[0] in FOLDERS:
            exact = ".." not in text and os.path.exists(self._root / text)
            yield from _files(self._root / (text if exact else text.partition("/")[0]))
        if "--example" in text:  # `hw init` copies one
            yield from _files(self._root / "examples")
        if text == "docs":
            yield from self._root.glob("*.md")

    @cached_property
    def _modules(self) -> dict[str, Path]:
        found = {}
        for root in (self._root / name for name in ROOTS):
            for path in (file for file in _files(root) if file.suffix == ".py"):
                parts = path.relative_to(root).with_suffix("").parts
                found[".".join(parts[:-1] if parts[-1] == "__init__" else parts)] = path
        return found

    @cached_property
    def _shared(self) -> set[Path]:
        return {path for pattern in SHARED for path in self._root.glob(pattern) if _is_source(path)}

    @cached_property
    def _installed(self) -> bytes:
        packages = Path(sysconfig.get_path("purelib")).glob("*.dist-info")  # their names contain the versions
        return "\n".join([sys.version, *sorted(path.name for path in packages)]).encode()

    def _version(self, path: Path) -> Version:
        if path not in self._versions:
            self._versions[path] = Version()  # of a file that was deleted meanwhile, or cannot be read
            with suppress(OSError):
                status, content, name = path.stat(), path.read_bytes(), path.relative_to(self._root)
                digest = _digest(bytes(name), b"x" if status.st_mode & 0o100 else b"-", content)
                read = VARIABLE.findall(content) if name.parts[0] != "src" and path.suffix == ".py" else ()
                self._versions[path] = Version(digest, status.st_mtime_ns, frozenset(map(bytes.decode, read)))
        return self._versions[path]


class Passed:
    """The test files that have passed, each with its state of then, in a file that outlives the run."""

    def __init__(self, root: Path, file: Path) -> None:
        self._root, self._file = root, file
        self._now: dict[str, tuple[str, int]] = {}
        self._uses: Uses = {}

    def affected(self, tests: Iterable[str]) -> list[str]:
        """Those of the test files that have not passed in their present state."""
        self._now, then = self._states(tests), self._read()
        return [test for test, (digest, _) in self._now.items() if then.get(test) != digest]

    def add(self, tests: Iterable[str], failed: Iterable[str] = ()) -> None:
        """`tests` have passed. One has to run again if a file that it uses was written while it ran, even if the change
        was undone. So have those that `failed`, even if they once passed in the same state.
        """
        passed = {test: state[0] for test, state in self._states(tests).items() if self._now.get(test) == state}
        known = self._read() | passed  # with what other runs have added meanwhile
        for test in failed:
            known.pop(test, None)
        self._file.parent.mkdir(parents=True, exist_ok=True)
        new = self._file.with_suffix(f".{os.getpid()}")
        new.write_text(json.dumps(known, indent=1, sort_keys=True) + "\n")
        new.replace(self._file)

    def _read(self) -> dict[str, str]:
        """Nothing has passed if the file is missing or damaged."""
        with suppress(OSError, ValueError):
            if isinstance(known := json.loads(self._file.read_bytes()), dict):
                return known
        return {}

    def _states(self, tests: Iterable[str]) -> dict[str, tuple[str, int]]:
        project = Project(self._root, self._uses)
        return {test: project.state(self._root / test) for test in tests}


def _digest(*parts: bytes) -> bytes:
    return hashlib.blake2b(b"\0".join(parts), digest_size=DIGEST_BYTES).digest()


def _files(path: Path, above: tuple[str, ...] = ()) -> Iterator[Path]:
    """A file, or those in a folder. Symbolic links are followed, but not in a circle."""
    if _is_source(path):
        yield path
    elif path.name != "__pycache__" and os.path.isdir(path) and (real := os.path.realpath(path)) not in above:
        with suppress(OSError):
            for inner in path.iterdir():
                yield from _files(inner, (*above, real))


def _data(package: Path) -> Iterator[Path]:
    """The files of a package that are neither modules nor in other packages."""
    for path in package.iterdir():
        if not os.path.exists(path / "__init__.py"):
            yield from (file for file in _files(path) if file.suffix != ".py")


def _is_source(path: Path) -> bool:
    return os.path.isfile(path) and "__pycache__" not in path.parts
