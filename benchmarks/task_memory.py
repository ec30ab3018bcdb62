"""The memory of the system process over many task runs. It should be flat once its caches are full.

Half of the tasks are idle between runs, and the others run back to back.

python benchmarks/task_memory.py --runs 100000
"""

import argparse
import sys
import time
from pathlib import Path
from statistics import linear_regression

import psutil

sys.path.insert(0, str(Path(__file__).parent.parent / "tests"))

from support.cli import site

TASKS = 100
SAMPLES = 20
TASK = '  job%d: {command: [sh, -c, "echo; echo >> runs; exec sleep %d"], trigger: {every: 1s, overlap: buffer_one}}\n'


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=100_000)
    runs_max = parser.parse_args().runs
    with site() as here:
        (counter := here.folder / "runs").touch()
        here.up("tasks:\n" + "".join(TASK % (number, number % 2) for number in range(TASKS)))
        system, runs, sizes = psutil.Process(here.pid("system")), list[int](), list[int]()
        for sample in range(1, SAMPLES + 1):
            while counter.stat().st_size < runs_max * sample / SAMPLES:
                time.sleep(0.5)
            memory = system.memory_info()
            runs.append(counter.stat().st_size)
            sizes.append(memory.rss - memory.shared)
            print(f"{runs[-1]:>9,} runs {sizes[-1] / 1e6:7.2f} MB {sum(system.cpu_times()[:2]):6.0f} CPU s", flush=True)
        slope = linear_regression(runs[SAMPLES // 2 :], sizes[SAMPLES // 2 :]).slope
        print(f"anonymous memory in the second half: {slope:+.0f} bytes per run")


if __name__ == "__main__":
    main()
