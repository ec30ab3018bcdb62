"""Takes the stages of a recompute through their steps, and chooses the range from their reports."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import NamedTuple

import msgspec

from headworks.errors import Conflict, Refused
from headworks.history.coverage import Gap, describe_gaps
from headworks.operations.platform_zone import PlatformZone
from headworks.operations.times import clock
from headworks.stage.recompute.messages import (
    IMPOSSIBLE,
    OVERTAKEN,
    InputCoverage,
    Job,
    Replacement,
    Report,
    StepRequest,
    Uncorrected,
    overtaken_error,
)
from headworks.stage.recompute.ranges import NEVER_MS, TimeRange, keeps_time, round_down, round_up
from headworks.stage.windowing.window_grid import WindowGrid

ATTEMPTS_MAX = 3
STILL_OPEN = "recompute_still_open"  # the code of the refusal of a range that ends too late


class Order(msgspec.Struct, frozen=True):
    """The options of the command. Without a start or an end, the range extends as far as is safe."""

    stage: str
    start_ms: int | None = None
    end_ms: int | None = None
    targets: tuple[str, ...] = ()
    archive: bool = False
    force: bool = False
    zone: PlatformZone = PlatformZone()  # of the times in messages
    includes_movable: bool = False  # see `movable_stages.py`


class Superseded(NamedTuple):
    """A range in which a topic has outdated results, and the stage at which the latest recompute started."""

    range: TimeRange
    stage: str
    is_archived: bool = False  # the topic's archive has received all the new results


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
    archive_until_ms: int  # earlier input came from the archive; 0 if none did


class Chain:
    """`members` are in the order of the plan. `superseded` describes the first one's source.

    `corrected` has the ranges that were loaded or corrected in the history of each member's source.
    """

    def __init__(
        self,
        members: Sequence[Member],
        order: Order,
        superseded: Superseded | None = None,
        corrected: Mapping[str, Sequence[TimeRange]] | None = None,
    ) -> None:
        self._members, self._order, self._superseded = members, order, superseded
        self._corrected = corrected or {}
        self._attempted: TimeRange | None = None  # a further attempt does not end later
        self._avoids_arrivals = False

    def preview(self) -> Outcome:
        """Compute the results and compare them with the targets."""
        return self._repeat(self._preview)

    def perform(self, before_writing: Callable[[TimeRange], object]) -> Outcome:
        """Replace the range in all targets."""
        return self._repeat(partial(self._attempt, before_writing))

    def _repeat(self, attempt: Callable[[], Outcome]) -> Outcome:
        """Start over if the input changes. Without `--until`, the last attempt ends before the arrivals."""
        for _ in range(ATTEMPTS_MAX - 1):
            try:
                return attempt()
            except Conflict as error:
                if error.code != OVERTAKEN:
                    raise
        self._avoids_arrivals = self._order.end_ms is None
        return attempt()

    def _preview(self, *, warms_from_archive: bool = False) -> Outcome:
        """Years of an archive are read for a recent range only if the topic cannot warm the state."""
        marking = StepRequest("mark", self._attempted or TimeRange(), may_shorten=self._avoids_arrivals)
        marks = [member.run(marking) for member in reversed(self._members)][::-1]
        grids, coverage = [mark.grid for mark in marks if mark.grid], marks[0].input
        period = self._settled(coverage, self._end_ms(marks, grids), grids)
        needs_archive = warms_from_archive or period.start_ms < self._first_ms(coverage.archive_until_ms, [])
        unread_ms = 0 if needs_archive else coverage.archive_until_ms
        earlier_gaps = [gap for gap in coverage.gaps if gap.end_ms <= period.start_ms]
        warm_from_ms = max([unread_ms, *(gap.end_ms for gap in earlier_gaps)])
        computed = self._run(StepRequest("compute", period, reads_archive=needs_archive, warm_from_ms=warm_from_ms))
        oldest_ms = min(coverage.oldest_ms, computed[0].oldest_record_ms)
        if not coverage.complete_from_ms and self._has_older_rows(oldest_ms, marks, computed):
            coverage = msgspec.structs.replace(coverage, complete_from_ms=coverage.oldest_ms + 1)
            period = self._range(coverage, period.end_ms, grids)
        if self._order.start_ms is None and period.start_ms and (needs_archive or warm_from_ms):
            period = self._warmed(period, computed, grids)
        compared = list(self._compare(period, marks, is_truncated=bool(coverage.complete_from_ms or warm_from_ms)))
        if unread_ms and any(report.is_cold for report in compared):
            self._attempted = period
            return self._preview(warms_from_archive=True)
        reports = [*marks, *computed, *compared]
        overtaken = [target for report in reports for target in report.overtaken]
        warnings = [warning for report in reports for warning in report.warnings]
        warnings += [f"{target} received records meanwhile, so its rows were not compared" for target in overtaken]
        if earlier_gaps and self._order.start_ms is None:
            warnings.append(f"the range starts after {describe_gaps(earlier_gaps, self._order.zone.rules)}")
        if self._attempted and period.end_ms < self._attempted.end_ms:
            warnings.append(f"the range ends at {self._clock(period.end_ms)}, because later records are still arriving")
        return Outcome(
            period,
            _replacements(reports),
            [target for report in reports for target in report.uncorrected],
            [*self._input_doubts(coverage, period), *(doubt for report in reports for doubt in report.doubts)],
            warnings,
            overtaken,
            min(coverage.archive_until_ms, period.end_ms) if needs_archive else 0,
        )

    def _warmed(self, period: TimeRange, computed: Sequence[Report], grids: Sequence[WindowGrid]) -> TimeRange:
        """After a gap or an expiry, `earliest` leaves the first records to warm the state."""
        start_ms = round_up(max(period.start_ms, *(report.warmed_ms for report in computed)), grids)
        return period._replace(start_ms=start_ms) if start_ms < period.end_ms else period

    def _settled(self, coverage: InputCoverage, end_ms: int, grids: Sequence[WindowGrid]) -> TimeRange:
        """A record that was on its way at the marks may now wait for an hour in a window or an unwritten file."""
        period = self._range(coverage, end_ms, grids)
        for member in self._members:
            for attempt in range(ATTEMPTS_MAX + 1):
                may_shorten = self._order.end_ms is None and attempt < ATTEMPTS_MAX
                pending_ms = member.run(StepRequest("settle", period, may_shorten=may_shorten)).pending_ms
                if pending_ms == NEVER_MS:
                    break
                period = self._nonempty(period.start_ms, round_down(pending_ms, grids))
        return period

    def _attempt(self, before_writing: Callable[[TimeRange], object]) -> Outcome:
        outcome, order = self._preview(), self._order
        if not outcome.replacements:
            reasons = "; ".join(f"{target.target}: {target.reason}" for target in outcome.uncorrected)
            raise Refused(f"cannot recompute {order.stage}: no target can be corrected", hint=reasons, code=IMPOSSIBLE)
        if outcome.doubts and not order.force:
            hint = "check the stages and the range; if this effect is intended, add --force"
            raise Refused(f"cannot recompute {order.stage}: {'; '.join(outcome.doubts)}", hint=hint)
        self._attempted = outcome.range
        if outcome.overtaken:
            raise overtaken_error(outcome.overtaken[0])
        before_writing(outcome.range)
        reports = self._run(StepRequest("replace", outcome.range, force=order.force))
        pairs = zip(_replacements(reports), outcome.replacements, strict=True)
        return outcome._replace(replacements=[msgspec.structs.replace(done, sums=seen.sums) for done, seen in pairs])

    def _run(self, request: StepRequest) -> list[Report]:
        return [member.run(request) for member in self._members]

    def _compare(self, period: TimeRange, marks: Sequence[Report], *, is_truncated: bool) -> Iterator[Report]:
        closed_by_topic = dict[str, int]()
        for (job, run), mark in zip(self._members, marks, strict=True):
            closed_ms = closed_by_topic.get(job.spec.source, 0)
            yield run(StepRequest("compare", period, is_truncated, closed_ms=closed_ms))
            closed_by_topic |= dict.fromkeys(job.spec.target_topics, mark.closed_ms or closed_ms)

    def _clock(self, time_ms: int) -> str:
        return clock(time_ms / 1000, zone=self._order.zone.rules)

    def _end_ms(self, marks: Sequence[Report], grids: Sequence[WindowGrid]) -> int:
        finished_ms = int(time.time() * 1000) - self._late_ms()
        if self._order.end_ms is None:
            latest_ms = self._attempted.end_ms if self._attempted else finished_ms
            return round_down(min(latest_ms, *(min(mark.pending_ms, mark.arrived_ms) for mark in marks)), grids)
        if (end_ms := round_up(self._order.end_ms, grids)) > finished_ms:
            message = f"cannot recompute until {self._clock(end_ms)}: records can still arrive for that time"
            raise Refused(message, hint="omit --until to include all finished windows", code=STILL_OPEN)
        return end_ms

    def _late_ms(self) -> int:
        return round(max(member.job.spec.late_s for member in self._members) * 1000)

    def _first_ms(self, complete_ms: int, grids: Sequence[WindowGrid]) -> int:
        """The first result whose input is complete."""
        return round_up(complete_ms + self._late_ms() + self._shift_ms(), grids) if complete_ms else 0

    def _shift_ms(self) -> int:
        """A window that selects its own `time` may put the result of an incomplete window into the next one."""
        return round(sum(job.spec.window_s for job, _ in self._members if not keeps_time(job.spec)) * 1000)

    def _range(self, coverage: InputCoverage, end_ms: int, grids: Sequence[WindowGrid]) -> TimeRange:
        """`earliest` starts after the last gap. If no time remains, the range includes the gaps, which need force."""
        if self._order.start_ms is None:
            start_ms = self._first_ms(max(coverage.complete_from_ms, coverage.warmed_from_ms), grids)
            gaps = self._gaps_in(coverage, TimeRange(start_ms, end_ms))
            after_ms = max((self._first_ms(min(gap.end_ms, end_ms), grids) for gap in gaps), default=start_ms)
            return self._nonempty(after_ms if after_ms < end_ms else start_ms, end_ms)
        start_ms, first_ms = round_down(self._order.start_ms, grids), self._first_ms(coverage.complete_from_ms, grids)
        if start_ms < first_ms:
            message = f"cannot recompute from {self._clock(start_ms)}: the input is complete only from"
            raise Refused(f"{message} {self._clock(first_ms)}", hint="use `--from earliest`")
        return self._nonempty(start_ms, end_ms)

    def _gaps_in(self, coverage: InputCoverage, period: TimeRange) -> list[Gap]:
        """A later gap counts too if its start is only estimated."""
        start_ms = period.start_ms - self._shift_ms()
        return [
            gap for gap in coverage.gaps if gap.overlaps(range(start_ms, period.end_ms if gap.is_exact else NEVER_MS))
        ]

    def _nonempty(self, start_ms: int, end_ms: int) -> TimeRange:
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

    def _input_doubts(self, coverage: InputCoverage, period: TimeRange) -> Iterator[str]:
        source = self._members[0].job.spec.source
        if gaps := self._gaps_in(coverage, period):
            text = f"the input has {describe_gaps(gaps, self._order.zone.rules)}"
            yield text if gaps[0].is_exact else f"{text}; it may begin earlier"
        for topic, ranges in self._corrected.items():
            is_read = topic == source and coverage.archive_until_ms
            if not is_read and any(map(period.overlaps, ranges)):
                yield f"the history of {topic} has loaded or corrected rows in this range, which the new results lack"
        if (superseded := self._superseded) and superseded.range.overlaps(period):
            is_read = coverage.archive_until_ms >= min(superseded.range.end_ms, period.end_ms)
            if not (superseded.is_archived and is_read):
                stage = superseded.stage
                yield f"{stage} was recomputed, but {source} still has its old results, so start at {stage} instead"


def _replacements(reports: Iterable[Report]) -> list[Replacement]:
    return [replacement for report in reports for replacement in report.replacements]
