"""Turns the readings of a notification into one record each, a column at a time. Pure.

The changes of one scan have the same status and time, so those fields are checked and encoded once.
"""

from collections.abc import Collection, Iterable
from itertools import repeat
from operator import attrgetter
from typing import Any, NamedTuple

import msgspec

from headworks.connectors.opcua.runtime.session import Circumstances, Reading, Value, stored_value
from headworks.connectors.opcua.runtime.subscription import Updates
from headworks.connectors.opcua.runtime.variables import Variable
from headworks.records.event_order import HISTORICAL, ORDER_HEADER, STILL_CURRENT, WRONG_CLOCK
from headworks.records.frames import Frame
from headworks.stage.signals.clock_offsets import OFFSET_MS_MAX, OVERTAKEN
from headworks.stage.signals.device_time import LIVE_AGE_S_MAX, SKEW_MS_MAX, KeyOrder, stamp
from headworks.streams.log.record_batch import Headers, Record

_encode_lines = msgspec.json.Encoder().encode_lines


class _Value(msgspec.Struct, gc=False):
    """The first fields of a record. Separate ones keep `value` numeric."""

    value: Value
    text: str | None = None


class Scan(NamedTuple):
    """The part of a record that follows from its status and its times."""

    json: bytes  # the fields after those of `_Value`
    quality: str
    time_ms: int
    device_ms: int | None  # the device's time on this machine's clock, if that counts
    clock_problem: str  # why the device's time is implausible
    follows_overflow: bool

    @classmethod
    def of(cls, circumstances: Circumstances, is_change: bool, arrival_ms: int, behind_ms: int = 0) -> Scan:
        """The server's clock is `behind_ms` slow. A gateway may still pass on the correct times of its devices."""
        (status, source_time, follows_overflow), quality = circumstances, circumstances.quality
        fields: dict[str, Any] = {"quality": quality, "status": status, "source_time": source_time}
        device_ms = round(source_time.timestamp() * 1000) if source_time and is_change and quality != "bad" else None
        if behind_ms and device_ms is not None and abs(arrival_ms - device_ms) > SKEW_MS_MAX:
            device_ms = min(arrival_ms, device_ms + behind_ms)
        time_ms, problem = stamp(fields, arrival_ms if device_ms is None else device_ms, arrival_ms, LIVE_AGE_S_MAX)
        return cls(b"," + msgspec.json.encode(fields)[1:-1], quality, time_ms, device_ms, problem, follows_overflow)


