"""Backfills, backlogs and lost records, with a real broker and live stages that the test steps by hand."""

import json
import random
import shutil
import time
from operator import attrgetter
from pathlib import Path

import pytest

from headworks.errors import Error, Refused
from headworks.history import record_sort, topic_coverage
from headworks.history.changes.edits import Delete, RowSelection
from headworks.history.changes.recomputed import RecomputedFiles
from headworks.history.coverage import Coverage, Gap, joined
from headworks.history.files import day_files
from headworks.history.files.file_names import DAY_MS
from headworks.history.files.row_groups import ANY_TIME
from headworks.model.stage.positions import Position
from headworks.model.stage.specs import StageSpec
from headworks.stage.interface import move_position
from headworks.stage.recompute.messages import ColumnSum
from headworks.stage.recompute.ranges import TimeRange
from headworks.streams.client.connect import connect
from headworks.streams.client.deletions import deletions_of, expiring_offsets
from headworks.streams.log.record_batch import Record
from support.archived_pipeline import DAY, FIRST, HOUR
from support.history import row
from support.recomputes import FILES, SUM, TABLE, TENFOLD, at, rows
from support.stages import catch_up

DELTA = "select counter_delta(n) as n from records"


def forget_deletions(monkeypatch):
    """As with an external cluster."""

    def without_spans(*arguments):
        return {number: found._replace(spans=[]) for number, found in deletions_of(*arguments).items()}

    monkeypatch.setattr(topic_coverage, "deletions_of", without_spans)


@pytest.mark.parametrize("setup", ["archive", "unrecorded", "late archive", "no archive"])
def test_a_second_import_does_not_destroy_the_totals(plant, monkeypatch, setup):
    plant.readings((minute, 25) for minute in range(0, 7 * DAY, 6 * HOUR))
    plant.stage(TABLE, SUM, window_s=86_400)
    plant.step_until(TABLE, [100] * 6)
    if is_archived := setup in ("archive", "unrecorded"):
        plant.archive()
    plant.expire()
    plant.readings(((minute, 1) for minute in range(0, 7 * DAY, 6 * HOUR)), b"other")
    if setup == "unrecorded":
        forget_deletions(monkeypatch)
    elif setup == "late archive":
        plant.archive()
    if is_archived:
        assert plant.recompute().replacements[0].sums == [ColumnSum("n", 600, 624)]
    else:
        with pytest.raises(Refused, match="the input has a gap"):
            plant.recompute()
    assert rows(TABLE) == [104 if is_archived else 100] * 6


def test_a_gap_is_known_while_the_archive_is_stopped_and_after_merges(plant):
    def send(first, end):
        plant.readings((hour * HOUR, 1) for hour in range(first, end))

    send(0, 30)
    plant.archive()
    plant.stop_archive()
    send(30, 49)
    plant.stage(TABLE, SUM, window_s=86_400)
    plant.step_until(TABLE, [24, 24])
    plant.expire()
    send(49, 97)
    plant.step_until(TABLE, [24] * 4)
    gap = Gap(at(FIRST + 30 * HOUR), at(FIRST + 48 * HOUR) + 1, "missed", 19)
    for step in (lambda: None, plant.archive, lambda: plant.maintain("archive", "archive"), plant.archive):
        step()
        assert plant.history() == ([1] * 78, [gap])
        with plant.snapshot() as snapshot:
            assert "deleted 19 records" in snapshot.warning and not snapshot.gaps(range(gap.start_ms))
            assert snapshot.coverage() == Coverage(at(FIRST), None, gap.end_ms, True)
        with pytest.raises(Refused, match=r"the input has a gap from .* 06:00:00"):
            plant.recompute(FIRST, archive=True)
    assert "the range starts after a gap" in plant.recompute().warnings[0]
    plant.recompute(FIRST, FIRST + DAY)
    assert rows(TABLE) == [24] * 4
    plant.recompute(FIRST, force=True)
    assert rows(TABLE) == [24, 6, 23, 24]


def test_an_unrecorded_loss_lies_between_its_neighbours_and_may_begin_earlier(plant, monkeypatch):
    forget_deletions(monkeypatch)
    plant.send(1, 3)
    plant.archive()
    plant.send(2, 5)
    plant.stage(TABLE)
    plant.expire()
    plant.send(7)
    plant.archive()
    assert plant.history() == ([1, 3, 7], [Gap(at(3), at(7) + 1, "missed", None, False)])
    with pytest.raises(Refused, match="may begin earlier"):
        plant.recompute(1, 2)


def test_deleted_markers_and_aborted_records_are_no_gap(plant):
    plant.send(1)
    plant.archive()
    transaction = plant.client.transactions(plant.id)
    transaction.append(plant.source, [Record(b"k", b"{}", (), at(2))])
    transaction.abort()
    plant.expire()
    plant.archive()
    assert plant.history() == ([1], [])


