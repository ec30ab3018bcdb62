"""Runs the selected tests and prints the totals. Called by ./test.

A stage is a directory of tests/. Similar stages share a pool of pytest workers, so that no CPU is idle while the last
test of a stage finishes. The output of a pool goes to build/tests/<pool>.log and the terminal (see pytest_process.py).
`suite.py` and `subjects.py` select the tests, and `budget.py` has their costs and shards.

The exit status is 0 only if no test failed or hung, every pool ran a test and, with CI=true, every skipped test is
listed in tests/skips.txt. In the gate, a shard or `--all`, a few end-to-end tests may pass in a rerun, and are then
reported as flaky.
"""

import argparse
import fnmatch
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from budget import CORES, TABLE, Budget
from cost_report import totals_by_file, write_costs
from nightly import nightly_variables
from pytest_process import OUT, PytestProcess
from pytest_report import Result
from subjects import Subjects, changed_files
from suite import ON_REQUEST, STAGES, Pool, Selection, Stage, Suite

ROOT = Path(__file__).resolve().parent.parent
SILENCE_S_MAX = 3600  # for hangs that the timeout of a test cannot interrupt
NIGHTLY_SILENCE_S_MAX = 18_000
RERUNS_MAX = 3
NIGHTLY_PROCESSES_MAX = 4  # tests of full size are CPU-bound
FAILURES_SHOWN = 20
SHARED_FILES_SHOWN = 5


def main(arguments: Sequence[str]) -> int:
    """Run the selected tests and return the exit status."""
    suite = Suite(ROOT, STAGES)
    budget = Budget(suite)
    options = parse(arguments, suite, budget)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored in the background of a shell, and tests send it
    selection = select(suite, budget, options)
    if selection.errors:
        return summary(Result(problems=selection.errors))
    files = budget.cheapest_first(selection) if options.changed else budget.longest_first(selection)
    if options.list or (options.changed and not files):
        print("\n".join(files) or "No test is affected.")
        return 0
    options.variables = nightly_variables(options.small) if options.nightly else {}
    options.variables["TEST_PATIENCE"] = str(options.patience)
    options.variables["TEST_GATE"] = "1" if selection.is_reduced else ""
    total = Result()
    try:
        if not (options.quick or options.paths or options.subject or options.changed):
            download_programs()
        for pool, group in files_by_pool(files).items():
            total.add(run(pool, group, selection, options))
    except KeyboardInterrupt:
        total.problems.append("interrupted")
    if total.costs:
        print(*write_costs(total.costs, ROOT / OUT / "costs.tsv"), sep="\n")
    if options.record:
        record_costs(budget, total, selection)
    elif options.ci and not (options.paths or options.pytest):
        total.problems += budget.overrun(totals_by_file(total.costs))
    if options.quick:
        print("Quick run. ./test --ci runs the gate, and ./test --all runs every test.")
    return summary(total)


def summary(total: Result) -> int:
    """Print the totals and return the exit status."""
    if os.environ.get("CI") == "true":
        total.problems += [f"skipped, but not listed in tests/skips.txt: {name}" for name in unexpected(total.skipped)]
    for failure in total.flaky:
        print(f"FLAKY {failure.summary}")
    for failure in total.failures[:FAILURES_SHOWN]:  # their own output may be thousands of lines above
        print(f"FAILURE {failure.summary}")
    for problem in total.problems:
        print(f"PROBLEM {problem}")
    print(total, flush=True)
    return 1 if total.failures or total.problems or not total.passed else 0


