"""Chooses the charts of a first dashboard, and the signal of a first rule, from the first readings. Pure."""

import glob
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Any, NamedTuple

CHARTS_MAX = 8


class FirstReading(NamedTuple):
    """A field of the latest record of a key, which is `device`."""

    stage: str
    device: str
    field: str
    value: Any
    unit: str


class Chart(NamedTuple):
    """`key` is a glob pattern; empty for all keys."""

    field: str
    key: str
    title: str
    unit: str


def choose_charts(readings: Sequence[FirstReading]) -> list[Chart]:
    """Numbers come before booleans, and the stages take turns."""
    charts = list[Chart]()
    for types in ((int, float), (bool,)):
        by_stage = dict[str, list[FirstReading]]()
        for reading in readings:
            if type(reading.value) in types:
                by_stage.setdefault(reading.stage, []).append(reading)
        turns = zip_longest(*(_charts(own, is_alone=len(by_stage) == 1) for own in by_stage.values()))
        charts += [chart for turn in turns for chart in turn if chart]
    return list(dict.fromkeys(charts))[:CHARTS_MAX]


def choose_example(readings: Sequence[FirstReading]) -> FirstReading | None:
    """A measurement suits a limit and a mean better than a counter, a state or a switch."""
    numbers = [reading for reading in readings if type(reading.value) in (int, float) and abs(reading.value) < 1e15]
    switches = [reading for reading in readings if type(reading.value) is bool]
    return min(numbers, key=lambda reading: type(reading.value) is int, default=next(iter(switches), None))


def _charts(readings: Sequence[FirstReading], *, is_alone: bool) -> Iterator[Chart]:
    """The devices of a stage share a chart for each field. With the field `value`, the key is the quantity."""
    devices = {reading.device for reading in readings}
    for _, device, field, _, unit in readings:
        if field == "value":
            yield Chart(field, glob.escape(device), device, unit)
        elif len(devices) == 1 and not is_alone:
            yield Chart(field, glob.escape(device), f"{device}: {field}", unit)
        else:
            yield Chart(field, "", field, unit)
