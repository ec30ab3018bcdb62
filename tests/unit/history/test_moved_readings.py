"""Readings that a correction renames or shifts stay as valid as they were, in trends and reports."""

from datetime import UTC, datetime

import pytest

from headworks.historian.reports.running import finished
from headworks.history.changes import moves
from headworks.history.changes.edits import RowSelection, Update
from headworks.history.changes.load import Load
from headworks.history.files import journal
from headworks.history.files.row_groups import ANY_TIME
from headworks.history.reports.computing import compute
from headworks.history.reports.periods import Calendar
from headworks.history.reports.readings import StoredDays
from headworks.history.reports.tallies import History
from headworks.history.series.points import Signal
from headworks.model.history.reports import ReportSpec
from headworks.signals.labels import TopicLabels
from headworks.signals.moves import Move, former_keys
from support.history import at, row, table_of
from support.reports import DAY, HOUR, measure, objects
from support.spans import sampled, source
from support.trends import segments, trend

PERIOD = range(at(0), at(10))


class Plant:
    """`a` reports changes, and `b` is polled. Each has an outage."""

    def __init__(self, history):
        self.history = history
        self.sources = [
            source((at(1), at(2.5)), (at(3), at(6)), keys=["a"]),
            source((at(1), at(4)), (at(5), at(6)), keys=["b"], timing=sampled(6 * 3600), name="poll", marks_nulls=True),
        ]
        changes = [row("a", day, v=day) for day in (1.0, 2.0, 3.5, 5.0)]
        polled = [row("b", quarter / 4, v=quarter / 2, w=1) for quarter in (*range(4, 16), *range(20, 24))]
        polled[3] |= {"w": None, "quality": "bad"}
        history.archive(*changes, *polled)

    def correct(self, keys, period=ANY_TIME, where="", **assignments):
        selection = RowSelection(keys=tuple(keys), where=where)
        if period is not ANY_TIME:
            selection = selection._replace(period=period)
        return self.history.change(Update(selection, assignments))

    def valid(self, key):
        """The segments in days, after checking that a report agrees with the trend."""
        history, signal = self.history, Signal(key, "v")
        found = segments(history, signal, PERIOD, sources=self.sources)
        snapshot = history.snapshot()
        sources = snapshot.journal.sources(self.sources, history.topic)
        stored = History(StoredDays(snapshot, [], ANY_TIME), [], TopicLabels(), sources=sources)
        report = ReportSpec("r", "r", history.topic, (measure("mean", follows_signal=True),))
        steps = compute(report, Calendar(UTC), [at(0), at(10)], stored, now_ms=at(20), scratch=history.path)
        cells = {cell["key"]: (cell["mean"], cell["coverage"]) for cell in objects(finished(steps).cells)}
        if found:
            stats = trend(history, [signal], PERIOD, 6 * HOUR, sources=self.sources)[signal]["stats"]
            assert cells[key] == pytest.approx((stats["mean"], stats["coverage"]), abs=2e-4)
        else:
            assert key not in cells
        return [((item.start_ms - at(0)) / DAY, (item.end_ms - at(0)) / DAY, item.value, item.kind) for item in found]


@pytest.fixture
def plant(history):
    return Plant(history)


def test_renames_swaps_and_their_undos_keep_validity(plant):
    a, b = plant.valid("a"), plant.valid("b")
    assert [item[:2] for item in a] == [(1, 2), (2, 2.5), (3.5, 5), (5, 6)]
    assert not plant.correct("ab", key="if(key = 'a', 'b', 'a')").warnings
    assert (plant.valid("a"), plant.valid("b")) == (b, a)
    plant.history.undo(1)
    plant.correct("b", key="'c'")
    plant.correct("c", key="'d'")
    assert [plant.valid(key) for key in "abcd"] == [a, [], [], b]
    plant.history.undo(4)
    assert (plant.valid("c"), plant.valid("d")) == (b, [])
    plant.history.undo(5)
    assert plant.valid("d") == b


@pytest.mark.parametrize("has_spans", [True, False])
def test_the_old_key_holds_no_value_while_its_readings_have_moved(plant, has_spans):
    if not has_spans:
        plant.sources.clear()
    before = plant.valid("a")
    plant.correct("a", range(at(1.5), at(5)), key="'c'")
    assert plant.valid("a") == [before[0], before[3]]
    if has_spans:
        assert plant.valid("c") == before[1:3]


