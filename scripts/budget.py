"""The recorded cost of each test file, and the budgets of the gate and the shards.

tests/costs.tsv has the CPU seconds of a file's tests in the gate, the number of its shard, and the CPU and elapsed
seconds of the whole file there. `~` marks an estimate, which `./test --record` replaces with a measurement. A file
keeps its shard, so running the shards in turn reaches every file. Run as a script, this prints their numbers as JSON.

Read next: `cost_report.py`.
"""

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
SHARD_S = 20 * 60
SHARD_OVERHEAD_S = 5 * 60  # installation, downloads, collection, and idle cores at the end of a pool
GATE_CPU_S_MAX = 2500  # on the slow machine that recorded the table; see "The budget" in CONTRIBUTING.md
SHARD_CPU_S_MAX = CORES * (SHARD_S - SHARD_OVERHEAD_S)
MEASURED_CPU_S_MAX = GATE_CPU_S_MAX * 5 // 4  # with room for noise
COMPARABLE_CPU_S = 2.0  # cheaper files say little about the speed of a machine
FILES_SHOWN = 5


@dataclass(slots=True)
class Recorded:
    """A row of the table. None means not measured."""

    gate_cpu_s: float | None = None
    shard: int | None = None
    shard_cpu_s: float | None = None
    shard_wall_s: float | None = None
    is_estimate: bool = False  # of the costs in the shard

    @classmethod
    def parse(cls, cells: Sequence[str]) -> Recorded:
        """Read the cells that follow the file name."""
        gate_cpu_s, shard, cpu_s, wall_s = (None if cell == "-" else float(cell.lstrip("~")) for cell in cells)
        return cls(gate_cpu_s, None if shard is None else int(shard), cpu_s, wall_s, cells[2].startswith("~"))

    def cells(self) -> list[str]:
        """Return the cells that follow the file name."""
        in_gate = "-" if self.gate_cpu_s is None else f"{self.gate_cpu_s:.1f}"
        if self.shard is None:
            return [in_gate, "-", "-", "-"]
        mark = "~" if self.is_estimate else ""
        return [in_gate, str(self.shard), f"{mark}{self.shard_cpu_s:.1f}", f"{mark}{self.shard_wall_s:.1f}"]

    @property
    def shard_load_s(self) -> float:
        """The CPU seconds, or more for a file that mostly waits, because it occupies a worker meanwhile."""
        return max(self.shard_cpu_s or 0.0, (self.shard_wall_s or 0.0) * CORES / END_TO_END.processes)

    @property
    def whole_load_s(self) -> float:
        """The load of all tests of the file. One without a shard runs whole in the gate."""
        return max(self.shard_load_s, self.gate_cpu_s or 0.0)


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

    def cheapest_first(self, selection: Selection) -> list[str]:
        """Order the files so that a failure is likely to show early."""
        return sorted(selection.tests, key=lambda file: self.of(file).whole_load_s)

    def shards(self) -> dict[int, list[str]]:
        """Return the files outside the gate by shard. Those that have none yet run in the first."""
        shards: dict[int, list[str]] = {}
        for file in self._suite.outside_gate():
            shards.setdefault(self.of(file).shard or 1, []).append(file)
        return dict(sorted(shards.items()))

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
            elif (self.of(file).shard_wall_s or 0.0) > SHARD_S - SHARD_OVERHEAD_S:
                problems.append(f"{file} takes longer than a shard may; divide it")
        for number, load_s in self._shard_loads_s().items():
            if load_s > SHARD_CPU_S_MAX:
                problems.append(f"shard {number} costs {load_s:.0f} of {SHARD_CPU_S_MAX} CPU seconds; move a file")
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
                row.shard = row.shard or self._shard_with_room(row.shard_load_s)
        lines = ["file\tgate_cpu_s\tshard\tshard_cpu_s\tshard_wall_s"]
        for file in sorted(self._rows.keys() - set(self._obsolete())):
            row = self._rows[file]
            if file not in gate:
                row.gate_cpu_s = None
            if file not in outside_gate:
                row = Recorded(row.gate_cpu_s)
            lines.append("\t".join([file, *row.cells()]))
        (self._suite.root / TABLE).write_text("\n".join(lines) + "\n")

    def _shard_loads_s(self) -> dict[int, float]:
        loads_s: dict[int, float] = {}
        for row in self._rows.values():
            if row.shard is not None:
                loads_s[row.shard] = loads_s.get(row.shard, 0.0) + row.shard_load_s
        return loads_s

    def _shard_with_room(self, load_s: float) -> int:
        """The lightest shard, or a new one if that is too full."""
        loads_s = self._shard_loads_s()
        with_room = [number for number in loads_s if loads_s[number] + load_s <= SHARD_CPU_S_MAX]
        return min(with_room, key=loads_s.__getitem__, default=max(loads_s, default=0) + 1)

    def _obsolete(self) -> list[str]:
        return sorted(self._rows.keys() - set(self._suite.files()))


if __name__ == "__main__":
    print(json.dumps(list(Budget(Suite(Path(__file__).resolve().parent.parent)).shards())))
