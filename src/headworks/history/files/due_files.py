"""Selects the files that are due to expire or to be merged."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile

from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.foundation.timeline import AHEAD_S_MAX, Moment
from headworks.history.files.file_index import FileIndex, Summary
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.parquet_columns import united_schema
from headworks.history.files.storage import StoredFile

HOURLY_ROWS_MIN = 500_000
MERGED_FILES_MAX = 10_000  # original files in one merge


def expired_files(summaries: dict[StoredFile, Summary], now: Moment, keep_s: float) -> list[StoredFile]:
    """Original files expire in order, because a gap would keep a recompute from using the earlier ones.

    For the same reason, a file that a change has emptied expires only with a later one.
    """
    emptied = defaultdict[tuple[str, str], list[StoredFile]](list)
    cutoff, expired, held = now.cutoff(keep_s), list[StoredFile](), set[tuple[str, str]]()
    for file, summary in summaries.items():
        sequence, newest = (file.name.partition, file.name.writer), summary.newest_ms / 1000
        if not CLOCK_UNSET_BEFORE <= newest <= now.wall + AHEAD_S_MAX:  # from a wrong clock
            newest = file.modified_ns / 1e9
        if not summary.rows:
            emptied[sequence].append(file)
        elif newest < cutoff and sequence not in held:
            expired += [*emptied.pop(sequence, ()), file]
        elif file.name.is_original:
            held.add(sequence)
    return expired


def next_merge(candidates: Sequence[StoredFile], index: FileIndex, now: float) -> list[StoredFile]:
    """A writer's oldest original files: those of finished hours, or of a day and the one that crosses its end."""

    def last_day(file: StoredFile) -> int:
        summary = index.summary(file)
        return min(summary.newest_ms, file.modified_ns // 10**6) // DAY_MS if summary.rows else 0

    originals = [file for file in candidates if file.name.is_original and not file.name.partition]
    for writer in sorted({file.name.writer for file in originals}):
        own = [file for file in originals if file.name.writer == writer][:MERGED_FILES_MAX]
        if (day := last_day(own[0])) == now * 1000 // DAY_MS:
            if finished := _finished_hours(own, index, now):
                return list(_mergeable(finished, index))
            continue
        end = next((number for number, file in enumerate(own) if last_day(file) > day), len(own))
        if end < len(own) and index.summary(own[end]).oldest_ms // DAY_MS <= day:
            end += 1
        return list(_mergeable(own[:end], index))
    return []


def _finished_hours(originals: Sequence[StoredFile], index: FileIndex, now: float) -> list[StoredFile]:
    """The files from before the current hour, if reading all their keys would slow a chart."""
    hour_ns = now // 3600 * 3600 * 10**9
    finished = list(takewhile(lambda file: file.modified_ns < hour_ns, originals))
    return finished if sum(index.summary(file).rows for file in finished) >= HOURLY_ROWS_MIN else []


def _mergeable(originals: Sequence[StoredFile], index: FileIndex) -> Iterator[StoredFile]:
    schema, origin = index.schema(originals[0]), index.summary(originals[0]).origin
    for file in originals:
        if (schema := united_schema([schema, index.schema(file)])) is None or index.summary(file).origin != origin:
            return
        yield file