def test_a_condition_may_select_a_period(plant):
    before = plant.valid("a")
    assert not plant.correct("a", where="v between 2 and 4", key="'c'").warnings
    assert (plant.valid("a"), plant.valid("c")) == ([before[0], before[3]], before[1:3])


def test_the_new_key_keeps_its_own_outages(plant):
    plant.sources[0] = source((at(1), at(2.5)), (at(3), at(10)), keys=["a"])
    plant.sources.append(source((at(6), at(7)), (at(8), at(9)), keys=["c"], name="renamed"))
    plant.history.archive(row("c", 6, v=6.0), row("c", 8.5, v=8.5))
    a, c = plant.valid("a"), plant.valid("c")
    assert not plant.correct("a", key="'c'").warnings
    assert plant.valid("c") == [*a[:3], (5, 6, 5, "on_change"), *c]


def test_outages_move_with_shifted_readings(plant):
    before = {key: plant.valid(key) for key in "ab"}
    assert "outages of a and 1 other key move" in plant.correct("ab", time="time - interval 12 hour").warnings[0]
    for key, valid in before.items():
        assert plant.valid(key) == [(start - 0.5, end - 0.5, *rest) for start, end, *rest in valid]
    plant.history.undo(1)
    assert plant.valid("a") == before["a"]


@pytest.mark.parametrize("hours", [-24, -6, 6])
@pytest.mark.parametrize("where", ["", "v is not null"])
@pytest.mark.parametrize(("key", "interval_ms"), [("a", 0), ("b", 12 * HOUR)])
def test_a_shift_moves_loaded_and_live_periods_alike(plant, key, interval_ms, where, hours):
    plant.correct("ab", time="time + interval 2 day")
    rows = [row(key, day, v=-day) for day in (1.25, 1.75, 2.25)]
    plant.history.change(Load(lambda _: [[table_of(rows)]], replace=True, interval_ms=interval_ms))
    before = plant.valid(key)
    plant.correct(key, where=where, time=f"time + to_hours({hours})")
    assert plant.valid(key) == [(start + hours / 24, end + hours / 24, *rest) for start, end, *rest in before]
    plant.history.undo(3)
    assert plant.valid(key) == before


def test_outages_stay_when_the_clock_of_a_device_is_repaired(plant):
    plant.sources.append(source((at(1), at(2.5)), (at(3), at(6)), keys=["fast"], name="logger"))
    arrivals = {day: datetime.fromtimestamp(at(day) / 1000, UTC) for day in (1.0, 2.0, 3.5, 5.0)}
    plant.history.load(*(row("fast", day + 0.5, v=day, arrival_time=time) for day, time in arrivals.items()))
    assert not plant.correct(["fast"], time="time - interval 12 hour", key="'c'").warnings
    assert plant.valid("c") == plant.valid("a")


def test_the_plan_warns_if_validity_may_change(plant, monkeypatch):
    assert "mix with those of b" in plant.correct("a", where="v = 3.5", key="'b'", v="7").warnings[0]
    plant.history.undo(1)
    monkeypatch.setattr(moves, "STRETCHES_MAX", 2)
    assert "b do not move as whole periods" in plant.correct("b", where="v % 1 = 0", key="'c'").warnings[0]
    assert {kind for *_, kind in plant.valid("c")} == {"sampled"}
    monkeypatch.setattr(moves, "MOVES_MAX", 2)
    assert "do not follow" in plant.correct("a", key="'d'").warnings[0]


def test_moves_outlast_the_list_of_corrections(plant, monkeypatch):
    monkeypatch.setattr(journal, "CORRECTIONS_MAX", 2)
    a, b = plant.valid("a"), plant.valid("b")
    plant.correct("a", key="'c'")
    plant.correct("b", key="'d'")
    plant.history.undo(2)
    plant.correct("c", w="2")
    assert (plant.valid("c"), plant.valid("b")) == (a, b)


def test_former_keys_follow_a_chain_of_renames():
    chain = [Move("a", "b", 10, 40, 50, correction=1), Move("b", "c", 20, 80, 90, correction=2)]
    assert former_keys(chain, "c", range(70)) == [("a", range(20, 50)), ("b", range(20, 70))]
    assert former_keys(chain, "b", range(70)) == [("a", range(10, 20))]
    assert not former_keys(chain, "a", range(70))
