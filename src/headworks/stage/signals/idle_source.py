"""The source of a stage whose lists have no rows for this node. Read next: `connector_api/lists/node_lists.py`."""

from __future__ import annotations

from headworks.model.signals.device_readings import SourceStatus
from headworks.stage.live_source import LiveSource
from headworks.streams.log.record_batch import Record


class IdleSource(LiveSource):
    """See `LiveSource`. It is healthy, and delivers nothing."""

    @property
    def advice(self) -> str:
        return "idle, because its list has no rows for this node"

    def status(self) -> SourceStatus:
        return SourceStatus(is_list=True, is_exhaustive=True)

    def receive(self, wait_s: float) -> list[Record]:
        self._stopping.wait(wait_s)
        return []
