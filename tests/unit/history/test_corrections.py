"""Loads, corrections and undos change exactly the selected rows, for queries and for other tools."""

import json
import os
import shutil
from contextlib import closing
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.errors import Conflict, Corrupt, NotFound, Refused, Unavailable
from headworks.history.archives import corrected_periods
from headworks.history.changes import editor
from headworks.history.changes.edits import Deduplicate, Delete, Retype, RowSelection, Update
from headworks.history.files import day_files, journal
from headworks.history.files.handshake import Handshake
from headworks.history.files.recoverable_files import RecoverableFiles
from headworks.stage.recompute.messages import Archive
from headworks.stage.recompute.ranges import ALL_TIME
from headworks.stage.recompute.source_input import SourceInput
from headworks.stage.recompute.topic_snapshot import TopicSnapshot
from support.history import ArchivedTopic, at, bag, row

EVERYTHING = RowSelection()


def keys(*names):
    return RowSelection(keys=names)


@pytest.mark.parametrize("options", ["merge=daily", "retention=90d"])
def test_deleted_rows_do_not_return_from_the_topic(history, options):
    rows = [row("a", 1, v=9001), row("a", 1.5, v=1), row("a", 2, v=9002), row("a", 3, v=9003), row(None, 3, w=1)]
    for item in rows:
        history.archive(item)
    history.maintain(options)
    outcome = history.change(Delete(RowSelection(range(at(1), at(3)), where="v > 9000")), by="ann", note="spikes")
    assert [(effect.name, effect.removed_sum) for effect in outcome.columns] == [("v", 18003)]
    (entry,) = history.snapshot().journal.corrections
    assert (entry.by, entry.note, entry.start_ms, entry.end_ms, entry.removed) == ("ann", "spikes", at(1), at(2) + 1, 2)
    for later in (options, "merge=daily"):
        history.maintain(later)
        history.check(rows[1], *rows[3:])
    history.change(Delete(EVERYTHING))
    history.check()
    history.undo(2)
    history.undo(1)
    history.check(*rows)


def test_a_recompute_reads_loaded_and_corrected_days_although_the_topic_is_complete(history):
    archive, topic = (
        Archive(str(history.storage.directory), f"main.{history.storage.prefix}.to.parquet.x"),
        history.topic,
    )

    def read():
        with closing(SourceInput(history.cluster, topic, topic, archive)) as source:
            coverage = source.open()
            assert not (coverage.gaps or coverage.complete_from_ms or source.warnings)
            records = source.read(TopicSnapshot(history.cluster, topic), ALL_TIME, None, archive=True)
            return [json.loads(record.value)["v"] for record in records]

    history.load(row("a", 1.5, v=2), row("b", 1, v=1))
    assert read() == [1, 2]
    history.archive(row("c", 2, v=3), row("a", 4, v=5))
    history.change(Update(keys("c"), {"v": "v * 10"}))
    history.send(row("a", 2.5, v=4))
    assert read() == [1, 2, 30, 4, 5]
    with closing(SourceInput(history.cluster, topic, topic, archive)) as source:
        source.open()
    history.undo(1)
    with pytest.raises(Conflict, match="has just been corrected"):
        source.check_uncorrected()
    assert corrected_periods(archive.directory, archive.group) == [(at(2), at(2) + 1)]


def test_a_preview_changes_no_file(history):
    history.archive(row("a", 1, v=15), row("a", 2, v=0))
    before = history.files()
    outcome = history.change(Update(EVERYTHING, {"v": "v / 10"}), is_confirmed=False)
    (effect,) = outcome.columns
    assert (effect.removed_values, effect.removed_sum, effect.added_sum, effect.type) == (1, 15, 1.5, "float64")
    assert history.files() == before and not history.snapshot().journal.corrections


def test_a_scale_widens_the_column_in_all_files_and_in_the_running_stage(history):
    history.archive(row("b", 0, v=7))
    history.send(row("a", 1, v=3), row("b", 1, v=4))
    history.change(Update(keys("a"), {"v": "v * 0.1"}))
    history.archive(row("a", 1, v=5))
    assert history.snapshot().head.schema.field("v").type == pa.float64()
    others = [row("b", 0, v=7), row("b", 1, v=4), row("a", 1, v=5)]
    history.check(row("a", 1, v=0.3), *others)
    history.undo(1)
    history.check(row("a", 1, v=3), *others)


