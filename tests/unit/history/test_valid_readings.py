"""Reports count only valid readings, and keep the last state of a signal beyond retention."""

import json
from datetime import UTC

import pyarrow.parquet as pq
import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.errors import Refused, Unavailable
from headworks.historian.reports.running import finished
from headworks.history.changes.edits import Deduplicate, Delete, Retype, RowSelection, Update
from headworks.history.changes.load import Load
from headworks.history.changes.ratings import STILL_BAD
from headworks.history.changes.recomputed import RecomputedFiles
from headworks.history.changes.recomputed_states import without_contradicted
from headworks.history.files import last_states
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.loaded_timings import load_sources
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import Expiry, History
from headworks.model.cluster.origin import NODE_HEADER
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.records.event_order import RETAINED
from headworks.signals.labels import TopicLabels
from headworks.stage.transforms.fields import Interpreter
from headworks.streams.client.topic_lookup import id_of
from headworks.streams.log.record_batch import Record
from support.history import START_MS, at, row, rows_of, table_of
from support.reports import DAY, HOUR, MINUTE, measure, objects, report_of
from support.spans import sampled, source

QUARTER = 15 * MINUTE


def reading(hour, key="a", **fields):
    return {"key": key, "time": START_MS + round(hour * HOUR), **fields}


def result_of(history, spec, days=(0, 1), *sources, **settings):
    snapshot, calendar, report = history.snapshot(), Calendar(UTC), report_of(spec, **settings)
    expiry = Expiry(snapshot.complete_from_ms(), snapshot.last_states())
    stored = History(StoredDays(snapshot, [], ANY_TIME), [], TopicLabels(), sources=sources, expiry=expiry)
    starts = calendar.starts(report.per, range(*map(at, days)))
    return finished(compute(report, calendar, starts, stored, now_ms=at(20), scratch=history.path.parent))


def cells(history, spec, *arguments, **settings):
    rows = objects(result_of(history, spec, *arguments, **settings).cells)
    return [(cell[spec.name], cell["coverage"], cell["notes"]) for cell in rows]


@pytest.mark.parametrize(
    "invalid",
    [
        {"v": 9999, "quality": "bad"},
        {"v": 9999, "quality": "Bad"},
        {"v": 9999, "Quality": "BadSensorFailure"},
        {"v": None, "quality": "Bad"},
        {"v": "OVER"},
        {"v": "unavailable"},
        {"v": "unavailable", "rssi": -65},
        {"v": None},
    ],
    ids=json.dumps,
)
def test_an_invalid_reading_ends_a_value(history, invalid):
    history.archive(reading(0, v=10))
    history.archive(reading(6, **invalid), reading(12, v=10))
    assert cells(history, measure("integral")) == [(180, 0.75, "")]
    history.archive(reading(48, v=10))
    history.maintain()
    assert cells(history, measure("integral")) == [(180, 0.75, "")]


def test_a_message_without_the_field_ends_nothing(history):
    history.archive(reading(0, v=10), reading(6, rssi="unavailable", battery=3), reading(7, v=None, battery=3))
    assert cells(history, measure("integral")) == [(240, 1, "")]


def test_a_bad_record_of_another_kind_of_device_adds_no_row(history):
    history.archive(reading(0, v=1), reading(3, "thermometer", celsius=99, quality="Bad"))
    history.archive(reading(3, "broken", v=0, quality="Bad"))
    rows = objects(result_of(history, measure("time_in")).cells)
    assert [(cell["key"], cell["coverage"]) for cell in rows] == [("a", 1), ("broken", 0)]


def test_fields_mark_the_values_that_they_turn_into_null():
    payloads = [b'{"a":1,"b":2}', b'{"a":"unknown","b":-999}', b'{"a":null,"b":2}', b'{"a":"OVER"}']
    interpreter = Interpreter({"a": "float", "b": "float null=-999"}, UTC, lambda *_: None)
    results, _, _ = interpreter.apply([Record(b"k", payload, (), START_MS) for payload in payloads])
    assert [dict(record.headers).get("hw-invalid") for record in results] == [None, b'["a","b"]', b'["a"]', b'["a"]']


