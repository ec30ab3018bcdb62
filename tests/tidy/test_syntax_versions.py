"""Code for other interpreters keeps their syntax, and all other source imports lazily at module level.

The table `per-file-target-version` in pyproject.toml lists that code. Ruff formats and lints it for those versions.
"""

import ast
import re
import shutil
import subprocess
import tomllib

import pytest

from support import conda
from support.tidy import ROOT, files, imported, nodes

TABLE = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["ruff"]["per-file-target-version"]
COMPILE = "import sys\nfor path in sys.argv[1:]:\n    compile(open(path, 'rb').read(), path, 'exec')"
IMPORTS = ast.Import | ast.ImportFrom


def expand(pattern):
    """The Python files that match one of Ruff's globs."""
    if choice := re.search(r"\{(.*?)\}", pattern):
        variants = [pattern.replace(choice[0], name, 1) for name in choice[1].split(",")]
        return [path for variant in variants for path in expand(variant)]
    paths = [path for path in ROOT.glob(pattern) if path.suffix == ".py"]
    assert paths, f"no file matches {pattern}"
    return paths


TARGETS = {path: target for pattern, target in TABLE.items() for path in expand(pattern)}


def current_sources():
    return {path: path.read_text() for path in files(".py", under=["src"]) if path not in TARGETS}


def path_of(module):
    stem = ROOT / "src" / module.replace(".", "/")
    return next((path for path in (stem / "__init__.py", stem.with_suffix(".py")) if path.exists()), None)


def compile_with(target, paths):
    version = target.replace("py3", "3.")
    python = shutil.which(f"/usr/bin/python{version}") or conda.installed(f"python={version}") / "python"
    return subprocess.run([python, "-I", "-c", COMPILE, *paths], capture_output=True, text=True, check=False)


@pytest.mark.parametrize("target", sorted(set(TABLE.values())))
def test_older_interpreters_compile_their_files(target):
    done = compile_with(target, [path for path in TARGETS if TARGETS[path] == target])
    assert done.returncode == 0, done.stderr
    assert "SyntaxError" in compile_with(target, [path_of("headworks.config")]).stderr


def test_the_table_lists_exactly_the_modules_of_the_basic_unit_api():
    reached = {path_of("headworks.host.import_shim")}
    pending = ["headworks.unit.aio"]
    while pending:
        module = pending.pop()
        if "." in module:
            pending.append(module.rpartition(".")[0])
        path = path_of(module)
        if path is not None and path not in reached:
            reached.add(path)
            pending += [name for _, name in imported(path.read_text()) if name.startswith("headworks.")]
    assert reached == {path for path, target in TARGETS.items() if target == "py39"}


def outdated_imports(source):
    """The lines of imports in functions and below `if TYPE_CHECKING`."""
    lines = set()
    for node in nodes(source):
        is_for_types = isinstance(node, ast.If) and getattr(node.test, "id", "") == "TYPE_CHECKING"
        if is_for_types or isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            lines |= {inner.lineno for inner in ast.walk(node) if isinstance(inner, IMPORTS)}
    return sorted(lines)


def test_deferred_imports_are_lazy():
    candidates = {path: text for path, text in current_sources().items() if re.search(r"(?m)^ +(from|import) ", text)}
    assert [f"{path}:{line}" for path, text in candidates.items() for line in outdated_imports(text)] == []


def test_outdated_imports_are_detected():
    assert outdated_imports("lazy import a\nif TYPE_CHECKING:\n    import b\ndef f():\n    from c import d\n") == [3, 5]


def annotation_problem(source):
    """Creating a dataclass, Struct, NamedTuple or Protocol evaluates its annotations, which resolves lazy imports.

    The future import prevents that, except that a dataclass still looks up the first name of each annotation.
    """
    lazy_imports = [node for node in nodes(source) if isinstance(node, IMPORTS) and node.is_lazy]
    lazy_names = {alias.asname or alias.name.partition(".")[0] for node in lazy_imports for alias in node.names}
    needs_future = False
    for node in nodes(source):
        if not isinstance(node, ast.ClassDef) or not (node.bases or node.decorator_list):
            continue
        is_dataclass = any("dataclass" in ast.unparse(decorator) for decorator in node.decorator_list)
        for field in node.body:
            names = re.findall(r"(?<![\w.'])\w+", ast.unparse(field.annotation)) if type(field) is ast.AnnAssign else []
            if is_dataclass and lazy_names.intersection(names[:1]):
                return f"the dataclass {node.name} resolves {names[0]}; use a Struct"
            needs_future |= not lazy_names.isdisjoint(names)
    has_future = "__future__.annotations" in (name for _, name in imported(source))
    if has_future == needs_future:
        return ""
    return f"{'add' if needs_future else 'remove'} `from __future__ import annotations`"


def test_classes_resolve_no_lazy_import():
    candidates = {path: text for path, text in current_sources().items() if re.search(r"(?m)^lazy |__future__", text)}
    problems = {str(path): annotation_problem(text) for path, text in candidates.items()}
    assert {path: problem for path, problem in problems.items() if problem} == {}


@pytest.mark.parametrize(
    ("source", "problem"),
    [
        ("lazy from a import B\nclass C(Struct):\n    b: list[B]", "add"),
        ("from __future__ import annotations\nlazy from a import B\ndef f(b: B): pass", "remove"),
        ("from __future__ import annotations\nlazy import a\n@dataclass\nclass C:\n    b: a.B", "the dataclass"),
    ],
)
def test_annotation_problems_are_detected(source, problem):
    assert annotation_problem(source).startswith(problem)
