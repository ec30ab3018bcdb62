"""The CPU time and memory of stages beside a plain confluent-kafka loop and Quix Streams.

    python benchmarks/stage_throughput.py
    python benchmarks/stage_throughput.py --only sql --no-quix --rounds 1

Each program processes the same backlog from the embedded broker. CPU time runs from the start of its process until its
output is complete, and excludes the broker. Every output is compared with the expected values.
The workloads in `BASELINES` are compared with a simpler stage, in place of the loop.
Quix Streams has no build for Python 3.15, so it runs on `python3.14`, which `--no-quix` does not need.

Read next: stage_workloads.py, stage_loop.py, stage_quix.py.
"""

import argparse
import os
import re
import shutil
import statistics
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from operator import itemgetter
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

import machine
import msgspec
import psutil
from peers import call
from stage_workloads import KEYS, WORKLOADS, Row, Target, cpu_s, fill_source, readings

from headworks.model.stage.specs import StageSpec
from support.broker_server import running
from support.ports import own_folder
from support.processes import started
from support.waiting import wait_for

HERE = Path(__file__).resolve().parent
QUIX_VERSION = "3.28.2"
POLL_S, RUN_S_MAX = 0.5, 600
BASELINES = {"fields": "copy", "state": "sql"}
PROGRAMS = ("stage", "loop", "quix")


class Sample(NamedTuple):
    """The cost of one run."""

    cpu_us: float  # per input record
    peak_mb: float


def install_quix(directory: Path) -> str:
    """Return the interpreter of a virtual environment with Quix Streams."""
    python = directory / "bin" / "python"
    if not python.exists():
        call("python3.14", "-m", "venv", directory)
    call(python, "-m", "pip", "install", "--quiet", f"quixstreams[postgresql,parquet]=={QUIX_VERSION}")
    return str(python)


def measure(name: str, program: str, python: str, bootstrap: str, rows: Sequence[Row]) -> Sample:
    """Run one program on one workload, and verify its output."""
    workload = WORKLOADS[name]
    expected = workload.expected(rows)
    with (
        tempfile.TemporaryDirectory(prefix="hw-bench-") as directory,
        workload.target(Path(directory), bootstrap, len(rows)) as target,
    ):
        if program == "stage":
            spec = StageSpec("raw", (target.address,), workload.sql, window_s=workload.window_s, fields=workload.fields)
            arguments = ["-m", "headworks.stage"]
            env = {"HEADWORKS_BOOTSTRAP": bootstrap, "HEADWORKS_APP": "main", "HEADWORKS_UNIT": "bench"}
            env["HEADWORKS_STAGE"] = msgspec.json.encode(spec).decode()
        else:
            code = f"import sys, stage_{program}; stage_{program}.run(*sys.argv[1:])"
            arguments, env = ["-c", code, name, bootstrap, target.location, str(len(rows))], {"PYTHONPATH": str(HERE)}
        server_before_s = target.server_cpu_s()
        with started([python, *arguments], env=os.environ | env, cwd=directory, stdout=sys.stderr) as process:
            output = wait_for(
                lambda: process.poll() is not None or complete_output(target, len(expected)), timeout_s=RUN_S_MAX
            )
            assert process.returncode is None, f"{program} exited with status {process.returncode}"
            total_s = cpu_s(psutil.Process(process.pid)) + target.server_cpu_s() - server_before_s
            (peak_kib,) = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())
    fields = itemgetter(*expected[0])
    if Counter(map(fields, output)) != Counter(map(fields, expected)):
        sys.exit(f"the output of {program} for {name} differs from the expected values")
    return Sample(total_s * 1e6 / len(rows), int(peak_kib) * 1024 / 1e6)


def complete_output(target: Target, count: int) -> list[Row]:
    """The rows of the target once it has `count`. Polls rarely, to leave the CPU to the measured program."""
    time.sleep(POLL_S)
    rows = target.rows() if target.size() >= count else []
    return rows if len(rows) >= count else []


def table_row(name: str, samples: Mapping[str, Sequence[Sample]]) -> str:
    """Medians. Ratios are taken within each round, because the speed of the machine drifts."""

    def ratio(dividend: str, divisor: str) -> str:
        ratios = [a.cpu_us / b.cpu_us for a, b in zip(samples[dividend], samples[divisor], strict=False)]
        if not ratios:
            return "–"
        middle = statistics.median(ratios)
        return f"{middle:.2f} ({min(ratios):.1f}–{max(ratios):.1f})"

    def medians(field: str, digits: int) -> list[str]:
        series = [[getattr(sample, field) for sample in samples[program]] for program in PROGRAMS]
        return [f"{statistics.median(values):.{digits}f}" if values else "–" for values in series]

    workload, memory = WORKLOADS[name], medians("peak_mb", 0)
    ratios = [ratio("stage", "loop"), ratio("quix", "stage")]
    cells = [workload.title, *ratios, " / ".join(medians("cpu_us", 1)), " / ".join(memory)]
    return f"| {' | '.join(cells)} |"


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--only", nargs="+", choices=WORKLOADS, default=list(WORKLOADS))
    parser.add_argument("--records", type=int, default=200_000)
    parser.add_argument("--keys", type=int, default=KEYS, help="not for `window`")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--no-quix", action="store_true", help="skip Quix Streams")
    parser.add_argument("--tools", type=Path, default=HERE.parent / "build" / "peers", help="where Quix is installed")
    options = parser.parse_args()
    if options.rounds < 1 or options.records <= KEYS or options.records % KEYS:
        parser.error(f"--rounds must be positive, and --records a multiple of {KEYS} above {KEYS}")
    pythons = {"stage": sys.executable, "loop": sys.executable}
    if not options.no_quix:
        pythons["quix"] = install_quix(options.tools.resolve() / "quix")
    print(f"{machine.describe()}, {options.rounds} rounds of {options.records:,} records\n")
    print(
        f"| workload | stage ÷ loop | Quix {QUIX_VERSION} ÷ stage "
        "| CPU µs per record: stage / loop / Quix | peak MB: stage / loop / Quix |\n|---|---|---|---|---|"
    )
    home, rows = own_folder(prefix="hw-bench-"), readings(options.records, options.keys)
    try:
        with running(home) as broker:
            fill_source(broker.address, rows)
            for name in options.only:
                samples = defaultdict(list)
                for program in (["stage", "baseline"] if name in BASELINES else [*pythons]) * options.rounds:
                    if program == "baseline":
                        samples["loop"].append(measure(BASELINES[name], "stage", sys.executable, broker.address, rows))
                    elif (program, name) != ("quix", "sqlite"):
                        samples[program].append(measure(name, program, pythons[program], broker.address, rows))
                print(table_row(name, samples), flush=True)
    finally:
        shutil.rmtree(home, ignore_errors=True)


if __name__ == "__main__":
    main()
