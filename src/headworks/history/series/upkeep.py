"""Summarises the merged days of an archive before anyone asks for them, and removes the summaries of deleted rows.

The archive's stage runs this module as a process of low priority whenever `SummaryFiles.is_due`. It takes no lock, and
may be killed at any point. Whatever it omits, a reader summarises when it is needed.
"""

import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.errors import Error
from headworks.history.files.arrow_calls import exit_with_parent
from headworks.history.files.file_index import FileIndex
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.row_groups import row_groups
from headworks.history.files.storage import DirectoryStorage, StoredFile
from headworks.history.series.archive_points import is_numeric, signals_in
from headworks.history.series.archived_days import ArchivedDays
from headworks.history.series.points import PointsCache, Rules, Signal, day_span
from headworks.history.series.summaries import COARSE_MS, FINE_MS, Entry, SummaryFiles, block_of
from headworks.history.series.summarised_days import SummarisedDays
from headworks.native.programs import lower_priority

ROUND_S = 60.0  # after which merges and retention get their turn
SIGNALS_MAX, FIELDS_MAX = 2000, 200  # of a day. The signals with the most rows come first
FULLNESS_MAX = 0.5  # the rest of a block is for the signals that are viewed
DENSE_READINGS = 10_000  # a day. Fewer are quick to read for a month, and would not be much larger than their summary
BATCH_ROWS, BATCH_SIGNALS = 500_000, 200  # they limit the memory, which counts towards the stage's
_VISITED = ("visited",)  # has an entry for each day that needs nothing more


class Upkeep:
    """Raises FileNotFoundError if a file is merged meanwhile."""

    def __init__(self, storage: DirectoryStorage, files: Sequence[StoredFile], today: int) -> None:
        self._storage, self._index, self._today = storage, FileIndex(storage), today
        self._days = SummarisedDays(storage, self._index, files, storage.summaries_directory)
        self._shared = ArchivedDays(self._days, Rules(per_node=False), PointsCache(0))
        self._per_node = ArchivedDays(self._days, Rules(per_node=True), PointsCache(0))

    def run(self) -> Iterator[None]:
        """Yields after each day. The newest come first."""
        days, summaries = self._days, self._days.summaries
        summaries.prune()
        for block in sorted(set(map(block_of, days.files)), reverse=True):
            visited = summaries.read(_VISITED, block)
            if not visited or any(entry.fingerprint != days.fingerprint(day) for day, entry in visited.items()):
                summaries.drop_outdated(block, days.fingerprint)
                visited = summaries.read(_VISITED, block)
            for day in sorted(days.files, reverse=True):
                if block_of(day) == block and day < self._today and day not in visited:
                    if all(file.name.day for file in days.files[day]):
                        self._summarise(day)
                    visited[day] = Entry(days.fingerprint(day))
                    summaries.write(_VISITED, block, visited)
                    yield

    def _summarise(self, day: int) -> None:
        """Whether the topic is `per_node` is unknown here, so readings from other nodes are summarised both ways."""
        rows_of_keys, signals = self._survey(day)
        shared = {signal._replace(node="") for signal in signals}
        for days, own in ((self._shared, shared), (self._per_node, {signal for signal in signals if signal.node})):
            fitting = (signal for signal in own if rows_of_keys[signal.key] <= BATCH_ROWS)
            chosen = sorted(fitting, key=lambda signal: (-rows_of_keys[signal.key], signal))[:SIGNALS_MAX]
            for batch in _batches(sorted(chosen), rows_of_keys):
                if self._days.summaries.fullness(block_of(day)) < FULLNESS_MAX:
                    list(_summarised(days, batch, day))

    def _survey(self, day: int) -> tuple[Counter[str], set[Signal]]:
        """The number of rows of each key, and the numeric signals."""
        rows_of_keys, signals = Counter[str](), set[Signal]()
        for file in self._shared.files[day]:
            schema = self._index.schema(file)
            fields = [field.name for field in schema if is_numeric(field.type)][:FIELDS_MAX]
            columns = ["key", *fields, *{"headers"}.intersection(schema.names)]
            for _, rows in row_groups(self._storage, file, columns):
                counts = rows["key"].fill_null("").value_counts().to_pylist()
                rows_of_keys.update({entry["values"]: entry["counts"] for entry in counts})
                signals.update(*(signals_in(rows, field, Rules(per_node=True)) for field in fields))
        return rows_of_keys, signals


def _summarised(days: ArchivedDays, signals: Sequence[Signal], day: int) -> Iterator[None]:
    for signal, points in (yield from days.points(signals, day_span(day))).items():
        for width_ms in (COARSE_MS, FINE_MS) if len(points.values) >= DENSE_READINGS else (COARSE_MS,):
            days.summarise(signal, day, points, width_ms)
    days.days.save()


def _batches(signals: Sequence[Signal], rows_of_keys: Counter[str]) -> Iterator[list[Signal]]:
    batch, rows = list[Signal](), 0
    for signal in signals:
        if batch and (rows + rows_of_keys[signal.key] > BATCH_ROWS or len(batch) == BATCH_SIGNALS):
            yield batch
            batch, rows = [], 0
        batch.append(signal)
        rows += rows_of_keys[signal.key]
    yield from filter(None, [batch])


def keep_up(storage: DirectoryStorage, files: Sequence[StoredFile], round_s: float = ROUND_S) -> None:
    """Work for a limited time. A damaged archive is not tried again until its files change."""
    deadline, now_ms = time.monotonic() + round_s, round(time.time() * 1000)
    try:
        for _ in Upkeep(storage, files, now_ms // DAY_MS).run():
            if time.monotonic() > deadline:
                return
    except FileNotFoundError:
        return
    except Error:
        pass  # the stage's maintenance reports it
    SummaryFiles(storage.summaries_directory, {}).mark_current(files, now_ms)


def main() -> None:
    """Arguments: the directory and the prefix. Reads the files of the history as a line of JSON."""
    files = msgspec.json.decode(sys.stdin.buffer.readline(), type=list[StoredFile])
    lower_priority()
    exit_with_parent()
    with suppress(OSError):
        keep_up(DirectoryStorage(Path(sys.argv[1]), sys.argv[2]), files)


if __name__ == "__main__":
    main()
