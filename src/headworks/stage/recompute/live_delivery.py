"""Observes which records a running stage has yet to deliver to one target."""

from collections.abc import Iterator, Mapping
from contextlib import closing

from headworks.connector_api.registry import LOCAL_ARCHIVE_KINDS
from headworks.errors import Refused
from headworks.model.stage.home import StageHome
from headworks.model.stage.positions import Position, topic_id
from headworks.stage.assemble import target_of
from headworks.stage.positions.claimed_target import ClaimedTarget
from headworks.stage.positions.topic_slots import committed_positions
from headworks.stage.recompute.ranges import TimeRange
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from headworks.stage.route import Route
from headworks.stage.windowing.window_grid import WindowGrid
from headworks.stage.windowing.windows import split_mark
from headworks.streams.log.record_batch import Record


class LiveDelivery:
    """Records that are too late for the stage's windows do not count, because it will never deliver them."""

    def __init__(self, route: Route, home: StageHome, grid: WindowGrid | None) -> None:
        self.route, self._home, self._grid = route, home, grid
        self._closed_ms = dict[int, int]()  # by partition

    @property
    def closed_ms(self) -> int:
        """The end of the windows that `note_closed_windows` found closed."""
        return max(self._closed_ms.values(), default=0)

    def note_closed_windows(self, source: TopicSnapshot) -> None:
        """Call this before taking the earlier snapshot for `arrived`."""
        _, self._closed_ms = self._progress(source)
        self._check_grid(self.closed_ms)

    def pending(self, source: TopicSnapshot) -> Iterator[list[Record]]:
        """The records after the stored position, including those in open windows and unwritten files."""
        return self._read(source, *self._progress(source))

    def _progress(self, source: TopicSnapshot) -> tuple[dict[int, int], dict[int, int]]:
        """The offset and the end of the closed windows, by partition."""
        offsets, closed_ms = dict(source.starts), dict.fromkeys(source.starts, 0)
        for number, stored in self._positions():
            position, mark = split_mark(stored)
            if number in offsets and topic_id(position.note) == source.id:
                offsets[number] = max(offsets[number], position.offset)
                closed_ms[number] = max(closed_ms[number], mark.closed_ms if mark else 0)
        return offsets, closed_ms

    def arrived(self, source: TopicSnapshot, earlier: TopicSnapshot) -> Iterator[list[Record]]:
        """The records that the source has received since an earlier snapshot."""
        return self._read(source, source.starts | earlier.ends, self._closed_ms)

    def _read(
        self, source: TopicSnapshot, offsets: Mapping[int, int], closed_ms: Mapping[int, int]
    ) -> Iterator[list[Record]]:
        for number, offset in offsets.items():
            still_open = TimeRange(closed_ms.get(number, 0))
            yield from map(still_open.select, source.read(number, offset, self.route.source_group))

    def _positions(self) -> Iterator[tuple[int, Position]]:
        """An archive stores its position only with a file. Its group also moves past records without a result."""
        route = self.route
        with closing(ClaimedTarget(route, target_of, lambda: self._home)) as target:
            yield from target.peek(route.source.name).items()
        if route.target.kind in LOCAL_ARCHIVE_KINDS:
            with route.client(route.source) as client:
                yield from committed_positions(client, route.source_group, route.source.name).items()

    def _check_grid(self, closed_ms: int) -> None:
        if self._grid is not None and self._grid.continuing(closed_ms).bounds(0) != self._grid.bounds(0):
            message = f"cannot recompute {self.route.stage_name}: its weeks start on Thursday, as in an older version"
            raise Refused(message, hint="exclude its targets with --target")
