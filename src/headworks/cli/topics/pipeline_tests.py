"""The pipeline tests of `hw test`: finds their configuration, runs them and formats the verdicts."""

import os
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.cli.context import CliContext
from headworks.cli.text import Display
from headworks.client import Answer, Client, find_home
from headworks.config import ConfigError
from headworks.config.reading.applied_from import shortest_path
from headworks.config.reading.locate import file_in
from headworks.errors import Error, NotFound
from headworks.foundation.sizes import pluralize
from headworks.model.stage.specs import is_topic
from headworks.operations.applied_spec import applied_spec
from headworks.operations.working_copy import (
    CONFIG_HINT,
    WorkingCopy,
    assumed_platform,
    has_app,
    load_platform,
    with_app,
)
from headworks.pipeline_tests.cases import Case, read_cases
from headworks.pipeline_tests.discovery import SUFFIX, files_in, is_test_file
from headworks.pipeline_tests.execution import Execution

DIFF_LINES_MAX = 60
_COLOURS = {"-": "red", "+": "green"}


def run_pipeline_tests(cli: CliContext, path: Path, layers: Sequence[str]) -> Answer:
    """Run a test file, or all tests of the configuration at `path`, and return `hw.pipeline-tests/1`."""
    if not path.exists():
        raise NotFound(f"cannot find {path}", hint="specify a directory or a test file")
    directory = configuration_above(path)
    if directory is None:
        raise NotFound(f"cannot test {path}: there is no platform.yaml or app.yaml in or above its directory")
    if not (files := [path] if is_test_file(path) else files_in(directory)):
        hint = f"create a file NAME{SUFFIX} there, for example with `hw stage try STAGE --save NAME`"
        raise NotFound(f"cannot find pipeline tests in {directory.absolute()}", hint=hint)
    cases = [case for file in files for case in read_cases(file)]
    home = os.devnull  # only plugins need one
    with suppress(Error):
        home = str(find_home.find_home(cli.home_given).absolute())
    all_cases = (case for file in {*files, *files_in(directory)} for case in read_cases(file))
    copy = _working_copy(directory, layers, home, all_cases)
    verdicts = [Execution(case, copy, home).verdict() for case in cases]
    passed = all(verdict.passed for verdict in verdicts)
    return {"schema": "hw.pipeline-tests/1", "passed": passed, "tests": msgspec.to_builtins(verdicts)}


def configuration_above(path: Path) -> Path | None:
    """The nearest directory with a platform.yaml or an app.yaml."""
    path = Path(os.path.abspath(path))
    for directory in (path, *path.parents):
        if has_app(directory) or file_in(directory):
            return Path(shortest_path(str(directory)))
    return None


def _working_copy(directory: Path, layers: Sequence[str], home: str, cases: Iterable[Case]) -> WorkingCopy:
    """An app needs a platform: that of the files, or else the applied one, or else one with the tests' input topics."""
    if not has_app(directory):
        return load_platform(layers or [str(directory)])
    file = find_home.file_above(Path(os.path.abspath(directory)))
    if layers or file:
        return with_app(load_platform(layers or [str(file)]).platform, directory, home)
    platform = None
    if os.path.isdir(home):
        with suppress(Error):
            platform = applied_spec(Client(Path(home)))
    if platform is None:
        topics = (source.name for case in cases for source in case.inputs)
        platform = assumed_platform(filter(is_topic, topics), directory)
    try:
        return with_app(platform, directory, home)
    except ConfigError as error:
        error.hint = CONFIG_HINT
        raise


def verdict_lines(response: Answer, display: Display) -> list[str]:
    """A line for each test, with the diffs of those that failed."""
    lines = []
    for test in response["tests"]:
        outcome = display.paint("ok  ", "green") if test["passed"] else display.paint("FAIL", "red")
        lines.append(f"{outcome}  {test['name']}" + ("" if test["passed"] else f" ({test['location']})"))
        for failure in test["failures"]:
            lines.append(f"      {failure['subject']}:")
            lines += [f"      {line}" for line in diff_lines(failure["diff"], display)]
        lines += [f"      {display.paint(f'warning: {warning}', 'yellow')}" for warning in test["warnings"]]
    total = pluralize(len(response["tests"]), "test")
    failed = sum(not test["passed"] for test in response["tests"])
    return [*lines, f"{failed} of {total} failed (- expected, + actual)" if failed else f"{total} passed"]


def diff_lines(diff: Sequence[str], display: Display) -> list[str]:
    """The beginning of a diff, in colour."""
    lines = [display.paint(line, _COLOURS[line[0]]) if line[:1] in _COLOURS else line for line in diff[:DIFF_LINES_MAX]]
    if len(diff) > DIFF_LINES_MAX:
        lines.append(f"  … {len(diff) - DIFF_LINES_MAX} more lines; --json shows all")
    return lines
