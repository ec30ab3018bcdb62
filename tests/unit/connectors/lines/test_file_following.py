"""Each row of growing and rotating files is stored once, or its loss is reported."""

import cProfile
import os
import shutil
from collections.abc import Callable
from datetime import UTC, datetime
from functools import cache, partial
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from headworks.connector_api.registry import parse_address
from headworks.connectors.lines.runtime import follower, ledger, listing, tracker
from headworks.connectors.lines.runtime.chunks import CHUNK_BYTES
from headworks.connectors.lines.runtime.rows import RowReader
from headworks.errors import Unavailable
from headworks.native.birth_times import birth_ns
from headworks.records.event_order import HISTORICAL, queued_ms
from support.followed_files import Following
from support.sizes import seeds, size

Follow = Callable[..., Following]
HEADER = "n,note\n"
REPLACED = "replaced a file that began alike"
LOOKALIKES = [("a", "b"), ("meter-201105", "meter-201106"), ("20510312", "20511027"), ("pump-1", "pump-10")]
DATE_FORMATS = ["%Y-%m-%d", "%y-%m-%d", "%Y%m%d", "%d.%m.%Y", "%y%m%d"]


@pytest.fixture
def follow(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Follow:
    return partial(Following, monkeypatch, tmp_path)


def lines(first: int, end: int, prefix: str = "line") -> str:
    return "".join(f"{prefix} {number}\n" for number in range(first, end))


def copy_and_truncate(stage: Following, path: Path, name: str) -> None:
    stage.touch(Path(shutil.copy(path, path.with_name(name))))
    os.truncate(path, 0)


class Logger:
    """Writes rows in pieces, and rotates between rows, once a day. All loggers write the same rows."""

    def __init__(self, stage: Following, chance: Random, name: str) -> None:
        self._stage, self._chance, self._name = stage, chance, name
        self._date_format = chance.choice(DATE_FORMATS)
        self.style = chance.choice(("rename", "copy", "mixed", "daily", "rsync"))
        self._path = stage.directory / f"{name}.csv"
        self.times = list[int]()
        self._generation = 0
        self._next_s = 1_700_000_000
        self._unwritten = HEADER

    def write(self, *, is_whole: bool = False) -> None:
        for _ in range(self._chance.choice((0, 1, 3, 60))):
            self._unwritten += f'{self._next_s},"two lines\nof a row"\n'
            self.times.append(self._next_s)
            self._next_s += 1
        cut = len(self._unwritten) if is_whole else self._chance.randint(0, len(self._unwritten))
        if self.style == "rsync" and self._path.exists():
            os.replace(shutil.copy(self._path, self._path.with_name(".new")), self._path)
        if cut or self.style == "rsync" or not self._path.exists():
            self._stage.append(str(self._path), self._unwritten[:cut])
        self._unwritten = self._unwritten[cut:]

    def back_up(self) -> None:
        """Copy the file, or save it anew beside its previous version."""
        if not self._path.exists() or self.style in ("copy", "mixed"):
            return
        self.write(is_whole=True)
        backup = Path(f"{self._path}.old")
        if self._chance.random() < 0.5:
            self._stage.touch(Path(shutil.copy(self._path, backup)))
        else:
            self._stage.append(str(self._path), self._path.replace(backup).read_bytes())

    def rotate(self) -> None:
        self.write(is_whole=True)
        self._generation += 1
        self._unwritten = HEADER
        self._next_s = 1_700_000_000 + 86_400 * self._generation
        if self.style in ("daily", "rsync"):
            day = datetime.fromtimestamp(self._next_s, UTC).strftime(self._date_format)
            self._path = self._stage.directory / f"{self._name}-{day}.csv"
            return
        for number in range(self._generation - 1, 0, -1):
            os.rename(f"{self._path}.{number}", f"{self._path}.{number + 1}")
        if self.style == "rename" or (self.style == "mixed" and self._generation % 2):
            os.rename(self._path, f"{self._path}.1")
            return
        self._stage.touch(Path(shutil.copy(self._path, f"{self._path}.1")))
        if self._chance.random() < 0.5:
            self._stage.run(2)
        os.truncate(self._path, 0)


def detect_each_layout_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The files of all seeds begin alike, and their first three rows show the layout."""
    reader = RowReader(parse_address("file:*.csv"), "json")
    layout = cache(partial(RowReader.layout, reader))
    monkeypatch.setattr(RowReader, "layout", lambda _, start, is_final: layout(start[:120], is_final=is_final))


@pytest.mark.parametrize("has_time", [False, True])
def test_each_row_is_stored_once_and_in_order(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, has_time: bool) -> None:
    monkeypatch.setattr(ledger, "NOTE_ENTRIES_MAX", ledger.BATCH_FILES_MAX + 3)
    monkeypatch.setattr(follower, "BATCH_RECORDS_MAX", 50)
    monkeypatch.setattr(follower, "PART_CHARS", 208)
    detect_each_layout_once(monkeypatch)
    for seed in seeds(size("FILE_SEEDS", 12, gate=3)):
        chance, directory = Random(seed), tmp_path / str(seed)
        directory.mkdir()
        pattern, name_format = chance.choice([("*.csv", "{}"), ("*.csv", "{}"), ("{key}/*.csv", "{}/log")])
        stage = Following(monkeypatch, directory, pattern, fields=(("time", "n"),) * has_time)
        loggers = {key: Logger(stage, chance, name_format.format(key)) for key in chance.choice(LOOKALIKES)}
        for _ in range(60):
            logger = chance.choice(list(loggers.values()))
            crash = partial(stage.step, chance.choice((0, 1, 2, 30, 999)))
            back_up = logger.back_up if has_time else logger.write
            chance.choice((logger.write, logger.write, back_up, logger.rotate, stage.step, stage.step, crash))()
            stage.now_s += chance.choice((0, 1, 1, 30))
        for logger in loggers.values():
            logger.write(is_whole=True)
        rows = stage.run(15)
        for key, logger in loggers.items():
            times = [row["n"] for row, record in zip(rows, stage.records, strict=True) if record.key == key.encode()]
            assert times == logger.times, f"seed {seed}"
        is_replaced = has_time or any(logger.style == "rsync" for logger in loggers.values())
        incidents = [text for text in stage.incidents if not (is_replaced and REPLACED in text)]
        assert not (incidents or stage.dead_letters or stage.source.warning), f"seed {seed}"
        assert len(rows) == sum(len(logger.times) for logger in loggers.values()), f"seed {seed}"


def test_daily_files_that_begin_alike_and_replace_each_other_are_all_read(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    for seed in seeds(size("FILE_SEEDS", 12, gate=3)):
        chance, directory = Random(seed), tmp_path / str(seed)
        directory.mkdir()
        stage, expected = Following(monkeypatch, directory, "*.log"), list[str]()
        for day in range(1, 7):
            content = lines(0, chance.randint(1, 3))
            stage.now_s = max(stage.now_s, 1_800_000_000 + 86_400 * day)
            path = stage.append(f"gate-2027-01-{15 + day}.log", content)
            expected += content.splitlines()
            assert stage.run(15) == expected, f"seed {seed}"
            incidents = len(stage.incidents)
            if is_down := chance.random() < 0.5:
                stage.append(path.name, "lost\n")
            path.unlink()
            stage.now_s += 1
            if is_down:
                stage.append(f"gate-2027-01-{16 + day}.log", content)
                expected += content.splitlines()
                stage.restart(60)
                assert stage.run(15) == expected, f"seed {seed}"
                assert "during an outage, so rows may be missing" in stage.incidents[incidents]
                break


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("backup", ["a.log.old", "a.log.1", "a.bak"])
@pytest.mark.parametrize("kept", [3, 2])
def test_a_file_that_is_saved_with_a_backup_repeats_no_row_silently(
    follow: Follow, has_time: bool, backup: str, kept: int
) -> None:
    stage = follow("*.log", fields=(("time", "time"),) * has_time)
    rows = [letter * 600 for letter in "abcd"]
    path = stage.append("a.log", "\n".join([*rows[:3], ""]))
    stage.run()
    path.rename(path.with_name(backup))
    stage.append("a.log", "\n".join([*rows[:kept], rows[3], ""]))
    assert stage.run(15) == (rows if has_time else [*rows[:3], *rows[:kept], rows[3]])
    assert ["rows may be repeated" in text for text in stage.incidents] == [True] * (not has_time or kept < 3)


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("backup", ["a.csv.old", "a.csv.1", "a.bak"])
@pytest.mark.parametrize("removed", [0, 1, 99])
def test_the_removal_of_a_row_by_an_editor_is_reported(
    follow: Follow, has_time: bool, backup: str, removed: int
) -> None:
    stage = follow("*.csv", fields=(("time", "n"),) * has_time)
    rows = [f"{number},x\n" for number in range(203)]
    path = stage.append("a.csv", HEADER + "".join(rows[:200]))
    stage.run()
    path.rename(path.with_name(backup))
    stage.append("a.csv", HEADER + "".join(rows[:removed] + rows[removed + 1 :]))
    stage.restart(60)
    assert {row["n"] for row in stage.run(15)} == set(range(203))
    assert sum("rows may be repeated" in text for text in stage.incidents) == 1


@pytest.mark.parametrize(("has_time", "is_down"), [(False, False), (False, True), (True, True)])
@pytest.mark.parametrize("reuses_inode", [False, True])
def test_a_successor_that_begins_alike_is_reported(
    follow: Follow, monkeypatch: pytest.MonkeyPatch, has_time: bool, is_down: bool, reuses_inode: bool
) -> None:
    stage = follow("*.log", fields=(("time", "time"),) * has_time)
    if reuses_inode:
        monkeypatch.setattr(listing, "_inode_of", lambda name, _: listing.short_digest(name.encode()))
    path = stage.append("a.log", "open\n")
    stage.run()
    born_ns = birth_ns(str(path), path.stat())
    if reuses_inode and not born_ns:
        pytest.skip("the file system has no creation times")
    stage.append("a.log", "lost\n")
    successor = stage.append(".new", "open\nshut\n")
    while born_ns and birth_ns(str(successor), successor.stat()) == born_ns:  # the kernel's clock is coarse
        successor.unlink()
        stage.append(".new", "open\nshut\n")
    successor.replace(path)
    if is_down:
        stage.restart(60)
    stage.run()
    stage.restart()
    assert stage.run() == ["open", "shut"]
    assert [f"a.log {REPLACED}" in text for text in stage.incidents] == [True]


def test_loggers_that_begin_alike_do_not_take_over_each_others_files(follow: Follow) -> None:
    stage = follow("*.log")
    deleted, copied, renamed = paths = [stage.append(f"{name}.log", "open\n") for name in ("a", "b", "c")]
    stage.run(15)
    for path in paths:
        stage.append(path.name, "2\n")
    stage.touch(Path(shutil.copy(copied, f"{copied}.1")))
    os.truncate(copied, 0)
    renamed.rename(f"{renamed}.1")
    stage.append(".new", "").replace(deleted)
    for path in paths:
        stage.append(path.name, "open\n3\n")
    stage.restart(60)
    stage.run(15)
    for key in (b"b", b"c"):
        assert sorted(item.value or b"" for item in stage.records if item.key == key) == [b"2", b"3", b"open", b"open"]
    assert any(f"a.log {REPLACED}" in text for text in stage.incidents)
    assert any("b.log.1 begins like b.log" in text for text in stage.incidents)


def test_a_first_row_that_recurs_after_each_rotation_is_no_incident(follow: Follow) -> None:
    stage = follow("a.log")
    for number in range(3):
        path = stage.append("a.log", f"started\n{number}\n")
        stage.run(15)
        path.rename(f"{path}.{number}")
    assert stage.run() == ["started", "0", "started", "1", "started", "2"] and not stage.incidents


@pytest.mark.parametrize("keeps_times", [False, True])
def test_a_restored_directory_raises_at_most_one_incident(follow: Follow, tmp_path: Path, keeps_times: bool) -> None:
    stage = follow("logs/*.log")
    (logs := tmp_path / "logs").mkdir()
    for number in range(5):
        stage.append(f"logs/{number}.log", f"{number}\n")
    stage.run(15)
    shutil.copytree(logs.rename(tmp_path / "backup"), logs)
    for path in () if keeps_times else logs.iterdir():
        stage.touch(path)
    stage.restart(60)
    assert stage.run(15) == list("01234")
    assert [REPLACED in text for text in stage.incidents] == [True] * (not keeps_times)


@pytest.mark.parametrize("has_time", [False, True])
def test_a_backup_is_not_read(follow: Follow, has_time: bool) -> None:
    stage = follow("*.log", fields=(("time", "time"),) * has_time)
    for end in (1, 2):
        path = stage.append("a.log", lines(end - 1, end))
        stage.run()
        stage.touch(Path(shutil.copy(path, f"{path}.old")))
        assert stage.run(15) == lines(0, end).splitlines()
        stage.restart()
    assert ["taken for a copy" in text for text in stage.incidents] == [True] * 2 * (not has_time)


def test_a_backup_may_be_overwritten_by_the_next(follow: Follow) -> None:
    stage = follow("*.log", fields=(("time", "time"),))
    for generation in range(3):
        path = stage.append("a.log", lines(2 * generation, 2 * generation + 1))
        stage.touch(Path(shutil.copy(path, f"{path}.old")))
        stage.append("a.log", lines(2 * generation + 1, 2 * generation + 2))
        stage.run(15)
        path.rename(f"{path}.{generation}")
    assert stage.run(70) == lines(0, 6).splitlines() and not stage.incidents


@pytest.mark.parametrize("has_own_row", [False, True])
def test_an_unread_backup_may_be_overwritten_if_another_file_has_all_its_rows(
    follow: Follow, has_own_row: bool
) -> None:
    stage = follow("*.log", fields=(("time", "time"),))
    path = stage.append("a.log", lines(0, 3000))
    backup = stage.append("a.log.old", lines(0, 3000) + "only here\n" * has_own_row)
    stage.step()
    path.rename(f"{path}.1")
    stage.append("a.log", lines(3000, 3001))
    stage.touch(Path(shutil.copy(path, backup)))
    stage.restart(1)
    assert stage.run(15) == lines(0, 3001).splitlines()
    assert ["before all of its rows were read" in text for text in stage.incidents] == [True] * has_own_row


def test_rows_that_were_read_from_an_overwritten_backup_are_not_repeated(
    follow: Follow, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(follower, "BATCH_RECORDS_MAX", 3)
    stage = follow("*.log", fields=(("time", "time"),))
    path = stage.append("a.log", lines(0, 2))
    stage.run()
    stage.append("b.log", lines(0, 45, "other"))  # a backlog, during which the copy stops waiting
    stage.append("a.log", lines(2, 5))
    backup = stage.touch(Path(shutil.copy(path, f"{path}.old")))
    stage.append("a.log", lines(5, 9))
    while len(stage.records) < 50:
        stage.now_s += 1
        stage.step()
    path.rename(f"{path}.1")
    stage.append("a.log", lines(9, 10))
    stage.touch(Path(shutil.copy(path, backup)))
    assert [row for row in stage.run(70) if row.startswith("line")] == lines(0, 10).splitlines()


def test_a_newer_file_waits_for_one_that_may_be_a_copy(follow: Follow) -> None:
    stage = follow("*.log", fields=(("time", "time"),))
    path = stage.append("a-2027-01-14.log", lines(0, 2))
    stage.touch(Path(shutil.copy(path, f"{path}.old")))
    stage.touch(path)
    stage.append("a-2027-01-15.log", lines(2, 3))
    stage.append("b-2027-01-15.log", "other\n")
    assert stage.run(2) == ["other"]
    assert stage.run(15)[1:] == lines(0, 3).splitlines()


@pytest.mark.parametrize("has_time", [False, True])
@pytest.mark.parametrize("is_down", [False, True])
def test_a_file_that_is_refilled_with_the_same_rows_is_reported(follow: Follow, has_time: bool, is_down: bool) -> None:
    stage = follow("result.log", fields=(("time", "time"),) * has_time)
    path = stage.append("result.log", "OK\n")
    stage.run()
    path.write_text("OK\n")
    stage.touch(path)
    if is_down:
        stage.restart(60)
    stage.run()
    stage.restart()
    assert stage.run() == ["OK"]
    assert ["result.log was written again" in text for text in stage.incidents] == [True] * (not has_time)


def test_a_shortened_file_is_reported_as_repeating_rows(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "1\n2\n")
    stage.run()
    path.write_text("1\n")
    assert stage.run(70) == ["1", "2", "1"] and "rows may be repeated" in stage.incidents[0]


def test_files_with_the_same_content_are_all_read(follow: Follow) -> None:
    stage = follow("*.log")
    stage.append("a.log", "on\n")
    stage.run()
    stage.append("b.log", "on\n")
    assert stage.run(15) == ["on", "on"]
    stage.restart()
    stage.append("b.log", "off\n")
    stage.run()
    assert [record.key for record in stage.records] == [b"a", b"b", b"b"]


@pytest.mark.parametrize("same", [0, 500], ids=["beginning", "end"])
def test_a_reused_inode_and_name_do_not_hide_new_rows(follow: Follow, same: int) -> None:
    stage = follow("a.log")
    old, new = (lines(0, same) + lines(0, 1, word) + lines(0, 500 - same) for word in ("old", "new"))
    path = stage.append("a.log", old)
    stage.run()
    path.write_text(new + "more\n")
    stage.restart(60)
    assert stage.run() == (old + new + "more").split("\n")
    assert "a.log was truncated or rewritten during an outage" in stage.incidents[0]
    assert stage.source.connection.recovery == "none"


def test_a_file_that_is_rewritten_with_further_rows_is_continued(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", lines(0, 3))
    stage.run()
    path.write_text(lines(0, 1))
    stage.run(30)
    stage.append("a.log", lines(1, 4))
    assert stage.run() == lines(0, 4).splitlines() and not stage.incidents


def test_a_file_is_finished_under_any_new_name(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "1\n")
    stage.append("other.txt", "other\n")
    stage.run()
    path.rename(path.with_name("a.bak"))
    stage.append("a.bak", "2\n")
    stage.append("a.log", "3\n")
    assert stage.run() == ["1", "2", "3"] and not stage.incidents
    path.rename(path.with_name("a.done"))
    stage.restart(60)
    assert stage.run() == ["1", "2", "3"]
    assert ["a.log became a.done during an outage" in text for text in stage.incidents] == [True]


def test_rows_between_a_copy_and_the_truncation_do_not_repeat_the_copy(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "1\n2\n")
    stage.run()
    shutil.copy(path, f"{path}.1")
    stage.append("a.log", "3\n")
    stage.run(2)
    os.truncate(path, 0)
    stage.append("a.log", "4\n")
    assert stage.run(20) == ["1", "2", "3", "4"]


@pytest.mark.parametrize("copy", ["a.log.1", "a-20270105.log"])
@pytest.mark.parametrize("is_started", [False, True])
def test_a_copy_is_not_read_beside_its_original(follow: Follow, copy: str, is_started: bool) -> None:
    stage = follow("*.log")
    path = stage.append("a.log", "1\n2\n")
    stage.run(is_started)
    stage.touch(Path(shutil.copy(path, path.with_name(copy))))
    stage.run(3)
    os.truncate(path, 0)
    stage.append("a.log", "3\n")
    assert stage.run(20) == ["1", "2", "3"] and not (stage.incidents or stage.dead_letters)


@pytest.mark.parametrize("later_name", ["a.csv", "a.csv.2"])
def test_a_waiting_file_may_be_copied_and_truncated(follow: Follow, later_name: str) -> None:
    stage = follow("a.csv")
    path = stage.append("a.csv", "1,2\n3,4\n")
    stage.run()
    copy_and_truncate(stage, path, "a.csv.1")
    stage.append("a.csv", "5,6\n").rename(path.with_name(later_name))
    stage.run()
    stage.spec = replace(stage.spec, source=f"{stage.spec.source}?columns=a,b")
    stage.restart()
    assert [row["a"] for row in stage.run()] == [1, 3, 5] and not stage.incidents


def test_a_waiting_file_may_be_saved_anew_and_rotated(follow: Follow) -> None:
    stage = follow("a.csv")
    path = stage.append("a.csv", "1,2\n3,4\n")
    stage.run()
    stage.append("a.csv.1", path.read_bytes())
    path.unlink()
    set_option(stage, "columns=a,b")
    assert [row["a"] for row in stage.run()] == [1, 3] and not stage.incidents


def test_a_file_that_is_rewritten_after_the_listing_is_not_read_from_the_old_offset(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "1\n")
    stage.run()
    stage.append("a.log", "2\n")
    listed = stage.source.pattern.list_files()
    path.write_text("345\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stage.source.pattern, "list_files", lambda _: listed)
        patch.setattr(tracker.Tracker, "_has_mark", lambda *_: True)
        assert stage.run(1) == ["1"]
    assert stage.run() == ["1", "345"] and "before all of its rows were read" in stage.incidents[0]


def test_steady_deletions_do_not_hold_back_new_files(follow: Follow) -> None:
    stage = follow("*.log")
    paths = [stage.append(f"{number}.log", f"old {number}\n") for number in range(5)]
    stage.run()
    stage.append("new.log", "new\n")
    for path in paths:
        path.unlink()
        assert stage.run(1)[-1] == "new"


def test_a_line_that_a_truncation_has_torn_is_a_dead_letter(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "10.5\n12")
    stage.run()
    copy_and_truncate(stage, path, "a.log.1")
    stage.append("a.log", "3.5\n14.5\n")
    assert stage.run() == ["10.5", "14.5"]
    assert [record.value for record in stage.dead_letters] == [b"3.5"]


def test_the_hole_after_a_truncation_is_skipped(follow: Follow) -> None:
    stage = follow("a.csv?columns=n,note")
    stage.append("a.csv", bytes(2 * CHUNK_BYTES + 7) + b"1,x\n")
    assert stage.run() == [{"n": 1, "note": "x"}] and not stage.dead_letters


@pytest.mark.parametrize(
    ("unread", "idle_s", "is_down", "expected"),
    [
        ("half", 100, False, "before all of its rows were read"),
        ("half", 100, True, "before all of its rows were read"),
        ("", 100, True, "during an outage"),
        ("", 1, False, "while it was in use"),
        ("", 100, False, ""),
    ],
)
def test_a_deletion_is_reported_once_if_it_may_have_lost_rows(
    follow: Follow, unread: str, idle_s: int, is_down: bool, expected: str
) -> None:
    stage = follow("*.log")
    stage.append("a.log", "1\n")
    stage.run()
    path = stage.append("a.log", f"2\n{unread}")
    stage.run(idle_s)
    path.unlink()
    if is_down:
        stage.restart(60)
    stage.run()
    stage.restart()
    assert stage.run() == ["1", "2"]
    assert [f"a.log was deleted, moved or compressed {expected}" in text for text in stage.incidents] == [True] * bool(
        expected
    )


def test_a_truncation_without_a_copy_is_always_reported(follow: Follow) -> None:
    stage = follow("a.log")
    path = stage.append("a.log", "1\n")
    stage.run(100)
    path.write_text("2\n")
    assert stage.run() == ["1", "2"]
    assert "truncated or rewritten while it was in use" in stage.incidents[0]


def test_the_loss_of_a_file_that_was_never_readable_is_reported(follow: Follow) -> None:
    stage = follow("a.csv")
    path = stage.append("a.csv", "1,2\n3,4\n")
    assert stage.run() == [] and "columns=column_1,column_2" in stage.source.warning
    path.write_text("a,b\n5,6\n")
    stage.restart()
    assert stage.run() == [{"a": 5, "b": 6}] and not stage.source.warning
    assert "before all of its rows were read" in stage.incidents[0]


@pytest.mark.parametrize(("name", "age_s"), [("1.log", 86400), ("2.log.1", 60)])
def test_old_files_may_be_deleted_during_an_outage(follow: Follow, name: str, age_s: int) -> None:
    stage = follow("*.log", fields=(("time", "time"),))
    old = stage.append(name, "1\n")
    stage.now_s += age_s
    stage.append("2.log", "2\n")
    stage.run()
    assert stage.source.connection.recovery == "none"
    old.unlink()
    stage.restart(600)
    assert stage.run() == ["1", "2"] and not stage.incidents
    assert stage.source.connection.recovery == "history"


@pytest.mark.parametrize("is_renamed", [False, True])
def test_files_that_return_are_not_read_again(follow: Follow, tmp_path: Path, is_renamed: bool) -> None:
    stage = follow("logs/*.log")
    (logs := tmp_path / "logs").mkdir()
    path = stage.append("logs/a.log", "1\n")
    stage.run()
    logs.rename(tmp_path / "unmounted")
    stage.run()
    assert "No such file" in stage.source.status().outage
    logs.mkdir()
    stage.run()
    stage.restart()
    (tmp_path / "unmounted/a.log").rename(path := path.with_stem("b") if is_renamed else path)
    stage.run(0 if not is_renamed else 1)
    stage.append(f"logs/{path.name}", "2\n")
    assert stage.run() == ["1", "2"] and not stage.source.warning


def test_a_link_to_the_current_file_is_not_a_second_file(follow: Follow, tmp_path: Path) -> None:
    stage = follow("*.log")
    (tmp_path / "current.log").symlink_to(stage.append("pump-20270115.log", "1\n"))
    os.mkfifo(tmp_path / "pipe.log")
    stage.append(".pump.log", "temporary\n")
    assert stage.run(15) == ["1"] and stage.records[0].key == b"pump"


def test_many_files_fit_into_the_position(follow: Follow, monkeypatch: pytest.MonkeyPatch) -> None:
    stage = follow("*.log")
    paths = [stage.append(f"{number:03}.log", f"row {number}\n") for number in range(100)]
    stage.step(crash_after=5)
    assert stage.run() == lines(0, 100, "row").splitlines()
    monkeypatch.setattr(ledger, "FILES_MAX", 70)
    for path in paths[:40]:
        path.unlink()
    stage.run()
    stage.restart()
    assert len(stage.run()) == 100 and not stage.incidents
    assert len(ledger.Ledger(stage.source.checkpoints, stage.stored[0].note).entries) == 70
    stage.facts.clear()
    stage.restart()
    stage.run()
    stage.restart()
    assert ["rows may be missing or repeated" in text for text in stage.incidents] == [True]
    monkeypatch.setattr(listing, "FILES_MAX", 50)
    stage.run()
    assert "more than 50 files match" in stage.source.warning


def test_an_unfinished_last_line_is_reported_once(follow: Follow) -> None:
    stage = follow("a.log")
    stage.append("a.log", "1\n1.25")
    assert stage.run(500, 50) == ["1"] and not stage.incidents
    stage.run(200, 50)
    stage.restart()
    stage.run(700, 50)
    assert ["set `settle`" in text for text in stage.incidents] == [True]
    stage.append("a.log", "E-2\n")
    assert stage.run() == ["1", "1.25E-2"]


def test_settle_accepts_a_last_line_but_not_its_continuation(follow: Follow) -> None:
    stage = follow("a.csv?settle=10s")
    stage.append("a.csv", "n\n1")
    assert stage.run() == []
    assert stage.run(10) == [{"n": 1}]
    stage.append("a.csv", "\n2")
    stage.run(15)
    stage.restart()
    stage.append("a.csv", "5\n3\n")
    assert stage.run() == [{"n": 1}, {"n": 2}, {"n": 3}]
    assert [record.value for record in stage.dead_letters] == [b"5"]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r", "\r\n"])
def test_start_newest_skips_only_the_rows_before_the_first_start(
    follow: Follow, tmp_path: Path, encoding: str, end: str
) -> None:
    content = end.join(["n,m", "1,11", "2,2", "3,3", ""]).encode(encoding)
    (tmp_path / "a.csv").write_bytes(content[: content.index(b"2") + 2])
    stage = follow(f"*.csv?encoding={encoding}", start="newest")
    (tmp_path / "a.csv").write_bytes(content)
    stage.restart()
    assert [row["n"] for row in stage.run()] == [2, 3]


def set_option(stage: Following, option: str) -> None:
    stage.spec = replace(stage.spec, source=f"{stage.spec.source.partition('?')[0]}?{option}")
    stage.restart()


@pytest.mark.parametrize("end", ["\n", "\r", "\r\n"])
def test_a_file_waits_at_an_undecodable_line_until_it_has_an_encoding(follow: Follow, end: str) -> None:
    stage = follow("a.csv")
    notes = ["plain " * 10] * 5000 + ["21 °C", "last"]
    stage.append("a.csv", end.join(["n,note", *(f"1,{note}" for note in notes), ""]).encode("windows-1252"))
    assert len(stage.run()) == 5000
    assert "a.csv: line 5002 is not valid UTF-8" in stage.source.warning
    assert "encoding=windows-1252" in stage.source.warning
    stage.restart()
    assert len(stage.run()) == 5000
    set_option(stage, "encoding=windows-1252")
    assert [row["note"] for row in stage.run()] == [note.strip() for note in notes]
    assert not (stage.dead_letters or stage.incidents or stage.source.warning)


def test_a_line_that_violates_the_stated_encoding_is_a_dead_letter(follow: Follow) -> None:
    stage = follow("a.log?encoding=utf-8")
    stage.append("a.log", b"1\n\xff2\n3\n")
    assert stage.run() == ["1", "3"]
    assert [record.value for record in stage.dead_letters] == [b"\xff2"]


@pytest.mark.parametrize(
    ("name", "encoding", "stated"),
    [
        ("a.csv", "windows-1252", ""),
        ("a.csv", "windows-1252", "?encoding=utf-8"),
        ("a.csv", "utf-16", ""),
        ("a.log", "utf-16", ""),
        ("a.log", "utf-16-le", ""),
        ("a.log", "utf-16", "?encoding=windows-1252"),
        ("a.log", "utf-16", "?encoding=utf-16-be"),
        ("a.csv", "utf-8-sig", "?encoding=windows-1252"),
    ],
)
def test_a_position_survives_a_wrong_encoding(follow: Follow, name: str, encoding: str, stated: str) -> None:
    """Releases that detected the encoding have stored such positions for addresses without the option."""
    content = "n,°C\n1,20\n2,21\n".encode(encoding)
    first_part = "n,°C\n1,20\n".encode(encoding)
    stage = follow(f"{name}?encoding={encoding}")
    stage.append(name, first_part)
    stored = stage.run()
    set_option(stage, stated.removeprefix("?"))
    stage.append(name, content.removeprefix(first_part))
    assert stage.run() == stored
    assert f"{name}: line 1 is " in stage.source.warning and "encoding" in stage.source.warning
    set_option(stage, f"encoding={encoding}")
    assert stage.run() == [*stored, {"n": 2, "°C": 21} if name == "a.csv" else "2,21"]
    assert not (stage.dead_letters or stage.incidents or stage.source.warning)


def test_the_superseded_files_of_a_logger_are_history(follow: Follow) -> None:
    def append(logger: str, day: int) -> Path:
        return stage.append(f"{logger}-2027-01-0{day}.csv", f"n,note\n2027-01-0{day}T00:00:00Z,{logger}{day}\n")

    stage = follow("*.csv", fields=(("time", "n"),))
    for logger, day in (("a", 2), ("b", 2), ("a", 3)):
        append(logger, day)
        stage.now_s += 600
    stage.run()
    os.utime(append("a", 1), (1e9, 1e9))
    stage.run()
    for day in (4, 5):
        append("a", day)
        stage.now_s += 600
    stage.restart()
    rows = stage.run(15)
    assert len(rows) == 6
    assert [row["note"] for row, item in zip(rows, stage.records, strict=True) if HISTORICAL in item.headers] == [
        "a2",
        "a1",
    ]


def test_rows_from_an_outage_do_not_look_current(follow: Follow) -> None:
    stage = follow("a.log")
    stage.run()
    assert "no file matches" in stage.source.warning
    stage.append("a.log", "live\n")
    stage.run(1)
    stage.now_s += 600
    stage.append("a.log", "old\nolder\n")
    written_ms = stage.time_ns() // 10**6
    stage.restart(3600)
    stage.run(1)
    stage.append("a.log", "live\n")
    stage.run(1)
    assert [round(queued_ms(record), -3) for record in stage.records] == [0, 600_000, 600_000, 0]
    assert [record.timestamp_ms for record in stage.records[1:]] == [written_ms, written_ms, stage.time_ns() // 10**6]
    assert stage.source.connection.recovery == "values" and "declare their `time`" in stage.source.time_warning


@pytest.mark.parametrize("has_time", [False, True])
def test_a_backlog_delays_no_other_logger_and_is_reported(follow: Follow, has_time: bool) -> None:
    stage = follow("*.log", fields=(("time", "time"),) * has_time)
    stage.run()
    stage.append("oven.log", "20\n")
    stage.run()
    stage.append("press.log.1", lines(10_000, 40_000))
    stage.append("press.log", lines(40_000, 50_000))
    for _ in range(15):
        stage.now_s += 1
        stage.step()
    stage.append("oven.log", "999\n")
    stage.now_s += 1
    stage.step()
    assert [record.value for record in stage.records if record.key == b"oven"] == [b"20", b"999"]
    assert stage.source.delayed_keys() == {"press"}
    backlog = stage.source.backlog(stage.stored)
    assert backlog.records == pytest.approx(40_002 - len(stage.records), rel=0.05)
    assert [row for row in stage.run() if row.startswith("line")] == lines(10_000, 50_000).splitlines()
    assert not (stage.source.delayed_keys() or stage.source.backlog(stage.stored).records)
    assert {record.key for record in stage.records if queued_ms(record)} == (set() if has_time else {b"press"})


def test_a_busy_logger_that_is_read_in_time_has_no_backlog(follow: Follow) -> None:
    stage = follow("*.log")
    stage.run()
    stage.append("half.log", "unfinished")
    stage.append("waiting.log", b"\xff\n")
    for second in range(30):
        stage.append("a.log", lines(1000 * second + 500 * bool(second), 1000 * second + 1500))
        stage.now_s += 1
        stage.step()
        assert not stage.source.delayed_keys()
    assert not any(map(queued_ms, stage.records))


@pytest.mark.parametrize("rotation", ["rename", "copy"])
def test_a_rotation_during_a_listing_keeps_the_order(follow: Follow, rotation: str) -> None:
    """The listing has only the name `a.log`, which is the second file by the time that it is opened."""
    stage = follow("a.log")
    path = stage.append("a.log", "1\n")
    list_files = stage.source.pattern.list_files

    def list_during_rotation(inodes: set[bytes]) -> list[listing.LogFile]:
        stage.source.pattern.list_files = list_files
        if rotation == "copy":
            listed = list_files(inodes)
            copy_and_truncate(stage, path, "a.log.1")
            stage.append("a.log", "2\n")
            return listed
        path.rename(f"{path}.1")
        stage.append("a.log", "2\n")
        return [file for file in list_files(inodes) if file.name == "a.log"]

    stage.source.pattern.list_files = list_during_rotation
    assert stage.run(15) == ["1", "2"] and not stage.incidents


def test_the_cost_of_a_new_row_does_not_depend_on_the_number_of_files(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    costs = []
    for count in (50, 500):
        (directory := tmp_path / str(count)).mkdir()
        stage = Following(monkeypatch, directory, "*.log", fields=(("time", "time"),))
        for row in ("first", "second"):
            for number in range(count):
                stage.append(f"{number}.log", f"{row} {number}\n")
            stage.stored_chars = 0
            with cProfile.Profile() as profile:
                stage.run(1)
        costs.append((sum(entry.callcount for entry in profile.getstats()), stage.stored_chars))
        stage.restart()
        assert len(stage.run(1)) == 2 * count and not stage.incidents
    assert all(large < 15 * small for small, large in zip(*costs, strict=True)), costs


@pytest.mark.parametrize("offset", [-1, 1], ids=["older", "newer"])
def test_a_position_is_exact_with_later_checkpoints_and_repeats_few_rows_with_earlier_ones(
    follow: Follow, offset: int
) -> None:
    stage = follow("*.log")
    for number in range(150):
        stage.append(f"{number}.log", f"first {number}\n")
    stage.run(1)
    stage.restart()
    history = []
    for group in range(12):
        for number in range(10 * group, 10 * group + 10):
            stage.append(f"{number}.log", f"second {number}\n")
        stage.run(1)
        history.append((stage.stored, dict(stage.facts), len(stage.records)))
    assert len(stage.facts) > ledger.BASE_SLOTS
    expected = stage.run(1)
    records = list(stage.records)
    for index in range(1, 11):
        stage.stored, _, count = history[index]
        stage.facts, stage.records, stage.incidents = dict(history[index + offset][1]), records[:count], []
        stage.restart()
        rows = stage.run(1)
        is_reported = any("rows may be missing or repeated" in text for text in stage.incidents)
        assert set(rows) == set(expected) and len(rows) <= len(expected) + 100 * is_reported
        assert not (is_reported and offset > 0)


def test_a_failed_checkpoint_skips_no_file(follow: Follow) -> None:
    def fail(key: str, value: str) -> None:
        raise Unavailable("the system process is restarting")

    stage = follow("*.log?key=a")
    for number in range(30):
        stage.append(f"{number}.log", f"line {number}\n")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Unavailable):
        patch.setattr(stage, "store", fail)
        stage.step()
    assert stage.run() == lines(0, 30).splitlines()
