"""Selects the tests of a run: the quick ones, the gate, or the files outside the gate.

    tests/quick.txt      the journeys of a quick run, and the fast tests that it omits
    tests/gate.txt       the end-to-end tests that the gate adds to those journeys
    docs/guarantees.md   the tests that it cites, which also belong to the gate unless marked †

No test module is imported. tests/system/project/test_coverage_of_runs.py compares the result with pytest's collection.
Read next: `budget.py`, `subjects.py`.
"""

import ast
import fnmatch
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

CITED_TEST = re.compile(r"\[(test_\w+)\]\(\.\./(tests/[\w/]+\.py)\)(?!†)")
OMITS_TESTS = re.compile(r"mark\.slow|slow_except|\bLOOKS\b")  # the ways to mark tests slow
REDUCED_IN_GATE = re.compile(rf"{OMITS_TESTS.pattern}|\bgate=|\bSIMULATIONS\b")  # see tests/support/sizes.py


@dataclass(frozen=True, slots=True)
class Pool:
    """A pytest run with `processes` workers.

    In an end-to-end pool, one worker runs all tests of a file, because they share a platform or a broker, and tests
    marked `alone` follow.
    """

    name: str
    processes: int = 1
    is_end_to_end: bool = False


@dataclass(frozen=True, slots=True)
class Stage:
    """A directory of tests/.

    With CI=true, a run of all its files fails if fewer than `tests_min` tests run, which detects suites that silently
    run nothing.
    """

    name: str
    pool: Pool
    tests_min: int = 0


FAST = Pool("fast", processes=3)
MODELS = Pool("models", processes=2)
CONTRACTS = Pool("contracts", processes=6)  # they mostly wait for servers
END_TO_END = Pool("end-to-end", processes=4, is_end_to_end=True)
STAGES = (
    Stage("tidy", FAST, 77),
    Stage("unit", FAST, 3600),
    Stage("stories", FAST, 382),
    Stage("wire", FAST, 86),
    Stage("properties", MODELS, 82),
    Stage("simulation", MODELS, 35),
    Stage("contracts", CONTRACTS, 383),
    Stage("endurance", END_TO_END, 21),
    Stage("docs", END_TO_END, 43),
    Stage("clients", END_TO_END, 175),
    Stage("connectors", END_TO_END, 350),
    Stage("faults", END_TO_END, 560),
    Stage("system", END_TO_END, 850),
)
ON_REQUEST = (Stage("vm", Pool("vm")), Stage("windows", Pool("windows")))  # they need an emulated machine, or Wine


@dataclass(slots=True)
class Selection:
    """The names of the selected test functions by file, or None for a whole file.

    A reduced selection omits `slow` tests and uses the gate's sizes. `errors` describe mistakes in the lists.
    """

    tests: dict[str, list[str] | None] = field(default_factory=dict)
    is_reduced: bool = False
    deselected: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)

    @classmethod
    def of_files(cls, files: Iterable[str], *, is_reduced: bool = False) -> Selection:
        """Select whole files."""
        return cls(dict.fromkeys(files), is_reduced)

    def arguments(self, files: Iterable[str]) -> list[str]:
        """Return the pytest arguments for some of the selected files."""
        arguments = []
        for file in files:
            names = self.tests[file]
            arguments += [file] if names is None else [f"{file}::{name}" for name in names]
        return [*arguments, *(f"--deselect={node_id}" for node_id in self.deselected)]


