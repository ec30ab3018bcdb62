"""The signals of a node or a device, and their records. Pure.

Each value of a metric has its own key, like a variable of OPC UA, because each has its own time and quality.
"""

import math
from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

from headworks.connectors.mqtt.runtime.sparkplug.messages import Malformed
from headworks.connectors.mqtt.runtime.sparkplug.payloads import Leaf, Value
from headworks.model.records.field_types import FLOAT64, TEXT, FieldType
from headworks.model.signals.validity import Quality, quality_named
from headworks.records.event_order import HISTORICAL, ORDER_HEADER, STILL_CURRENT, WRONG_CLOCK
from headworks.records.typed_records import types_header
from headworks.stage.signals.clock_offsets import OVERTAKEN
from headworks.stage.signals.device_time import ARRIVAL_TYPES, LIVE_AGE_S_MAX, SKEW_MS_MAX, stamp
from headworks.stage.signals.sender_clock import JITTER_MS_MAX, SenderClock
from headworks.streams.log.record_batch import Record

GOOD, NULL, SEQUENCE_GAP, UNCERTAIN_TIME = "Good", "BadNoValue", "UncertainSequenceGap", "UncertainTime"
_STALE_CODE = 500
_YEAR_10000_MS = 253_402_300_800_000
_IGNITION_GOOD = (2,)  # write pending; its other good codes are those of OPC DA, or bad in the specification
_TEXTS = dict.fromkeys(("text", "quality", "status", "device", "metric", "unit"), TEXT)
_HEADERS = types_header({"value": FLOAT64, "source_time": FieldType("timestamptz")} | _TEXTS | ARRIVAL_TYPES)


def status_of(leaf: Leaf, value: Value) -> str:
    """The status of a metric, in the style of OPC UA."""
    quality = "good" if leaf.quality is None else _quality_of(leaf.quality)
    if quality == "bad":
        return "BadStale" if leaf.quality == _STALE_CODE else "BadQuality"
    if value is None:
        return NULL
    if isinstance(value, float) and not math.isfinite(value):
        return "BadOutOfRange"
    return GOOD if quality == "good" else "UncertainQuality"


def _quality_of(code: int) -> Quality:
    """The specification has the codes 0, 192 and 500. Nodes also pass on those of OPC DA and of Ignition.

    In Ignition 8, the two highest of 32 bits give the class.
    """
    if 192 <= code < 256 or code in _IGNITION_GOOD:
        return "good"
    return "uncertain" if 64 <= code < 128 or code >> 30 == 1 else "bad"


@dataclass(slots=True)
class Signal:
    """`device` is the path of its node or device. The other attributes describe its last current record."""

    device: str
    name: str
    data_type: int = 0
    unit: str = ""
    value: Value = None
    status: str = ""
    time_ms: int = 0
    source_ms: int = 0  # its timestamp as the node has sent it
    sent_ms: int = 0  # of the message with its last change
    withdrawn_ms: int = 0  # of its last record that a much older change has overtaken
    has_own_clock: bool = False  # the timestamp of its last change was not on the node's clock

    @property
    def is_valid(self) -> bool:
        return bool(self.status) and not self.status.startswith("Bad")

    def time_of_change(self, source_ms: int | None, clock: SenderClock) -> int:
        """The time of a change in the node's latest message.

        A metric's timestamp may come from another clock than its message's, such as a PLC's, or never advance, as in
        Eclipse Tahu's Python library. If it cannot be right, the message's time counts.
        """
        sent_ms, is_same_message = clock.sent_ms, self.sent_ms == clock.sent_ms
        self.sent_ms = sent_ms
        if not (source_ms and self.status):
            return sent_ms
        translated_ms = clock.translate(source_ms)
        has_advanced = source_ms > self.source_ms or (is_same_message and source_ms == self.source_ms)
        is_plausible = has_advanced and 0 <= sent_ms - translated_ms <= LIVE_AGE_S_MAX * 1000
        needs_no_correction = abs(sent_ms - source_ms) <= SKEW_MS_MAX < abs(translated_ms - source_ms)
        time_ms = translated_ms if is_plausible and not needs_no_correction else sent_ms
        self.has_own_clock = abs(time_ms - translated_ms) > JITTER_MS_MAX
        return time_ms

    def historical_time(self, source_ms: int | None, clock: SenderClock, arrival_ms: int) -> int:
        """Raises Malformed unless the time is known."""
        time_ms = clock.translate(source_ms or 0)
        if not source_ms:
            problem = "missing"
        elif not clock.measured_ms or self.has_own_clock:
            problem = "from a clock whose offset is unknown"
        elif time_ms > arrival_ms + JITTER_MS_MAX:
            problem = "in the future"
        elif clock.settled_ms and time_ms <= clock.settled_ms:
            problem = "unknown, because the node's clock has been set"
        elif not (problem := stamp({}, time_ms, arrival_ms)[1]):
            return min(time_ms, arrival_ms)
        raise Malformed(f"the time of its historical value is {problem}")

    def changed(self, value: Value, status: str, time_ms: int, arrival_ms: int, source_ms: int | None = None) -> Record:
        """Its timestamps never fall, so the history ends with the current value."""
        self.source_ms = source_ms or self.source_ms
        self.value, self.status, self.time_ms = value, status, max(self.time_ms, time_ms)
        return self._record(value, status, self.time_ms, arrival_ms, source_ms)

    def overtaken(
        self, value: Value, status: str, time_ms: int, arrival_ms: int, source_ms: int | None
    ) -> list[Record]:
        """A change that is much older than the current record. See `stage/signals/clock_offsets.py`."""
        records = list[Record]()
        if self.withdrawn_ms != self.time_ms:
            self.withdrawn_ms = self.time_ms
            headers = (*_HEADERS, (ORDER_HEADER, b"%d" % (self.time_ms - 1)), HISTORICAL)
            records.append(self._record(None, OVERTAKEN, self.time_ms, arrival_ms, None)._replace(headers=headers))
        self.has_own_clock = True
        change = self.changed(value, status, time_ms, arrival_ms, source_ms)
        headers = (*_HEADERS, (ORDER_HEADER, b"%d" % self.time_ms), WRONG_CLOCK)
        return [*records, change._replace(headers=headers, timestamp_ms=time_ms)]

    def historical(self, value: Value, status: str, time_ms: int, arrival_ms: int, source_ms: int) -> Record:
        """An earlier reading, which leaves the current one as it is. One that is newer replaces it."""
        if time_ms > self.time_ms:
            record = self.changed(value, status, time_ms, arrival_ms, source_ms)
            return record._replace(headers=(*_HEADERS, STILL_CURRENT))
        record = self._record(value, status, min(time_ms, self.time_ms - 1), arrival_ms, source_ms)
        return record._replace(headers=(*_HEADERS, HISTORICAL))

    def _record(self, value: Value, status: str, time_ms: int, arrival_ms: int, source_ms: int | None) -> Record:
        if (quality := quality_named(status)) == "bad":
            value = None
        fields = {
            "value": None if isinstance(value, str) else value,
            "text": value if isinstance(value, str) else None,
            "quality": quality,
            "status": status,
            "source_time": _as_datetime(source_ms),
            "arrival_time": _as_datetime(arrival_ms),
            "device": self.device,
            "metric": self.name,
            "unit": self.unit or None,
        }
        return Record(f"{self.device}:{self.name}".encode(), msgspec.json.encode(fields), _HEADERS, time_ms)


def _as_datetime(time_ms: int | None) -> datetime | None:
    return datetime.fromtimestamp(time_ms / 1000, UTC) if time_ms and time_ms < _YEAR_10000_MS else None
