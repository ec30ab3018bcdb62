"""The delivery of a source that cannot be replayed. It reports the latest stored record of each key to the platform.

Read next: `signals/feed.py`.
"""

import re
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import cast

from msgspec.structs import replace

from headworks.connector_api.declaration import COMMIT_INTERVAL_S
from headworks.errors import Error
from headworks.model.signals.device_readings import CONNECTING, TopicMark
from headworks.model.stage.positions import Position
from headworks.records.doubtful_readings import with_nulls_marked
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Ends
from headworks.stage.kafka.topic_target import TopicTarget
from headworks.stage.live_source import ANY_DEVICE, LiveSource
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.stage.signals.feed import DeviceFeed
from headworks.stage.signals.topic_tail import edge_offsets
from headworks.stage.tick.tick import Tick
from headworks.stage.transforms.transform import Result, Transform, Unchanged
from headworks.streams.client.interface import END
from headworks.streams.log.record_batch import Record
lazy from headworks.stage.signals.background_source import BackgroundSource
lazy from headworks.stage.signals.named_values import LATE_S
lazy from headworks.stage.signals.writes import accept_writes

MARK_S, IDLE_MARK_S = 10.0, 300.0  # between the marks of a stage that writes, and of one that does not
BLOCKED_S = 20.0  # a longer step keeps changes from the device table, as when the broker of the topic is frozen
_FILTER = re.compile(r"\b(where|join)\b", re.IGNORECASE)
_KEY_COLUMN = re.compile(r"\bas\s+\W?key\b", re.IGNORECASE)


class LiveSourceDelivery(Delivery):
    """`running.py` reports `missed` and `advice`, and calls `device_update`."""

    def __init__(self, name: str, ends: Ends, transform: Transform, route: Route) -> None:
        super().__init__(name, ends, transform)
        self._live_source = source = cast(LiveSource, ends.source)
        self.missed = source.missed
        self._topic = route.target.name
        self.feed = DeviceFeed(
            self._topic, route.source.kind, source.units, connect=partial(route.client, route.target)
        )
        self._marked_at, self._marked_offset = 0.0, 0
        self._tick: Tick | None = None
        self._is_exhaustive: bool | None = None  # if so, the source rates its readings itself
        self.feed.has_fixed_fields = source.has_fixed_fields and isinstance(transform, Unchanged)
        if source.named_values is not None and not isinstance(transform, Unchanged):
            source.named_values.are_in_records = False
        self._may_filter = bool(route.spec.program or route.spec.plugin or _FILTER.search(route.spec.sql))
        has_own_keys = "key" in dict(route.spec.fields) or _KEY_COLUMN.search(route.spec.sql)
        self._may_change_keys = bool(route.spec.program or route.spec.plugin or has_own_keys)

    @property
    def advice(self) -> str:
        """See `LiveSource.advice`."""
        return self._live_source.advice

    def offer_writes(self) -> None:
        """Let the system process send writes, if the source can carry them out."""
        if self._live_source.has_own_thread:
            accept_writes(current_run().unit, cast("BackgroundSource", self._live_source).write)

    def is_device_warning(self, warning: str) -> bool:
        """Whether a warning only sums up devices that have conditions of their own."""
        return bool(warning) and warning in self._live_source.device_warnings

    def device_update(self) -> bytes:
        """The source's status and the new records, if they are due. A filter's gaps say nothing about a device."""
        source = self._live_source
        status, (connected_s, recovery) = source.status(), source.connection
        if source.named_values is not None:
            status = source.named_values.observe(status, is_needed=self.feed.wants_values or self._is_table_behind())
        delayed = source.delayed_keys()
        may_be_any_device = bool(delayed) and (ANY_DEVICE in delayed or self._may_change_keys)
        self.feed.observe(
            replace(
                status,
                outage=self.progress.problem or status.outage or (self._blockage() if connected_s else CONNECTING),
                connected_s=connected_s,
                recovery=recovery,
                may_drop_records=self._may_filter and not status.reports_changes,
                reports_changes=status.reports_changes or self._may_filter,
                delay_s=status.delay_s + max(0.0, source.interval_s - COMMIT_INTERVAL_S),
                delayed=frozenset() if may_be_any_device else frozenset(filter(None, delayed)),
                is_delayed=may_be_any_device,
            )
        )
        return self.feed.due_update()

    def _is_table_behind(self) -> bool:
        """Whether the device table gets readings late, or not at all."""
        source, since = self._live_source, self._busy_since
        if source.interval_s > COMMIT_INTERVAL_S or self.progress.problem or self.progress.dead:
            return True
        return bool(source.delayed_keys(LATE_S)) or (since is not None and time.monotonic() - since > LATE_S)

    def _blockage(self) -> str:
        since = self._busy_since
        is_blocked = since is not None and time.monotonic() - since > BLOCKED_S
        return f"the stage is blocked while it writes to {self._topic}" if is_blocked else ""

    def report_stop(self) -> None:
        """Send the last records, once the delivery's thread has ended."""
        self.feed.stop()
        self.feed.send()

    def _apply_transform(self, partition: int, records: Sequence[Record]) -> Result:
        return super()._apply_transform(partition, self._rated(records))

    def _rated(self, messages: Sequence[Record]) -> Sequence[Record]:
        if self._is_exhaustive is None:
            self._is_exhaustive = self._live_source.status().is_exhaustive
        return messages if self._is_exhaustive else with_nulls_marked(messages)

    def _open(self) -> None:
        super()._open()
        if self.feed.mark is None:
            self._mark()

    def _write_due(self) -> None:
        super()._write_due()
        has_written = self._positions[0].offset != self._marked_offset
        if time.monotonic() - self._marked_at > (MARK_S if has_written else IDLE_MARK_S):
            self._mark()

    def _finish(self, *, is_open: bool) -> None:
        super()._finish(is_open=is_open)
        if is_open:
            self._mark()

    def _mark(self) -> None:
        """Note where the topic ends. Without a new mark, a restoration only takes longer."""
        target = cast(TopicTarget, self._target)
        self._marked_at, self._marked_offset = time.monotonic(), self._positions[0].offset
        with suppress(Error):
            self.feed.mark = TopicMark(edge_offsets(target.client, self._topic, END), target.producer_id)

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        super()._write_output(records, positions)
        self._after_commit(partial(self.feed.add, records))

    # --- turns in a tick

    def offer_turns(self, tick: Tick) -> None:
        """A source that receives in the delivery's thread needs that for itself."""
        if self._live_source.has_own_thread:
            cast("BackgroundSource", self._live_source).join_tick(tick.wake)
            self._tick = tick

    def _input_tick(self) -> Tick | None:
        return self._tick

    @property
    def has_input(self) -> bool:
        return cast("BackgroundSource", self._live_source).has_unreceived

    def plan_turn(self) -> None:
        super().plan_turn()
        self.due_at = min(self.due_at, self._live_source.batch_due_at())