class Suite:
    """The test files of a project. Paths are relative to `root`."""

    def __init__(self, root: Path, stages: Sequence[Stage] = STAGES) -> None:
        self.root = root
        self.stages = stages

    def files(self, stages: Iterable[Stage] | None = None) -> list[str]:
        """Return the test files of these stages, or of all."""
        directories = [self.root / "tests" / stage.name for stage in (self.stages if stages is None else stages)]
        paths = [path for directory in directories for path in sorted(directory.rglob("test_*.py"))]
        return [path.relative_to(self.root).as_posix() for path in paths]

    def source(self, file: str) -> str:
        """Return the text of a file."""
        return (self.root / file).read_text()

    def entries(self, file: str) -> Iterator[tuple[str, str]]:
        """Yield the location and text of each line of a list, without comments."""
        for number, line in enumerate(self.source(file).splitlines(), 1):
            if entry := line.partition("#")[0].strip():
                yield f"{file}:{number}", entry

    def quick(self, *, fast: bool = True, journeys: bool = True) -> Selection:
        """Select the fast stages and the journeys, which need only Python."""
        stages = [stage for stage in self.stages if fast and stage.pool.name == FAST.name]
        selection = Selection.of_files(self.files(stages), is_reduced=True)
        for location, entry in self.entries("tests/quick.txt"):
            if entry.startswith("!"):
                file, names = self._resolve(selection, location, entry)
                selection.deselected += [f"{file}::{name}" for name in names]
            elif journeys:
                self._add(selection, location, entry)
        selection.errors += self._split_files(selection)
        return selection

    def gate(self) -> Selection:
        """Select the in-process stages, the journeys, and the tests that the guarantees cite."""
        stages = [stage for stage in self.stages if not stage.pool.is_end_to_end]
        selection = Selection.of_files(self.files(stages), is_reduced=True)
        for location, entry in (*self.entries("tests/quick.txt"), *self.entries("tests/gate.txt")):
            if not entry.startswith("!"):
                self._add(selection, location, entry)
        for name, file in CITED_TEST.findall(self.source("docs/guarantees.md")):
            self._add(selection, "docs/guarantees.md", f"{file.removeprefix('tests/')}::{name}")
        selection.errors += self._split_files(selection)
        return selection

    def outside_gate(self) -> list[str]:
        """Return the files with a test that the gate omits or reduces. Shards run these files whole."""
        whole = {file for file, names in self.gate().tests.items() if names is None}
        return [file for file in self.files() if file not in whole or self._is_reduced_in_gate(file)]

    def is_ordered(self, file: str) -> bool:
        """Whether a file declares that its tests depend on their order."""
        return re.search(r"^pytestmark = .*mark\.ordered", self.source(file), re.MULTILINE) is not None

    def _is_reduced_in_gate(self, file: str) -> bool:
        """A fixture of the directory can also have slow parameters."""
        conftest = Path(file).with_name("conftest.py").as_posix()
        return any(
            REDUCED_IN_GATE.search(self.source(path)) for path in (file, conftest) if (self.root / path).exists()
        )

    def _resolve(self, selection: Selection, location: str, entry: str) -> tuple[str, list[str]]:
        path, _, pattern = entry.removeprefix("!").partition("::")
        file = f"tests/{path}"
        names = fnmatch.filter(self._gate_tests(file), pattern or "*") if (self.root / file).is_file() else []
        if not names:
            selection.errors.append(f"{location}: no test matches {entry}, or all that do are marked slow")
        return file, names

    def _add(self, selection: Selection, location: str, entry: str) -> None:
        file, names = self._resolve(selection, location, entry)
        if not names:
            return
        earlier = selection.tests.get(file, [])
        if earlier is None or "::" not in entry:
            selection.tests[file] = None
        else:
            selection.tests[file] = [name for name in self._gate_tests(file) if name in (*earlier, *names)]

    def _gate_tests(self, file: str) -> list[str]:
        """The test functions of a file, without slow ones, which pytest would silently deselect."""
        source = self.source(file)
        if re.search(r"^pytestmark = .*mark\.slow", source, re.MULTILINE):
            return []
        functions = [
            node for node in ast.parse(source).body if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        ]
        return [
            function.name
            for function in functions
            if function.name.startswith("test_") and "pytest.mark.slow" not in map(ast.unparse, function.decorator_list)
        ]

    def _split_files(self, selection: Selection) -> list[str]:
        return [
            f"{file} is ordered, so select all of it, and mark none of its tests slow"
            for file, names in selection.tests.items()
            if self.is_ordered(file) and (names is not None or OMITS_TESTS.search(self.source(file)))
        ]