def test_only_an_asterisk_is_special_in_a_key(history):
    names = ["a_1", "ax1", "t[0]", "t0", "it's 5%\\", "pump-1", "pump-2", "Pump-3"]
    history.archive(*(row(name, 1, v=1) for name in names))
    history.change(Delete(keys("a_1", "t[0]", "it's 5%\\", "pump-*")))
    history.check(*(row(name, 1, v=1) for name in ("ax1", "t0", "Pump-3")))


def test_a_load_skips_equal_rows_fills_fields_and_refuses_conflicts(history):
    history.load(row("a", 2, v=2), row("a", 1, v=1))
    before = history.files()
    assert not history.load(row("a", 1, v=1.0)).has_effect and history.files() == before
    assert history.load(row("a", 1, v=1), row("a", 2, w=0.5), row("a", 3, v=3), row("a", 3, w=1.5)).skipped == 1
    with pytest.raises(Refused, match=r"`v` of 'a' at .* is 1 in the history, but 7"):
        history.load(row("a", 0, v=0), row("a", 1, v=7))
    with pytest.raises(Refused, match="both 1 and 2"):
        history.load(row("a", 9, v=1), row("a", 9, v=2), replace=True)
    history.load(row("a", 1, V=7), replace=True)
    history.check(row("a", 1, v=7), row("a", 2, v=2, w=0.5), row("a", 3, v=3, w=1.5))
    assert len(history.files()) == 3


@pytest.mark.parametrize(
    ("edit", "corrected"),
    [
        (Delete(RowSelection(where="v > 9000")), []),
        (Update(RowSelection(where="v > 9000"), {"v": "null"}), [row("a", 1, w=1)]),
        (Update(RowSelection(where="v > 9000"), {"v": "v / 9"}), [row("a", 1, v=1111, w=1)]),
        (Update(RowSelection(where="v > 9000"), {"key": "'b'"}), [row("b", 1, v=9999, w=1)]),
    ],
)
def test_a_load_does_not_undo_a_correction(history, edit, corrected):
    spike, others = row("a", 1, v=9999, w=1), [row("a", 2, v=2, w=2), row("c", 1, v=3)]
    history.load(spike, others[0])
    history.change(edit)
    outcome = history.load(spike, *others)
    assert outcome.skipped == 1 and "skipped 1 row that corrections have removed or changed" in outcome.warnings[0]
    history.check(*corrected, *others)


def test_a_load_adds_corrected_rows_with_replace_or_after_an_undo(history):
    rows = [row("a", 1, v=1), row("b", 1, v=2)]
    history.load(*rows)
    history.change(Delete(EVERYTHING))
    assert not history.load(*rows).has_effect
    assert not history.load(rows[0], replace=True).warnings and not history.load(rows[0]).warnings
    history.check(rows[0])
    history.undo(3)
    history.undo(2)
    history.undo(1)
    assert not history.load(*rows).warnings
    history.check(*rows)


def test_a_load_fills_in_other_fields_of_a_corrected_row(history):
    history.load(row("a", 1, v=1))
    history.change(Update(EVERYTHING, {"v": "v * 10"}))
    history.load(row("a", 1, v=1, w=5))
    history.check(row("a", 1, v=10, w=5))


def test_a_load_recognizes_values_in_buffered_records_that_share_a_time(history):
    history.send(row("a", 1, v=1), row("a", 1, w=2), row(None, 1, v=3))
    assert history.load(row("a", 1, v=1, w=2), row(None, 1, v=3)).skipped == 2
    history.load(row("a", 1, w=5), replace=True)
    history.check(row("a", 1, v=1, w=5), row("a", 1), row(None, 1, v=3))


@pytest.mark.parametrize(
    ("item", "reason"),
    [(row("a", 30, v=1), "future"), (row("a", 1, v=1), "expire at once"), (row("a", 9, v="OVER"), "hold 'OVER'")],
)
def test_a_load_refuses_rows_that_cannot_be_kept(history, item, reason):
    history.archive(row("a", 8, v=1))
    history.kept_from_ms = at(5)
    with pytest.raises(Refused, match=reason):
        history.load(item)


def test_no_value_is_rounded_to_fit_a_column(history):
    rows = [row("a", 1, count=2**53 + 1, price=Decimal("1.25"))]
    history.load(*rows)
    for fields in ({"count": 0.5}, {"price": 0.125}):
        with pytest.raises(Refused, match="cannot hold"):
            history.load(row("a", 2, **fields))
    history.load(row("a", 2, count=2.0, price=0.1))
    history.check(*rows, row("a", 2, count=2, price=Decimal("0.10")))


