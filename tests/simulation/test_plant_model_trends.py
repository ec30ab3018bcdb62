"""Trends and exports of a simulated plant, compared with its truth, with each other and with a report.

The raw export says which value is valid when. It is checked against the truth, and everything else against it.
"""

import random
from bisect import bisect_right
from itertools import chain, pairwise
from math import ceil
from typing import NamedTuple

import pytest

from headworks.historian.charts.tracing import traced
from headworks.historian.reports.running import finished
from headworks.history.series.points import Signal
from headworks.model.history.reports import MeasureSpec
from support.plant_model.history import Collector, cells_by_key, declares_interval, key_of, record_of
from support.plant_model.plant import epoch_ms, generate
from support.signal_tables import MemoryHistory
from support.sizes import seeds, size

DURATION_S, CELL_S = 1200, 60
OVERDUE_S = 23  # for a reading every 10 seconds
EVIDENCE_S = 70  # that a crash can lose
INSTANT_S = 0.0015
BATCH = 56
SEEDS = seeds(size("PLANT_SEEDS", 560, gate=56))
AREA = MeasureSpec("area", "integral", "value", 0.0, time_unit_s=1.0, follows_signal=True)


class Piece(NamedTuple):
    start_s: float
    end_s: float
    value: float


def plant_s(time_ms):
    return (time_ms - epoch_ms(0)) / 1000


def clipped(pieces, start_s, end_s):
    parts = (Piece(max(piece.start_s, start_s), min(piece.end_s, end_s), piece.value) for piece in pieces)
    return [part for part in parts if part.start_s < part.end_s]


def valid_s(pieces):
    return sum(end_s - start_s for start_s, end_s, _ in pieces)


def area(pieces):
    return sum((end_s - start_s) * value for start_s, end_s, value in pieces)


def joined(pieces):
    """Adjacent pieces with the same value become one."""
    result = []
    for piece in pieces:
        if result and (result[-1].end_s, result[-1].value) == (piece.start_s, piece.value):
            result[-1] = result[-1]._replace(end_s=piece.end_s)
        else:
            result.append(piece)
    return result


def pieces_of(changes, end_s):
    """`changes` has times in the plant, each with the value from then on. A mere instant lasts for a millisecond."""
    pairs = pairwise([*changes, (end_s, None)])
    lasting = (Piece(at, until, value) for (at, value), (until, _) in pairs if until - at > INSTANT_S)
    return [piece for piece in lasting if piece.value is not None]


class Outlets:
    """The views of one device."""

    def __init__(self, plant, device, sources):
        self.plant, self.device, self.key = plant, device, key_of(plant, device.key)
        self.stored = [item for item in plant.records if item.key == device.key and not item.is_retained]
        records = [record_of(plant, item) for item in plant.records if item.key == device.key]
        self._history, self._signal = MemoryHistory(records, sources, epoch_ms(DURATION_S)), Signal(self.key, "value")

    def export(self, start_s, end_s, **parameters):
        rows = self._history.rows([self._signal], epoch_ms(start_s), epoch_ms(end_s), **parameters)
        return [(plant_s(time_ms), value) for time_ms, value in rows]

    def trend(self, start_s, end_s, width_s):
        reader = self._history.reader([self._signal], range(epoch_ms(start_s), epoch_ms(end_s)))
        return finished(traced(reader, [self._signal], width_s * 1000))[self._signal]


@pytest.mark.parametrize("first", SEEDS[::BATCH])
def test_trends_and_exports_are_true_and_agree_with_reports(first):
    plants = [generate(seed, DURATION_S) for seed in range(first, min(first + BATCH, SEEDS.stop))]
    sources = {plant.seed: list(Collector(plant).run_until(DURATION_S)) for plant in plants}
    records = [record_of(plant, item) for plant in plants for item in plant.records]
    cells = cells_by_key(records, [source for own in sources.values() for source in own], [AREA], DURATION_S)
    for plant in plants:
        for device in plant.devices:
            outlets = Outlets(plant, device, sources[plant.seed])
            try:
                check_device(outlets, cells[outlets.key])
            except AssertionError as error:
                error.add_note(f"seed {plant.seed}, {device}, {plant.source}, {plant.downtimes}")
                raise


def check_device(outlets, cells):
    plant = outlets.plant
    if all(item.value is None for item in outlets.stored):  # its error code is then a text
        return
    pieces = pieces_of(outlets.export(0, DURATION_S), DURATION_S)
    if plant.source.protocol != "mqtt" or plant.source.interval_s or declares_interval(plant):
        assert_true(outlets, pieces)
    assert_present_while_working(outlets, pieces)
    for start_s in range(0, DURATION_S, CELL_S):
        own, cell = clipped(pieces, start_s, start_s + CELL_S), cells.get(start_s, {"area": None, "coverage": 0})
        assert (cell["area"] or 0, cell["coverage"]) == pytest.approx((area(own), valid_s(own) / CELL_S), abs=1e-3)
    rng = random.Random(plant.seed)
    start_s, end_s = sorted(rng.sample(range(0, DURATION_S + 1, 15), 2))
    part = clipped(pieces, start_s, end_s)
    assert pieces_of(outlets.export(start_s, end_s), end_s) == part
    assert_resampled(outlets, pieces, range(start_s, end_s, 15))
    for width_s in (1, 120):
        assert_trend(outlets, pieces, 0, DURATION_S, width_s)
        assert_trend(outlets, part, start_s, end_s, width_s)


