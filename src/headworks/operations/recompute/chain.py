"""Takes the stages of a recompute through their steps, and chooses the range from their reports."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

import msgspec

from headworks.errors import Conflict, Refused
from headworks.operations.platform_zone import PlatformZone
from headworks.operations.times import clock
from headworks.stage.recompute.messages import (
    OVERTAKEN,
    Job,
    Replacement,
    Report,
    StepRequest,
    Uncorrected,
    overtaken_error,
)
from headworks.stage.recompute.ranges import TimeRange, keeps_time, round_down, round_up
from headworks.stage.windowing.window_grid import WindowGrid

ATTEMPTS_MAX = 3


class Order(msgspec.Struct, frozen=True):
    """The options of the command. Without a start or an end, the range extends as far as is safe."""

    stage: str
    start_ms: int | None = None
    end_ms: int | None = None
    targets: tuple[str, ...] = ()
    archive: bool = False
    force: bool = False
    zone: PlatformZone = PlatformZone()  # of the times in messages


class Superseded(NamedTuple):
    """A range in which a topic has outdated results, and the stage at which the latest recompute started."""

    range: TimeRange
    stage: str


class Member(NamedTuple):
    """A stage, and the function that runs one of its steps."""

    job: Job
    run: Callable[[StepRequest], Report]


class Outcome(NamedTuple):
    """The effect of a recompute."""

    range: TimeRange
    replacements: list[Replacement]
    uncorrected: list[Uncorrected]
    doubts: list[str]
    warnings: list[str]
    overtaken: list[str]  # see `Report`


class Chain:
    """`members` are in the order of the plan. `superseded` describes the first one's source."""

    def __init__(self, members: Sequence[Member], order: Order, superseded: Superseded | None = None) -> None:
        self._members, self._order, self._superseded = members, order, superseded

    def preview(self) -> Outcome:
        """Compute the results and compare them with the targets."""
        marks = [member.run(StepRequest("mark")) for member in reversed(self._members)][::-1]
        grids = [mark.grid for mark in marks if mark.grid]
        complete_ms, end_ms = marks[0].complete_from_ms, self._end_ms(marks, grids)
        period = self._range(complete_ms, end_ms, grids)
        self._run(StepRequest("settle", period))
        computed = self._run(StepRequest("compute", period))
        oldest_ms = min(marks[0].oldest_record_ms, computed[0].oldest_record_ms)
        if not complete_ms and self._has_older_rows(oldest_ms, marks, computed):
            complete_ms = marks[0].oldest_record_ms + 1
            period = self._range(complete_ms, end_ms, grids)
        reports = [*marks, *computed, *self._compare(period, marks, is_truncated=bool(complete_ms))]
        overtaken = [target for report in reports for target in report.overtaken]
        warnings = [warning for report in reports for warning in report.warnings]
        warnings += [f"{target} received records meanwhile, so its rows were not compared" for target in overtaken]
        return Outcome(
            period,
            _replacements(reports),
            [target for report in reports for target in report.uncorrected],
            [*self._input_doubts(period), *(doubt for report in reports for doubt in report.doubts)],
            warnings,
            overtaken,
        )

    def perform(self, before_writing: Callable[[TimeRange], object]) -> Outcome:
        """Replace the range in all targets. Starts over if a record arrives for it meanwhile."""
        for _ in range(ATTEMPTS_MAX - 1):
            try:
                return self._attempt(before_writing)
            except Conflict as error:
                if error.code != OVERTAKEN:
                    raise
        return self._attempt(before_writing)

    def _attempt(self, before_writing: Callable[[TimeRange], object]) -> Outcome:
        outcome, order = self.preview(), self._order
        if not outcome.replacements:
            reasons = "; ".join(f"{target.target}: {target.reason}" for target in outcome.uncorrected)
            raise Refused(f"cannot recompute {order.stage}: no target can be corrected", hint=reasons)
        if outcome.doubts and not order.force:
            hint = "check the stages and the range; if this effect is intended, add --force"
            raise Refused(f"cannot recompute {order.stage}: {'; '.join(outcome.doubts)}", hint=hint)
        self._order = msgspec.structs.replace(order, end_ms=outcome.range.end_ms)
        if outcome.overtaken:
            raise overtaken_error(outcome.overtaken[0])
        before_writing(outcome.range)
        reports = self._run(StepRequest("replace", outcome.range, force=order.force))
        return outcome._replace(replacements=_replacements(reports))

    def _run(self, request: StepRequest) -> list[Report]:
        return [member.run(request) for member in self._members]

    def _compare(self, period: TimeRange, marks: Sequence[Report], *, is_truncated: bool) -> Iterator[Report]:
        closed_by_topic = dict[str, int]()
        for (job, run), mark in zip(self._members, marks, strict=True):
            closed_ms = closed_by_topic.get(job.spec.source, 0)
            yield run(StepRequest("compare", period, is_truncated, closed_ms=closed_ms))
            closed_by_topic |= dict.fromkeys(job.spec.target_topics, mark.closed_ms or closed_ms)

    def _clock(self, time_ms: int) -> str:
        return clock(time_ms / 1000, zone=self._order.zone.in_effect)

    def _end_ms(self, marks: Sequence[Report], grids: Sequence[WindowGrid]) -> int:
        finished_ms = int(time.time() * 1000) - self._late_ms()
        if self._order.end_ms is None:
            return round_down(min(finished_ms, *(mark.pending_ms for mark in marks)), grids)
        if (end_ms := round_up(self._order.end_ms, grids)) > finished_ms:
            message = f"cannot recompute until {self._clock(end_ms)}: records can still arrive for that time"
            raise Refused(message, hint="omit --until to include all finished windows")
        return end_ms

    def _late_ms(self) -> int:
        return round(max(member.job.spec.late_s for member in self._members) * 1000)

    def _range(self, complete_ms: int, end_ms: int, grids: Sequence[WindowGrid]) -> TimeRange:
        """A window that selects its own `time` may put the result of an incomplete window into the next one."""
        shift_s = sum(job.spec.window_s for job, _ in self._members if not keeps_time(job.spec))
        first_ms = round_up(complete_ms + self._late_ms() + round(shift_s * 1000), grids) if complete_ms else 0
        start_ms = first_ms if self._order.start_ms is None else round_down(self._order.start_ms, grids)
        if start_ms < first_ms:
            start, first = self._clock(start_ms), self._clock(first_ms)
            raise Refused(
                f"cannot recompute from {start}: the input is complete only from {first}",
                hint="use `--from earliest`" + ("" if self._order.archive else ", or add --archive"),
            )
        if start_ms >= end_ms:
            message = f"cannot recompute from {self._clock(start_ms)}: the range ends at {self._clock(end_ms)}"
            raise Refused(message, hint="it cannot include open windows or undelivered records; see `hw topic lag`")
        return TimeRange(start_ms, end_ms)

    def _has_older_rows(self, oldest_ms: int, marks: Sequence[Report], computed: Sequence[Report]) -> bool:
        """Whether a target predates the input, as it does if the topic was recreated or the archive added later."""
        oldest_by_topic = dict[str, int]()
        for (job, _), mark, report in zip(self._members, marks, computed, strict=True):
            input_ms = oldest_by_topic.get(job.spec.source, oldest_ms)
            result_ms = min(mark.grid.bounds(input_ms)[0] if mark.grid else input_ms, report.oldest_result_ms)
            if mark.oldest_row_ms < result_ms:
                return True
            oldest_by_topic |= dict.fromkeys(job.spec.target_topics, result_ms)
        return False

    def _input_doubts(self, period: TimeRange) -> list[str]:
        if self._superseded is None or not self._superseded.range.overlaps(period):
            return []
        upstream, topic = self._superseded.stage, self._members[0].job.spec.source
        return [f"{upstream} was recomputed, but {topic} still has its old results, so start at {upstream} instead"]


def _replacements(reports: Iterable[Report]) -> list[Replacement]:
    return [replacement for report in reports for replacement in report.replacements]