def test_a_rename_joins_two_series_and_keeps_records_that_shared_a_time(history):
    rows = [row("old", 1, v=1), row("old", 1, v=2), row("old", 2, v=3), row("old", 3, v=4)]
    rows += [row("new", 2, v=3), row("new", 3, v=5)]
    history.archive(*rows)
    with pytest.raises(Refused, match="is 5 in the history, but 4"):
        history.change(Update(keys("old"), {"key": "'new'"}))
    history.change(Update(keys("old"), {"key": "'new'"}, replace=True))
    history.check(*(item | {"key": "new"} for item in rows[:4]))
    history.undo(1)
    history.check(*rows)


def test_keys_can_be_swapped_and_times_shifted_across_days(history):
    history.archive(row("a", 1, v=1), row("a", 1.5, v=2), row("b", 1, v=3))
    history.change(Update(EVERYTHING, {"key": "if(key = 'a', 'b', 'a')", "time": "time + interval 12 hour"}))
    history.check(row("b", 1.5, v=1), row("b", 2, v=2), row("a", 1.5, v=3))


def test_deduplication_keeps_one_copy_and_rows_that_differ(history):
    rows = [row("a", 1, v=1), row("a", 1, v=2), row("b", 1, v=1)]
    for _ in range(3):
        history.archive(*rows)
        history.maintain()
    history.change(Deduplicate(EVERYTHING))
    history.check(*rows)
    history.undo(1)
    history.check(*rows * 3)


def test_equal_readings_of_different_nodes_are_no_copies(history):
    history.load(row("a", 1, v=1))
    history.archive(*(row("a", 1, v=1, origin=node) for node in ("north", "south", "north")))
    assert history.change(Deduplicate(EVERYTHING)).correction.removed == 2
    assert sorted(dict(item)["headers"] for item in history.rows()) == ['{"hw-node":"north"}', '{"hw-node":"south"}']


def test_copies_of_a_reading_may_differ_in_their_arrival_time(history):
    history.load(row("a", 1, v=1, arrival_time=datetime.fromtimestamp(at(2) / 1000, UTC)))
    history.archive(*(row(key, 1, v=1, arrival_time=f"2026-01-0{day}T00:00:00Z") for day, key in enumerate("aab", 1)))
    assert history.change(Deduplicate(EVERYTHING)).correction.removed == 2
    assert history.change(Update(keys("b"), {"key": "'a'"})).skipped == 1
    assert len(history.rows()) == 1


def test_a_conflict_is_reported_in_the_zone_of_the_platform(history):
    history.load(row("a", 1, v=1), row("b", 1, v=2))
    with pytest.raises(Refused, match=r"`v` of 'a' at \S+ \S+\+09 is 1 in the history"):
        history.change(Update(keys("b"), {"key": "'a'"}), zone="Asia/Tokyo")


def test_an_undo_names_the_later_retype_as_its_obstacle(history):
    history.load(row("a", 1, v=1.5))
    history.change(Retype({"v": "int"}))
    with pytest.raises(Refused, match="have changed since"):
        history.undo(1)


def test_a_load_without_any_known_field_is_reported(history):
    assert not history.load(row("a", 1, kwh=1)).warnings
    assert not history.load(row("a", 2, kwh=2, volts=230)).warnings
    (warning,) = history.load(row("a", 3, Energy=3)).warnings
    assert "none of the history's fields (kwh, volts)" in warning
    assert not history.load(row("new device", 3, celsius=3)).warnings


def test_a_retype_repairs_a_column_that_became_a_string(history):
    history.archive(row("a", 1, t=9.5), row("b", 1, t=1))
    history.archive(row("a", 2, t="OVER", types={"t": "text"}))
    history.archive(row("a", 3, t=100), row("a", 3.5, t=2.5))
    assert "mixed" in history.change(Delete(keys("b"))).warnings[0]
    history.change(Retype({"t": "float"}))
    history.archive(row("a", 4, t=7))
    history.check(row("a", 1, t=9.5), row("a", 2), row("a", 3, t=100), row("a", 3.5, t=2.5), row("a", 4, t=7))
    assert not history.change(Retype({"t": "float"})).has_effect
    history.undo(2)
    texts = {1: "9.5", 2: "OVER", 3: "100", 3.5: "2.5", 4: "7.0"}
    history.check(*(row("a", day, t=text) for day, text in texts.items()))


