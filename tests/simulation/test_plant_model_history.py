"""Reports on a simulated plant, compared with its truth. See `support/plant_model/plant.py`."""

from collections import Counter, defaultdict
from datetime import timedelta

import pytest
from msgspec.structs import replace

from headworks.connector_api.lists.device_lists import pack
from headworks.model.history.reports import MeasureSpec, PriceSpec, ReportSpec, ShiftSpec
from headworks.schedules.calendar import Calendar, weekdays
from support.plant_model.history import TOPIC, Collector, cells_by_key, declares_interval, key_of, record_of, result_of
from support.plant_model.plant import ORIGIN, epoch_ms, generate
from support.reports import objects
from support.sizes import seeds, size

DURATION_S, HALFWAY_S, CELL_S = 1200, 780, 60
OVERDUE_S = 23  # for a reading every 10 seconds
BATCH = 56  # plants in one report
PAST_FAULTS = (722,)  # a reading just before a crash is valid only after the restart
SEEDS = seeds(size("PLANT_SEEDS", 560, gate=168))
INFERRED = MeasureSpec("area", "integral", "value", 0.0, time_unit_s=1.0, follows_signal=True)
DERIVED = (
    INFERRED,
    replace(INFERRED, name="first", key="*/tank-1"),
    MeasureSpec("others", "formula", "area - first", 0.0),
    MeasureSpec("share", "formula", "first / area", 0.0),
    MeasureSpec("before", "previous", "others", 0.0),
)
# The plant starts on a Monday at 06:00, which is minute 360. `tariff_at` has the same in its own terms.
MONDAY, PEAK_S = ORIGIN.date(), 120
SHIFTS = (
    ShiftSpec("weekend", 22 * 60, 8 * 60 + 4, weekdays("Su")),
    ShiftSpec("holiday", 366, 60, weekdays("Mo-Fr") - Calendar(added=frozenset([MONDAY]))),
    ShiftSpec("early", 368, 60, weekdays("Mo-Fr")),
    ShiftSpec("other", 0, 1440),
)
BANDS = (ShiftSpec("low", 362), ShiftSpec("high", 370), ShiftSpec("low", 374))
PRICES = tuple(
    PriceSpec(MONDAY - timedelta(days), band, amount)
    for days, band, amount in [(1, "", 2.0), (0, "low", 3.0), (0, "high", 5.0)]
)
BILLED = (INFERRED, replace(INFERRED, name="cost", prices=PRICES), replace(INFERRED, name="peak", peak_s=PEAK_S))


def tariff_at(time_s):
    """The shift, the band and the price. The report's day, and with it the new prices, begins at 06:11."""
    minute = time_s // 60
    band = "high" if 10 <= minute < 14 else "low"
    shift = "weekend" if minute < 4 else "other" if minute < 8 else "early"
    return shift, band, 2 if minute < 11 else {"low": 3, "high": 5}[band]


@pytest.mark.parametrize("first", [*SEEDS[::BATCH], *PAST_FAULTS])
def test_totals_are_true_or_marked_and_do_not_change(first):
    plants = [generate(seed, DURATION_S) for seed in range(first, min(first + BATCH, max(SEEDS.stop, first + 2)))]
    collectors = list(map(Collector, plants))

    def history_until(until_s):
        records = [record_of(plant, item) for plant in plants for item in plant.records if item.stored_s <= until_s]
        return records, [source for collector in collectors for source in collector.run_until(until_s)]

    earlier = cells_by_key(*history_until(HALFWAY_S), [INFERRED], HALFWAY_S)
    history = history_until(DURATION_S)
    final = cells_by_key(*history, [INFERRED], DURATION_S)
    held_forever = cells_by_key(*history, [replace(INFERRED, follows_signal=False)], DURATION_S)
    for plant in plants:
        for device in plant.devices:
            key = key_of(plant, device.key)
            assert_true_or_marked(plant, device, final[key])
            assert_covered_while_working(plant, device, final[key])
            assert_unchanged(plant, earlier[key], final[key])
            if not plant.source.interval_s:
                assert_true_or_marked(plant, device, held_forever[key])


