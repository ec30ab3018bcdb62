"""The files that a changed retention removes return with a longer one, for a day."""

import errno
import itertools
import os
import shutil
import time
from pathlib import Path

import pytest

from headworks.connectors.parquet.runtime import maintenance
from headworks.foundation.disk_space import DiskSpace
from headworks.foundation.timeline import Moment
from headworks.history.changes.staging import StagedChange
from headworks.history.files import recoverable_files
from headworks.history.files.auxiliary_files import is_archive_scratch
from headworks.history.files.expiry_mark import expired_before_ms
from headworks.history.files.file_index import TIME_MIN
from headworks.history.files.recoverable_files import KEEP_S, RecoverableFiles
from headworks.history.files.rewrite import Rewrite
from support.archive_directory import Archive, ago, archive
from support.volatile_disk import volatile_disk

__all__ = ["archive"]
LONG, SHORT = "merge=daily&retention=730d", "merge=daily&retention=73d"
EVERY_ROW, RECENT_ROWS = [0, 1, 2, 3, 4, 5], [3, 4, 5]


class Crash(BaseException):
    pass


def filled(archive: Archive) -> Archive:
    archive.fill(300, 200, 100, 50, 2, 0)
    archive.maintain(LONG)
    return archive


def shortened(archive: Archive) -> Archive:
    filled(archive).maintain(SHORT)
    assert archive.numbers() == RECENT_ROWS
    return archive


def pass_time(monkeypatch, seconds: float) -> None:
    monkeypatch.setattr(maintenance, "trusted_now", lambda: Moment.at(time.time() + seconds))


@pytest.mark.parametrize("options", [LONG, "merge=daily", "every=1h"])
def test_a_longer_retention_restores_every_row_and_the_marks(archive, options):
    assert shortened(archive).storage.read_states()
    archive.maintain(options)
    assert archive.numbers() == EVERY_ROW
    assert (expired_before_ms(archive.storage), archive.storage.read_states()) == (TIME_MIN, b"")
    assert not RecoverableFiles(archive.storage).exist


def test_two_reductions_are_undone_one_at_a_time(archive):
    shortened(archive).maintain("retention=7d")
    assert archive.numbers() == [4, 5]
    archive.maintain("retention=250d")
    assert archive.numbers() == [1, 2, 3, 4, 5]
    assert ago(300) < expired_before_ms(archive.storage) < ago(200)
    archive.maintain(LONG)
    assert archive.numbers() == EVERY_ROW


def test_rows_that_expired_before_the_change_stay_deleted(archive, monkeypatch):
    filled(archive).maintain("retention=250d")
    mark = expired_before_ms(archive.storage)
    pass_time(monkeypatch, KEEP_S + 60)
    for options in ("retention=250d", SHORT, LONG):
        archive.maintain(options)
    assert (archive.numbers(), expired_before_ms(archive.storage)) == ([1, 2, 3, 4, 5], mark)


def test_late_rows_and_merges_during_the_day_are_kept_once(archive):
    shortened(archive)
    archive.write(ago(200), ago(1))
    archive.write(ago(0))
    archive.maintain(SHORT)
    archive.maintain(LONG)
    assert archive.numbers() == list(range(9))
    assert not archive.lineage().missing and not archive.lineage().complete_from_ms


def test_original_files_are_merged_in_order_after_they_return(archive):
    archive.fill(300, 100, 50, 2, 0)
    archive.maintain(SHORT)
    archive.maintain(LONG)
    assert archive.numbers() == list(range(5))
    assert (archive.lineage().number, archive.lineage().complete_from_ms) == (4, 0)


@pytest.mark.parametrize(("seconds", "rows"), [(KEEP_S - 60, EVERY_ROW), (KEEP_S + 60, RECENT_ROWS)])
def test_the_files_are_freed_after_a_day(archive, monkeypatch, seconds, rows):
    shortened(archive)
    pass_time(monkeypatch, seconds)
    archive.maintain(SHORT)
    archive.maintain(LONG)
    assert archive.numbers() == rows


