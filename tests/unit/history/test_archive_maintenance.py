"""Merging and retention of Parquet directories keep every row that has not expired, exactly once."""

import itertools
import os
import random
import shutil
import subprocess
import sys
import time
from pathlib import Path

import duckdb
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from headworks.connector_api.claims import Claim
from headworks.connectors.parquet.runtime import maintenance
from headworks.connectors.parquet.runtime.maintenance import Maintenance
from headworks.connectors.parquet.runtime.target import ParquetTarget
from headworks.errors import Corrupt, Unavailable
from headworks.foundation.file_locks import locked
from headworks.foundation.timeline import Moment, Sample, advance
from headworks.history.files import day_files, due_files, external_sort, file_index, merging, recoverable_files
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.history.files.due_files import expired_files, next_merge
from headworks.history.files.file_index import FileIndex
from headworks.history.files.file_names import DAY_MS, day_of
from headworks.history.files.recoverable_files import RecoverableFiles
from headworks.history.files.rewrite import Rewrite
from headworks.home import Layout
from headworks.model.stage.positions import Position
from support.archive_directory import Archive, ago, archive
from support.routes import route, target_at
from support.tidy import ROOT
from support.waiting import wait_for

__all__ = ["archive"]
TAG, OTHER_TAG = ".w000000000000-00000000", ".w111111111111-11111111"
PREPARE_IN_CHILD = Maintenance._prepare


@pytest.mark.parametrize("seed", range(4))
def test_the_external_sort_is_stable_across_several_levels(tmp_path, monkeypatch, seed):
    for name, value in (("RUN_BYTES", 600), ("FAN_IN", 3), ("BLOCKS_PER_RUN", 4)):
        monkeypatch.setattr(external_sort, name, value)
    chance, keys = random.Random(seed), [None, "", "a", "ab", "é", "\uffff", "😀"]
    rows = [{"key": chance.choice(keys), "time": chance.randrange(seed * 5 + 1), "n": n} for n in range(700)]
    table = pa.Table.from_pylist(rows)
    parts = list(
        external_sort.sorted_tables((table.slice(n, 10) for n in range(0, 700, 10)), ["key", "time"], tmp_path)
    )
    assert pa.concat_tables(parts).to_pylist() == sorted(rows, key=lambda row: (row["key"] or "", row["time"]))
    assert max(map(len, parts)) < 120


