"""Lets loggers take turns, so that the backlog of one delays no other, and keeps account of the unread bytes. Pure."""

from collections import deque
from collections.abc import Iterable
from itertools import count
from typing import NamedTuple

from headworks.stage.live_source import BATCH_RECORDS_MAX, Unread

ROW_BYTES_GUESS = 50.0  # until rows have been read
SIGHTINGS_MAX = 1000  # per file


class DueFile(NamedTuple):
    """A file with unread bytes, which begin at `offset`."""

    number: int
    logger: str
    offset: int
    size: int


class _Sighting(NamedTuple):
    size: int
    at_s: float


class Turns:
    """`unread` has the backlog of each logger. Times are monotonic."""

    def __init__(self) -> None:
        self.unread = dict[str, Unread]()
        self._files = dict[str, dict[int, DueFile]]()  # by logger, in the order of reading
        self._queue = deque[str]()
        self._last_turns = dict[str, int]()
        self._turn_numbers = count(1)
        self._sightings = dict[int, deque[_Sighting]]()  # when each file was first listed with each size
        self._row_bytes = ROW_BYTES_GUESS

    def __bool__(self) -> bool:
        return bool(self._queue)

    def plan(self, due: Iterable[DueFile], now_s: float) -> None:
        """Replace the queue after a listing. The logger whose last turn is longest ago comes first.

        Among equals, those that fit into a batch come first, and otherwise the order of `due` is kept.
        """
        before, self._sightings, self._files, self.unread = self._sightings, {}, {}, {}
        for file in due:
            self._files.setdefault(file.logger, {})[file.number] = file
            self._sightings[file.number] = sightings = before.get(file.number) or deque()
            if len(sightings) < SIGHTINGS_MAX and (not sightings or sightings[-1].size != file.size):
                sightings.append(_Sighting(file.size, now_s))
        for logger in self._files:
            self._count_unread(logger)
        self._last_turns = {logger: self._last_turns.get(logger, 0) for logger in self._files}
        self._queue = deque(sorted(self._files, key=self._rank))

    def _rank(self, logger: str) -> tuple[int, bool]:
        return self._last_turns[logger], self.unread[logger].records > BATCH_RECORDS_MAX

    def pause(self) -> None:
        """No logger has a turn until the next listing."""
        self._queue.clear()

    def begin(self) -> tuple[str, list[DueFile]]:
        """The next logger, and its files."""
        logger = self._queue.popleft()
        self._last_turns[logger] = next(self._turn_numbers)
        return logger, list(self._files[logger].values())

    def end(self, logger: str, *, has_more: bool) -> None:
        """Unless it `has_more` to read at once, the logger waits for the next listing."""
        self._count_unread(logger)
        if has_more:
            self._queue.append(logger)

    def waiting_since_s(self, file: DueFile) -> float:
        """When its first unread byte was first listed."""
        return self._sightings[file.number][0].at_s

    def advance(self, file: DueFile, offset: int, rows: int) -> None:
        """Some rows have been read, up to an offset."""
        if rows:
            self._row_bytes = max(1.0, (offset - file.offset) / rows)
        self._files[file.logger][file.number] = file._replace(offset=offset)
        sightings = self._sightings[file.number]
        while len(sightings) > 1 and sightings[0].size <= offset:
            sightings.popleft()

    def remove(self, file: DueFile) -> None:
        """The file has no more rows that can be read."""
        del self._files[file.logger][file.number], self._sightings[file.number]

    def _count_unread(self, logger: str) -> None:
        if files := self._files[logger].values():
            records = round(sum(file.size - file.offset for file in files) / self._row_bytes)
            self.unread[logger] = Unread(records, min(map(self.waiting_since_s, files)))
        else:
            del self.unread[logger]
