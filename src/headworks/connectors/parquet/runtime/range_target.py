"""A Parquet directory as the target of a recompute. Implemented in `history/changes/recomputed.py`."""

from collections.abc import Callable, Iterable
from itertools import chain
from pathlib import Path

from headworks.connectors.parquet.declaration import stores_decimals
from headworks.connectors.parquet.runtime.slots import ParquetSlots
from headworks.errors import Refused
from headworks.history.changes.recomputed import RecomputedFiles
from headworks.history.files.column_sums import column_sums
from headworks.history.files.handshake import Handshake
from headworks.history.files.original_files import file_prefix
from headworks.history.files.storage import DirectoryStorage
from headworks.stage.recompute.messages import Replacement, StepRequest
from headworks.stage.recompute.ranges import NEVER_MS, TimeCounts, TimeRange
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record

FLUSH_S = 5.0


class ArchiveRange:
    """`RangeTarget` for a directory. Files of other stages in it are left alone."""

    def __init__(self, route: Route) -> None:
        self._route = route
        directory, prefix = Path(route.target.place), file_prefix(route.target_group)
        self._storage = DirectoryStorage(directory, prefix, stores_decimals=stores_decimals(route.target))
        self._files = RecomputedFiles(self._storage, route.spec)

    def open(self) -> str:
        slots = ParquetSlots(self._route)
        if not slots.open_existing():
            return "the directory does not exist"
        if any(slots.read(key).claim.first_key != self._route.target_group for key in slots.list_keys()):
            message = f"cannot replace rows of {self._route.target.shown}: another node has also written to it"
            raise Refused(message, hint="exclude it with --target")
        return ""

    def flush(self) -> None:
        Handshake(self._storage).await_flush(FLUSH_S)

    def oldest_ms(self) -> int:
        return self._files.oldest_ms(default=NEVER_MS)

    def count(self, period: TimeRange) -> TimeCounts:
        return TimeCounts(self._files.times_ms(range(*period)))

    def sums(self, period: TimeRange) -> dict[str, float]:
        return column_sums(self._storage, range(*period))

    def replace(self, request: StepRequest, chunks: Iterable[list[Record]], check: Callable[[], None]) -> Replacement:
        before, after = self._files.replace(range(*request.range), chain.from_iterable(chunks), check)
        return Replacement(self._route.stage_name, self._route.target.shown, before, after)