@pytest.mark.parametrize("options", [LONG, "every=1h"])
def test_a_repeated_mistake_is_recoverable_again(archive, monkeypatch, options):
    shortened(archive).maintain(options)
    pass_time(monkeypatch, 7 * KEEP_S)
    archive.maintain(SHORT)
    assert not RecoverableFiles(archive.storage).are_needed_by(73 * 86_400)
    archive.maintain(options)
    assert archive.numbers() == EVERY_ROW


def test_the_marks_are_durable_before_a_file_moves(archive):
    with volatile_disk() as disk:
        assert RecoverableFiles(filled(archive).storage).begin(3600, Moment.at(time.time()))
        for path in (archive.path / ".s.retention", archive.path / ".s.recoverable/.marks"):
            assert disk.synced_content(path) == path.read_bytes()


def test_only_a_full_disk_excuses_a_failure_to_keep_the_files(archive, monkeypatch):
    recoverable, codes = RecoverableFiles(filled(archive).storage), iter([errno.EDQUOT, errno.EIO])

    def fail(*_, **__):
        raise OSError(next(codes), "injected")

    monkeypatch.setattr(recoverable_files.files, "replace", fail)
    assert not recoverable.begin(3600, Moment.at(time.time()))
    with pytest.raises(OSError, match="injected"):
        recoverable.begin(3600, Moment.at(time.time()))


def test_an_unchanged_retention_deletes_at_once(archive, monkeypatch):
    shortened(archive)
    pass_time(monkeypatch, 30 * 86_400)
    archive.maintain(SHORT)
    assert archive.numbers() == [4, 5] and not RecoverableFiles(archive.storage).exist


@pytest.mark.parametrize("prepare", [filled, shortened])
def test_a_low_disk_keeps_nothing(archive, monkeypatch, prepare):
    prepare(archive)
    monkeypatch.setattr(recoverable_files, "disk_space", lambda _: DiskSpace(10**9, 10**6))
    archive.maintain(SHORT)
    assert archive.numbers() == RECENT_ROWS and not RecoverableFiles(archive.storage).exist


def test_backups_and_other_tools_do_not_see_the_files(archive):
    (directory,) = (path for path in shortened(archive).path.iterdir() if path.is_dir())
    assert is_archive_scratch(archive.path, directory.name)
    assert len(list(archive.path.rglob("*.parquet"))) == len(archive.storage.list_files())


@pytest.mark.parametrize(("prepare", "options"), [(filled, SHORT), (shortened, "retention=250d")])
def test_a_crash_at_any_step_loses_and_repeats_no_row(archive, monkeypatch, prepare, options):
    prepare(archive)
    for crash_at in itertools.count():
        trial, steps = Archive(Path(shutil.copytree(archive.path, f"{archive.path}{crash_at}"))), itertools.count()

        def crashing(call, steps=steps, crash_at=crash_at):
            def step(*args, **kwargs):
                if next(steps) >= crash_at:
                    raise Crash
                return call(*args, **kwargs)

            return step

        try:
            with monkeypatch.context() as patch:
                for name in ("rename", "replace", "unlink", "rmdir", "mkdir"):
                    patch.setattr(os, name, crashing(getattr(os, name)))
                trial.maintain(options)
            break
        except Crash:
            assert len(set(trial.numbers())) == len(trial.numbers())
        if crash_at % 2:
            trial.maintain(options)
        trial.maintain(LONG)
        assert (trial.numbers(), expired_before_ms(trial.storage)) == (EVERY_ROW, TIME_MIN)
    assert crash_at > 5


@pytest.mark.parametrize(("days_ago", "rows"), [(400, RECENT_ROWS), (0, EVERY_ROW)])
def test_only_a_change_of_the_expired_days_ends_the_recovery(archive, days_ago, rows):
    rewrite = Rewrite(shortened(archive).path, "s")
    with rewrite.exclusive():
        StagedChange(archive.storage, rewrite).commit(range(ago(days_ago), ago(-1)))
    archive.maintain(LONG)
    assert archive.numbers() == rows