def assert_true(outlets, pieces):
    """Nothing reveals the death of an MQTT device that reports only changes. A null beside a value is skipped.

    Without a device time, a queued message counts from its arrival.
    """
    plant, device, source = outlets.plant, outlets.device, outlets.plant.source
    hidden = [*device.dead, *(device.bad if "rssi" in device.invalid_fields else ())]
    is_recovered = source.is_file or (source.is_persistent and source.has_device_time)
    lag_s = OVERDUE_S if source.interval_s else 0
    backlog = [item for item in outlets.stored if item.measured_s < item.time_s]
    for start_s, end_s, value in pieces:
        for time_s in range(ceil(start_s), ceil(end_s)):
            if source.protocol == "mqtt" and not lag_s and any(period.covers(time_s) for period in hidden):
                continue
            moments = range(time_s, time_s - lag_s - 1, -1)
            measurable = (moment for moment in moments if is_recovered or not plant.downtime_at(moment))
            queued = (item.measured_s for item in backlog if item.time_s in moments)
            assert any(device.reading_at(moment) == value for moment in chain(measurable, queued)), (time_s, value)


def assert_present_while_working(outlets, pieces):
    """An empty export would also be true."""
    plant, device = outlets.plant, outlets.device
    for item, following in pairwise([*outlets.stored, None]):
        end_s = min(following.time_s if following else DURATION_S, DURATION_S)
        times = range(item.measured_s, end_s + EVIDENCE_S)
        if device.dead or any(map(plant.downtime_at, times)) or item.value is None:
            continue
        if not ("rssi" in device.invalid_fields and device.bad):
            assert joined(clipped(pieces, item.time_s, end_s)) == [(item.time_s, end_s, item.value)]


def readings_without_valid_time(outlets, pieces, start_s, end_s):
    """Reports count them in minima and maxima, for example those of a backlog that arrives within one second."""
    starts = {(piece.start_s, piece.value) for piece in pieces}
    own = (item for item in outlets.stored if start_s <= item.time_s < end_s and item.value is not None)
    return [item.value for item in own if (item.time_s, item.value) not in starts]


def assert_resampled(outlets, pieces, starts):
    results = {
        method: dict(outlets.export(starts.start, starts.stop, every=f"{starts.step}s", method=method))
        for method in ("mean", "min", "max", "last", "interpolate")
    }
    assert list(results["mean"]) == list(starts)
    for start_s in starts:
        own = clipped(pieces, start_s, start_s + starts.step)
        instants = readings_without_valid_time(outlets, own, start_s, start_s + starts.step)
        values = [piece.value for piece in own] + instants
        assert results["mean"][start_s] == (pytest.approx(area(own) / valid_s(own)) if own else None)
        assert results["min"][start_s] == min(values, default=None)
        assert results["max"][start_s] == max(values, default=None)
        assert results["last"][start_s] in ([own[-1].value if own else None, *instants])
        assert results["interpolate"][start_s] in interpolations(outlets, pieces, start_s)


def interpolations(outlets, pieces, time_s):
    """The possible values. Unless its interval is declared, the kind of an MQTT device is learned or unknown."""
    index = bisect_right(pieces, time_s, key=lambda piece: piece.start_s) - 1
    if index < 0 or pieces[index].end_s <= time_s:
        return [None]
    (_, end_s, value), following = pieces[index], pieces[index + 1 : index + 2]
    start_s = max(item.time_s for item in outlets.stored if item.time_s <= time_s and item.value is not None)
    source = outlets.plant.source
    is_on_change = not source.interval_s and (source.protocol != "mqtt" or declares_interval(outlets.plant))
    if is_on_change or not following or following[0].start_s != end_s:
        return [value]
    on_line = pytest.approx(value + (following[0].value - value) * (time_s - start_s) / (end_s - start_s))
    return [on_line] if source.interval_s else [on_line, value]


def assert_trend(outlets, pieces, start_s, end_s, width_s):
    series, origin_s = outlets.trend(start_s, end_s, width_s), epoch_ms(0) / 1000
    values = [piece.value for piece in pieces] + readings_without_valid_time(outlets, pieces, start_s, end_s)
    statistics, lows, highs = (
        series["stats"],
        *([point[at] for point in series["points"] if point[at]] for at in (1, 2)),
    )
    assert (statistics["min"], statistics["max"]) == (min(values, default=None), max(values, default=None))
    assert (statistics["min"], statistics["max"]) == (min(lows, default=None), max(highs, default=None))
    assert statistics["mean"] == (pytest.approx(area(pieces) / valid_s(pieces)) if pieces else None)
    assert statistics["coverage"] == pytest.approx(valid_s(pieces) / (end_s - start_s))
    gaps = [(round(at - origin_s, 3), round(until - origin_s, 3), reason) for at, until, reason in series["gaps"]]
    missing_s = end_s - start_s - valid_s(pieces)
    assert sum(until - at for at, until, _ in gaps) >= missing_s - 0.01
    if width_s > 1:
        return
    line = pieces_of([(round(at - origin_s, 2), last) for at, _, _, last in series["points"]], end_s)
    assert joined(line) == joined(pieces)
    for at, until, reason in gaps:
        assert not clipped(pieces, at, until)
        assert_reason(outlets, at, reason)


def assert_reason(outlets, time_s, reason):
    plant, device = outlets.plant, outlets.device
    earlier = [item for item in outlets.stored if item.time_s <= time_s]
    if reason == "uncollected":
        assert any(item.period.start_s - EVIDENCE_S <= time_s for item in plant.downtimes), time_s
    elif reason == "invalid":
        assert earlier[-1].value is None, time_s
    elif reason == "overdue":
        due = range(int(time_s) - OVERDUE_S, int(time_s) + 1)
        assert any(device.reading_at(moment) is None or plant.downtime_at(moment) for moment in due), time_s
    else:
        assert reason == "none" and all("rssi" in item.fields for item in earlier), time_s
