"""A plant that knows the truth, generated from a seed. It imports no product code, so it cannot share a fault with it.

`generate(seed)` returns one source with a few devices, and everything that happens to them and to the platform:

    Source     how readings are collected; the seed cycles through `SOURCES`
    Device     the true value over time, and the periods in which it is dead or sends invalid readings
    Downtime   a period in which the platform does not collect. A persistent MQTT session turns it into a late backlog
    RuleEdit   the alert rule from that time on
    Stored     a record in the topic; `Plant.records` has them in the order of storage

Times are integer seconds since the platform's first start, and periods exclude their end. `epoch_ms` converts them to
timestamps. Each device has one signal, the numeric field `value`. To cover a new feature, add a source, a kind of
downtime or an invalid spelling here, or add an outlet that compares a view with this plant.
"""

import random
from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from itertools import pairwise
from typing import Any, Literal, NamedTuple

ORIGIN = datetime(2026, 3, 2, 6, tzinfo=UTC)
LEVELS = (10.0, 20.0, 30.0, 40.0, 50.0)
LIMITS = (15, 25, 35, 45, 55)
BEFORE_START_S = -3600  # when each device took its first value
SETTLING_S = 120  # nothing fails in the first and last seconds of a history
INVALID_MQTT_FIELDS: tuple[dict[str, Any], ...] = (
    {"value": 0.0, "quality": "bad"},
    {"value": 0.0, "quality": "Bad"},
    {"value": 0.0, "quality": "BadSensorFailure"},
    {"value": None},
    {"value": None, "rssi": -65},
    {"value": "unavailable"},
    {"value": "E-17"},
)
FAILED_READ = {"value": None, "quality": "bad"}  # as a poller and a subscription store it


def epoch_ms(time_s: float) -> int:
    """The Unix timestamp of a time in the plant."""
    return round((ORIGIN.timestamp() + time_s) * 1000)


class Period(NamedTuple):
    start_s: int
    end_s: int

    def covers(self, time_s: float) -> bool:
        return self.start_s <= time_s < self.end_s


class Source(NamedTuple):
    """`interval_s` is 0 if devices report only changes. A persistent subscription has `backfill`."""

    protocol: Literal["polled", "subscription", "mqtt"]
    interval_s: int = 0
    has_device_time: bool = False  # records have the time of measurement, not of arrival
    is_persistent: bool = False  # the broker queues messages during a downtime
    retains: bool = False  # a new session begins with each device's last message
    is_file: bool = False  # each device logs to a file, which keeps its messages as a broker does


SOURCES = (
    Source("polled", 10),
    Source("subscription"),
    *(
        Source("mqtt", interval_s, has_device_time, is_persistent, retains)
        for interval_s in (10, 0)
        for has_device_time in (False, True)
        for is_persistent, retains in ((True, False), (False, False), (False, True))
    ),
)
# These take the place of every ninth seed, so that the others keep their histories.
FURTHER_SOURCES = (
    Source("subscription", has_device_time=True, is_persistent=True),
    Source("mqtt", 10, has_device_time=True, is_persistent=True, is_file=True),
    *(Source("mqtt", interval_s, is_persistent=True, is_file=True) for interval_s in (10, 0)),
)


class Downtime(NamedTuple):
    """`stop` is clean, and `crash` kills every process. In an `outage`, the running stage cannot reach its source."""

    kind: Literal["stop", "crash", "outage"]
    period: Period


class RuleEdit(NamedTuple):
    """From `at_s` on, the only rule is `{when: value > limit, for: for_s}`. Another name is a rename."""

    at_s: int
    name: str
    limit: int
    for_s: int = 0


class Stored(NamedTuple):
    """A record. `time_s` is its timestamp, and `value` is None if the reading is invalid."""

    key: str
    fields: dict[str, Any]
    value: float | None
    measured_s: int
    time_s: int
    stored_s: int
    is_retained: bool = False
    is_historical: bool = False


