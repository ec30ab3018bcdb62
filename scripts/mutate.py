"""Runs mutmut on a copy of some modules, and reports the mutants that their nearest tests miss: `make mutate`.

The copy, mutmut's configuration and the results are in build/mutate, so an interrupted run cannot leave a mutant in the
working tree. See docs/contributors/mutation-tests.md.
"""

import argparse
import ast
import configparser
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
WORKSPACE = ROOT / "build/mutate"
COPIED = ("src", "tests", "scripts", "examples", "schemas")
CAUGHT = ("killed", "timeout")
CAUGHT_FRACTION_MIN = 0.75
# `mutmut show` takes one name, and starting it for each survivor would take longer than the tests.
SHOW_ALL = """
import sys
from mutmut.__main__ import cli
for name in sys.argv[1:]:
    cli(["show", name], standalone_mode=False)
"""


def module_name(source: Path) -> str:
    """The import name of a file, given its path from the root of the repository."""
    return ".".join(source.relative_to("src").with_suffix("").parts).removesuffix(".__init__")


def nearest_tests(modules: Sequence[str], root: Path = ROOT) -> list[str]:
    """The unit test files that import one of the modules."""
    paths = sorted((root / "tests/unit").rglob("test_*.py"))
    return [str(path.relative_to(root)) for path in paths if any(name in modules for name in _imports(path))]


def _imports(path: Path) -> Iterator[str]:
    for node in ast.parse(path.read_bytes()).body:
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def create_workspace(sources: Sequence[Path], tests: Sequence[str]) -> None:
    """Replace the previous copy, whose results do not reflect changed tests."""
    shutil.rmtree(WORKSPACE, ignore_errors=True)
    for name in COPIED:
        shutil.copytree(ROOT / name, WORKSPACE / name, ignore=shutil.ignore_patterns("__pycache__"))
    shutil.copy(ROOT / "pyproject.toml", WORKSPACE)
    config = configparser.ConfigParser()
    config["mutmut"] = {
        "source_paths": "src",
        "only_mutate": "\n".join(map(str, sources)),
        "also_copy": "\n".join(name for name in COPIED if name != "src"),
        "pytest_add_cli_args_test_selection": "\n".join(tests),
        "pytest_add_cli_args": "\n".join(["-p", "pytest_timeout", "--assert=plain", "-m", "not slow"]),
        "use_git_change_detection": "false",
        "timeout_constant": "5",  # a timeout counts as caught, so a busy machine must not cause one
        "timeout_multiplier": "5",
    }
    with (WORKSPACE / "setup.cfg").open("w") as file:
        config.write(file)


def run_in_workspace(arguments: Sequence[str], output_name: str) -> Path:
    """Run Python, and return the file with its output. Exits if it fails."""
    path = WORKSPACE / output_name
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}  # pytest starts once per mutant
    with path.open("w") as output:
        command = [sys.executable, *arguments]
        status = subprocess.call(command, cwd=WORKSPACE, env=environment, stdout=output, stderr=output)
    if status:
        sys.exit(f"cannot run the mutation tests: mutmut exited with status {status}\nhint: see {path}")
    return path


def parse_results(output: str) -> dict[str, str]:
    """The outcome of each tested mutant in the output of `mutmut results`."""
    outcomes = dict(line.strip().split(": ") for line in output.splitlines() if "__mutmut_" in line)
    return {mutant: outcome for mutant, outcome in outcomes.items() if outcome != "not checked"}


def print_scores(modules: Sequence[str], results: dict[str, str]) -> bool:
    """Print one line per module, and return whether each has reached the minimum."""
    has_passed = bool(results)
    for module in modules:
        outcomes = [outcome for mutant, outcome in results.items() if mutant.rpartition(".")[0] == module]
        caught = sum(outcome in CAUGHT for outcome in outcomes)
        print(f"{module}: caught {caught} of {len(outcomes)} mutants, {outcomes.count('timeout')} by timeout")
        if caught < CAUGHT_FRACTION_MIN * len(outcomes):
            print(f"  below the minimum of {CAUGHT_FRACTION_MIN:.0%}")
            has_passed = False
    return has_passed


def _source_path(argument: str) -> Path:
    path = Path(argument).resolve()
    if path.suffix != ".py" or not path.is_file() or not path.is_relative_to(ROOT / "src"):
        raise argparse.ArgumentTypeError(f"cannot mutate {argument}: it is not a Python file in src/")
    return path.relative_to(ROOT)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("sources", metavar="FILES", nargs="+", type=_source_path)
    parser.add_argument("--tests", nargs="+", help="default: the unit tests that import one of the files")
    parser.add_argument("--only", nargs="+", default=[], metavar="FUNCTION", help="default: all functions")
    parser.add_argument("--workers", type=int, default=1)
    options = parser.parse_args()
    modules = [module_name(source) for source in options.sources]
    tests = options.tests or nearest_tests(modules)
    if not tests:
        sys.exit("cannot find a unit test that imports these files\nhint: name the tests with TESTS=…")
    print("Tests:", *tests, sep="\n  ")
    print(f"Progress: {WORKSPACE / 'mutmut.log'}", flush=True)
    create_workspace(options.sources, tests)
    patterns = [f"*{function}__mutmut_*" for function in options.only]
    run_in_workspace(["-m", "mutmut", "run", f"--max-children={options.workers}", *patterns], "mutmut.log")
    results = parse_results(run_in_workspace(["-m", "mutmut", "results", "--all=true"], "results.txt").read_text())
    survivors = [mutant for mutant, outcome in results.items() if outcome not in CAUGHT]
    print(f"Survivors: {run_in_workspace(['-c', SHOW_ALL, *survivors], 'survivors.diff')}")
    return 0 if print_scores(modules, results) else 1


if __name__ == "__main__":
    sys.exit(main())