@pytest.mark.parametrize("seed", range(3))
def test_merging_keeps_every_value_of_late_and_changing_records(archive, monkeypatch, seed):
    for name, value in (("GROUP_ROWS", 3), ("FILE_GROUPS_MAX", 2), ("REWRITE_ROWS", 2)):
        monkeypatch.setattr(day_files, name, value)
    chance = random.Random(seed)

    def values():
        return sorted(str(sorted(item for item in row.items() if item[1] is not None)) for row in archive.rows())

    for step, value in enumerate([1, 1, 1, 1, 2, 2.5, 2.5, 3.5, "off", "on", 4, 5]):
        times_ms = [ago(9 - step // 3 + chance.choice([0, 0, 0.1, 0.2, 1, 3])) for _ in range(7)]
        archive.write(*times_ms, v=value, **{f"extra{step // 2}": step})
        if chance.random() < 0.5 or step == 11:
            before = values()
            archive.maintain()
            assert values() == before
    *merged, newest = archive.storage.list_files()
    assert newest.name.text == "s-000000012.parquet"
    for file in merged:
        rows = [(row["key"] or "", row["time"], row["n"]) for row in pq.read_table(file.location).to_pylist()]
        assert rows == sorted(rows) and {str(row[1].date()) for row in rows} == {file.name.day} and len(rows) <= 6
    query = f"select count(*), count(distinct n) from read_parquet('{archive.path}/**/*.parquet', union_by_name=true)"
    with duckdb.connect() as database:
        assert database.sql(query).fetchall() == [(84, 84)]
    assert archive.lineage().complete_from_ms == 0 and {*archive.lineage().merged} == {f.name.text for f in merged}
    (archive.path / ".s.last").unlink()
    assert ParquetTarget(str(archive.path), "s").load() == {0: Position(84)}


def test_a_day_is_merged_once_it_is_over_with_the_file_that_crosses_midnight(archive):
    for times_ms in ([ago(4.6)], [ago(4.5)], [ago(4.1), ago(4)], [ago(4.5), ago(3.5)], [ago(2.5)]):
        archive.write(*times_ms)
    files, index = archive.storage.list_files(), FileIndex(archive.storage)
    assert next_merge(files, index, ago(4) / 1000 - 1) == []
    assert next_merge(files, index, ago(4) / 1000) == files[:3]
    assert next_merge(files[3:], index, time.time()) == files[3:4]


@pytest.mark.parametrize("fan_in", [2, 64])
def test_the_hours_of_a_busy_day_are_sorted_and_later_joined(archive, monkeypatch, fan_in):
    monkeypatch.setattr(due_files, "HOURLY_ROWS_MIN", 6)
    monkeypatch.setattr(day_files, "REWRITE_ROWS", 0)
    monkeypatch.setattr(day_files, "BLOCK_CELLS", 6)
    monkeypatch.setattr(merging, "FAN_IN", fan_in)
    with monkeypatch.context() as patch:
        for half_hours in range(13):
            now_ms = ago(3) + half_hours * 1_800_000
            patch.setattr(time, "time", lambda now_ms=now_ms: now_ms / 1000)
            archive.write(now_ms, now_ms, now_ms, ago(3))
            os.utime(archive.storage.list_files()[-1].location, (0, now_ms / 1000))
            archive.maintain()
            assert [day for day, _ in archive.names()].count(day_of(ago(3))) == half_hours // 2
    archive.fill(0)
    archive.maintain()
    assert [day for day, _ in archive.names()] == [day_of(ago(3)), ""]
    rows = [(row["key"] or "", row["time"], row["n"]) for row in archive.rows()[:-1]]
    assert rows == sorted(rows) and archive.numbers() == [*range(53)]


def test_wrong_device_clocks_do_not_prevent_merging(archive):
    archive.write(-DAY_MS, 2**62, ago(3))
    archive.fill(0)
    os.utime(archive.path / "s-000000001.parquet", (0, ago(3) / 1000))
    archive.maintain()
    assert [day for day, _ in archive.names()] == ["1970-01-01", day_of(ago(3)), "9999-12-31", ""]
    assert archive.lineage().newest_ms == ago(3)


def test_late_records_do_not_rewrite_a_large_day_or_pile_up_files(archive, monkeypatch):
    monkeypatch.setattr(day_files, "REWRITE_ROWS", 0)
    archive.write(*[ago(3)] * 20)
    for _ in range(4):
        archive.fill(3)
        archive.maintain()
    assert archive.names() == [(day_of(ago(3)), 1), (day_of(ago(3)), 4), ("", 5)]


def test_a_crash_at_any_step_leaves_each_row_once(archive, tmp_path, monkeypatch):
    archive.fill(5, 5)
    archive.maintain()
    archive.write(ago(5), ago(4))
    archive.fill(0)
    images, steps = [], []

    def observed(name, operation):
        def run(*arguments, **options):
            steps.append(name)
            images.append(shutil.copytree(archive.path, tmp_path / str(len(images))))
            return operation(*arguments, **options)

        return run

    with monkeypatch.context() as patch:
        for name in ("rename", "replace", "unlink", "rmdir", "fsync", "fdatasync"):
            patch.setattr(os, name, observed(name, getattr(os, name)))
        archive.maintain()
    commit = steps.index("rename")
    assert steps[:commit].count("fdatasync") == 4 and steps[commit - 1] == "fsync"
    order = [name for name, _ in itertools.groupby(steps[commit:])]
    assert order == ["rename", "fsync", "replace", "unlink", "fsync", "unlink", "rmdir"]
    for image in map(Archive, images):
        assert image.numbers() == [0, 1, 2, 3, 4]
        image.maintain()
        assert image.numbers() == [0, 1, 2, 3, 4] and image.lineage() == archive.lineage()
        assert sorted(os.listdir(image.path)) == sorted(os.listdir(archive.path))


@pytest.mark.parametrize("options", ["merge=daily", "retention=2d"])
@pytest.mark.parametrize("held", ["archive", Layout.STORE_FOLDER, "archive/.s.rewrite"])
def test_no_file_changes_during_a_query_backup_or_recompute(archive, tmp_path, options, held):
    archive.fill(5, 0)
    archive.maintain("retention=9d")
    with locked(tmp_path / held, shared=True), pytest.raises(Unavailable, match="has been using them"):
        archive.maintain(options)
    assert archive.names() == [("", 1), ("", 2)] and not (archive.path / ".s.staged").exists()
    archive.maintain(options)
    assert ("", 1) not in archive.names()


def test_an_empty_archive_needs_no_work(archive):
    archive.path.mkdir()
    archive.maintain("merge=daily&retention=1d")
    assert archive.names() == []


def test_backups_omit_only_scratch_files(archive):
    archive.fill(1)
    with Rewrite(archive.path, "s").exclusive():
        names = [".s.staged", ".headworks-index.s", ".s.committed", ".s.lineage", ".mine.staged"]
        assert [name for name in names if is_archive_scratch(archive.path, name)] == names[:2]


def test_a_merge_that_loses_rows_or_lacks_space_is_not_committed(archive, monkeypatch):
    archive.fill(5, 5, 0)
    monkeypatch.setattr(day_files, "_groups", lambda tables: (table[1:] for table in tables))
    with pytest.raises(Corrupt, match="1 rows instead of 2"):
        archive.maintain()
    monkeypatch.setattr(merging, "SPACE_RATIO", 10**15)
    with pytest.raises(Unavailable, match="free space"):
        archive.maintain()
    assert archive.numbers() == [0, 1, 2]


RARE_ARCHIVE = """
import os, sys
from headworks.connectors.parquet.runtime import slots
from headworks.model.stage.positions import Position
from headworks.streams.log.record_batch import Record
from support.routes import target_at
from support.waiting import wait_for

target = target_at(f"parquet:{sys.argv[1]}?merge=daily&retention=20d", "main.s.to.x")
assert target.open("raw", [0]) == {0: Position(3)}
target.write([Record(b"a", b'{"n":3}', (), int(sys.argv[2]))], {0: Position(4)})
target.flush()
wait_for(lambda: "s-000000002.parquet" not in os.listdir(sys.argv[1]) and not target.tick(), "the merge")
assert "pyarrow" not in sys.modules and not target.warning
"""


def test_a_rare_archive_writes_merges_and_expires_without_importing_pyarrow(archive):
    archive.fill(30, 5, 0)
    RecoverableFiles(archive.storage).begin(20 * 86_400, Moment.at(ago(9) / 1000))  # the retention is not new
    command = [sys.executable, "-c", RARE_ARCHIVE, str(archive.path), str(ago(0))]
    subprocess.run(command, env={**os.environ, "PYTHONPATH": str(ROOT / "tests")}, check=True)
    assert archive.numbers() == [1, 2, 3]
    assert archive.names()[0][0] == day_of(ago(5))


@pytest.mark.parametrize("has_arrow", [True, False])
def test_the_target_warns_of_a_failed_merge_until_it_succeeds(archive, monkeypatch, has_arrow):
    monkeypatch.setattr(maintenance, "has_arrow", lambda: has_arrow)
    monkeypatch.setattr(Maintenance, "_prepare", PREPARE_IN_CHILD)
    monkeypatch.setattr(maintenance, "INTERVAL_S_MAX", 0.1)
    archive.fill(5, 0)
    intact = (path := archive.path / "s-000000001.parquet").read_bytes()
    path.write_bytes(bytes(50) + intact[50:])
    stopping = route().stopping
    target = target_at(f"parquet:{archive.path}?merge=daily", "main.s.to.x", stopping=stopping)
    try:
        target.tick()
        assert f"cannot read {path.name}" in wait_for(lambda: target.warning, "the warning")
        path.write_bytes(intact)
        wait_for(lambda: not target.warning, "the merge")
    finally:
        stopping.set()
    assert archive.names() == [(day_of(ago(5)), 1), ("", 2)]


def test_an_archive_without_files_starts_no_child(archive, monkeypatch):
    archive.path.mkdir()
    child_route = route(target=f"parquet:{archive.path}?merge=daily")
    upkeep = Maintenance(child_route, archive.storage, every_s=3600)
    monkeypatch.setattr(maintenance, "ROUND_MODULE", "no_such_module")
    upkeep._run_in_child(archive.storage)
    archive.write(ago(1))
    with pytest.raises(Unavailable, match="no_such_module"):
        upkeep._run_in_child(archive.storage)


def test_retention_deletes_whole_files_in_order_but_never_the_newest(archive, monkeypatch):
    monkeypatch.setattr(recoverable_files, "KEEP_S", 0)
    for times_ms in ([ago(30)], [ago(30), ago(10)], [ago(30)], [ago(30)]):
        archive.write(*times_ms)
    archive.maintain("retention=20d")
    assert archive.numbers() == [1, 2, 3, 4]
    archive.maintain("retention=20d&merge=daily")
    assert archive.numbers() == [2, 4]
    archive.maintain("retention=5d")
    assert archive.numbers() == [4]


@pytest.mark.parametrize(("tag", "deleted"), [("", [0, 2, 3, 6, 7]), (TAG, [0, 1, 2, 6, 7]), (OTHER_TAG, [4])])
def test_retention_follows_a_restore_and_spares_other_writers(archive, tag, deleted):
    for name in ("s", f"s{TAG}", f"s{OTHER_TAG}", "s+recomputed", "s-2", "sales"):
        archive.fill(30, 30, name=name)
    (archive.path / f".s{TAG}.claim").write_text(Claim(first_key="main.s.to.x").text)
    archive.maintain("retention=2d", tag)
    kept = {pq.read_table(path)["n"][0].as_py() for path in archive.path.glob("*.parquet")}
    assert sorted({*range(12)} - kept) == deleted


def test_the_files_of_a_restored_writer_are_merged_separately(archive):
    archive.fill(5)
    archive.fill(5, 5, name=f"s{TAG}")
    (archive.path / f".s{TAG}.claim").write_text(Claim(first_key="main.s.to.x").text)
    archive.maintain(tag=TAG)
    assert [file.name.writer for file in archive.storage.list_files() if file.name.day] == ["", TAG]
    assert archive.numbers() == [0, 1, 2]


@pytest.mark.parametrize("write", [Path.touch, lambda path: pq.write_table(pa.table({"mine": [1]}), path)])
def test_a_foreign_file_is_reported_and_kept_while_others_expire(archive, write):
    archive.fill(30, 0)
    write(path := archive.path / "s-000000000.parquet")
    os.utime(path, (0, 0))
    with pytest.raises(Corrupt, match=path.name):
        archive.maintain("retention=2d")
    assert archive.names() == [("", 0), ("", 2)]


@pytest.mark.parametrize("time_ms", [None, 5000, ago(-3000)], ids=["correct", "unset", "ahead"])
@pytest.mark.parametrize("step_days", [0, 700, -700])
def test_only_elapsed_time_expires_a_file(archive, time_ms, step_days):
    now, week_s = time.time(), 7 * 86_400
    archive.write(time_ms or round(now * 1000))
    summaries = {file: FileIndex(archive.storage).summary(file) for file in archive.storage.list_files()}
    start = advance(None, Sample("boot", 0, now))
    stepped = advance(start, Sample("boot", 60, now + 60 + step_days * 86_400))
    assert not expired_files(summaries, stepped, week_s)
    corrected = advance(stepped, Sample("boot", 120, now + 120))
    for elapsed_s, count in ((week_s - 900, 0), (week_s + 900, 1)):
        later = advance(corrected, Sample("boot", elapsed_s, now + elapsed_s))
        assert len(expired_files(summaries, later, week_s)) == count


@pytest.mark.parametrize("fault", ["gap", "replay"])
def test_merging_records_a_gap_or_replay_for_recomputing(archive, fault):
    archive.fill(9, 8)
    if fault == "gap":
        (archive.path / "s-000000002.parquet").unlink()
    else:
        archive.count = 0
    archive.fill(7, 6, 0)
    archive.maintain()
    assert archive.lineage().complete_from_ms == ago(7) + 1
    next(archive.path.glob(f"s+{day_of(ago(6))}*")).unlink()
    archive.maintain()
    (lineage := archive.lineage()).note_missing(os.listdir(archive.path))
    assert lineage.complete_from_ms == ago(5)


def test_the_index_spares_footers_and_notices_changes_and_damage(archive, monkeypatch):
    monkeypatch.setattr(file_index, "UNSAVED_MAX", 1)

    def footers_read():
        index, files = FileIndex(archive.storage), archive.storage.list_files()
        count = len(list(index.fill(files)))
        index.save(files)
        return count

    archive.fill(3, 2, 1)
    assert [footers_read(), footers_read()] == [3, 0]
    os.utime(archive.path / "s-000000001.parquet", (0, 0))
    assert footers_read() == 1
    archive.storage.write_index(archive.storage.read_index()[:-1])
    assert footers_read() == 3


def test_a_merge_that_repeats_rows_is_not_committed(archive, monkeypatch):
    archive.fill(5, 0)
    monkeypatch.setattr(day_files, "_groups", lambda tables: iter([*tables] * 2))
    with pytest.raises(Corrupt, match="2 rows instead of 1"):
        archive.maintain()


def test_a_merge_does_not_reuse_the_name_of_a_moved_file(archive):
    archive.fill(5, 5)
    archive.maintain()
    (path,) = archive.path.glob("s+*")
    path.unlink()
    archive.fill(0)
    archive.maintain()
    assert archive.numbers() == [1, 2] and [*archive.lineage().merged] == [f"s+{day_of(ago(5))}-000000002.parquet"]


def test_late_rows_stay_behind_a_merged_file_with_other_types(archive):
    for fields in ({}, {"v": 1}, {"v": 1.5}, {}):
        archive.write(*[ago(5)] * (1 if archive.count else 9), keys=[b"a"], **fields)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(day_files, "REWRITE_ROWS", 0 if fields else 100)
            archive.maintain()
    assert [row["n"] for row in archive.rows()] == [*range(12)]


def test_a_stopping_stage_deletes_no_further_file(archive, monkeypatch):
    monkeypatch.setattr(recoverable_files, "KEEP_S", 0)
    archive.fill(30, 30, 0)
    expiring, delete = route(target="parquet:x?retention=2d", group="main.s.to.x"), archive.storage.delete
    monkeypatch.setattr(archive.storage, "delete", lambda file: (delete(file), expiring.stopping.set()))
    with pytest.raises(Unavailable, match="stopping"):
        Maintenance(expiring, archive.storage, 1).run_once()
    assert archive.numbers() == [1, 2]


def test_files_that_expire_are_not_merged_in_the_same_round(archive, monkeypatch):
    monkeypatch.setattr(recoverable_files, "KEEP_S", 0)
    archive.fill(30, 5, 0)
    archive.maintain("retention=20d&merge=daily")
    assert archive.names() == [(day_of(ago(5)), 2), ("", 3)]


def test_retention_is_not_held_up_by_an_emptied_file_or_a_day_from_a_wrong_clock(archive):
    archive.write(5000, ago(30))
    archive.fill(30)
    archive.maintain()
    archive.fill(30, 0)
    pq.ParquetWriter(path := archive.path / "s-000000002.parquet", pq.read_schema(path)).close()
    archive.maintain("retention=20d")
    assert archive.names() == [("1970-01-01", 1), ("", 4)]
