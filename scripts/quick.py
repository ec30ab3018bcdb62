"""Reads tests/quick.txt, which selects the journeys of a quick run and deselects tests that need more than Python."""

from __future__ import annotations

import ast
import fnmatch
from dataclasses import dataclass, field
from pathlib import Path


@dataclass(slots=True)
class Selection:
    """Pytest node ids, and an error for each line that matches no test."""

    journeys: list[str] = field(default_factory=list)
    deselected: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


def read_selection(root: Path) -> Selection:
    """Resolve the patterns without importing the test modules."""
    selection = Selection()
    for number, line in enumerate((root / "tests/quick.txt").read_text().splitlines(), 1):
        if not (entry := line.partition("#")[0].strip()):
            continue
        file, _, pattern = entry.removeprefix("!").partition("::")
        path = root / "tests" / file
        names = fnmatch.filter(_gate_tests(path), pattern or "*") if path.is_file() else []
        if not names:
            selection.errors.append(f"tests/quick.txt:{number}: no test matches {entry}")
        node_ids = selection.deselected if entry.startswith("!") else selection.journeys
        node_ids.extend(f"tests/{file}::{name}" for name in names)
    return selection


def _gate_tests(path: Path) -> list[str]:
    """The test functions of a file, without nightly ones, which pytest would silently deselect."""
    functions = [node for node in ast.parse(path.read_bytes()).body if isinstance(node, ast.FunctionDef)]
    return [
        function.name
        for function in functions
        if function.name.startswith("test_") and "pytest.mark.slow" not in map(ast.unparse, function.decorator_list)
    ]