@dataclass(frozen=True)
class Device:
    """`steps` has each true value with the time from which it applies. A dead device sends and answers nothing."""

    key: str
    steps: tuple[tuple[int, float], ...]
    bad: tuple[Period, ...]
    dead: tuple[Period, ...]
    invalid_fields: dict[str, Any]  # what it publishes over MQTT while it is bad

    def value_at(self, time_s: float) -> float:
        """The true value, whether or not it can be measured."""
        return self.steps[bisect_right(self.steps, time_s, key=lambda step: step[0]) - 1][1]

    def is_dead(self, time_s: float) -> bool:
        return any(period.covers(time_s) for period in self.dead)

    def is_bad(self, time_s: float) -> bool:
        return any(period.covers(time_s) for period in self.bad)

    def reading_at(self, time_s: float) -> float | None:
        """The result of a measurement, or None if it fails."""
        return None if self.is_dead(time_s) or self.is_bad(time_s) else self.value_at(time_s)

    def change_times(self) -> list[int]:
        """The times at which the value, its validity or the device's life may change."""
        bounds = (time_s for period in (*self.bad, *self.dead) for time_s in period)
        return sorted({*(time_s for time_s, _ in self.steps), *bounds})


@dataclass(frozen=True)
class Plant:
    """One history. Downtimes are in order and do not overlap, and rules are edited only while the platform runs."""

    seed: int
    duration_s: int
    source: Source
    devices: tuple[Device, ...]
    downtimes: tuple[Downtime, ...]
    rule_edits: tuple[RuleEdit, ...]

    def downtime_at(self, time_s: float) -> Downtime | None:
        return next((downtime for downtime in self.downtimes if downtime.period.covers(time_s)), None)

    @cached_property
    def connections(self) -> list[Period]:
        """The periods in which the platform collects."""
        bounds = [0, *(time_s for downtime in self.downtimes for time_s in downtime.period), self.duration_s]
        return [Period(start_s, end_s) for start_s, end_s in zip(bounds[::2], bounds[1::2], strict=True)]

    @cached_property
    def records(self) -> list[Stored]:
        """The content of the topic at the end."""
        collect = {"polled": self._polls, "subscription": self._notifications, "mqtt": self._deliveries}
        if self.source.is_persistent:
            collect["subscription"] = self._backfilled
        records = (record for device in self.devices for record in collect[self.source.protocol](device))
        return sorted(records, key=lambda record: (record.stored_s, record.measured_s))

    def _polls(self, device: Device) -> Iterator[Stored]:
        for connection in self.connections:
            for time_s in range(*connection, self.source.interval_s):
                yield _read(device, time_s)
        for kind, period in self.downtimes:
            if kind == "outage":
                for time_s in range(*period, self.source.interval_s):
                    yield _failed_read(device, time_s)

    def _notifications(self, device: Device) -> Iterator[Stored]:
        """Each connection begins with the current value, and a lost one ends with a bad reading."""
        for connection in self.connections:
            yield (previous := _read(device, connection.start_s))
            for time_s in filter(connection.covers, device.change_times()):
                if device.reading_at(time_s) != previous.value:
                    yield (previous := _read(device, time_s))
            following = self.downtime_at(connection.end_s)
            if following and following.kind == "outage" and previous.value is not None:
                yield _failed_read(device, connection.end_s)

    def _backfilled(self, device: Device) -> Iterator[Stored]:
        """The server has no history of the third device, whose outages get a bad reading afterwards."""
        previous = None
        for earlier, connection in pairwise([Period(0, 0), *self.connections]):
            missed, outage = list[Stored](), Period(earlier.end_s, connection.start_s)
            if previous and device.key == "tank-3":
                missed.append(_failed_read(device, outage.start_s))
            for time_s in filter(outage.covers, device.change_times()) if previous and not missed else ():
                if device.reading_at(time_s) != device.reading_at(time_s - 1):
                    missed.append(_read(device, time_s))
            yield from (item._replace(stored_s=connection.start_s, is_historical=True) for item in missed)
            yield (previous := _read(device, connection.start_s))
            for time_s in filter(connection.covers, device.change_times()):
                if device.reading_at(time_s) != previous.value:
                    yield (previous := _read(device, time_s))

    def _deliveries(self, device: Device) -> Iterator[Stored]:
        published = self.publication_times(device)
        for time_s in published:
            downtime = self.downtime_at(time_s)
            if time_s >= 0 and downtime is None:
                yield self._message(device, time_s, time_s)
            elif downtime is not None and self.source.is_persistent:
                message = self._message(device, time_s, downtime.period.end_s)
                if self.source.is_file and not self.source.has_device_time:  # the time of the file's last change
                    message = message._replace(time_s=max(at_s for at_s in published if at_s <= message.stored_s))
                yield message
        for start_s, _ in self.connections if self.source.retains else ():
            last_s = max(time_s for time_s in published if time_s < start_s)
            yield self._message(device, last_s, start_s)._replace(is_retained=True)

    def publication_times(self, device: Device) -> list[int]:
        """When an MQTT device publishes, whether or not the platform receives it."""
        if interval_s := self.source.interval_s:
            due = range(-interval_s, self.duration_s, interval_s)
            return [time_s for time_s in due if not device.is_dead(time_s)]
        return [
            time_s
            for time_s in device.change_times()
            if time_s < self.duration_s and not device.is_dead(time_s)
            if time_s < 0 or device.is_dead(time_s - 1) or device.reading_at(time_s) != device.reading_at(time_s - 1)
        ]

    def _message(self, device: Device, measured_s: int, stored_s: int) -> Stored:
        value = device.reading_at(measured_s)
        fields = dict(device.invalid_fields) if value is None else {"value": value}
        time_s = measured_s if self.source.has_device_time else stored_s
        return Stored(device.key, fields, value, measured_s, time_s, stored_s)