def test_a_replay_that_skips_or_repeats_records_is_a_gap(plant):
    def replay(offset):
        delivery = plant.live["archive"]
        move_position(delivery._target, plant.source, {0: Position(offset, delivery._positions[0].note)})
        plant.archive()

    plant.send(1)
    plant.archive()
    plant.send(2, 3)
    replay(3)
    assert plant.history() == ([1], [Gap(at(2), at(3) + 1, "skipped", 2)])
    replay(1)
    assert plant.history() == ([1, 2, 3], [])
    replay(2)
    assert plant.history() == ([1, 2, 3, 3], [Gap(0, at(3) + 1, "replayed")])
    plant.stage(TABLE)
    plant.recompute()  # the topic is complete
    assert rows(TABLE) == [1, 2, 3]


@pytest.mark.parametrize("source", ["topic", "archive", "both"])
def test_a_backlog_of_a_counter_is_booked_on_its_own_days(plant, source):
    for day in (1, 2, 5, 3, 4, 6):
        plant.readings([(day * DAY, 1000 + 10 * day)])
        plant.stage(plant.middle, DELTA)
        if (source, day) in (("both", 5), ("archive", 6)):
            plant.archive()
            plant.expire()
    plant.stage(TABLE, "", "store", plant.middle)
    assert 30 in rows(TABLE)
    plant.recompute()
    assert rows(TABLE) == [None, 10, 10, 10, 10, 10]


