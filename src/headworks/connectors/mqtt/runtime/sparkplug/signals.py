"""The signals of a node or a device, and their records. Pure.

Each value of a metric has its own key, like a variable of OPC UA, because each has its own time and quality.

A sample is stored at its own timestamp, corrected for the node's clock, and the newest one is the current value.
Births, deaths and gaps are stored when they happen, so their records may follow a sample that is yet to arrive.
"""

import math
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec

from headworks.connectors.mqtt.runtime.sparkplug.messages import Malformed
from headworks.connectors.mqtt.runtime.sparkplug.payloads import Leaf, Value
from headworks.foundation.durations import CLOCK_UNSET_BEFORE
from headworks.model.records.field_types import FLOAT64, TEXT, FieldType
from headworks.model.signals.validity import Quality, quality_named
from headworks.records.event_order import HISTORICAL, ORDER_HEADER, STILL_CURRENT, WRONG_CLOCK
from headworks.records.typed_records import types_header
from headworks.stage.signals.device_time import ARRIVAL_TYPES
from headworks.stage.signals.sender_clock import JITTER_MS_MAX, SenderClock
from headworks.streams.log.record_batch import Record

GOOD, NULL, SEQUENCE_GAP = "Good", "BadNoValue", "UncertainSequenceGap"
SETTLING_MS_MIN, SETTLING_MS_MAX = 10_000, 3_600_000  # for which a replacement waits for further samples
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


class Sample(NamedTuple):
    """`source_ms` is the timestamp as the node has sent it, or 0. The other times are on this machine's clock."""

    value: Value
    status: str
    source_ms: int
    arrival_ms: int


