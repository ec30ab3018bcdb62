"""Running units whose output files were deleted. They keep writing to files that nobody can read."""

from pathlib import Path

from headworks.host.output.files import directory_of, run_numbers
from headworks.model.health.conditions import Condition
from headworks.model.state import Instance, State
from headworks.names import short

SCAN_EVERY_S = 50.0  # a scan lists one directory for each instance, which is too slow for every request


class DeletedOutput:
    """Between scans, only the affected instances are checked, so a restart clears the fault at once."""

    def __init__(self, home: Path, steady: float) -> None:
        self._home = home
        self._scanned_at = steady  # the runs of an earlier platform start end before the first scan
        self._affected: list[str] = []

    def examine(self, state: State, steady: float) -> list[Condition]:
        """One fault for each affected instance. Blocks."""
        names = self._affected
        if steady - self._scanned_at >= SCAN_EVERY_S:
            self._scanned_at = steady
            names = list(state.instances)
        instances = [item for item in map(state.instances.get, names) if item and self._is_deleted(item)]
        self._affected = [instance.name for instance in instances]
        return [
            Condition(
                f"output:{instance.name}",
                f"the output files of {short(instance.name)} were deleted, so its output is being lost",
                "restart it",
                f"hw restart {short(instance.name)}",
                affects=(instance.unit,),
            )
            for instance in instances
        ]

    def _is_deleted(self, instance: Instance) -> bool:
        run = instance.run
        if run is None or run.pid is None or run.stop_at is not None:
            return False
        numbers = run_numbers(directory_of(self._home, instance.name))
        return max(numbers, default=0) < run.number  # a later run may have replaced it meanwhile
