"""Runs the test stages, each with its own time limit, and prints the totals. Called by ./test.

A stage is a directory of tests/. Its output goes to build/tests/<stage>.log and the terminal (see pytest_process.py).

A quick run, the default, covers the fast stages and the journeys of tests/quick.txt. `--all` and `--nightly` run every
stage; a stage named on the command line also runs in full.

Three markers control scheduling. `alone` tests measure CPU time or change machine-wide state, so they run last, one at
a time. Files with a `long` test start first. `nightly` tests run only with --nightly.

The exit status is 0 only if no test failed, every stage ran a test and met its time limit and, with CI=true, every
skipped test is listed in tests/skips.txt.
"""

from __future__ import annotations

import argparse
import fnmatch
import os
import signal
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from pytest_process import PytestProcess, Result
from quick import read_selection

ROOT = Path(__file__).resolve().parent.parent


@dataclass(frozen=True, slots=True)
class Stage:
    """A directory of tests/ and its time limit, about three times its duration on two idle cores.

    `processes` is the number of pytest workers. With `whole_files`, one worker runs all tests of a file, because they
    share a platform or a broker, and tests marked `alone` follow. With CI=true, the stage fails if fewer than
    `tests_min` tests run (about 85 % of its tests), which detects suites that silently run nothing.
    """

    name: str
    budget_min: int
    tests_min: int = 0
    fast: bool = False
    processes: int = 1
    whole_files: bool = False


STAGES = (
    Stage("tidy", 6, 77, fast=True, processes=2),
    Stage("unit", 8, 3600, fast=True, processes=4),
    Stage("stories", 4, 382, fast=True),
    Stage("properties", 8, 82, processes=2),
    Stage("simulation", 14, 35, processes=2),
    Stage("wire", 4, 86, fast=True),
    Stage("contracts", 10, 383, processes=6),
    Stage("faults", 35, 353, processes=6, whole_files=True),
    Stage("clients", 20, 215, processes=6, whole_files=True),
    Stage("docs", 10, 34, processes=4),
    Stage("system", 65, 679, processes=4, whole_files=True),
    Stage("endurance", 15, 21, processes=2),
)
JOURNEYS = Stage("journeys", 8, processes=4, whole_files=True)  # a subset of the other stages
VM = Stage("vm", 90)  # needs an emulated machine, so it runs only when named


