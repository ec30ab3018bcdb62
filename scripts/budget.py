"""The recorded cost of each test file, the gate's budget, and the shards that follow from the costs.

tests/costs.tsv has the CPU seconds of a file's tests in the gate, and the CPU and elapsed seconds of the whole file in
its shard. `~` marks an estimate, which `./test --record` replaces with a measurement.
Run as a script, this module prints the shard numbers as JSON.

Read next: `cost_report.py`.
"""

from __future__ import annotations

import csv
import json
import statistics
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from pytest_report import Cost
from suite import END_TO_END, Selection, Suite

TABLE = "tests/costs.tsv"
CORES = 2
GATE_S = 25 * 60
SHARD_S = 20 * 60
OVERHEAD_S = 5 * 60  # installation, downloads, collection, and idle cores at the end of a pool
GATE_CPU_S_MAX = CORES * (GATE_S - OVERHEAD_S)
SHARD_CPU_S_MAX = CORES * (SHARD_S - OVERHEAD_S)
MEASURED_CPU_S_MAX = CORES * GATE_S  # without the overhead, which leaves room for noise
COMPARABLE_CPU_S = 2.0  # cheaper files say little about the speed of a machine
FILES_SHOWN = 5


@dataclass(slots=True)
class Recorded:
    """A row of the table. None means not measured."""

    gate_cpu_s: float | None = None
    shard_cpu_s: float | None = None
    shard_wall_s: float | None = None
    is_estimate: bool = False  # of the costs in the shard

    @classmethod
    def parse(cls, cells: Sequence[str]) -> Recorded:
        """Read the cells that follow the file name."""
        gate_cpu_s, shard_cpu_s, shard_wall_s = (None if cell == "-" else float(cell.lstrip("~")) for cell in cells)
        return cls(gate_cpu_s, shard_cpu_s, shard_wall_s, is_estimate=cells[1].startswith("~"))

    def cells(self) -> list[str]:
        """Return the cells that follow the file name."""
        mark = "~" if self.is_estimate else ""
        values = (("", self.gate_cpu_s), (mark, self.shard_cpu_s), (mark, self.shard_wall_s))
        return ["-" if seconds is None else f"{prefix}{seconds:.1f}" for prefix, seconds in values]

    @property
    def shard_load_s(self) -> float:
        """The CPU seconds, or more for a file that mostly waits, because it occupies a worker meanwhile."""
        return max(self.shard_cpu_s or 0.0, (self.shard_wall_s or 0.0) * CORES / END_TO_END.processes)


class Budget:
    """The table of costs of a suite."""

    def __init__(self, suite: Suite) -> None:
        self._suite = suite
        _, *rows = csv.reader(suite.source(TABLE).splitlines(), delimiter="\t")
        self._rows = {file: Recorded.parse(cells) for file, *cells in rows}

    def of(self, file: str) -> Recorded:
        """Return the costs of a file."""
        return self._rows.get(file, Recorded())

    def longest_first(self, selection: Selection) -> list[str]:
        """Order the files so that no worker is still busy long after the others have finished."""
        if selection.is_reduced:
            return sorted(selection.tests, key=lambda file: -(self.of(file).gate_cpu_s or 0.0))
        return sorted(selection.tests, key=lambda file: -(self.of(file).shard_wall_s or 0.0))

    def shards(self) -> list[list[str]]:
        """Divide the files outside the gate into consecutive runs, so that a new file moves few others."""
        shards: list[list[str]] = []
        load_s = 0.0
        for file in self._suite.outside_gate():
            if not shards or load_s + self.of(file).shard_load_s > SHARD_CPU_S_MAX:
                shards.append([])
                load_s = 0.0
            shards[-1].append(file)
            load_s += self.of(file).shard_load_s
        return shards

    def problems(self) -> list[str]:
        """Return the violations of the budget, and the files whose cost is missing or obsolete."""
        gate = self._suite.gate().tests
        problems = [f"{TABLE} lists {file}, which does not exist" for file in self._obsolete()]
        for file in gate:
            if self.of(file).gate_cpu_s is None:
                problems.append(f"{file} has no cost in the gate; run ./test --ci --record {file}")
        for file in self._suite.outside_gate():
            if self.of(file).shard_cpu_s is None:
                problems.append(f"{file} has no cost in its shard; run ./test --record {file}")
            elif max(self.of(file).shard_wall_s or 0.0, self.of(file).shard_load_s / CORES) > SHARD_S - OVERHEAD_S:
                problems.append(f"{file} takes longer than a shard may; divide it")
        total_s = sum(self.of(file).gate_cpu_s or 0.0 for file in gate)
        if total_s > GATE_CPU_S_MAX:
            problems.append(f"the gate costs {total_s:.0f} of {GATE_CPU_S_MAX} CPU seconds; move tests to the shards")
        return problems

    def overrun(self, measured: Mapping[str, Cost]) -> list[str]:
        """Return a problem if a run of the gate shows that its files have outgrown their recorded costs.

        The median ratio of measured to recorded costs is the speed of this machine, so a slow one does not fail.
        """
        recorded = {file: self.of(file).gate_cpu_s or 0.0 for file in measured}
        ratios = [measured[file].cpu_s / cpu_s for file, cpu_s in recorded.items() if cpu_s >= COMPARABLE_CPU_S]
        slowdown = statistics.median(ratios) if ratios else 0.0
        if not slowdown:
            return []
        scaled = {file: cost.cpu_s / slowdown for file, cost in measured.items()}
        if sum(scaled.values()) <= MEASURED_CPU_S_MAX:
            return []
        grown = sorted(scaled, key=lambda file: recorded[file] - scaled[file])[:FILES_SHOWN]
        total = f"{sum(scaled.values()):.0f} of {MEASURED_CPU_S_MAX} CPU seconds"
        return [f"the gate took {total}, adjusted for this machine; these grew most: {', '.join(grown)}"]

    def record(self, measured: Mapping[str, Cost], *, is_reduced: bool) -> None:
        """Store the costs of a run, and remove those that no run needs."""
        gate = self._suite.gate().tests
        outside_gate = set(self._suite.outside_gate())
        for file, cost in measured.items():
            row = self._rows.setdefault(file, Recorded())
            if is_reduced or file not in outside_gate:
                row.gate_cpu_s = cost.cpu_s
            else:
                row.shard_cpu_s = cost.cpu_s
                row.shard_wall_s = cost.wall_s
                row.is_estimate = False
        lines = ["file\tgate_cpu_s\tshard_cpu_s\tshard_wall_s"]
        for file in sorted(self._rows.keys() - set(self._obsolete())):
            row = self._rows[file]
            if file not in gate:
                row.gate_cpu_s = None
            if file not in outside_gate:
                row = Recorded(row.gate_cpu_s)
            lines.append("\t".join([file, *row.cells()]))
        (self._suite.root / TABLE).write_text("\n".join(lines) + "\n", encoding="utf-8")

    def _obsolete(self) -> list[str]:
        return sorted(self._rows.keys() - set(self._suite.files()))


if __name__ == "__main__":
    count = len(Budget(Suite(Path(__file__).resolve().parent.parent)).shards())
    print(json.dumps(list(range(1, count + 1))))
