"""The source of a stage whose lists have no rows for this node. Read next: `connector_api/lists/node_lists.py`."""

import time

from headworks.model.signals.device_readings import SourceStatus
from headworks.stage.live_source import Connection, LiveSource
from headworks.stage.route import Route
from headworks.streams.log.record_batch import Record


class IdleSource(LiveSource):
    """See `LiveSource`. It is healthy, and delivers nothing."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.connection = Connection(time.monotonic())

    @property
    def advice(self) -> str:
        return "idle, because its list has no rows for this node"

    def status(self) -> SourceStatus:
        return SourceStatus(is_list=True, is_exhaustive=True)

    def receive(self, wait_s: float) -> list[Record]:
        self._stopping.wait(wait_s)
        return []