def parse(arguments: Sequence[str], suite: Suite, budget: Budget) -> argparse.Namespace:
    """Parse the command line."""
    names = [stage.name for stage in (*STAGES, *ON_REQUEST)]
    parser = argparse.ArgumentParser(
        prog="./test",
        description="Run lint, type checks, the fast stages and one end-to-end journey per feature.",
        epilog="Arguments after -- are passed to pytest. As root, all but quick runs install missing Debian packages.",
        allow_abbrev=False,
    )
    paths_help = f"run only these files, directories or stages ({', '.join(names)}); whole, except with --ci"
    parser.add_argument("paths", nargs="*", metavar="PATH", help=paths_help)
    subjects = list(Subjects(suite).patterns)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument("--fast", action="store_true", help="run only the fast stages")
    mode.add_argument("--journeys", action="store_true", help="run only the journeys")
    mode.add_argument("--ci", action="store_true", help="run the gate")
    mode.add_argument("--shard", type=int, metavar="K", help="run one shard of the other tests (20 minutes)")
    mode.add_argument("--subject", choices=subjects, metavar="NAME", help=f"run all tests of: {', '.join(subjects)}")
    mode.add_argument("--changed", metavar="BASE", help="run the tests that the changes since a commit can break")
    mode.add_argument("--all", action="store_true", help="run every test")
    parser.add_argument("--list", action="store_true", help="print the selected files, and run nothing")
    parser.add_argument("--nightly", action="store_true", help="use full sizes and new seeds (implies --all)")
    parser.add_argument("--small", action="store_true", help="with --nightly, use the default test sizes")
    parser.add_argument("--record", action="store_true", help=f"store the costs of the files that pass in {TABLE}")
    parser.add_argument("--no-rerun", action="store_true", help="do not rerun failed end-to-end tests")
    parser.add_argument("--patience", type=int, default=1, metavar="N", help="multiply the time limits by N")
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_intermixed_args(arguments[:end])
    options.paths = [f"tests/{path}" if path in names else Path(path).as_posix() for path in options.paths]
    options.pytest = list(arguments[end + 1 :])
    is_complete = options.ci or options.all or options.shard is not None
    is_default = not (is_complete or options.subject or options.changed or options.nightly or options.paths)
    options.quick = options.fast or options.journeys or is_default
    options.rerun = is_complete and not (options.no_rerun or options.nightly)
    for path in options.paths:
        if not any(is_below(path, f"tests/{name}") for name in names):
            parser.error(f"unknown stage or path: {path} (choose from {', '.join(names)}, or a path below them)")
    if options.patience < 1:
        parser.error("--patience must be at least 1")
    if options.shard is not None and options.shard not in budget.shards():
        parser.error(f"unknown shard: {options.shard} (choose from {', '.join(map(str, budget.shards()))})")
    if options.record and (options.quick or options.nightly or options.pytest):
        parser.error("--record needs a selection, such as --ci or a path, without --nightly or pytest arguments")
    return options


def is_below(file: str, path: str) -> bool:
    """Whether a file is this path or is inside it."""
    return Path(file).is_relative_to(path)


def select(suite: Suite, budget: Budget, options: argparse.Namespace) -> Selection:
    """Return the tests that the command line selects."""
    if options.quick:
        selection = suite.quick(fast=not options.journeys, journeys=not options.fast)
    elif options.ci:
        selection = suite.gate()
    elif options.shard is not None:
        shards = budget.shards()
        selection = Selection.of_files(shards[options.shard])
        print(f"Shard {options.shard} of {len(shards)}: {len(selection.tests)} files", flush=True)
    elif options.subject:
        selection = Selection.of_files(Subjects(suite).files(options.subject))
    elif options.changed:
        selection = select_changed(suite, budget, options.changed)
    else:
        selection = Selection.of_files(suite.files((*STAGES, *ON_REQUEST) if options.paths else STAGES))
    for path in options.paths:
        if not any(is_below(file, path) for file in selection.tests):
            selection.errors.append(f"{path}: no test is selected")
    for file in list(selection.tests):
        if options.paths and not any(is_below(file, path) for path in options.paths):
            del selection.tests[file]
    return selection


def select_changed(suite: Suite, budget: Budget, base: str) -> Selection:
    """Return the tests that the changes since a commit can break, and print the reasons."""
    try:
        changed = changed_files(suite.root, base)
    except ValueError as error:
        return Selection(errors=[f"cannot list the changes since {base}: {error}"])
    impact = Subjects(suite).impact(changed)
    print(f"Changed files: {len(changed)}. Subjects: {', '.join(sorted(impact.subjects)) or 'none'}.")
    if impact.shared:
        print(f"All subjects depend on {', '.join(impact.shared[:SHARED_FILES_SHOWN])}.")
    minutes = sum(budget.of(file).whole_load_s for file in impact.files) / CORES / 60
    print(f"Test files: {len(impact.files)}, about {minutes:.0f} min.", flush=True)
    return Selection.of_files(sorted(impact.files))


def files_by_pool(files: Sequence[str]) -> dict[Pool, list[str]]:
    """Group the files, with the pools in the order of their stages."""
    pool_of = {stage.name: stage.pool for stage in (*STAGES, *ON_REQUEST)}
    groups: dict[Pool, list[str]] = {pool: [] for pool in pool_of.values()}
    for file in files:
        groups[pool_of[Path(file).parts[1]]].append(file)
    # Other workers start with consecutive parts of the list and steal the rest, so expensive files must be spread.
    return {pool: group if pool.is_end_to_end else sorted(group) for pool, group in groups.items() if group}


def download_programs() -> None:
    """Fetch the servers that tests need. If one is unavailable, its tests try again and report the failure."""
    print("== downloads", flush=True)
    subprocess.run([sys.executable, "-m", "support.downloads"], cwd=ROOT / "tests", check=False)