@dataclass(slots=True)
class Signal:
    """`device` is the path of its node or device. The other attributes describe its current value."""

    device: str
    name: str
    data_type: int = 0
    unit: str = ""
    value: Value = None
    status: str = ""
    time_ms: int = 0  # of its latest record
    source_ms: int = 0  # its timestamp as the node has sent it
    taken_ms: int = 0  # the last usable timestamp, after its correction
    sent_ms: int = 0  # of the message with that timestamp
    is_misdated: bool = False  # its time is in doubt
    replacements: dict[int, tuple[int, Record]] = field(default_factory=dict)  # by timestamp, with their due times

    @property
    def key(self) -> str:
        return f"{self.device}:{self.name}"

    @property
    def is_valid(self) -> bool:
        return bool(self.status) and not self.status.startswith("Bad")

    def is_repeat(self, sample: Sample) -> bool:
        """Whether this is the current sample again."""
        return 0 < sample.source_ms == self.source_ms and (sample.value, sample.status) == (self.value, self.status)

    def own_time(self, sample: Sample, clock: SenderClock) -> int | None:
        """The corrected timestamp of a change, or None if it is unusable.

        A timestamp that stays the same from message to message has stopped, as in Eclipse Tahu's Python library.
        """
        has_stopped = sample.source_ms == self.source_ms and clock.sent_ms != self.sent_ms
        time_ms = None if has_stopped else _corrected(sample, clock)
        if time_ms is not None and self.is_followed_by(sample):
            return max(time_ms, self.taken_ms)  # a better measure of the offset must not swap two samples
        return time_ms

    def is_followed_by(self, sample: Sample) -> bool:
        """Whether the node has stamped a sample no earlier than the current value."""
        return 0 < self.source_ms <= sample.source_ms

    def born(self, sample: Sample, clock: SenderClock) -> Record:
        """The value of a birth may be of any age, so it counts from its message."""
        self.source_ms, self.taken_ms = sample.source_ms, _corrected(sample, clock) or 0
        self._set(sample.value, sample.status, clock.sent_ms)
        return self.record_of(sample, self.time_ms)

    def changed(self, value: Value, status: str, time_ms: int, arrival_ms: int) -> Record:
        """A change without a sample, such as a death. It follows all records so far."""
        self._set(value, status, time_ms)
        return self._record(value, status, self.time_ms, arrival_ms, None)

    def current(self, sample: Sample, time_ms: int, *, is_misdated: bool) -> Record:
        """Make a sample the current value.

        If it precedes the latest record, such as that of a birth, the history would end with an outdated value. So that
        record gets a replacement. A counter would take several for a drop and a rise, so the replacement waits until
        the samples up to its time should have arrived. An invalid period lasts until the sample's arrival.
        """
        ends_invalid_period = time_ms < self.time_ms and not self.is_valid
        self._set(sample.value, sample.status, sample.arrival_ms if ends_invalid_period else time_ms)
        self.source_ms, self.is_misdated = sample.source_ms, is_misdated
        record = self.record_of(sample, time_ms, is_misdated=is_misdated)
        if time_ms == self.time_ms:
            return record
        replacement = self.record_of(sample._replace(source_ms=0), self.time_ms, is_misdated=is_misdated)
        replacement = _with_headers(replacement, (ORDER_HEADER, b"%d" % (self.time_ms - 1)), HISTORICAL)
        wait_ms = min(SETTLING_MS_MIN + 2 * (self.time_ms - time_ms), SETTLING_MS_MAX)
        self.replacements[self.time_ms] = sample.arrival_ms + wait_ms, replacement
        return _with_headers(record, (ORDER_HEADER, b"%d" % self.time_ms))

    def take_replacements(self, now_ms: float) -> list[Record]:
        """Those that are due."""
        due = [time_ms for time_ms, (due_ms, _) in self.replacements.items() if due_ms <= now_ms]
        return [self.replacements.pop(time_ms)[1] for time_ms in due]

    def earlier(self, sample: Sample, time_ms: int, *, is_misdated: bool) -> Record:
        """A sample that leaves the current value as it is."""
        return _with_headers(
            self.record_of(sample, min(time_ms, self.time_ms - 1), is_misdated=is_misdated), HISTORICAL
        )

    def historical(self, sample: Sample, clock: SenderClock) -> list[Record]:
        """A sample that the node has marked so. Its message says nothing about its time, so this raises Malformed."""
        time_ms = _corrected(sample, clock)
        if time_ms is None:
            raise Malformed("the time of its historical value is missing, in the future, or from an unset clock")
        if time_ms <= clock.settled_ms:
            raise Malformed("the time of its historical value is unknown, because the node's clock has been set")
        # Without a current record, the history would keep this value for ever.
        ended = [] if self.status else [self.changed(None, NULL, clock.sent_ms, sample.arrival_ms)]
        if ended or time_ms <= self.time_ms:
            return [*ended, self.earlier(sample, time_ms, is_misdated=self.is_misdated)]
        return [_with_headers(self.current(sample, time_ms, is_misdated=self.is_misdated), STILL_CURRENT)]

    def record_of(self, sample: Sample, time_ms: int, *, is_misdated: bool = False) -> Record:
        """Leaves the current value as it is."""
        record = self._record(sample.value, sample.status, time_ms, sample.arrival_ms, sample.source_ms)
        return _with_headers(record, WRONG_CLOCK) if is_misdated else record

    def _set(self, value: Value, status: str, time_ms: int) -> None:
        self.value, self.status, self.time_ms = value, status, max(self.time_ms, time_ms)
        if self.replacements:
            self.replacements.pop(self.time_ms, None)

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


def _corrected(sample: Sample, clock: SenderClock) -> int | None:
    """None if the timestamp is missing, later than its message, or from a clock that was never set."""
    time_ms = clock.translate(sample.source_ms)
    is_plausible = sample.source_ms and CLOCK_UNSET_BEFORE * 1000 <= time_ms <= clock.sent_ms + JITTER_MS_MAX
    return min(time_ms, clock.sent_ms) if is_plausible else None


def _with_headers(record: Record, *headers: tuple[str, bytes]) -> Record:
    return record._replace(headers=(*record.headers, *headers))


def _as_datetime(time_ms: int | None) -> datetime | None:
    return datetime.fromtimestamp(time_ms / 1000, UTC) if time_ms and time_ms < _YEAR_10000_MS else None