# Test sizes for --nightly (see tests/support/sizes.py).
NIGHTLY = {
    "HYPOTHESIS_PROFILE": "explore",
    "SIMULATION_SEEDS": "70000",
    "SIMULATED_MONTHS": "10500",
    "LOG_KILLS": "2000",
    "COMPACTED_KILLS": "300",
    "POWER_CUTS": "40",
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
NIGHTLY_PATIENCE = 60
NIGHTLY_PROCESSES_MAX = 4  # nightly tests are CPU-bound
FAILURES_SHOWN = 20
SEEDS_A_DAY = 100_000


def main(arguments: Sequence[str]) -> int:
    """Run the selected stages and return the exit status."""
    options = parse(arguments)
    signal.signal(signal.SIGINT, signal.default_int_handler)  # ignored in the background of a shell, and tests send it
    stages = selected_stages(options)
    targets = {stage: [f"tests/{stage.name}"] for stage in stages}
    if options.quick or JOURNEYS in stages:
        selection = read_selection(ROOT)
        if selection.errors:
            return summary(Result(problems=selection.errors))
        for paths in targets.values() if options.quick else ():
            paths.extend(f"--deselect={node_id}" for node_id in selection.deselected)
        targets[JOURNEYS] = selection.journeys
    total, sizes = Result(), night(options.small) if options.nightly else {}
    try:
        for stage in stages:
            scaled = replace(stage, budget_min=stage.budget_min * options.patience)
            result = run(scaled, options.pytest, sizes, targets[stage])
            total.add(replace(result, problems=[f"{stage.name}: {text}" for text in result.problems]))
    except KeyboardInterrupt:
        total.problems.append("interrupted")
    if options.quick:
        print("Quick run. ./test --all adds the slow stages and the tests that need root or other programs.")
    return summary(total)


def summary(total: Result) -> int:
    """Print the totals and return the exit status."""
    if os.environ.get("CI") == "true":
        total.problems += [f"skipped, but not listed in tests/skips.txt: {name}" for name in unexpected(total.skipped)]
    for failure in total.failures[:FAILURES_SHOWN]:  # their own output may be thousands of lines above
        print(f"FAILURE {failure}")
    for problem in total.problems:
        print(f"PROBLEM {problem}")
    print(total, flush=True)
    return 1 if total.failed or total.problems or not total.passed else 0


def parse(arguments: Sequence[str]) -> argparse.Namespace:
    """Parse the command line."""
    names = [stage.name for stage in (*STAGES, JOURNEYS, VM)]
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
    parser.add_argument("--patience", type=int, metavar="N", help="multiply each stage's time limit by N")
    end = arguments.index("--") if "--" in arguments else len(arguments)
    options = parser.parse_args(arguments[:end])
    if unknown := [name for name in options.stages if name not in names]:
        parser.error(f"unknown stage: {', '.join(unknown)} (choose from {', '.join(names)})")
    options.quick = not (options.all or options.nightly or options.stages)
    options.pytest = list(arguments[end + 1 :])
    options.patience = options.patience or (NIGHTLY_PATIENCE if options.nightly else 1)
    return options


def selected_stages(options: argparse.Namespace) -> list[Stage]:
    """Return the stages to run, in order."""
    if options.stages:
        return [stage for stage in (*STAGES, JOURNEYS, VM) if stage.name in options.stages]
    fast = [stage for stage in STAGES if stage.fast]
    if options.fast:
        return fast
    return [*fast, JOURNEYS] if options.quick else list(STAGES)


def night(small: bool) -> dict[str, str]:
    """Return the nightly sizes (unless `small`) and today's seed. The caller's environment overrides them."""
    sizes = {**({} if small else NIGHTLY), "TEST_SEED": str(int(time.time() // 86_400) * SEEDS_A_DAY)}
    sizes |= {name: os.environ[name] for name in sizes if name in os.environ}
    print(f"To reproduce this run: TEST_SEED={sizes['TEST_SEED']} ./test --nightly", flush=True)
    return sizes


def run(stage: Stage, extra: Sequence[str], sizes: Mapping[str, str], targets: Sequence[str] = ()) -> Result:
    """Run a stage. `targets` are the pytest arguments that select its tests; `sizes` extend their environment."""
    result, started = Result(), time.monotonic()
    for name, options in parts(stage, extra, bool(sizes)).items():
        print(f"== {name} (time limit {stage.budget_min} min)", flush=True)
        with PytestProcess(ROOT, name, [*(targets or [f"tests/{stage.name}"]), *options, *extra], sizes) as process:
            result.add(process.wait(started + stage.budget_min * 60))
    if not (result.passed or result.failed or result.skipped or result.problems):
        result.problems.append("no test ran")
    ran = result.passed + result.failed
    if ran < stage.tests_min and not extra and os.environ.get("CI") == "true":
        shortfall = f"{ran} tests ran, but scripts/stages.py requires {stage.tests_min}"
        result.problems.append(f"{shortfall}; skipped: {', '.join(result.skipped) or 'none'}")
    print(f"== {stage.name}: {result} in {time.monotonic() - started:.0f} s\n", flush=True)
    return result


def parts(stage: Stage, extra: Sequence[str], nightly: bool) -> dict[str, list[str]]:
    """Map the log name of each pytest process of a stage to its options, in order."""
    if "-m" in extra:  # the caller selects the markers
        return {stage.name: []}
    today = "" if nightly else " and not nightly"
    # In stages without a separate process for them, tests marked `alone` run with the others.
    together = ["-m", f"not alone{today}" if stage.whole_files else today.removeprefix(" and ")]
    if stage.processes > 1:
        how = ["--dist=loadscope", "--no-loadscope-reorder"] if stage.whole_files else ["--dist=worksteal"]
        together += ["-n", str(min(stage.processes, NIGHTLY_PROCESSES_MAX) if nightly else stage.processes), *how]
    return {stage.name: together} | ({f"{stage.name}-alone": ["-m", f"alone{today}"]} if stage.whole_files else {})


def unexpected(skipped: Sequence[str]) -> list[str]:
    """Skipped tests that no pattern of tests/skips.txt names."""
    lines = (ROOT / "tests" / "skips.txt").read_text().splitlines()
    patterns = [line.split()[0] for line in lines if line.strip() and not line.startswith("#")]
    return [name for name in skipped if not any(fnmatch.fnmatch(name, pattern) for pattern in patterns)]


if __name__ == "__main__":
    for number in (signal.SIGTERM, signal.SIGHUP):  # like Ctrl-C: pytest has its own session, and would keep running
        if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
            signal.signal(number, signal.default_int_handler)
    sys.exit(main(sys.argv[1:]))