def run(pool: Pool, files: Sequence[str], selection: Selection, options: argparse.Namespace) -> Result:
    """Run the selected tests of these files, which belong to the pool."""
    started_at = time.monotonic()
    markers = ["not slow"] if selection.is_reduced else []
    processes = min(pool.processes, NIGHTLY_PROCESSES_MAX) if options.nightly else pool.processes
    workers = ["-n", str(processes if processes > 1 else 0)]
    if "-m" in options.pytest:  # the caller selects the markers
        result = run_pytest(pool.name, selection.arguments(files), options)
    elif pool.is_end_to_end:
        by_file = ["-m", " and ".join(["not alone", *markers]), *workers, "--dist=loadscope", "--no-loadscope-reorder"]
        result = run_pytest(pool.name, [*selection.arguments(files), *by_file], options)
        if alone := [file for file in files if "mark.alone" in (ROOT / file).read_text()]:
            arguments = [*selection.arguments(alone), "-m", " and ".join(["alone", *markers])]
            result.add(charge_all_cores(run_pytest(f"{pool.name}-alone", arguments, options)))
    else:
        by_test = ["-m", " and ".join(markers), *workers, "--dist=worksteal"]
        result = run_pytest(pool.name, [*selection.arguments(files), *by_test], options)
    result.problems += shortfalls(pool, result, selection, is_filtered=bool(options.pytest))
    if options.rerun and pool.is_end_to_end:
        rerun_failures(result, selection, options)
    print(f"== {pool.name}: {result} in {time.monotonic() - started_at:.0f} s\n", flush=True)
    return result


def run_pytest(name: str, arguments: Sequence[str], options: argparse.Namespace) -> Result:
    """Run one pytest process, whose log has this name."""
    print(f"== {name}", flush=True)
    silence_s_max = (NIGHTLY_SILENCE_S_MAX if options.nightly else SILENCE_S_MAX) * options.patience
    with PytestProcess(ROOT, name, [*arguments, *options.pytest], options.variables) as process:
        result = process.wait(silence_s_max)
    return replace(result, problems=[f"{name}: {problem}" for problem in result.problems])


def charge_all_cores(result: Result) -> Result:
    """Tests that run alone keep every core from other work."""
    return replace(result, costs=[replace(cost, cpu_s=CORES * cost.wall_s) for cost in result.costs])


def rerun_failures(result: Result, selection: Selection, options: argparse.Namespace) -> None:
    """Give a few failed tests one more run without parallel tests, and move those that pass to `result.flaky`.

    All selected tests of their files run again, because a test may depend on an earlier one, or fail because of it.
    """
    node_ids = {failure.node_id for failure in result.failures}
    if result.problems or not all(node_ids) or not 0 < len(node_ids) <= RERUNS_MAX:
        return
    files = sorted({node_id.partition("::")[0] for node_id in node_ids})
    markers = "not slow" if selection.is_reduced else ""
    rerun = run_pytest("rerun", [*selection.arguments(files), "-m", markers], options)
    result.flaky = [failure for failure in result.failures if failure.node_id in rerun.passed]
    result.failures = [failure for failure in result.failures if failure not in result.flaky]
    result.failures += [failure for failure in rerun.failures if failure.node_id not in node_ids]
    result.problems += rerun.problems


def shortfalls(pool: Pool, result: Result, selection: Selection, *, is_filtered: bool) -> list[str]:
    """Return a problem if the pool ran no test, and for each complete stage that ran too few."""
    node_ids = [*result.passed, *(failure.node_id for failure in result.failures)]
    if not (node_ids or result.skipped or result.problems):
        return [] if is_filtered else [f"{pool.name}: no test ran"]
    if is_filtered or os.environ.get("CI") != "true":
        return []
    problems = []
    for stage in STAGES:
        count = sum(node_id.startswith(f"tests/{stage.name}/") for node_id in node_ids)
        if stage.pool == pool and is_complete(stage, selection) and count < stage.tests_min:
            shortfall = f"{stage.name}: {count} tests ran, but scripts/suite.py requires {stage.tests_min}"
            problems.append(f"{shortfall}; skipped: {', '.join(result.skipped) or 'none'}")
    return problems


def is_complete(stage: Stage, selection: Selection) -> bool:
    """Whether all files of a stage are selected whole."""
    files = Suite(ROOT).files([stage])
    return bool(files) and all(file in selection.tests and selection.tests[file] is None for file in files)


def record_costs(budget: Budget, total: Result, selection: Selection) -> None:
    """Store the costs of the files whose tests all ran to their end."""
    if total.problems:
        return
    failed = {failure.node_id.partition("::")[0] for failure in (*total.failures, *total.flaky)}
    measured = {file: cost for file, cost in totals_by_file(total.costs).items() if file not in failed}
    budget.record(measured, is_reduced=selection.is_reduced)
    print(f"Recorded the costs of {len(measured)} files in {TABLE}.")


def unexpected(skipped: Sequence[str]) -> list[str]:
    """Return the skipped tests that match no pattern of tests/skips.txt."""
    lines = (ROOT / "tests" / "skips.txt").read_text().splitlines()
    patterns = [line.split()[0] for line in lines if line.strip() and not line.startswith("#")]
    return [name for name in skipped if not any(fnmatch.fnmatch(name, pattern) for pattern in patterns)]


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):  # like Ctrl-C: pytest has its own session, and would keep running
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