def test_the_undo_of_a_retype_does_not_round_later_readings(history):
    history.archive(row("a", 1, v=1))
    history.change(Retype({"v": "float"}))
    history.send(row("a", 2, v=1.5))
    with pytest.raises(Refused, match="do not fit"):
        history.undo(1)


def test_an_undo_is_refused_while_a_later_change_depends_on_it(history):
    history.load(row("a", 1, v=1), row("b", 1, v=1))
    history.change(Delete(keys("a")))
    history.load(row("a", 1, v=2), replace=True)
    for number, reason in [(1, "have changed since"), (2, "have been replaced"), (9, "cannot find")]:
        with pytest.raises((Refused, NotFound), match=reason):
            history.undo(number)
    history.archive(row("b", 1, v=1))
    for number in (3, 2, 1):
        history.undo(number)
    history.check(row("b", 1, v=1))
    with pytest.raises(Refused, match="already undone by change 6"):
        history.undo(1)


def test_removed_rows_expire_with_their_day(history):
    history.archive(row("a", 1, v=1), row("a", 15, v=2))
    history.change(Update(EVERYTHING, {"v": "v * 10"}))
    history.maintain("merge=daily&retention=10d")
    assert len(os.listdir(history.path / ".s.correction-1")) == 4  # while the expired day can be recovered
    RecoverableFiles(history.storage).discard()
    history.maintain("merge=daily&retention=10d")
    assert len(os.listdir(history.path / ".s.correction-1")) == 2
    omitted, discarded = history.undo(1).warnings
    assert omitted == "the undo omits 1 row of expired days" and "discards last expired readings of 'a'" in discarded
    history.check(row("a", 15, v=2))
    next((history.path / ".s.correction-2").glob("*.removed-*")).unlink()
    with pytest.raises(Corrupt, match="are missing"):
        history.undo(2)


def test_only_the_latest_changes_are_kept(history, monkeypatch):
    for module in (journal, editor):
        monkeypatch.setattr(module, "CORRECTIONS_MAX", 2)
    for day in range(3):
        history.load(row("a", day, v=1))
    assert [entry.number for entry in history.snapshot().journal.corrections] == [2, 3]
    assert sorted(path.name[-1] for path in history.path.glob(".s.correction-*")) == ["2", "3"]


def test_a_change_is_refused_while_the_archive_lacks_its_records(history, monkeypatch):
    monkeypatch.setattr(editor, "FLUSH_S", 0)
    history.on_progress = lambda _: None
    for day in (1, 2.1, 2.2):
        history.archive(row("a", day, v=1))
    history.send(row("a", 5, v=1))
    (history.path / "s-000000002.parquet").unlink()
    with pytest.raises(Refused, match="has not archived all"):
        history.change(Delete(EVERYTHING))
    with pytest.raises(Refused, match="that s lacks"):
        history.change(Delete(RowSelection(range(at(2.2), at(3)))))
    assert history.change(Delete(RowSelection(range(at(2))))).correction.removed == 1


def test_a_file_that_arrives_during_a_change_gets_the_new_columns(history):
    def arrive(text):
        if text.startswith("comparing"):
            history.archive(row("b", 2, v=2, late=1))
        elif text.startswith("writing"):
            history.send(row("b", 3, v=3))
            Handshake(history.storage).request_flush()
            history.stage.tick()
            with pytest.raises(Unavailable, match="changing its columns"):
                history.stage.flush()

    history.on_progress = arrive
    history.load(row("a", 1, v=0.5))
    history.stage.flush()
    history.check(row("a", 1, v=0.5), row("b", 2, v=2, late=1), row("b", 3, v=3))


@pytest.mark.parametrize(
    ("edit", "reason"),
    [
        (Delete(RowSelection(where="v")), "not a condition"),
        (Delete(RowSelection(where="false) or (true")), "Parser Error"),
        (Delete(RowSelection(range(at(5), at(6)), where="vv > 1")), "vv"),
        (Delete(RowSelection(where="exists (from read_csv('rows.csv'))")), "one row"),
        (Update(EVERYTHING, {"vv": "1"}), "no column 'vv'"),
        (Update(EVERYTHING, {"v": "'high'"}), "high"),
        (Update(EVERYTHING, {"v": "v / (v - 1)"}), "would be inf"),
        (Update(EVERYTHING, {"key": "null"}), "key is null"),
        (Update(EVERYTHING, {"time": "null"}), "no time"),
        (Update(EVERYTHING, {"v": "unnest([2, 3])"}), "one row"),
        (Update(EVERYTHING, {"v": "lag(v) over ()"}), "one row"),
        (Retype({"time": "int"}), "is fixed"),
    ],
)
def test_an_invalid_correction_changes_nothing(history, edit, reason):
    history.archive(row("a", 1, v=1))
    with pytest.raises(Refused, match=reason):
        history.change(edit)
    assert history.rows() == bag([row("a", 1, v=1)]) and not (history.path / ".s.staged").exists()


