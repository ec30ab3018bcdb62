"""Topics that are derived from failing meters, compared with their truth. See `support/plant_model/meters.py`."""

from statistics import mean

import pytest

from support.plant_model import derived
from support.plant_model.meters import DURATION_S, INTERVAL_S, generate_meter, is_overdue_in, silenced
from support.sizes import seeds, size

BATCH = 90  # meters in one topic
SEEDS = seeds(size("PLANT_SEEDS", 540, gate=180))
MINUTES = range(0, DURATION_S, 60)
PATHS = {
    "unchanged": ("kw", 1, list),
    "sql": ("w", 1000, lambda records: derived.through_sql("select kw * 1000 as w, celsius from records", records)),
    "program": ("w", 1000, lambda records: derived.through_program(records, "w")),
    "program with two results": ("w", 1000, lambda records: derived.through_program(records, "w", "w2")),
    "sql with a default": (
        "w",
        1000,
        lambda records: derived.through_sql("select coalesce(kw * 1000, 0) as w from records", records),
    ),
    "program with a default": ("power", 1, derived.through_careless_program),
}


@pytest.fixture(scope="module", params=SEEDS[::BATCH])
def topic(request):
    """Meters, and their records with the time of each one's arrival."""
    meters = [generate_meter(seed) for seed in range(request.param, min(request.param + BATCH, SEEDS.stop))]
    return meters, arrivals_of(meters)


def arrivals_of(meters):
    arrivals = [
        (message.arrival_s, record)
        for meter in meters
        for message, record in zip(meter.messages, derived.stored_records(meter), strict=True)
    ]
    return sorted(arrivals, key=lambda pair: pair[0])


def is_marked(row):
    return "hw-quality" in (row.get("headers") or "")


@pytest.mark.parametrize("path", PATHS)
def test_reports_and_resampled_signals_have_exactly_the_valid_readings(topic, path):
    meters, arrivals = topic
    field, factor, derive = PATHS[path]
    records = derive([record for _, record in arrivals])
    cells, intervals = derived.report_cells(records, field), derived.resampled(records, field)
    for meter in meters:
        for start_s in MINUTES:
            cell, context = cells[meter.key][start_s], (meter.seed, meter.entry, meter.fault.name, start_s)
            if meter.has_undeclared_codes:
                assert "uncertain" in cell["notes"], context
                continue
            valid = [message.kw * factor for message in meter.in_minute(start_s) if message.is_valid]
            coverage = pytest.approx(len(valid) * INTERVAL_S / 60, abs=1e-3)
            assert (cell["area"] or 0, cell["coverage"]) == (pytest.approx(sum(valid) * INTERVAL_S), coverage), context
            has_other_failure = any(item.is_valid and None in item.members.values() for item in meter.messages)
            may_be_marked = has_other_failure and path.startswith("program") and factor != 1  # it is no copy
            assert "unknown" not in cell["notes"] and ("uncertain" not in cell["notes"] or may_be_marked), context
            assert intervals[meter.key][start_s] == (pytest.approx(mean(valid)) if valid else None, coverage), context


@pytest.mark.parametrize("key", ["key", "upper(key) as key"])
def test_a_window_has_the_mean_of_its_valid_readings_and_is_marked_if_it_lacks_any(topic, key):
    meters, arrivals = topic
    records = derived.through_window(f"select {key}, avg(kw) as kw from records group by 1", arrivals)
    records = [record._replace(key=record.key.lower()) for record in records]
    rows, cells = derived.table_rows(records), derived.report_cells(records, "kw", 60)
    for meter in meters:
        assert [row["time"] for row in rows[meter.key]] == list(MINUTES)
        late = [message for message in meter.messages if message.arrival_s > message.time_s]
        for row in rows[meter.key]:
            start_s, context = row["time"], (meter.seed, meter.entry, meter.fault.name, row)
            punctual = [message for message in meter.in_minute(start_s) if message not in late]
            valid = [message.kw for message in punctual if message.is_valid]
            has_late_arrival = any(start_s <= message.arrival_s < start_s + 60 for message in late)
            is_doubtful = meter.has_undeclared_codes or len(valid) < len(punctual) or has_late_arrival
            assert is_marked(row) == is_doubtful or (key != "key" and is_marked(row)), context
            cell = cells[meter.key][start_s]
            assert not is_doubtful or "uncertain" in cell["notes"] or cell["coverage"] == 0, context
            assert "unknown" not in cell["notes"], context
            if not meter.has_undeclared_codes:
                assert row["kw"] == (pytest.approx(mean(valid)) if valid else None), context


@pytest.mark.parametrize(
    ("key", "group_of"),
    [("key", lambda meter: meter.key), ("cast(substr(key, 7) as int) >> 1 as key", lambda meter: str(meter.seed >> 1))],
    ids=["each meter", "pairs of meters"],
)
def test_a_window_is_marked_exactly_if_one_of_its_meters_was_overdue(topic, key, group_of):
    meters = [silenced(meter) for meter in topic[0] if not meter.has_undeclared_codes]
    records = derived.through_window(f"select {key}, avg(kw) as kw from records group by 1", arrivals_of(meters))
    cells = derived.report_cells(records, "kw", 60)
    for group, rows in derived.table_rows(records).items():
        members = [meter for meter in meters if group_of(meter) == group]
        for row in rows:
            is_overdue = any(is_overdue_in(meter, row["time"]) for meter in members)
            assert is_marked(row) == is_overdue, row
            assert ("uncertain" in (cells[group][row["time"]]["notes"] or "")) == is_overdue, row


@pytest.mark.parametrize("increase", ["counter_delta(kwh)", "kwh - previous.kwh"])
def test_the_increases_of_a_counter_add_up_to_its_true_increase(topic, increase):
    """Late records are left out for `previous`, because `state.late` decides about them."""
    meters, arrivals = topic
    is_counter = increase.startswith("counter")
    records = [record for time_s, record in arrivals if is_counter or record.timestamp_ms == derived.epoch_ms(time_s)]
    rows = derived.table_rows(derived.through_sql(f"select {increase} as used from records", records))
    for meter in meters:
        context = meter.seed, meter.entry, meter.fault.name
        if meter.has_undeclared_codes:
            assert all(map(is_marked, rows[meter.key])), context
        else:
            used = sum(row["used"] or 0 for row in rows[meter.key] if not is_marked(row))
            assert used == meter.messages[-1].kwh - meter.messages[0].kwh, context