def test_one_failed_register_of_a_polled_device_leaves_the_others_valid(history):
    history.archive(reading(0, v=10, w=1, quality="good"), reading(6, v=20, w=None, quality="bad"))
    poller = source((at(0), at(2)), timing=sampled(6 * 3600), marks_nulls=True)
    assert cells(history, measure("integral"), (0, 1), poller) == [(420, 1, "")]
    assert cells(history, measure("integral", "w"), (0, 1), poller) == [(6, 0.25, "")]


def test_a_measure_can_test_the_quality_itself(history):
    history.archive(reading(0, v=10, quality="good"), reading(6, v=0, quality="bad"))
    assert cells(history, measure("time_in", "quality = 'bad'")) == [(18, 1, "")]


def test_an_uncertain_value_counts_with_a_note(history):
    history.archive(reading(0, v=10), reading(30, v=20, quality="UncertainSubNormal"), reading(48, v=10))
    assert cells(history, measure("max"), (0, 3)) == [(10, 1, ""), (20, 1, "uncertain readings"), (10, 1, "")]


def test_the_last_of_simultaneous_readings_is_held(history):
    history.archive(*(reading(0, v=value) for value in (1, 0, 1, 0)))
    assert cells(history, measure("time_in")) == [(0, 1, "")]


@pytest.mark.parametrize("spec", [measure("integral"), measure("integral", follows_signal=True)])
def test_downtime_is_not_measured(history, spec):
    history.archive(reading(0, v=36), reading(12 + 23 / 60, v=36))
    subscription = source((at(0), at(0.5)), (at(0.5) + 23 * MINUTE, at(2)))
    assert cells(history, spec, (0, 1))[0][:2] == (864, 1)
    outage = cells(history, spec, (0.5, 0.5 + 1 / 48), subscription, per="10m")
    assert outage == [(None, 0, ""), (None, 0, ""), (4.2, 0.7, "")]
    assert cells(history, spec, (0, 1), subscription) == [(850.2, 0.984, "")]


def test_events_are_missing_only_during_an_outage(history):
    history.archive(reading(0, v=5), reading(20, v=5))
    webhook = source((at(0), at(0.25)), (at(0.5), at(2)))
    assert cells(history, measure("sum", follows_signal=True), (0, 1), webhook) == [(10, 0.75, "")]


def test_without_hold_a_sample_lasts_until_it_is_overdue(history):
    history.archive(*(reading(hour, v=2) for hour in range(10)))
    spec = measure("integral", follows_signal=True)
    assert cells(history, spec, (0, 1), source((at(0), at(2)), timing=sampled(3600))) == [(22.5, 0.4687, "")]
    assert cells(history, spec) == [(48, 1, "unknown interval")]
    assert "`device_interval`" in result_of(history, spec).warnings[0]


def test_a_cell_does_not_depend_on_the_range_across_a_restart_at_midnight(history):
    history.archive(reading(23.9, v=1), reading(24.05, v=1))
    poller = source((at(0), at(1) - MINUTE), (at(1) + MINUTE, at(2)), timing=sampled(600))
    spec, first_day = measure("integral", follows_signal=True), [(0.1, 0.0041, "")]
    assert cells(history, spec, (0, 1), poller) == cells(history, spec, (0, 2), poller)[:1] == first_day


# --- interval totals


def quarters(numbers, value=25):
    return [{"key": "a", "time": START_MS + number * QUARTER, "v": value} for number in numbers]


def test_a_missing_interval_lowers_the_coverage_or_is_noted(history):
    history.archive(*quarters(number for number in range(97) if number % 3 != 2))
    meter = source((at(0), at(2)), timing=sampled(900))
    assert cells(history, measure("sum", interval_s=900.0)) == [(1600, 0.6666, "")]
    assert cells(history, measure("sum", follows_signal=True), (0, 1), meter) == [(1600, 0.6666, "")]
    ((value, coverage, notes),) = cells(history, measure("sum", hold_s=2700.0), (0, 1), meter)
    assert (value, coverage) == (1600, 1) and notes.startswith("skipped interval 32 times from ")