def test_a_change_that_loses_rows_is_not_committed(history, monkeypatch):
    monkeypatch.setattr(day_files, "_groups", lambda tables: (table[1:] for table in tables))
    with pytest.raises(Corrupt, match="1 rows instead of 2"):
        history.load(row("a", 1, v=1), row("b", 1, v=1))
    assert not history.files()


def test_a_crash_at_any_step_leaves_the_history_before_or_after_the_change(history, tmp_path, monkeypatch):
    before = [row("a", 1, v=1), row("b", 1, v=2), row("a", 2, v=3)]
    after = [row("a", 1, v=0.5), row("b", 1, v=2), row("a", 2, v=1.5)]
    for item in before:
        history.archive(item)
    history.maintain()
    images = []

    def observed(operation):
        def run(*arguments, **options):
            images.append(shutil.copytree(history.path, tmp_path / str(len(images))))
            return operation(*arguments, **options)

        return run

    with monkeypatch.context() as patch:
        for name in ("rename", "replace", "unlink", "rmdir"):
            patch.setattr(os, name, observed(getattr(os, name)))
        history.change(Update(keys("a"), {"v": "v / 2"}))
    outcomes = set()
    for path in images:
        image = ArchivedTopic(path, history.cluster, history.topic)
        outcomes.add(is_committed := bool(image.snapshot().journal.corrections))
        assert image.rows() == bag(after if is_committed else before)
        image.stage.tick()
        image.check(*(after if is_committed else before))
        image.stage.close()
    assert outcomes == {False, True}


def test_changed_days_stay_sorted_and_absorb_only_small_files(history, monkeypatch):
    monkeypatch.setattr(day_files, "REWRITE_ROWS", 0)
    rows = [row(key, 1, v=1) for key in "mnopqz"]
    history.load(*rows)
    (large,) = history.files().items()
    for key in "cab":
        rows.append(row(key, 1, v=2))
        history.load(rows[-1])
    assert large in history.files().items()
    history.change(Update(keys("n", "o"), {"key": "if(key = 'n', 'y', 'x')"}))
    history.undo(5)
    stored = [pq.read_table(path)["key"].to_pylist() for path in sorted(history.path.glob("*.parquet"))]
    assert stored == [sorted(keys) for keys in stored] and len(stored) <= 2
    history.check(*rows)


def test_a_load_can_be_undone_without_hard_links_and_across_several_files(history, monkeypatch):
    def refuse(*_):
        raise PermissionError

    with monkeypatch.context() as patch:
        patch.setattr(os, "link", refuse)
        history.load(row("a", 1, v=1))
    monkeypatch.setattr(day_files, "GROUP_ROWS", 2)
    monkeypatch.setattr(day_files, "FILE_GROUPS_MAX", 1)
    history.load(*(row(key, 2, v=1) for key in "abc"))
    assert len(history.files()) == 3
    history.undo(2)
    history.undo(1)
    assert not history.rows() and not history.files()


def test_a_change_keeps_the_record_of_a_missing_file(history):
    history.load(*(row("a", day, v=1) for day in (1, 2, 3)))
    history.archive(row("a", 4, v=1))
    sorted(history.path.glob("s+*.parquet"))[1].unlink()
    history.load(row("b", 3, v=1))
    assert "are missing" in history.snapshot().warning


def test_every_staged_file_is_synced_before_the_commit(history, monkeypatch):
    synced, unsynced, rename = set(), [], os.rename

    def observed_rename(source, target):
        if str(target).endswith(".committed"):
            paths = [Path(source), *Path(source).rglob("*")]
            unsynced.append([path.name for path in paths if path.stat().st_ino not in synced])
        rename(source, target)

    history.load(row("a", 1, v=1), row("b", 1, v=2))
    history.archive(row("a", 2, v=3))
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda fd: synced.add(os.fstat(fd).st_ino))
    monkeypatch.setattr(os, "rename", observed_rename)
    history.change(Update(keys("a"), {"v": "v * 2"}))
    assert unsynced == [[]]