def test_state_follows_the_time_in_the_payload(plant):
    values = [{"at": at(n) // 1000, "n": 1000 + n} for n in (1, 4, 2)]
    plant.client.producer().append(
        plant.source, [Record(b"k", json.dumps(value).encode(), (), at(5)) for value in values]
    )
    plant.stage(plant.middle, DELTA, fields=(("time", "at"), ("n", "n")))
    plant.stage(TABLE, "", "store", plant.middle)
    plant.recompute()
    assert rows(TABLE) == [None, 1, 2]


def test_the_archive_is_read_only_if_the_topic_cannot_warm_the_state(plant):
    plant.send(101, 102)
    plant.archive()
    plant.stage(plant.middle, DELTA)
    plant.stage(TABLE, "", "store", plant.middle)
    plant.expire()
    plant.deliver(104, 108)
    assert plant.recompute(108).archive_until_ms == 0
    assert plant.recompute(104).archive_until_ms == at(102) + 1
    assert rows(TABLE) == [None, 1, 2, 4]


def test_state_is_not_carried_across_a_gap(plant):
    plant.send(101)
    plant.archive()
    plant.send(102)
    plant.stage(plant.middle, DELTA)
    plant.stage(TABLE, "", "store", plant.middle)
    plant.expire()
    plant.deliver(104, 108)
    with pytest.raises(Refused, match="no earlier record to warm the state of 1 key"):
        plant.recompute(104)
    assert plant.recompute().range.start_ms == at(104) + 1
    assert rows(TABLE) == [None, 1, 2, 4]


@pytest.mark.parametrize("is_merged", [False, True])
def test_the_archive_has_the_records_of_a_recreated_topic(plant, is_merged):
    plant.send(2)
    plant.archive()
    plant.client.delete_topic(plant.source)
    plant.client.create_topic(plant.source, 1, {})
    for number in (1, 3, 4):
        plant.send(number)
        plant.archive()
    if is_merged:
        plant.maintain("archive", "archive")
    plant.stage(TABLE)
    with pytest.raises(Refused, match="the topic has been replaced"):
        plant.recompute(0)
    plant.recompute(0, force=True)
    assert rows(TABLE) == [1, 2, 3, 4]


def test_an_unreadable_archive_is_ignored_unless_it_has_corrections(plant):
    plant.send(1, 2)
    plant.archive()
    plant.stage(TABLE)
    shutil.rmtree(Path("archive"))
    corrected = {plant.source: [TimeRange(at(1), at(2))]}
    assert "is not used" in plant.recompute(2, corrected=corrected).warnings[0]
    with pytest.raises(Refused, match="loaded or corrected rows"):
        plant.recompute(1, corrected=corrected)


def test_a_buffered_import_is_written_when_a_strict_retention_is_shortened(plant):
    plant.client.change_configs(plant.source, {"retention.ms": str(400 * DAY_MS)})
    delivery = plant.archive()
    plant.readings((minute, 1) for minute in range(100))
    delivery._step()
    delivery._measure_backlog(at_once=True)
    assert not list(Path("archive").glob("*.parquet"))
    plant.client.change_configs(plant.source, {"retention.ms": str(2 * DAY_MS), "retention.strict": "true"})
    delivery._measure_backlog(at_once=True)
    plant.stop_archive()  # drops the buffer, like a crash
    plant.expire()
    assert plant.history() == ([1] * 100, [])


def test_buffered_records_are_written_when_a_deletion_overtakes_the_reader(plant):
    delivery = plant.archive()
    plant.send(1, 2)
    delivery._step()
    plant.send(3)
    plant.expire()
    with pytest.raises(Error):
        delivery._step()
    plant.archive()
    values, (gap,) = plant.history()
    assert values == [1, 2] and gap.end_ms == at(3) + 1


def test_the_expiry_of_an_external_cluster_follows_from_its_retention(plant, broker):
    pytest.importorskip("confluent_kafka")
    plant.send(FIRST, 1, FIRST)
    plant.client.change_configs(plant.source, {"retention.ms": str(12 * DAY_MS)})
    with connect(f"kafka://{broker}") as client:
        assert expiring_offsets(client, plant.source, [0]) == {0: 1}
        plant.expire()
        assert deletions_of(client, plant.source, [0]) == {0: (3, [])}


def test_a_device_that_lags_does_not_prevent_a_recompute(plant):
    plant.send(1, 2)
    plant.stage(TABLE)
    plant.stage(TABLE, TENFOLD)
    arrivals = iter(range(3, 9))
    plant.before["replace"] = lambda: plant.deliver(next(arrivals))
    assert "still arriving" in plant.recompute().warnings[0]
    assert rows(TABLE) == [10, 20, 30, 40, 50]


@pytest.mark.parametrize("step", ["settle", "replace"])
def test_an_arrival_that_waits_for_its_file_ends_the_range(plant, step):
    plant.send(1, 2)
    plant.stage(FILES)
    plant.stage(FILES, TENFOLD)
    arrivals = [3]
    plant.before[step] = lambda: arrivals and plant.send(arrivals.pop())
    assert plant.recompute().range.end_ms == at(3)
    catch_up(plant.live["first"])
    assert rows(FILES) == [10, 20, 30]


@pytest.mark.parametrize("count", [0, 3, 200])
def test_records_are_sorted_stably_through_several_merges(monkeypatch, tmp_path, count):
    for name, value in {"RUN_BYTES": 2000, "BLOCK_BYTES": 700, "FAN_IN": 3}.items():
        monkeypatch.setattr(record_sort, name, value)
    chance, key = random.Random(count), attrgetter("timestamp_ms")
    records = [Record(None, b"v", (("h", None),), chance.randrange(20), offset) for offset in range(count)]
    assert list(record_sort.sorted_records(records, key, tmp_path)) == sorted(records, key=key)


def test_an_undo_does_not_repeat_the_rows_that_a_recompute_has_restored(history):
    first, second, third = (row("a", day, n=day) for day in (1, 2, 3))
    history.archive(first, second, third)

    def delete(reading):
        history.change(Delete(RowSelection(range(reading["time"], reading["time"] + 1))))

    delete(first)
    delete(second)
    files = RecomputedFiles(history.storage, StageSpec(history.topic, ("parquet:archive/",)))
    results = [Record(b"a", json.dumps({"n": item["n"]}).encode(), (), item["time"]) for item in (second, third)]
    files.replace(range(second["time"], third["time"] + 1), results, lambda: None)
    with pytest.raises(Refused, match="recomputed since"):
        history.undo(2)
    history.undo(1)
    delete(third)
    history.undo(4)
    history.check(first, second, third)


def expire_until_noon(history):
    """Day 2 has a file from the morning, which expires. The topic has no records left."""
    history.cluster.delete_records([(history.topic, 0)])
    history.maintain(f"retention={round(time.time() - row('a', 2.5)['time'] / 1000)}s")


def merge_days(history):
    for day in (2.1, 3.1, 4.1):
        history.archive(row("a", day, n=1))
    history.maintain()


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_day_whose_first_file_has_expired_has_a_gap_only_if_another_is_lost(history, monkeypatch, is_lost):
    for name in ("REWRITE_ROWS", "REWRITE_RATIO"):  # as on a busy day, new rows get their own file
        monkeypatch.setattr(day_files, name, 0)
    merge_days(history)
    for day in (2.6, 2.9):
        history.load(row("a", day, n=1))
    expire_until_noon(history)
    _, evening, *_ = sorted(history.path.glob("s+*.parquet"))
    if is_lost:
        evening.unlink()
    lost = Gap(row("a", 2.1)["time"] + 1, row("a", 3)["time"], "missing_files")
    assert history.snapshot().gaps(ANY_TIME) == ([lost] if is_lost else [])


def test_a_load_of_older_rows_does_not_turn_an_expired_day_into_a_gap(history):
    merge_days(history)
    expire_until_noon(history)
    history.load(row("a", 1, n=1))
    assert history.snapshot().gaps(ANY_TIME) == []


def test_the_loss_of_a_file_that_a_longer_retention_has_restored_is_a_gap(history):
    history.archive(row("a", 1.1, n=1))
    merge_days(history)
    expire_until_noon(history)
    history.maintain("retention=60d")
    _, restored, *_ = sorted(history.path.glob("s+*.parquet"))
    restored.unlink()
    assert history.snapshot().gaps(ANY_TIME) == [Gap(row("a", 2)["time"], row("a", 3)["time"], "missing_files")]


def test_the_nearest_gaps_are_joined():
    gaps = [Gap(0, 1, "missed", 1), Gap(50, 51, "missed", 2), Gap(55, 56, "missed", 3), Gap(51, 52, "skipped")]
    assert joined(gaps, 3) == [gaps[0], Gap(50, 56, "missed", 5), gaps[3]]