def test_a_repeated_event_is_noted(history):
    history.archive(*2 * [reading(1, v=800), reading(2, v=900)], reading(30, v=1), reading(30, v=2))
    (value, _, notes), second = cells(history, measure("sum"), (0, 2))
    assert value == 3400 and notes.startswith("repeated reading 2 times from ") and second == (3, 1, "")
    assert "--deduplicate" in result_of(history, measure("sum")).warnings[-1]


def write_retained(history, hour, key="a", **fields):
    record = Record(key.encode(), json.dumps(fields).encode(), (RETAINED,), START_MS + hour * HOUR)
    history.stage.write([record], {0: Position(0, id_of(history.cluster, history.topic)[0])})
    history.stage.flush()


@pytest.mark.parametrize(("kind", "value"), [("last", 90), ("min", 90), ("integral", 2160), ("increase", 0)])
def test_a_retained_message_neither_replaces_nor_ends_a_reading(history, kind, value):
    history.archive(reading(0, v=90))
    write_retained(history, 6, v=10)
    assert [cell[:2] for cell in cells(history, measure(kind), (0, 2))] == [(value, 1)] * 2
    assert cells(history, measure(kind), (3, 4))[0][:2] == (value, 1)


def test_a_retained_message_revives_no_value(history):
    history.archive(reading(0, v=90), reading(1, v=0, quality="bad"))
    write_retained(history, 6, v=10)
    assert cells(history, measure("last"), (3, 4)) == [(None, 0, "")]


def test_a_device_with_only_a_retained_message_is_missing(history):
    write_retained(history, 6, v=10)
    write_retained(history, 6, "b", battery=3)
    assert cells(history, measure("last"), (0, 2)) == [(None, 0, "")] * 2
    assert cells(history, measure("last"), (3, 4)) == [(None, 0, "")]


def test_queued_events_share_their_time_without_being_copies(history):
    queued = [Record(b"a", b'{"v":25}', (("hw-queued", b"9000"),), START_MS)] * 20
    history.stage.write(queued, {0: Position(0, id_of(history.cluster, history.topic)[0])})
    history.stage.flush()
    assert cells(history, measure("sum")) == [(500, 1, "")]
    history.archive(*2 * [reading(1, v=7)])
    assert history.change(Deduplicate(RowSelection())).correction.removed == 1
    assert cells(history, measure("sum")) == [(507, 1, "")]


@pytest.mark.parametrize("jitter_ms", [-2000, 0, 2000])
def test_a_total_that_is_stamped_at_its_end_belongs_to_the_earlier_period(history, jitter_ms):
    history.archive(*(item | {"time": item["time"] + jitter_ms} for item in quarters(range(-3, 200), value=1)))
    history.archive({"key": "a", "time": at(1) + jitter_ms, "w": 40}, {"key": "a", "time": at(1) - QUARTER, "w": 60})
    assert cells(history, measure("sum", interval_s=900.0, stamped="end"), (0, 2)) == [(96, 1, "")] * 2
    assert [cell[0] for cell in cells(history, measure("sum", "w", interval_s=900.0, stamped="end"))] == [100]


def test_a_daily_total_cannot_be_divided_among_hours(history):
    history.archive(reading(0, v=240), reading(24, v=240))
    spec = measure("sum", interval_s=86_400.0)
    assert cells(history, spec) == [(240, 1, "")]
    assert {notes for _, _, notes in cells(history, spec, per="6h")} == {"interval spans periods"}


# --- retention


@pytest.fixture
def fans(history):
    """The first fan was switched on long ago. The topic has deleted what the archive has."""
    history.archive(row("fan-1", 0, on=False), row("fan-1", 1, on=True), row("fan-1", 2, rssi=-60))
    history.archive(row("fan-2", 3, on=False))
    history.archive(row("fan-2", 17, on=True), row("fan-2", 18, on=False))
    history.cluster.delete_records({(history.topic, 0): history.count})
    return history


def run_hours(history, *sources):
    result = result_of(history, measure("time_in", '"on"'), (12, 19), *sources, per="total", by=())
    (cell,) = objects(result.cells)
    return cell["time_in"], cell["coverage"]


