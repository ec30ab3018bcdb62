"""Runs the test stages and prints the totals. Called by ./test.

A stage is a directory of tests/. Similar stages share a pool of pytest workers, so that no CPU is idle while the last
test of a stage finishes. The output of a pool goes to build/tests/<pool>.log and the terminal (see pytest_process.py).

A quick run, the default, covers the fast stages and the journeys of tests/quick.txt. `--all` and `--nightly` run every
stage; a stage named on the command line also runs in full.

Three markers control scheduling. `alone` tests measure CPU time or change machine-wide state, so they run last, one at
a time. Files with a `long` test start first. `nightly` tests run only with --nightly.

The exit status is 0 only if no test failed or hung, every pool ran a test and, with CI=true, every skipped test is
listed in tests/skips.txt. With `--all`, a few end-to-end tests may pass in a rerun, and are then reported as flaky.
"""

from __future__ import annotations

import argparse
import fnmatch
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from cost_report import write_costs
from pytest_process import OUT, PytestProcess
from pytest_report import Result
from quick import read_selection

ROOT = Path(__file__).resolve().parent.parent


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

    With CI=true, the stage fails if fewer than `tests_min` tests run (about 85 % of its tests), which detects suites
    that silently run nothing.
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
    Stage("faults", END_TO_END, 630),
    Stage("system", END_TO_END, 850),
)
JOURNEYS = Stage("journeys", Pool("journeys", processes=4, is_end_to_end=True))  # a subset of the other stages
VM = Stage("vm", Pool("vm"))  # needs an emulated machine, so it runs only when named
WINDOWS = Stage("windows", Pool("windows"))  # needs Wine, so it runs only when named

# Test sizes for --nightly (see tests/support/sizes.py).
NIGHTLY = {
    "HYPOTHESIS_PROFILE": "explore",
    "SIMULATION_SEEDS": "70000",
    "SIMULATED_MONTHS": "10500",
    "LOG_KILLS": "2000",
    "COMPACTED_KILLS": "300",
    "POWER_CUTS": "40",
    "REDO_CUTS": "10",
    "ENDURANCE_SEEDS": "10",
    "BROKER_KILLS": "2000",
    "CHANNEL_KILLS": "1000",
    "ETCD_KILLS": "300",
    "BAD_RELEASES": "100",
    "UPGRADE_BOOT_DEATHS": "100",
    "NODE_FAULTS": "300",
    "NODE_CLIENTS": "10000",
    "NODE_ROUNDS": "400",
    "STAGE_KILLS": "100",
    "STAGE_CHANGES": "100",
    "CHAIN_SEEDS": "10000",
    "CHAIN_KILLS": "500",
    "DIFFERENTIAL_SEEDS": "20",
    "STAGE_REWIRINGS": "5",
    "BOOT_SH_MACHINES": "10",
    "STORE_KILLS": "300",
    "STORE_INCREMENTS": "1000",
    "STORE_NOTIFIED": "all",
    "STORE_MOVES": "4000",
    "ZOOKEEPER_CALLS": "400",
    "ZOOKEEPER_MUTANTS_STEP": "1",
    "MANY_UNITS": "10000",
    "NONSENSE_ROUNDS": "500",
    "REDIS_READINGS": "500000",
    "RANDOM_CONFIGURATIONS": "200",
    "KGO_TEST_RECORDS": "500000",
    "KGO_TESTS": ".",
    "LIBRDKAFKA_TESTS": "all",
    "FOREIGN_TESTS_S": "7200",
    "CONSOLE_BEHIND_NGINX": "1",
    "CONSOLE_PICTURES": "1",
    "PROGRAM_STARTS": "all",
    "PYTEST_TIMEOUT": "14400",  # full-size tests exceed the default timeout
}
SILENCE_S_MAX = 3600  # for hangs that the timeout of a test cannot interrupt
NIGHTLY_SILENCE_S_MAX = 18_000
RERUNS_MAX = 3
NIGHTLY_PROCESSES_MAX = 4  # nightly tests are CPU-bound
FAILURES_SHOWN = 20
SEEDS_A_DAY = 100_000


