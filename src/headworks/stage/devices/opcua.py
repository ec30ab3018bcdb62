"""An OPC UA subscription as a source: one record per change of a variable, and one live value per variable.

Read next: `opcua_subscription.py`.
"""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from collections import deque
from typing import Any

import msgspec

from headworks.model.field_types import FLOAT64, TEXT, FieldType, fits
from headworks.model.report_limits import TEXT_MAX
from headworks.stage.devices.device_time import ARRIVAL_TYPES, stamp
from headworks.stage.devices.opcua_session import BROWSED_NODES_MAX, Reading, browse, connected, nodes_of, read
from headworks.stage.devices.opcua_subscription import OpcUaSubscription
from headworks.stage.interface import Preview
from headworks.stage.live_source import BATCH_BYTES_MAX, BATCH_RECORDS_MAX, LiveSource
from headworks.stage.route import Route
from headworks.stage.run_context import current_run
from headworks.streams.log.record_batch import Record
from headworks.streams.typed_records import types_header

BUFFER_BYTES_MAX = 16 << 20  # of the record values that wait for the topic
NAMES_SHOWN_MAX = 5
_HEADERS = types_header(
    {"value": FLOAT64, "text": TEXT, "quality": TEXT, "status": TEXT, "source_time": FieldType("timestamptz")}
    | ARRIVAL_TYPES
)
log = logging.getLogger("headworks")


class OpcUaSource(LiveSource):
    """See `LiveSource`. An outage sets `warning` instead of raising, so downstream windows keep closing."""

    def __init__(self, route: Route) -> None:
        super().__init__(route)
        self.address, self.fields = route.source, dict(route.spec.fields)
        self._report, self._prefix, self._unit = route.report, route.stage_name, current_run().unit
        self._subscription: OpcUaSubscription | None = None
        self._changed = threading.Condition()  # guards the following attributes
        self._buffer = deque[Record]()
        self._buffer_bytes = 0
        self._losses: set[str] = set()  # causes that are not reported yet
        self._clock_problems: dict[str, str] = {}  # by variable
        self._is_suspended = False

    @property
    def is_holding(self) -> bool:
        return super().is_holding or bool(self._buffer)

    def receive(self, wait_s: float) -> list[Record]:
        if self._subscription is None:
            self._subscription = OpcUaSubscription(self.address, self.fields, self._on_reading)
            self._subscription.start()
        if not self._subscription.is_alive():
            raise RuntimeError("the OPC UA subscription has crashed")
        records, self._is_suspended = list[Record](), False
        with self._changed:
            self._changed.wait_for(lambda: self._buffer, wait_s)
            floor = self._buffer_bytes - BATCH_BYTES_MAX
            while self._buffer and (
                self._stopping.is_set() or (len(records) < BATCH_RECORDS_MAX and self._buffer_bytes > floor)
            ):
                records.append(self._buffer.popleft())
                self._buffer_bytes -= len(records[-1].value or b"")
            warning = self._warning(self._subscription)
        if warning != self.warning:
            log.warning("%s", warning or "the subscription has recovered")
        self.warning = warning
        self._report_losses()
        return records

    def suspend(self) -> None:
        """See `Suspendable`. Changes accumulate in the buffer."""
        self._is_suspended = True
        self._report_losses()

    def close(self) -> None:
        if self._subscription is not None:
            self._subscription.stop()
            self._subscription = None
        if self._is_suspended and (self._pending or self.is_holding):
            self._losses.add("the stage stopped while its topic was unavailable")
        self._report_losses()

    def _on_reading(self, name: str, reading: Reading, is_change: bool) -> None:
        record, clock_problem = _record(name, reading, is_change=is_change)
        value = reading.value[:TEXT_MAX] if isinstance(reading.value, str) else reading.value
        value = float(value) if isinstance(value, int) and abs(value) >= 1 << 63 else value
        self._unit.value(f"{self._prefix}.{name}", value, quality=reading.quality)
        with self._changed:
            self._clock_problems.pop(name, None)
            if clock_problem:
                self._clock_problems[name] = clock_problem
            if reading.follows_overflow:
                self._losses.add("a queue of the server overflowed")
            if self._buffer_bytes >= BUFFER_BYTES_MAX:
                self._losses.add("the topic was unavailable or too slow")
                self._buffer_bytes -= len(self._buffer.popleft().value or b"")
            self._buffer.append(record)
            self._buffer_bytes += len(record.value or b"")
            self._changed.notify()

    def _report_losses(self) -> None:
        with self._changed:
            losses, self._losses = self._losses, set()
        for cause in losses:
            self._report(f"changes from {self.address.shown} were lost because {cause}")

    def _warning(self, subscription: OpcUaSubscription) -> str:
        if subscription.problem:
            return subscription.problem
        warnings = [] if self.fields else ["the stage has no `fields`; `hw stage try` lists the server's variables"]
        bad = [
            f"{variable.name} ({reading.status})"
            for variable in subscription.variables
            if (reading := variable.latest) and reading.quality == "bad"
        ]
        if bad:
            more = f" and {len(bad) - NAMES_SHOWN_MAX} more" if len(bad) > NAMES_SHOWN_MAX else ""
            warnings.append(f"bad readings from {self.address.shown}: {', '.join(bad[:NAMES_SHOWN_MAX])}{more}")
        if self._clock_problems:
            name, reason = min(self._clock_problems.items())
            warnings.append(
                f"the source timestamp of {name} is {reason}, so the arrival time is used; set the server's clock"
            )
        return "; ".join(warnings)


def _record(name: str, reading: Reading, *, is_change: bool) -> tuple[Record, str]:
    """Also returns the reason why the source timestamp was not used. Separate fields keep `value` numeric."""
    value, arrival_ms = reading.value, time.time_ns() // 1_000_000
    number = int(value) if isinstance(value, int) else value
    is_number = not isinstance(number, str) and fits(number, FLOAT64)
    fields: dict[str, Any] = {
        "value": number if is_number else None,
        "text": None if is_number else str(value),
        "quality": reading.quality,
        "status": reading.status,
        "source_time": reading.source_time,
    }
    source_time = reading.source_time if is_change and reading.quality != "bad" else None
    time_ms, reason = stamp(fields, round(source_time.timestamp() * 1000) if source_time else arrival_ms, arrival_ms)
    return Record(name.encode(), msgspec.json.encode(fields), _HEADERS, time_ms), reason


def preview(source: OpcUaSource, _count: int) -> Preview:
    """The current values of the fields. Without fields, or with the option `browse`, also the server's variables."""

    async def sample() -> Preview:
        address, fields = source.address, source.fields
        async with connected(address) as client:
            readings = await read(client, await nodes_of(client, address, list(fields.values())))
            rows, is_complete = (
                await browse(client, address) if "browse" in address.options or not fields else ([], True)
            )
        records = [_record(name, reading, is_change=False)[0] for name, reading in zip(fields, readings, strict=True)]
        warning = f"only {BROWSED_NODES_MAX:,} nodes were browsed; start lower with the option `browse=NODE_ID`"
        return Preview(records, rows, "" if is_complete else warning)

    return asyncio.run(sample())
