"""The interface of a target in which a time range can be replaced."""

from collections.abc import Callable, Iterable
from pkgutil import resolve_name
from typing import Protocol, cast

from headworks.connector_api.registry import TARGETS
from headworks.stage.recompute.messages import Replacement, StepRequest
from headworks.stage.recompute.ranges import TimeCounts, TimeRange
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class RangeTarget(Protocol):
    """Works beside the live stage: it neither fences that nor moves its position. No connection outlasts a call."""

    def open(self) -> str:
        """Return why no range can be replaced, if so. Raises Refused if the rows may belong to other writers."""

    def flush(self) -> None:
        """Have the live stage write the rows that it holds back, if it does so for long."""

    def oldest_ms(self) -> int:
        """The time of the oldest row, or `NEVER_MS`."""

    def count(self, period: TimeRange) -> TimeCounts:
        """The stored rows in a range."""

    def sums(self, period: TimeRange) -> dict[str, float]:
        """The sum of each numeric column that has a value in a range."""

    def replace(self, request: StepRequest, chunks: Iterable[list[Record]], check: Callable[[], None]) -> Replacement:
        """Replace the range. `check` runs once the rows to delete are fixed; if it raises, nothing changes."""


def range_target_of(route: Route) -> RangeTarget:
    """Create the target of a route, without connecting."""
    return cast(RangeTarget, resolve_name(TARGETS[route.target.kind].recompute)(route))