def test_formulas_and_comparisons_are_true_or_marked():
    """Each plant is a group. The range has three minutes, of which the last is running."""
    plants = [generate(seed, DURATION_S) for seed in SEEDS[: size("PLANT_SEEDS", 168, gate=BATCH)]]
    from_s, now_s = HALFWAY_S - 2 * CELL_S, HALFWAY_S + CELL_S // 2
    records = [record_of(plant, item) for plant in plants for item in plant.records if item.stored_s <= now_s]
    sources = [source for plant in plants for source in Collector(plant).run_until(now_s)]
    by_seed = {str(plant.seed): plant for plant in plants}
    keys = [
        {"name": key_of(plant, item.key), "seed": seed} for seed, plant in by_seed.items() for item in plant.devices
    ]
    report = ReportSpec("r", "r", TOPIC, DERIVED, per="1m", by=("seed",), listed=pack(keys))
    result, trusted = result_of(report, records, sources, from_s, now_s), Counter()
    for table in (result.cells, result.totals):
        for row, cell in zip(table.rows, objects(table), strict=True):
            start_s, end_s = ((cell[name] - epoch_ms(0)) // 1000 for name in ("time", "until"))
            for name, limits in true_limits(by_seed[cell["seed"]], start_s, end_s, now_s).items():
                if not table.doubt_about(table.position(name))(row):
                    assert limits[0] - 1e-6 <= cell[name] <= limits[1] + 1e-6, (name, cell)
                    trusted[name] += 1
    assert min(trusted[name] for name in ("others", "share", "before")) > len(plants) / 3


def test_bands_costs_and_peaks_are_true_or_marked():
    """Each plant is a group, so its peak is coincident."""
    plants = [generate(seed, DURATION_S) for seed in SEEDS[: size("PLANT_SEEDS", 168, gate=BATCH)]]
    records = [record_of(plant, item) for plant in plants for item in plant.records if item.stored_s <= DURATION_S]
    sources = [source for plant in plants for source in Collector(plant).run_until(DURATION_S)]
    by_seed = {str(plant.seed): plant for plant in plants}
    keys = [
        {"name": key_of(plant, item.key), "seed": seed} for seed, plant in by_seed.items() for item in plant.devices
    ]
    settings = {"by": ("seed", "shift", "band"), "listed": pack(keys), "bands": BANDS, "day_starts_minute": 371}
    report = ReportSpec("r", "r", TOPIC, BILLED, per="total", **settings)
    cells = result_of(report, records, sources, 0, DURATION_S, shifts=SHIFTS).cells
    minutes, trusted = defaultdict(list), Counter()
    for start_s in range(0, DURATION_S, CELL_S):
        minutes[tariff_at(start_s)[:2]].append(start_s)
    assert len(cells.rows) == len(plants) * len(minutes)
    for row, cell in zip(cells.rows, objects(cells), strict=True):
        plant, starts_s = by_seed[cell["seed"]], minutes[cell["shift"], cell["band"]]
        if any(is_undetectable(plant, device, start_s) for device in plant.devices for start_s in starts_s):
            continue
        for name in ("area", "cost", "peak"):
            if not cells.doubt_about(cells.position(name))(row):
                assert_billed(plant, starts_s, cell, name)
                trusted[name] += 1
    assert min(trusted[measure.name] for measure in BILLED) > len(plants) / 3


@pytest.mark.parametrize(("per", "billed_rows"), [("1m", 0), ("8m", 2), ("total", 1)])
def test_a_bill_does_not_depend_on_the_requested_periods(per, billed_rows):
    """The report declares periods of 4 minutes."""
    plants = [generate(seed, DURATION_S) for seed in SEEDS[:12]]
    records = [record_of(plant, item) for plant in plants for item in plant.records if item.stored_s <= DURATION_S]
    sources = [source for plant in plants for source in Collector(plant).run_until(DURATION_S)]
    bill = MeasureSpec("bill", "formula", "cost + 10 * peak + 25", 0.0, total="sum")
    report = ReportSpec("r", "r", TOPIC, (*BILLED, bill), per="4m", by=(), bands=BANDS)
    declared = objects(result_of(report, records, sources, 0, 960).cells)
    result = result_of(replace(report, per=per), records, sources, 0, 960, declared_per="4m")
    billed = [row for row in objects(result.cells) if row["bill"] is not None]
    assert len(billed) == billed_rows
    for row in billed + objects(result.totals):
        parts = [part["bill"] for part in declared if row["time"] <= part["time"] < row["until"]]
        assert row["bill"] == pytest.approx(sum(parts))


def assert_billed(plant, starts_s, cell, name):
    def load(start_s, length_s):
        """The plant's true area, and its sampling error."""
        seconds = range(start_s, start_s + length_s)
        truth = sum(device.value_at(time_s) for device in plant.devices for time_s in seconds)
        return truth, sum(sampling_error(plant, device, seconds) for device in plant.devices) + 1e-6

    if name == "peak":
        loads = {start_s: load(start_s, PEAK_S) for start_s in starts_s if start_s % PEAK_S == 0}
        truth, error = loads[(cell["peak_time"] - epoch_ms(0)) // 1000]
        assert cell["peak"] * PEAK_S == pytest.approx(truth, abs=error), cell
        assert cell["peak"] * PEAK_S >= max(truth - error for truth, error in loads.values()), cell
        return
    parts = [(tariff_at(start_s)[2] if name == "cost" else 1, *load(start_s, CELL_S)) for start_s in starts_s]
    truth, error = (sum(part[0] * part[index] for part in parts) for index in (1, 2))
    assert cell[name] == pytest.approx(truth, abs=error), (name, cell)


def true_limits(plant, start_s, end_s, now_s):
    """The lowest and highest correct value of each derived measure, unless a failure went unnoticed."""
    earlier_s = 2 * start_s - end_s
    if any(is_undetectable(plant, item, at_s) for item in plant.devices for at_s in range(earlier_s, end_s, CELL_S)):
        return {}

    def area(devices, from_s):
        seconds = range(from_s, from_s + min(end_s, now_s) - start_s)
        truth = sum(device.value_at(time_s) for device in devices for time_s in seconds)
        error = sum(sampling_error(plant, device, seconds) for device in devices)
        return max(truth - error, 1e-9), truth + error

    first, others = area(plant.devices[:1], start_s), area(plant.devices[1:], start_s)
    share = first[0] / (first[0] + others[1]), first[1] / (first[1] + others[0])
    return {"others": others, "share": share, "before": area(plant.devices[1:], earlier_s)}


def sampling_error(plant, device, seconds):
    """A sampled value may be wrong from each change until it is overdue."""
    steps = device.steps if plant.source.interval_s else ()
    changes = ((time_s, value) for time_s, value in steps if seconds.start - OVERDUE_S < time_s < seconds.stop)
    return sum(abs(value - device.value_at(time_s - 1)) * OVERDUE_S for time_s, value in changes)


def seconds_of(start_s):
    return range(start_s, start_s + CELL_S)


def is_undetectable(plant, device, start_s):
    """Nothing reveals the death of an MQTT device that reports only changes. A null beside a value is skipped."""
    source = plant.source
    if source.protocol != "mqtt" or source.interval_s:
        return False
    hidden = [*device.dead, *(device.bad if "rssi" in device.invalid_fields else ())]
    return any(
        period.start_s < start_s + CELL_S and start_s < period.end_s + pending_s(plant, period) for period in hidden
    )


def pending_s(plant, period):
    """How long the message at the end of a period waits for the platform."""
    downtime = plant.downtime_at(period.end_s)
    return downtime.period.end_s - period.end_s if downtime else 0


def assert_true_or_marked(plant, device, cells):
    for start_s, cell in cells.items():
        if cell["coverage"] < 1 or cell["notes"] or is_undetectable(plant, device, start_s):
            continue
        truth, error = (
            sum(map(device.value_at, seconds_of(start_s))),
            sampling_error(plant, device, seconds_of(start_s)),
        )
        assert cell["area"] == pytest.approx(truth, abs=error + 1e-6), (plant.seed, cell)
        is_recovered = plant.source.has_device_time and (plant.source.is_persistent or plant.source.retains)
        is_recovered |= plant.source.is_file  # its last row has its true time
        unmeasured_s = sum(
            device.reading_at(time_s) is None or bool(plant.downtime_at(time_s) and not is_recovered)
            for time_s in seconds_of(start_s)
        )
        assert unmeasured_s <= (OVERDUE_S if plant.source.interval_s else 0), (plant.seed, cell)


def assert_covered_while_working(plant, device, cells):
    """Marking everything would also satisfy the previous check."""
    source = plant.source
    has_known_kind = source.protocol != "mqtt" or source.interval_s or declares_interval(plant)
    own = [item for item in plant.records if item.key == device.key]
    for start_s in range(CELL_S, DURATION_S - CELL_S, CELL_S):
        if not (earlier := [item for item in own if item.stored_s <= start_s]) or earlier[-1].is_retained:
            continue
        since = range(min(earlier[-1].measured_s, start_s - OVERDUE_S), start_s + 2 * CELL_S + OVERDUE_S)
        if all(device.reading_at(time_s) is not None and not plant.downtime_at(time_s) for time_s in since):
            assert cells[start_s]["coverage"] == 1, (plant.seed, cells[start_s])
            assert not (has_known_kind and cells[start_s]["notes"]), (plant.seed, cells[start_s])


def assert_unchanged(plant, earlier, final):
    """A downtime may yet be filled by late data, or take the last minute's evidence with it."""
    unsettled = (item.period.start_s for item in plant.downtimes if item.period.end_s > HALFWAY_S)
    settled_s = min([HALFWAY_S, *unsettled]) - CELL_S - OVERDUE_S
    for start_s, cell in earlier.items():
        if start_s + CELL_S <= settled_s and "unknown" not in cell["notes"]:
            assert cell == final[start_s], plant.seed
