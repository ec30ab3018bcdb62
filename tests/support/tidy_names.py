"""Naming rules for the source: definitions must be searchable by name, and have only one name.

They look at the whole package at once, unlike those of tidy.py. tests/tidy/test_names.py runs them.
"""

import ast
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

from support import tidy

LOADED_BY_NAME = ("headworks/cli/commands/", "headworks/system/api/")  # each has a table of its modules

Sources = Mapping[str, str]  # path below src/ → text


def sources(root: Path) -> Sources:
    """The source of every module below this directory."""
    return {str(path.relative_to(root)): path.read_text() for path in sorted(root.rglob("*.py"))}


def lost_files(all_sources: Sources) -> Iterator[str]:
    """Docstrings and comments name modules and pages that exist: `broker.py` beside them, or `system/broker.py`."""
    for path, text in all_sources.items():
        for number, line in enumerate(text.splitlines(), 1):
            for match in re.finditer(r"(?<![\w/.{*-])((?:\w+/)*\w+\.py)\b", _prose(line, text, number)):
                if not _exists(match[1], path, all_sources):
                    yield f"{path}:{number}: there is no {match[1]}"
            for page in re.findall(r"(?<![\w/])docs/[\w/-]+\.md\b", line):
                if not (tidy.ROOT / page).exists():
                    yield f"{path}:{number}: there is no {page}"


def _prose(line: str, text: str, number: int) -> str:
    """The comment or docstring part of a line."""
    if number in _docstring_lines(text):
        return line
    return line.partition("# ")[2]


_known: dict[int, set[int]] = {}


def _docstring_lines(text: str) -> set[int]:
    if (key := hash(text)) not in _known:
        lines = set[int]()
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef) and node.body:
                first = node.body[0]
                if isinstance(first, ast.Expr) and isinstance(first.value, ast.Constant):
                    lines |= set(range(first.lineno, (first.end_lineno or first.lineno) + 1))
        _known[key] = lines
    return _known[key]


def _exists(name: str, path: str, all_sources: Sources) -> bool:
    """Search the module's directory, its ancestors, and outside the source tree."""
    folders = Path(path).parents
    if name.startswith(("tests/", "examples/", "docs/", "scripts/", "benchmarks/")):
        return (Path(__file__).resolve().parents[2] / name).exists()
    return (
        any(str(folder / name) in all_sources for folder in folders) or f"{Path(path).parts[0]}/{name}" in all_sources
    )


def classes_of_one_name(all_sources: Sources) -> Iterator[str]:
    """Public class names are unique within a package."""
    places = defaultdict[tuple[str, str], list[str]](list)
    for path, text in all_sources.items():
        package = "/".join(Path(path).parts[: 3 if "/native/" in path else 2])  # each system has its implementation
        for name in re.findall(r"^class ([A-Za-z]\w*)", text, re.MULTILINE):
            places[package, name].append(path)
    for (_, name), paths in places.items():
        if len(paths) > 1:
            yield f"{name}: {', '.join(paths)}"


def unused(all_sources: Sources) -> Iterator[str]:
    """Modules imported only by tests count as unused."""
    used = {path for path in all_sources if re.fullmatch(r"headworks/connectors/\w+/declaration\.py", path)}
    for path, text in all_sources.items():
        used |= {name.replace(".", "/") + ".py" for name in re.findall(r'"(headworks[\w.]+):\w+"', text)}  # connectors
        for _, imported in tidy.imported(text):
            used |= {name.replace(".", "/") + ".py" for name in (imported, imported.rpartition(".")[0])} - {path}
    for path in all_sources.keys() - used:
        if not path.endswith(("__init__.py", "__main__.py")) and not path.startswith(LOADED_BY_NAME):
            yield f"{path}: no other module uses it"


def import_cycles(all_sources: Sources) -> Iterator[str]:
    """Find import cycles, including function-level and type-only imports."""
    left = {path: set(_imported_modules(text, all_sources)) - {path} for path, text in all_sources.items()}
    while True:
        try:
            return TopologicalSorter(left).prepare()
        except CycleError as error:
            cycle = error.args[1][::-1]
        yield " → ".join(cycle)
        left[cycle[0]].remove(cycle[1])


def _imported_modules(text: str, all_sources: Sources) -> Iterator[str]:
    for _, imported in tidy.imported(text):
        stems = [name.replace(".", "/") for name in (imported, imported.rpartition(".")[0])]
        paths = [stem + ending for stem in stems for ending in (".py", "/__init__.py")]
        yield from [path for path in paths if path in all_sources][:1]
