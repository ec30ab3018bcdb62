"""The periods that a history has and lacks. Pure. `ArchiveSnapshot.gaps` and `.coverage` return these types."""

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime, timedelta, tzinfo
from typing import Literal, NamedTuple

from headworks.foundation.sizes import pluralize
from headworks.history.files.file_names import DAY_MAX, DAY_MS

Cause = Literal[
    "missed", "skipped", "unarchived", "missing_files", "omitted", "uncompared", "replayed", "recreated", "expired"
]
_REASONS: dict[Cause, str] = {
    "missed": "the topic deleted {records} that the archive had not stored",
    "skipped": "a replay of the archive skipped {records}",
    "unarchived": "the topic has deleted records from before its archive began",
    "missing_files": "files of the archive are missing",
    "omitted": "the archive's stage did not copy the topic unchanged",
    "uncompared": "the archive lacks records, and the topic has too many to find them",
    "replayed": "the archive may repeat or lack records, because its files are not consecutive",
    "recreated": "the archive may repeat or lack records, because the topic has been replaced",
    "expired": "records have expired or were deleted",
}


class Gap(NamedTuple):
    """A period that lacks some records. Its end is exclusive. Unless it `is_exact`, it may begin earlier."""

    start_ms: int
    end_ms: int
    cause: Cause
    records: int | None = None
    is_exact: bool = True

    @property
    def reason(self) -> str:
        """The cause, as a clause."""
        return _REASONS[self.cause].format(records=pluralize(self.records, "record") if self.records else "records")

    def overlaps(self, period: range) -> bool:
        """Whether some time is in both."""
        return max(self.start_ms, period.start) < min(self.end_ms, period.stop)

    def describe(self, zone: tzinfo | None = UTC) -> str:
        """The times of the first and last missing record, and the reason."""
        start = f"from {_clock(self.start_ms, zone)} " if self.start_ms > 0 else "up "
        return f"{start}to {_clock(self.end_ms - 1, zone)}, where {self.reason}"


class Coverage(NamedTuple):
    """The extent of a history. A time is None if there is no row, or if nothing has been deleted."""

    oldest_ms: int | None  # of the archive's rows
    expired_before_ms: int | None  # retention or a user has deleted the archive's earlier files
    topic_complete_from_ms: int | None
    is_topic_recorded: bool  # otherwise `topic_complete_from_ms` is inferred


def without(gaps: Iterable[Gap], periods: Iterable[tuple[int, int]]) -> list[Gap]:
    """The parts of gaps that are outside all periods."""
    remaining = list(gaps)
    for start_ms, end_ms in periods:
        parts = list[Gap]()
        for gap in remaining:
            if gap.overlaps(range(start_ms, end_ms)):
                parts += gap._replace(end_ms=start_ms, records=None), gap._replace(start_ms=end_ms, records=None)
            else:
                parts.append(gap)
        remaining = parts
    return [gap for gap in remaining if gap.start_ms < gap.end_ms]


def joined(gaps: Iterable[Gap], count_max: int | None = None) -> list[Gap]:
    """Join overlapping gaps of one cause, and then the nearest ones until few enough remain. Sorted by time."""
    result = list[Gap]()
    for gap in sorted(gaps, key=lambda gap: (gap.cause, gap.start_ms)):
        if result and result[-1].cause == gap.cause and gap.start_ms <= result[-1].end_ms:
            result[-1] = covering([result[-1], gap])
        else:
            result.append(gap)
    while count_max and len(result) > count_max:
        pairs = (at for at in range(len(result) - 1) if result[at].cause == result[at + 1].cause)
        at = min(pairs, key=lambda at: result[at + 1].start_ms - result[at].end_ms)
        result[at : at + 2] = [covering(result[at : at + 2])]
    return sorted(result, key=lambda gap: (gap.start_ms, gap.end_ms))


def covering(gaps: Sequence[Gap]) -> Gap:
    """One gap for several of the same cause."""
    counts = [gap.records for gap in gaps]
    return Gap(
        min(gap.start_ms for gap in gaps),
        max(gap.end_ms for gap in gaps),
        gaps[0].cause,
        None if None in counts else sum(filter(None, counts)),
        all(gap.is_exact for gap in gaps),
    )


def describe_gaps(gaps: Sequence[Gap], zone: tzinfo | None = UTC) -> str:
    """A noun phrase for at least one gap."""
    return f"{'a gap' if len(gaps) == 1 else f'{len(gaps):,} gaps, the first'} {gaps[0].describe(zone)}"


def _clock(time_ms: int, zone: tzinfo | None) -> str:
    since_epoch = timedelta(milliseconds=min(max(time_ms, 0), (DAY_MAX - 1) * DAY_MS))
    return f"{(datetime.fromtimestamp(0, UTC) + since_epoch).astimezone(zone):%Y-%m-%d %H:%M:%S %Z}"
