"""Meters whose messages have several fields, generated from a seed. Like `plant.py`, this imports no product code.

A meter sends its power `kw`, its counter `kwh` and a temperature every `INTERVAL_S`. The seed cycles through the
`ENTRIES`, the ways in which messages reach the topic, and the `FAULTS`, the ways in which a meter reports a failure.
"""

import random
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Any, NamedTuple

INTERVAL_S, DURATION_S, DELAY_S = 10, 300, 75
GARBAGE = 6553.5
ENTRIES = ("device", "device with fields", "client", "client with fields", "poller")


class Fault(NamedTuple):
    """The members of each message while the meter is `healthy`, and while its `kw` and `kwh` have `failed`."""

    name: str
    healthy: dict[str, Any]
    failed: dict[str, Any]


_WRONG = {"kw": GARBAGE, "kwh": GARBAGE}
_NULLS = {"kw": None, "kwh": None}
FAULTS = (
    Fault("bad", {}, _WRONG | {"quality": "bad"}),
    Fault("bad with a null", {"quality": "good"}, _WRONG | {"celsius": None, "quality": "bad"}),
    Fault("false", {"quality": True}, _WRONG | {"quality": False}),
    Fault("code", {"quality": 192}, _WRONG | {"quality": 0}),
    Fault("null", {}, _NULLS),
    Fault("marker", {}, {"kw": "unavailable", "kwh": "unavailable"}),
)
FAILED_REGISTERS = Fault("registers", {"quality": "good"}, _NULLS | {"quality": "bad"})


class Message(NamedTuple):
    """`kw` and `kwh` are the true values, which the message has only if it `is_valid`."""

    time_s: int
    arrival_s: int
    members: dict[str, Any]
    kw: float
    kwh: float
    is_valid: bool


@dataclass(frozen=True)
class Meter:
    """`messages` are in the order of their arrival. The first and the last are valid and punctual."""

    seed: int
    entry: str
    fault: Fault
    messages: list[Message]

    @property
    def key(self) -> str:
        return f"meter-{self.seed}"

    @property
    def has_undeclared_codes(self) -> bool:
        """Only `fields` can declare the good codes."""
        return self.fault.name == "code" and "fields" not in self.entry

    def in_minute(self, start_s: int) -> list[Message]:
        return [message for message in self.messages if start_s <= message.time_s < start_s + 60]


def generate_meter(seed: int) -> Meter:
    """A failure lasts from one message to over a minute. One meter in three also delays a message."""
    rng, entry = random.Random(seed), ENTRIES[seed % len(ENTRIES)]
    fault = FAILED_REGISTERS if entry == "poller" else FAULTS[seed // len(ENTRIES) % len(FAULTS)]
    if (entry, fault.name) == ("client", "null"):  # beside a value, it counts as a missing field
        fault = FAULTS[0]
    count = DURATION_S // INTERVAL_S
    first = rng.randint(1, count - 2)
    failed = range(first, min(first + rng.choice((1, 1, 3, 12)), count - 1))
    delayed = rng.randint(1, count // 2) if rng.random() < 1 / 3 else None
    powers = [rng.choice((7.0, 20.0, 35.0)) for _ in range(count)]
    messages = []
    for number, (kw, kwh) in enumerate(zip(powers, accumulate(powers), strict=True)):
        members = {"kw": kw, "kwh": 100 + kwh, "celsius": 20.0} | (fault.failed if number in failed else fault.healthy)
        if entry == "poller" and number not in failed and rng.random() < 0.2:  # another register has failed
            members |= {"celsius": None, "quality": "bad"}
        time_s = number * INTERVAL_S
        messages.append(
            Message(time_s, time_s + DELAY_S * (number == delayed), members, kw, 100 + kwh, number not in failed)
        )
    return Meter(seed, entry, fault, sorted(messages, key=lambda message: message.arrival_s))


def silenced(meter: Meter) -> Meter:
    """The meter sends nothing while it has failed. Some start late, and some deliver a message of a long silence."""
    start_s = 3 * INTERVAL_S if meter.seed % 4 == 0 else 0
    sent = sorted(item._replace(arrival_s=item.time_s) for item in meter.messages if item.time_s >= start_s)
    messages = [item for item in sent if item.is_valid]
    if meter.seed % 2 and len(missing := [item for item in sent if not item.is_valid]) >= 3:
        messages.append(missing[0]._replace(arrival_s=missing[0].time_s + DELAY_S))
    return replace(meter, messages=sorted(messages, key=lambda message: message.arrival_s))


def is_overdue_in(meter: Meter, start_s: int) -> bool:
    """Whether the latest punctual message was over 2.25 intervals old at some time in a minute."""
    times_s = [message.time_s for message in meter.messages if message.arrival_s == message.time_s]
    instants = (start_s + second + 0.75 for second in range(60))
    return any(not any(0 <= instant - time_s <= 2.25 * INTERVAL_S for time_s in times_s) for instant in instants)
