"""Books a key whose lists have dates. Pure. Read first: `series.py`.

Each period of the key has a series of its own, which gets all runs but sees only its part of the grid. A cell does not
depend on the range, so a counter's step across a change is divided like one across midnight.
"""

from collections.abc import Sequence
from itertools import pairwise

from headworks.history.reports.measure_runs import Run
from headworks.history.reports.series import Series


class DatedSeries:
    """Has the methods of `Series`. The `parts` are in order."""

    def __init__(self, parts: Sequence[Series]) -> None:
        self._parts = parts

    def expect_from(self, time_ms: int) -> None:
        """See `Series`."""
        for part in self._parts:
            part.expect_from(time_ms)

    def resume(self, run: Run, expired_ms: int) -> None:
        """See `Series`."""
        for part in self._parts:
            part.resume(run, expired_ms)

    def add(self, runs: Sequence[Run]) -> None:
        """See `Series`."""
        for part in self._parts:
            part.add(runs)

    def needs(self, start_ms: int) -> bool:
        """See `Series`."""
        return any(part.needs(start_ms) for part in self._parts)

    def finish(self) -> None:
        """See `Series`."""
        for part, successor in pairwise(self._parts):
            part.hand_over(successor)
        for part in self._parts:
            part.finish()
