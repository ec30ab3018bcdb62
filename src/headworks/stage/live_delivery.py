"""The delivery of a source that cannot be replayed. It reports the latest stored record of each key to the platform.

See `model/device_readings.py` for the protocol.
"""

from __future__ import annotations

import os
import threading
import time
import zlib
from collections.abc import Mapping, Sequence
from itertools import takewhile
from typing import cast

import msgspec

from headworks.errors import Error
from headworks.model.device_readings import (
    KEY_BYTES_MAX,
    PATH,
    RECORD_BYTES_MAX,
    DeviceReceipt,
    DeviceUpdate,
    LatestRecord,
    LatestRecords,
)
from headworks.model.positions import Position
from headworks.stage.delivery import Delivery
from headworks.stage.interface import Ends
from headworks.stage.live_source import LiveSource
from headworks.stage.route import Route
from headworks.stage.transforms.transform import Transform
from headworks.streams.log.record_batch import Record
from headworks.unit.calls import Endpoint, call_once

TIMEOUT_S, RETRY_S = 2.0, 5.0
IDLE_S = 60.0  # an empty update detects a system process that has lost records
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class DeviceFeed:
    """One thread adds records, and another sends them."""

    def __init__(self, topic: str, source: str, units: dict[str, str]) -> None:
        self._template = DeviceUpdate(os.urandom(8).hex(), 0, topic, source, units, [])
        self._latest = LatestRecords()
        self._lock = threading.Lock()
        self._number = self._confirmed = 0
        self._retry_at = self._sent_at = 0.0

    def add(self, records: Sequence[Record]) -> None:
        """Note records that the topic has stored."""
        latest = [
            LatestRecord((key or b"").decode(errors="replace"), _shape(value), value, time_ms, number)
            for number, (key, value, _, time_ms, _) in enumerate(records, self._number + 1)
            if value and len(value) <= RECORD_BYTES_MAX and len(key or b"") <= KEY_BYTES_MAX
        ]
        self._number += len(records)
        with self._lock:
            self._latest.update(latest)

    def update_after(self, number: int) -> DeviceUpdate:
        """The records that a receiver lacks if it has those up to `number`."""
        with self._lock:
            records = list(takewhile(lambda record: record.number > number, reversed(self._latest)))
        return msgspec.structs.replace(self._template, after=number, records=records[::-1])

    def send(self) -> None:
        """Send the new records. While the system process is unavailable, they wait."""
        endpoint, now = Endpoint(), time.monotonic()
        if not (endpoint.path and endpoint.token and self._number) or now < self._retry_at:
            return
        update = self.update_after(self._confirmed)
        if not update.records and now < self._sent_at + IDLE_S:
            return
        try:
            response = call_once(endpoint, "POST", PATH, msgspec.msgpack.encode(update), TIMEOUT_S)
        except (Error, OSError):
            self._retry_at = time.monotonic() + RETRY_S
            return
        self._confirmed = msgspec.json.decode(response, type=DeviceReceipt).number
        self._sent_at = now


def _shape(value: bytes) -> int:
    try:
        return zlib.crc32(",".join(_decode_fields(value)).encode())
    except (msgspec.DecodeError, ValueError, RecursionError):
        return 0


class LiveSourceDelivery(Delivery):
    """`running.py` reports `missed` and `advice`, and sends `feed`."""

    def __init__(self, name: str, ends: Ends, transform: Transform, route: Route) -> None:
        super().__init__(name, ends, transform)
        self._live_source = source = cast(LiveSource, ends.source)
        self.missed = source.missed
        self.feed = DeviceFeed(route.target.name, route.source.kind, source.units)

    @property
    def advice(self) -> str:
        """See `LiveSource.advice`."""
        return self._live_source.advice

    def _write_output(self, records: Sequence[Record], positions: Mapping[int, Position]) -> None:
        super()._write_output(records, positions)
        self.feed.add(records)