def _read(device: Device, time_s: int) -> Stored:
    if (value := device.reading_at(time_s)) is None:
        return _failed_read(device, time_s)
    return Stored(device.key, {"value": value, "quality": "good"}, value, time_s, time_s, time_s)


def _failed_read(device: Device, time_s: int) -> Stored:
    return Stored(device.key, dict(FAILED_READ), None, time_s, time_s, time_s)


def generate(seed: int, duration_s: int = 1200) -> Plant:
    """The history of a seed. Failures and downtimes last up to about a third of `duration_s`."""
    rng = random.Random(seed)
    devices = tuple(_device(rng, f"tank-{number}", duration_s) for number in range(1, rng.randint(1, 3) + 1))
    periods = _periods(rng, rng.randint(0, 2), duration_s)
    downtimes = tuple(Downtime(rng.choice(("stop", "crash", "outage")), period) for period in periods)
    edits = _rule_edits(rng, periods, duration_s)
    source = FURTHER_SOURCES[seed // 9 % len(FURTHER_SOURCES)] if seed % 9 == 8 else SOURCES[seed % len(SOURCES)]
    return Plant(seed, duration_s, source, devices, downtimes, edits)


def _device(rng: random.Random, key: str, duration_s: int) -> Device:
    """One device in five never changes its value. A device may stay dead until the end."""
    steps = [(BEFORE_START_S, rng.choice(LEVELS))]
    for time_s in sorted(rng.sample(range(1, duration_s), rng.choice((0, 1, 2, 4, 8)))):
        steps.append((time_s, rng.choice([level for level in LEVELS if level != steps[-1][1]])))
    bad = _periods(rng, rng.choice((0, 1, 1, 2)), duration_s)
    dead = _periods(rng, rng.choice((0, 0, 1)), duration_s)
    if dead and rng.random() < 0.5:
        dead = (Period(dead[0].start_s, duration_s),)
    return Device(key, tuple(steps), bad, dead, rng.choice(INVALID_MQTT_FIELDS))


def _periods(rng: random.Random, count: int, duration_s: int) -> tuple[Period, ...]:
    """Periods that neither overlap nor touch."""
    periods = []
    slot_s = (duration_s - 2 * SETTLING_S) // max(1, count)
    for slot_start_s in range(SETTLING_S, SETTLING_S + count * slot_s, slot_s):
        length_s = rng.randint(20, min(duration_s // 3, slot_s - 20))
        start_s = slot_start_s + rng.randint(0, slot_s - 20 - length_s)
        periods.append(Period(start_s, start_s + length_s))
    return tuple(periods)


def _rule_edits(rng: random.Random, downtimes: tuple[Period, ...], duration_s: int) -> tuple[RuleEdit, ...]:
    """The first rule may be added long after the start. Each edit changes its limit or its name."""
    times = sorted(rng.sample(range(1, duration_s - SETTLING_S), 4))
    times = [time_s for time_s in times if not any(start <= time_s <= end for start, end in downtimes)]
    first_s = times.pop(0) if times and rng.random() < 0.4 else 0
    edits = [RuleEdit(first_s, "high", rng.choice(LIMITS), rng.choice((0, 0, 15)))]
    for time_s in times[: rng.randint(0, 3)]:
        if rng.random() < 0.3:
            edits.append(edits[-1]._replace(at_s=time_s, name=f"high-{len(edits)}"))
        else:
            limit = rng.choice([limit for limit in LIMITS if limit != edits[-1].limit])
            edits.append(edits[-1]._replace(at_s=time_s, limit=limit))
    return tuple(edits)
