"""Summaries are made in advance, stay within their limits, and keep nothing of deleted rows."""

import os
import time
from types import SimpleNamespace

import pytest

from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.historian.charts.recent import Search
from headworks.history.changes.edits import Delete, RowSelection
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.history.files.file_names import DAY_MS
from headworks.history.reports import readings
from headworks.history.series import archived_days, summaries
from headworks.history.series.points import Signal, Wanted
from headworks.history.series.summaries import BLOCK_DAYS, COARSE_MS, Entry, SummaryFiles, block_of
from headworks.history.series.upkeep import keep_up
from support.history import at, bag, row
from support.reports import cells_of, measure, report_of
from support.routes import route
from support.trends import summary_files, trend

V, PERIOD = Signal("a", "v"), range(at(1), at(10))
SUBJECT = V, COARSE_MS, False


@pytest.fixture
def merged(history):
    """Ten days of a key that two nodes send."""
    rows = (row("a", step / 24, v=step % 5 or "n/a", origin=f"n{step % 2}") for step in range(240))
    history.archive(*rows)
    history.archive(row("a", 19, v=1))
    history.maintain()
    return history


def stored(history):
    return SummaryFiles(history.storage.summaries_directory, {})


def summarised_days(history):
    first = at(0) // DAY_MS
    blocks = {block_of(first), block_of(first + 20)}
    return sorted(day - first for block in blocks for day in stored(history).read(SUBJECT, block))


def is_due(history):
    return stored(history).is_due(history.storage.list_files(), round(time.time() * 1000))


def catch_up(history):
    assert is_due(history)
    keep_up(history.storage, history.storage.list_files())
    assert not is_due(history)


def test_the_stage_summarises_merged_days_so_that_a_trend_reads_no_rows(merged, monkeypatch):
    Maintenance(route(target="parquet:x?merge=daily", group="main.s.to.x"), merged.storage, 1)._summarise()
    assert not is_due(merged)
    monkeypatch.setattr(archived_days, "row_groups", None)
    assert trend(merged, [V], PERIOD, COARSE_MS)[V]["count"] == 216
    of_node = V._replace(node="n1")
    assert trend(merged, [of_node], PERIOD, COARSE_MS, per_node=True)[of_node]["count"] == 108


def test_a_pattern_reads_rows_only_once(merged, monkeypatch):
    arguments = merged, Search(Wanted(("v",)), pattern="a*"), PERIOD, COARSE_MS
    first = trend(*arguments)
    monkeypatch.setattr(archived_days, "row_groups", None)
    assert trend(*arguments) == first and first[V]["count"] == 216


def test_a_report_uses_the_same_cache_and_loses_its_entries_with_their_rows(merged, monkeypatch):
    arguments = merged, report_of(measure("max", hold_s=7200)), at(2), at(9)
    first = cells_of(*arguments)
    catch_up(merged)
    with monkeypatch.context() as patched:
        patched.setattr(readings, "row_groups", None)
        assert cells_of(*arguments) == first and {cell["max"] for cell in first} == {4}
    merged.maintain(f"retention={round(time.time() - at(18) / 1000)}s")
    catch_up(merged)
    assert len(summary_files(merged)) <= 1  # the list of visited days


def test_an_interrupted_round_is_continued(merged):
    keep_up(merged.storage, merged.storage.list_files(), round_s=0)
    assert len(summarised_days(merged)) <= 1
    catch_up(merged)
    assert summarised_days(merged) == list(range(10))


def test_nothing_of_expired_or_deleted_rows_remains(merged):
    catch_up(merged)
    merged.change(Delete(RowSelection(range(at(8), at(9)))))
    catch_up(merged)
    assert summarised_days(merged) == [*range(8), 9]
    merged.maintain(f"retention={round(time.time() - at(4) / 1000)}s")
    catch_up(merged)
    assert summarised_days(merged) == [4, 5, 6, 7, 9]


def test_other_tools_and_backups_ignore_them(history):
    history.archive(*(rows := [row("a", day, v=day) for day in range(3)]))
    assert not is_due(history)
    trend(history, [V], PERIOD, COARSE_MS)
    assert is_archive_scratch(history.path, summary_files(history)[0].parent.parent.name)
    assert history.rows() == bag(rows)
    history.check(*rows)


def test_a_filling_disk_gets_its_space_back(merged, monkeypatch):
    catch_up(merged)
    files, first = merged.files(), trend(merged, [V], PERIOD, COARSE_MS)
    monkeypatch.setattr(summaries, "disk_space", lambda _: SimpleNamespace(has_room_for_cache=lambda _: False))
    assert not is_due(merged)
    assert trend(merged, [V], PERIOD, COARSE_MS) == first
    assert (summary_files(merged), merged.files()) == ([], files)


def test_a_trend_does_without_summaries_that_cannot_be_written(merged):
    (merged.path / ".headworks-index.s+summaries").write_bytes(b"")
    assert trend(merged, [V], PERIOD, COARSE_MS)[V]["count"] == 216


def test_a_full_block_loses_its_older_half(tmp_path, monkeypatch):
    monkeypatch.setattr(summaries, "BYTES_MIN", 4096)
    store, subjects = SummaryFiles(tmp_path / "s", {0: 4 * 6 * 4096}), [(n,) for n in range(7)]
    for number, subject in enumerate(subjects):
        for _ in range(1 if number >= 5 else 2):
            store.write(subject, 0, {1: Entry(b"f")})
        os.utime(store._path(subject, 0), (number, number))
    assert [bool(store.read(subject, 0)) for subject in subjects] == [False] * 3 + [True] * 4
    assert store.fullness(0) == SummaryFiles(tmp_path / "s", {0: 4 * 6 * 4096}).fullness(0) == 4 / 6


def test_only_blocks_without_files_and_outdated_entries_are_deleted(tmp_path, monkeypatch):
    store, other = SummaryFiles(tmp_path / "s", {BLOCK_DAYS: 1}), ("other",)
    for block in (0, BLOCK_DAYS):
        store.write(SUBJECT, block, {block: Entry(b"old"), block + 1: Entry(b"new")})
        store.write(other, block, {block: Entry(b"old")})
    store.prune()
    store.drop_outdated(BLOCK_DAYS, {BLOCK_DAYS: b"changed", BLOCK_DAYS + 1: b"new"}.get)
    assert len(list(tmp_path.glob("*/*/*"))) == 1 and store.fullness(BLOCK_DAYS) == 4096 / summaries.BYTES_MIN
    assert store.read(SUBJECT, BLOCK_DAYS) == {BLOCK_DAYS + 1: Entry(b"new")}
    monkeypatch.setattr(summaries, "__version__", "another")
    assert store.read(SUBJECT, BLOCK_DAYS) == {}
    store.drop_outdated(BLOCK_DAYS, lambda _: b"new")
    assert not list(tmp_path.glob("*/*/*"))