def test_retention_keeps_the_last_state_of_each_signal(fans):
    assert run_hours(fans) == (192, 1)
    for retention in ("18d", "10d"):
        fans.maintain(f"retention={retention}")
        assert run_hours(fans) == (192, 1)
    assert len(fans.storage.list_files()) == 1
    kept = [(item["key"], (item["time"] - START_MS) // DAY) for rows in states_of(fans) for item in rows_of(rows)]
    assert sorted(kept) == [("fan-1", 1), ("fan-1", 2), ("fan-2", 3)]
    assert cells(fans, measure("time_in", '"on"'), (1, 2)) == []


def test_retention_keeps_the_last_state_of_loaded_rows(history):
    history.archive(row("other", 19, rssi=1))
    history.load(
        row("fan-1", 1, on=True), row("fan-2", 3, on=False), row("fan-2", 17, on=True), row("fan-2", 18, on=False)
    )
    history.maintain("retention=10d")
    assert states_of(history) and run_hours(history) == (192, 1)


def states_of(history):
    return last_states.read_last_states(history.storage, 0)


@pytest.mark.parametrize("content", [b"", b"\x93damaged"])
def test_a_lost_state_lowers_the_coverage(fans, content):
    fans.maintain("retention=10d")
    fans.storage.write_states(content)
    subscription = source((at(0), at(20)), keys=("fan-1", "fan-2"))
    assert run_hours(fans, subscription) == (24, 0.1428)
    warnings = result_of(fans, measure("time_in", '"on"'), (12, 19), subscription).warnings
    assert "the last readings of 1 device, such as fan-1, have expired" in warnings


def test_expired_events_are_not_missed_afterwards(fans):
    fans.maintain("retention=10d")
    fans.storage.write_states(b"")
    subscription = source((at(0), at(20)), keys=("fan-1", "fan-2"))
    result = result_of(fans, measure("count", '"on"'), (17, 19), subscription, by=())
    assert [cell["coverage"] for cell in objects(result.cells)] == [1, 1] and not result.warnings


def test_states_that_an_older_version_has_not_updated_are_ignored(fans):
    fans.maintain("retention=18d")
    outdated = fans.storage.read_states()
    fans.maintain("retention=10d")
    fans.storage.write_states(outdated)
    assert fans.snapshot().last_states() is None


def test_an_archive_of_other_records_keeps_nothing(fans, monkeypatch):
    fans.maintain("retention=18d")
    monkeypatch.setattr(maintenance, "_has_signals", lambda: False)
    fans.maintain("retention=10d")
    assert not fans.storage.read_states()


def test_files_wait_for_the_states_of_an_unreachable_bucket_but_not_for_ever(fans, monkeypatch):
    def fail(_):
        raise Unavailable("the bucket is full")

    monkeypatch.setattr(fans.storage, "write_states", fail)
    monkeypatch.setattr(maintenance, "STATE_ATTEMPTS_MAX", 2)
    with pytest.raises(Unavailable):
        fans.maintain("retention=10d")
    assert len(fans.storage.list_files()) == 3
    monkeypatch.setattr(maintenance, "STATE_ATTEMPTS_MAX", 1)
    fans.maintain("retention=10d")
    assert len(fans.storage.list_files()) == 1


def test_states_survive_changes_of_type_and_are_bounded(history, monkeypatch):
    monkeypatch.setattr(last_states, "ROWS_MAX", 4)
    history.archive(row("old", 0, v=1), row("a", 1, v=1), row("b", 1.5, v=1), row(None, 1.6, v=1))
    history.archive(row("b", 2, v=1.5), row("c", 3, v=2.5, origin="north"), row("c", 4, v=3.5, origin="south"))
    history.archive(row("d", 19, v=1))
    history.maintain("retention=10d")
    kept = [item for rows in states_of(history) for item in rows_of(rows)]
    assert sorted((item["key"], item["v"]) for item in kept) == [("a", 1), ("b", 1.5), ("c", 2.5), ("c", 3.5)]
    assert {json.loads(item["headers"])[NODE_HEADER] for item in kept if item["key"] == "c"} == {"north", "south"}


def test_states_keep_each_type_of_a_column_and_end_after_400_days(history):
    history.archive(row("ancient", -500, v=1), row("a", 0, v=1))
    history.archive(row("b", 1, v=1.5))
    history.archive(row("c", 2, v="text", types={"v": "text"}))
    history.maintain("retention=10d")
    history.archive(row("d", 3, v="text"))
    history.load(row("e", 2.5, w=1))
    history.archive(row("f", 19, v="text"))
    history.maintain("retention=10d")
    kept = sorted((item["key"], item.get("v")) for rows in states_of(history) for item in rows_of(rows))
    assert kept == [("a", 1), ("b", 1.5), ("c", "text"), ("d", "text"), ("e", None)]


# --- corrections of last states


@pytest.fixture
def machine(history):
    """Its changes were loaded, and those of the first days have expired."""
    history.archive(row("other", 19, rssi=1))
    rows = [row("m", 0, run=0, speed=50), row("m", 1, run=1), row("m", 2, parts=1000), row("m", 13, parts=1020)]
    history.change(Load(lambda _: [[table_of([*rows, row("m", 15, run=0), row("m", 19, parts=1020)])]], interval_ms=0))
    history.maintain("retention=10d")
    return history


def week(history, kind="time_in", expression="run > 0"):
    loads = load_sources(history.snapshot().journal.timings, "readings")
    result = result_of(history, measure(kind, expression, follows_signal=True), (12, 19), *loads, per="total")
    return {cell["key"]: (cell[kind], cell["coverage"]) for cell in objects(result.cells)}


def test_a_rename_includes_the_last_states(machine):
    assert week(machine) == {"m": (72, 1)}
    rename = Update(RowSelection(keys=("m",)), {"key": "'n'"})
    assert "last expired readings" in machine.change(rename, is_confirmed=False).warnings[0]
    assert week(machine) == {"m": (72, 1)}
    number = machine.change(rename).correction.number
    assert week(machine) == {"n": (72, 1)} and week(machine, "mean", "speed") == {"n": (50, 1)}
    number = machine.undo(number).correction.number
    assert week(machine) == {"m": (72, 1)}
    machine.undo(number)
    assert week(machine) == {"n": (72, 1)}


@pytest.mark.parametrize(("factor", "increase"), [("2", 40), ("0.001", 0.02)])
def test_a_scale_includes_the_last_states(machine, factor, increase):
    number = machine.change(Update(RowSelection(), {"parts": f"parts * {factor}"})).correction.number
    assert week(machine, "increase", "parts") == {"m": (increase, 1)}
    machine.undo(number)
    assert week(machine, "increase", "parts") == {"m": (20, 1)}


def recompute(history, first_day, *rows):
    fields = ({name: value for name, value in item.items() if name not in ("key", "time")} for item in rows)
    records = [
        Record(b"m", json.dumps(value).encode(), (), item["time"]) for item, value in zip(rows, fields, strict=True)
    ]
    files = RecomputedFiles(history.storage, StageSpec(history.topic, ("parquet:archive/",)))
    files.replace(range(at(first_day), at(19) + 1), records, lambda: None)


def later_rows(factor):
    return row("m", 13, parts=1020 * factor), row("m", 15, run=0), row("m", 19, parts=1020 * factor)


@pytest.mark.parametrize("day", [1.5, 2])
def test_a_recompute_replaces_the_last_states(machine, day):
    recompute(machine, 0.5, row("m", 1, run=1), row("m", day, parts=2000), *later_rows(2))
    for _ in ("before", "after its expired results are deleted"):
        assert week(machine, "increase", "parts") == {"m": (40, 1)}
        assert week(machine) == {"m": (72, 1)} and week(machine, "mean", "speed") == {"m": (50, 1)}
        machine.maintain("retention=10d")


def test_a_state_without_a_recomputed_result_has_no_older_successor(machine):
    recompute(machine, 0.5, row("m", 2, parts=1000), *later_rows(1))
    assert week(machine)["m"] == (0, 0.5714) and week(machine, "increase", "parts") == {"m": (20, 1)}


def test_a_recompute_discards_the_earlier_states_of_signals_that_it_changes(machine):
    recompute(machine, 11, *later_rows(2))
    increase, coverage = week(machine, "increase", "parts")["m"]
    assert not increase and coverage < 1
    assert week(machine) == {"m": (72, 1)} and week(machine, "mean", "speed") == {"m": (50, 1)}


def test_a_recompute_of_later_days_leaves_the_states(machine):
    before = machine.storage.read_states()
    recompute(machine, 14, *later_rows(2)[1:])
    assert machine.storage.read_states() == before


@pytest.mark.parametrize(("day", "parts", "increase"), [(1.5, 900, 20), (2, 1010, 10), (3, 1010, 10)])
def test_a_load_of_expired_days_is_ordered_with_the_last_states(machine, day, parts, increase):
    load = Load(lambda _: [[table_of([row("m", day, parts=parts)])]], replace=True, interval_ms=0)
    number = machine.undo(machine.change(load).correction.number).correction.number
    assert week(machine, "increase", "parts") == {"m": (20, 1)}
    machine.undo(number)
    for _ in ("before", "after it expires"):
        assert week(machine, "increase", "parts") == {"m": (increase, 1)}
        machine.maintain("retention=10d")


def test_a_load_replaces_only_the_states_with_its_keys_and_times(machine):
    rows = [row("m", 2, parts=1010), row("m", 0.5, speed=7), row("n", 2, parts=5)]
    machine.change(Load(lambda _: [[table_of(rows)]], replace=True, interval_ms=0))
    kept = [item for rows in states_of(machine) for item in rows_of(rows)]
    assert {item["key"] for item in kept} == {"m"}
    assert [[item[name] for item in kept if item.get(name)] for name in ("parts", "speed")] == [[1010], [50]]


def test_a_recompute_discards_no_state_of_another_device_or_node_or_of_its_own_period():
    def readings(*values):
        """Each has a node, a key, a day and a count."""
        columns = [
            {"headers": f'{{"{NODE_HEADER}":"{node}"}}', **row(key, day, parts=n)} for node, key, day, n in values
        ]
        return table_of(columns)

    devices = [("east", "m"), ("west", "m"), ("east", "n"), ("east", "o")]
    states = readings(*((*device, day, 10 + day) for device, day in zip(devices, (1, 2, 3, 6), strict=True)))
    old = readings(*((*device, day, day) for device in devices for day in (6, 7)))
    new = readings(
        ("east", "m", 6, 60), ("west", "m", 6, 6), ("east", "n", 6, 6), ("east", "n", 7, 70), ("east", "o", 6, 16)
    )
    (kept,) = without_contradicted([states], range(at(5), at(9)), [old], [new])
    assert kept["parts"].to_pylist() == [None, 12, 13, 16]


def test_a_deleted_key_leaves_no_state(machine):
    number = machine.change(Delete(RowSelection(keys=("m",)))).correction.number
    assert week(machine) == {} and not states_of(machine)
    machine.undo(number)
    assert week(machine) == {"m": (72, 1)}


@pytest.mark.parametrize("assignments", [None, {"run": "null"}, {"key": "'n'"}])
def test_an_older_state_does_not_replace_a_removed_one(machine, assignments):
    selection = RowSelection(where="run = 1")
    outcome = machine.change(Update(selection, assignments) if assignments else Delete(selection))
    assert week(machine)["m"] == (0, 0.5714) and week(machine, "mean", "speed")["m"] == (50, 1)
    machine.undo(outcome.correction.number)
    assert week(machine) == {"m": (72, 1)}


def test_a_correction_of_later_days_leaves_the_states(machine):
    before = machine.storage.read_states()
    assert not machine.change(Update(RowSelection(range(at(5), at(20))), {"parts": "parts + 1"})).warnings
    assert machine.storage.read_states() == before


def test_changes_of_states_are_undone_in_reverse_order(machine):
    first, _ = (machine.change(Update(RowSelection(), {"speed": "speed * 2"})) for _ in range(2))
    with pytest.raises(Refused, match="have changed since"):
        machine.undo(first.correction.number)


def test_an_undo_discards_the_corrected_rows_that_have_become_states(machine):
    machine.load(row("m", 11, speed=60), row("m", 16, speed=60))
    number = machine.change(Update(RowSelection(range(at(5), at(20))), {"speed": "speed * 2"})).correction.number
    machine.maintain("retention=8.5d")
    assert any("discards" in text for text in machine.undo(number).warnings)
    assert week(machine, "mean", "speed") == {"m": (60, 0.4285)}


def test_a_new_type_applies_to_the_last_states(history):
    history.archive(row("other", 19, rssi=1))
    history.load(row("m", 1, speed=1.4), row("m", 18, speed=1.4))
    history.maintain("retention=10d")
    number = history.change(Retype({"speed": "int"})).correction.number
    assert week(history, "mean", "speed") == {"m": (1, 1)}
    history.undo(number)
    assert week(history, "mean", "speed") == {"m": (1.4, 1)}


@pytest.mark.parametrize("is_added", [False, True])
def test_an_undo_keeps_the_column_and_type_that_only_a_last_state_needs(history, is_added):
    history.archive(row("other", 19, **{"rssi" if is_added else "speed": 1}))
    history.load(row("n", 18, speed=2.5))
    history.load(row("m", 1, speed=1.4))
    history.maintain("retention=10d")
    history.undo(1)
    schemas = []
    history.change(Load(lambda schema: schemas.append(schema) or []), is_confirmed=False)
    assert schemas[0].field("speed").type == "double"
    (states,) = last_states.stored_states(history.storage, expired_before_ms(history.storage)).tables
    assert states["speed"].to_pylist() == [1.4]


def spoilt_day(history, headers, **fields):
    """Two readings of 10, and a doubtful one between them."""
    doubtful = reading(8, marks=headers, **fields)
    history.archive(reading(0, v=10.0, quality="good"), doubtful, reading(16, v=10.0, quality="good"))
    return RowSelection(range(doubtful["time"], doubtful["time"] + 1))


def test_a_bad_reading_counts_once_its_quality_is_corrected_too(history):
    selection = spoilt_day(history, {"hw-quality": "bad", "file": "a.csv"}, v=999.0, quality="bad")
    assert history.change(Update(selection, {"v": "40"})).warnings == [STILL_BAD]
    assert cells(history, measure("mean"))[0][:2] == (10, 0.6666)
    assert not history.change(Update(selection, {"quality": "'good'"})).warnings
    assert cells(history, measure("mean")) == [(20, 1, "")]
    assert stored_headers(history) == ['{"file":"a.csv"}']


def test_an_import_repairs_a_bad_reading(history):
    spoilt_day(history, {"hw-quality": "bad"}, v=999.0, quality="bad")
    history.load(reading(8, v=40.0, quality="good"), replace=True)
    assert cells(history, measure("mean")) == [(20, 1, "")]


def test_an_import_repairs_a_null_that_came_in_a_message_of_its_own(history):
    separate = reading(8, kwh=1.0), reading(8, v=None, marks={"hw-invalid": '["v"]'}), reading(8, celsius=20.0)
    history.archive(reading(0, v=10.0), *separate, reading(16, v=10.0))
    history.load(reading(8, v=40.0))
    assert cells(history, measure("mean")) == [(20, 1, "")]


@pytest.mark.parametrize(
    ("headers", "assignments", "remaining"),
    [
        ({"hw-invalid": '["V","w"]'}, {"v": "1"}, ['{"hw-invalid":"[\\"w\\"]"}']),
        ({"hw-invalid": '["v"]'}, {"v": "1"}, []),
        ({"hw-invalid": '["v"]'}, {"v": "v * 2"}, ['{"hw-invalid":"[\\"v\\"]"}']),
        ({"hw-clock": "-120"}, {"time": "time + interval 2 minute"}, []),
        ({"hw-clock": "-120"}, {"v": "1"}, ['{"hw-clock":"-120"}']),
        ({"hw-quality": "uncertain"}, {"quality": "lower(quality)"}, ['{"hw-quality":"uncertain"}']),
        ({"hw-quality": "uncertain"}, {"quality": "'good'"}, []),
    ],
)
def test_a_correction_ends_only_the_doubt_that_it_settles(history, headers, assignments, remaining):
    history.change(Update(spoilt_day(history, headers, quality="good"), assignments))
    assert stored_headers(history) == remaining


def stored_headers(history):
    tables = (pq.read_table(path) for path in history.path.glob("*.parquet"))
    return [row["headers"] for table in tables for row in table.to_pylist() if row.get("headers")]
