"""The delivery of a source that cannot be replayed. It reports the latest stored record of each key to the platform.

Read next: `signals/feed.py`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import cast

from msgspec.structs import replace

from headworks.connector_api.declaration import COMMIT_INTERVAL_S
from headworks.model.signals.device_readings import CONNECTING
from headworks.model.stage.positions import Position
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Ends
from headworks.stage.live_source import LiveSource
from headworks.stage.route import Route
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.transforms.transform import Transform, Unchanged
from headworks.streams.log.record_batch import Record

_FILTER = re.compile(r"\b(where|join)\b", re.IGNORECASE)


class LiveSourceDelivery(Delivery):
    """`running.py` reports `missed` and `advice`, and calls `report_devices`."""

    def __init__(self, name: str, ends: Ends, transform: Transform, route: Route) -> None:
        super().__init__(name, ends, transform)
        self._live_source = source = cast(LiveSource, ends.source)
        self.missed = source.missed
        self.feed = DeviceFeed(route.target.name, route.source.kind, source.units)
        self.feed.has_fixed_fields = source.has_fixed_fields and isinstance(transform, Unchanged)
        self._may_filter = bool(route.spec.program or route.spec.plugin or _FILTER.search(route.spec.sql))

    @property
    def advice(self) -> str:
        """See `LiveSource.advice`."""
        return self._live_source.advice

    def is_device_warning(self, warning: str) -> bool:
        """Whether a warning only sums up devices that have conditions of their own."""
        return bool(warning) and warning in self._live_source.device_warnings

    def report_devices(self) -> None:
        """Send the source's status and the new records. The gaps that a filter leaves say nothing about a device."""
        source = self._live_source
        status, (connected_s, recovery) = source.status(), source.connection
        self.feed.observe(
            replace(
                status,
                outage=self.progress.problem or status.outage or ("" if connected_s else CONNECTING),
                connected_s=connected_s,
                recovery=recovery,
                may_drop_records=self._may_filter and not status.reports_changes,
                reports_changes=status.reports_changes or self._may_filter,
                delay_s=status.delay_s + max(0.0, source.interval_s - COMMIT_INTERVAL_S),
            )
        )
        self.feed.send()

    def report_stop(self) -> None:
        """Send the last records, once the delivery's thread has ended."""
        self.feed.stop()
        self.feed.send()

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        super()._write_output(records, positions)
        self.feed.add(records)