class ChangeColumns:
    """`scans` has an entry for each reading, and `distinct_scans` one for each status and time."""

    def __init__(self, updates: Updates, arrival_ms: int, behind_ms: int = 0) -> None:
        self.variables, self.values, circumstances, are_changes = updates
        self.updates, self.arrival_ms = updates, arrival_ms
        count = len(circumstances)
        if circumstances.count(circumstances[0]) == count == are_changes.count(are_changes[0]):
            self.distinct_scans = [Scan.of(circumstances[0], are_changes[0], arrival_ms, behind_ms)]
            self.scans = self.distinct_scans * count
        else:
            pairs = list(zip(circumstances, are_changes, strict=True))
            scans = {pair: Scan.of(*pair, arrival_ms, behind_ms) for pair in set(pairs)}
            self.distinct_scans = list(scans.values())
            self.scans = list(map(scans.__getitem__, pairs))

    def of_scans(self, name: str) -> list[Any]:
        """A field of `Scan` for each reading."""
        if len(self.distinct_scans) == 1:
            return [getattr(self.scans[0], name)] * len(self.scans)
        return list(map(attrgetter(name), self.scans))

    def frame(self, headers: Headers, delay_s: float, doubtful: Collection[int] = ()) -> Frame:
        """The records, which advance the order of their variables. A reading may have taken `delay_s` to arrive.

        `doubtful` has the indexes of the readings from wrong clocks.
        """
        starts = _encode_lines(self._stored_values()).split(b"}\n")
        parts = zip(starts, self.of_scans("json"), map(attrgetter("json_end"), self.variables), strict=False)
        times_ms, orders = self.of_scans("time_ms"), map(attrgetter("order"), self.variables)
        order_times_ms = list(map(KeyOrder.advance, orders, times_ms, repeat(self.arrival_ms), repeat(delay_s)))
        overtaken_ms = self._overtaken(doubtful) if doubtful else {}
        if order_times_ms != times_ms or any(scan.device_ms is None for scan in self.distinct_scans):
            times_ms = list(map(_not_before_arrivals, self.variables, self.scans))
        all_headers = [headers] * len(times_ms)
        if order_times_ms != times_ms:
            all_headers = [
                headers if order_ms == time_ms else (*headers, (ORDER_HEADER, b"%d" % order_ms))
                for order_ms, time_ms in zip(order_times_ms, times_ms, strict=True)
            ]
        for index in doubtful:
            all_headers[index] = (*all_headers[index], WRONG_CLOCK)
        keys = list(map(attrgetter("key"), self.variables))
        frame = Frame.from_fields(keys, list(map(b"".join, parts)), all_headers, times_ms)
        if not overtaken_ms:
            return frame
        records = list[Record]()
        for index, record in enumerate(frame):
            if index in overtaken_ms:
                records.append(_withdrawal(self.variables[index], headers, overtaken_ms[index], self.arrival_ms))
            records.append(record)
        return Frame(records)

    def _overtaken(self, doubtful: Collection[int]) -> dict[int, int]:
        """By the index of a change, the time of the reading that it cannot replace, because it is much older."""
        arrived_ms, overtaken_ms, indexes = dict[str, int](), dict[int, int](), set(doubtful)
        for index, (variable, scan) in enumerate(zip(self.variables, self.scans, strict=True)):
            if scan.device_ms is None:
                arrived_ms[variable.name] = scan.time_ms
            time_ms = arrived_ms.get(variable.name, variable.arrived_ms)
            if index in indexes and time_ms - scan.time_ms > OFFSET_MS_MAX and time_ms != variable.withdrawn_ms:
                overtaken_ms[index] = variable.withdrawn_ms = time_ms
        return overtaken_ms

    def _stored_values(self) -> Iterable[_Value]:
        if set(map(type, self.values)) == {float}:
            return map(_Value, self.values)
        stored = [value if type(value) is float else stored_value(value) for value in self.values]
        return (_Value(None, value) if isinstance(value, str) else _Value(value) for value in stored)


def _not_before_arrivals(variable: Variable, scan: Scan) -> int:
    """The timestamp of a reading. A change never precedes a reading that came before it and has its arrival time.

    A subscription's first value arrives at 12:00:01.0, together with a change from 12:00:00.7. In the order of these
    times, the history would keep the first value until the next change. So the change also gets 12:00:01.0.
    """
    if scan.device_ms is None:
        variable.arrived_ms = scan.time_ms
    return variable.arrived_ms if 0 < variable.arrived_ms - scan.time_ms <= OFFSET_MS_MAX else scan.time_ms


def _withdrawal(variable: Variable, headers: Headers, time_ms: int, arrival_ms: int) -> Record:
    """Replaces a reading in the history. It is ordered before that, so that rules skip it."""
    scan = Scan.of(Circumstances(OVERTAKEN, None), False, arrival_ms)
    value = msgspec.json.encode(_Value(None))[:-1] + scan.json + variable.json_end
    return Record(variable.key, value, (*headers, (ORDER_HEADER, b"%d" % (time_ms - 1)), HISTORICAL), time_ms)


def historical_record(
    variable: Variable, reading: Reading, headers: Headers, time_ms: int, arrival_ms: int, *, is_current: bool
) -> Record:
    """A reading from the server's history, at the variable's newest order time. Its last header marks it as such."""
    value = stored_value(reading.value)
    start = msgspec.json.encode(_Value(None, value) if isinstance(value, str) else _Value(value))[:-1]
    scan = Scan.of(Circumstances.of(reading), False, arrival_ms)
    if variable.order.newest_ms != time_ms:
        headers = (*headers, (ORDER_HEADER, b"%d" % variable.order.newest_ms))
    headers = (*headers, STILL_CURRENT if is_current else HISTORICAL)
    return Record(variable.key, start + scan.json + variable.json_end, headers, time_ms)