def main(arguments: Sequence[str]) -> int:
    """Run the selected stages and return the exit status."""
    options = parse(arguments)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored in the background of a shell, and tests send it
    targets = {stage: [f"tests/{stage.name}"] for stage in selected_stages(options)}
    if options.quick or JOURNEYS in targets:
        selection = read_selection(ROOT)
        if selection.errors:
            return summary(Result(problems=selection.errors))
        for paths in targets.values() if options.quick else ():
            paths.extend(f"--deselect={node_id}" for node_id in selection.deselected)
        if JOURNEYS in targets:
            targets[JOURNEYS] = selection.journeys
    options.variables = night(options.small) if options.nightly else {}
    options.variables["TEST_PATIENCE"] = str(options.patience)
    total = Result()
    try:
        if (options.all or options.nightly) and not options.stages:
            download_programs()
        for pool in dict.fromkeys(stage.pool for stage in targets):
            total.add(run(pool, {stage: paths for stage, paths in targets.items() if stage.pool == pool}, options))
    except KeyboardInterrupt:
        total.problems.append("interrupted")
    if total.costs:
        print(*write_costs(total.costs, ROOT / OUT / "costs.tsv"), sep="\n")
    if options.quick:
        print("Quick run. ./test --all adds the slow stages and the tests that need root or other programs.")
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


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line."""
    names = [stage.name for stage in (*STAGES, JOURNEYS, VM, WINDOWS)]
    parser = argparse.ArgumentParser(
        prog="./test",
        description="Run lint, type checks, the fast stages and one end-to-end journey per feature.",
        epilog="Arguments after -- are passed to pytest.",
        allow_abbrev=False,
    )
    parser.add_argument("stages", nargs="*", metavar="STAGE", help=f"run only these, in full: {', '.join(names)}")
    parser.add_argument("--fast", action="store_true", help="run only the fast stages, without the journeys")
    parser.add_argument("--all", action="store_true", help="run every stage; as root, install missing Debian packages")
    parser.add_argument("--nightly", action="store_true", help="run every test at full size with new seeds (hours)")
    parser.add_argument("--small", action="store_true", help="with --nightly, use the default test sizes")
    parser.add_argument("--no-rerun", action="store_true", help="with --all, do not rerun failed end-to-end tests")
    parser.add_argument("--patience", type=int, default=1, metavar="N", help="multiply the time limits by N")
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:end])
    if unknown := [name for name in options.stages if name not in names]:
        parser.error(f"unknown stage: {', '.join(unknown)} (choose from {', '.join(names)})")
    options.quick = not (options.all or options.nightly or options.stages)
    options.pytest = list(arguments[end + 1 :])
    if options.patience < 1:
        parser.error("--patience must be at least 1")
    options.rerun = options.all and not (options.no_rerun or options.nightly)
    return options


def selected_stages(options: argparse.Namespace) -> list[Stage]:
    """Return the stages to run, in order."""
    if options.stages:
        return [stage for stage in (*STAGES, JOURNEYS, VM, WINDOWS) if stage.name in options.stages]
    fast = [stage for stage in STAGES if stage.pool.name == FAST.name]
    if options.fast:
        return fast
    return [*fast, JOURNEYS] if options.quick else list(STAGES)


def night(small: bool) -> dict[str, str]:
    """Return the nightly sizes (unless `small`) and today's seed. The caller's environment overrides them."""
    sizes = {**({} if small else NIGHTLY), "TEST_SEED": str(int(time.time() // 86_400) * SEEDS_A_DAY)}
    sizes |= {name: os.environ[name] for name in sizes if name in os.environ}
    print(f"To reproduce this run: TEST_SEED={sizes['TEST_SEED']} ./test --nightly", flush=True)
    return sizes


def download_programs() -> None:
    """Fetch the servers that tests need. If one is unavailable, its tests try again and report the failure."""
    print("== downloads", flush=True)
    subprocess.run([sys.executable, "-m", "support.downloads"], cwd=ROOT / "tests", check=False)


def run(pool: Pool, targets: Mapping[Stage, Sequence[str]], options: argparse.Namespace) -> Result:
    """Run a pool. `targets` has the pytest arguments that select the tests of each stage."""
    result = Result()
    started_at = time.monotonic()
    paths = [path for stage_paths in targets.values() for path in stage_paths]
    for name, arguments in parts(pool, options).items():
        result.add(run_pytest(name, [*paths, *arguments], options))
    result.problems += shortfalls(result, list(targets), is_filtered=bool(options.pytest))
    if options.rerun and pool.is_end_to_end:
        rerun_failures(result, options)
    print(f"== {pool.name}: {result} in {time.monotonic() - started_at:.0f} s\n", flush=True)
    return result


def run_pytest(name: str, arguments: Sequence[str], options: argparse.Namespace) -> Result:
    """Run one pytest process, whose log has this name."""
    print(f"== {name}", flush=True)
    silence_s_max = (NIGHTLY_SILENCE_S_MAX if options.nightly else SILENCE_S_MAX) * options.patience
    with PytestProcess(ROOT, name, [*arguments, *options.pytest], options.variables) as process:
        result = process.wait(silence_s_max)
    return replace(result, problems=[f"{name}: {problem}" for problem in result.problems])


def rerun_failures(result: Result, options: argparse.Namespace) -> None:
    """Give a few failed tests one more run without parallel tests, and move those that pass to `result.flaky`.

    Their whole files run again, because a test may depend on an earlier one, or fail because of it.
    """
    node_ids = {failure.node_id for failure in result.failures}
    if result.problems or not all(node_ids) or not 0 < len(node_ids) <= RERUNS_MAX:
        return
    files = sorted({node_id.partition("::")[0] for node_id in node_ids})
    rerun = run_pytest("rerun", [*files, "-m", "not slow"], options)
    result.flaky = [failure for failure in result.failures if failure.node_id in rerun.passed]
    result.failures = [failure for failure in result.failures if failure not in result.flaky]
    result.failures += [failure for failure in rerun.failures if failure.node_id not in node_ids]
    result.problems += rerun.problems


def shortfalls(result: Result, stages: Sequence[Stage], *, is_filtered: bool) -> list[str]:
    """Return a problem for each stage that ran too few tests."""
    node_ids = [*result.passed, *(failure.node_id for failure in result.failures)]
    if not (node_ids or result.skipped or result.problems):
        return [f"{stage.name}: no test ran" for stage in stages]
    if is_filtered or os.environ.get("CI") != "true":
        return []
    problems = []
    for stage in stages:
        count = sum(node_id.startswith(f"tests/{stage.name}/") for node_id in node_ids)
        if count < stage.tests_min:
            shortfall = f"{stage.name}: {count} tests ran, but scripts/stages.py requires {stage.tests_min}"
            problems.append(f"{shortfall}; skipped: {', '.join(result.skipped) or 'none'}")
    return problems


def parts(pool: Pool, options: argparse.Namespace) -> dict[str, list[str]]:
    """Map the log name of each pytest process of a pool to its options, in order."""
    if "-m" in options.pytest:  # the caller selects the markers
        return {pool.name: []}
    processes = min(pool.processes, NIGHTLY_PROCESSES_MAX) if options.nightly else pool.processes
    workers = ["-n", str(processes if processes > 1 else 0)]
    markers = [] if options.nightly else ["not slow"]
    if not pool.is_end_to_end:
        return {pool.name: ["-m", " and ".join(markers), *workers, "--dist=worksteal"]}
    by_file = ["--dist=loadscope", "--no-loadscope-reorder"]
    return {
        pool.name: ["-m", " and ".join(["not alone", *markers]), *workers, *by_file],
        f"{pool.name}-alone": ["-m", " and ".join(["alone", *markers])],
    }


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
