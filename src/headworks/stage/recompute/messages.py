"""The JSON lines between `hw stage recompute` and the process of a stage: one `Job`, then requests and responses."""

from __future__ import annotations

from typing import Any, Literal

import msgspec

from headworks.errors import Conflict
from headworks.history.coverage import Gap
from headworks.model.specs import TopicSpec
from headworks.model.stage.home import StageHome
from headworks.model.stage.specs import StageSpec
from headworks.stage.recompute.ranges import ALL_TIME, NEVER_MS, TimeRange
from headworks.stage.windowing.window_grid import WindowGrid
lazy from headworks.model.signals.spans import CollectingSource

Step = Literal["mark", "settle", "compute", "compare", "replace"]
OVERTAKEN = "recompute_overtaken"  # the code of the Conflict for input that has changed since its mark
IMPOSSIBLE = "recompute_impossible"  # the code of a refusal that neither waiting nor --force overcomes


class Archive(msgspec.Struct, frozen=True):
    """The Parquet files of one stage."""

    directory: str
    group: str
    is_required: bool = False  # it is read even where the topic is complete, and its errors are fatal
    polled_keys: frozenset[str] = frozenset()  # see `CollectingSource.marks_nulls`


class Job(msgspec.Struct, frozen=True):
    """The part of one stage. `spec` has only the targets that are corrected, or that lead to one."""

    name: str
    spec: StageSpec
    keeps_time: bool  # so do all stages after it
    needs_history: bool  # input from outside the range can affect the range, here or downstream
    home: StageHome = StageHome()
    topics: dict[str, TopicSpec] = {}
    output_fd: int = -1  # its spool
    input_fd: int | None = None  # the spool of the stage before it
    archive: Archive | None = None  # of the first stage's source
    scratch: str = ""  # a directory for sorting, unless the stage's user cannot write to it
    sources: list[CollectingSource] = []  # of the input of a window


class StepRequest(msgspec.Struct, frozen=True):
    """A step to run."""

    step: Step
    range: TimeRange = ALL_TIME
    is_truncated: bool = False  # the input lacks the oldest records
    force: bool = False
    closed_ms: int = 0  # the end of the closed windows of the nearest stage upstream that has any
    reads_archive: bool = False
    warm_from_ms: int = 0  # earlier input does not count as warming the state
    may_shorten: bool = False  # the user has not chosen the end of the range


class InputCoverage(msgspec.Struct, frozen=True):
    """The history of the first stage's source. `--force` accepts its `gaps`, but no start before `complete_from_ms`."""

    oldest_ms: int = NEVER_MS
    complete_from_ms: int = 0
    warmed_from_ms: int = 0  # `--from earliest` leaves the first retained records to warm the state
    gaps: list[Gap] = []
    archive_until_ms: int = 0  # earlier records come from the archive


class ColumnSum(msgspec.Struct, frozen=True):
    """The sum of a column in the range; None if it has no number, or is not finite."""

    column: str
    before: float | None
    after: float | None


class Replacement(msgspec.Struct, frozen=True):
    """The rows of a target in the range. `rejected` results violate its types or constraints."""

    stage: str
    target: str
    rows_before: int
    rows_after: int
    rejected: int = 0
    sums: list[ColumnSum] = []


class Uncorrected(msgspec.Struct, frozen=True):
    """A target that keeps its old results."""

    stage: str
    target: str
    reason: str


class Report(msgspec.Struct, omit_defaults=True):
    """The result of a step. `doubts` are signs of missing input, which only the user can rule out."""

    grid: WindowGrid | None = None
    closed_ms: int = 0  # the end of its closed windows
    input: InputCoverage = InputCoverage()
    is_cold: bool = False  # state lacks earlier records
    warmed_ms: int = 0  # after the first record of each key that appears within a day of the range's start
    arrived_ms: int = NEVER_MS  # of the oldest record that has arrived for the range since the previous mark
    oldest_record_ms: int = NEVER_MS  # of the input
    oldest_result_ms: int = NEVER_MS
    oldest_row_ms: int = NEVER_MS  # in the targets
    pending_ms: int = NEVER_MS  # of the oldest record that the live stage has not delivered
    replacements: list[Replacement] = []
    uncorrected: list[Uncorrected] = []
    overtaken: list[str] = []  # the targets that cannot be compared, because records have arrived for the range
    doubts: list[str] = []
    warnings: list[str] = []


class Response(msgspec.Struct, omit_defaults=True):
    """Progress, or the end of a step."""

    progress: str = ""
    report: Report | None = None
    error: dict[str, Any] | None = None


def overtaken_error(target: str) -> Conflict:
    """The error that repeats all steps, because records have arrived for the range."""
    message = f"cannot replace rows of {target}: records keep arriving for this range"
    return Conflict(message, hint="try again later, or choose an earlier --until", code=OVERTAKEN)
