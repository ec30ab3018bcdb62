"""Which old backups `hw backup DIRECTORY --keep N --keep-for TIME` removes."""

from pathlib import Path

from headworks.foundation.timeline import Moment, Sample, advance
from headworks.operations.backup.old_backups import mark_incomplete, mark_of, new_name, remove_old

DAY = 86400.0
NOW = 1_800_000_000.0


def folder_with(tmp_path: Path, days: int) -> list[Path]:
    """Create daily backups, newest first, and some unrelated files."""
    backups = [tmp_path / new_name("plant", NOW - day * DAY) for day in range(days)]
    others = ("plant-2020-01-01.tar.gz", "plant-2-2020-01-01T000000Z.tar.gz", "notes.txt", ".plant-x.tar.gz.tmp")
    for path in (*backups, *(tmp_path / name for name in others)):
        path.touch()
    return backups


def left(tmp_path: Path, made: list[Path]) -> list[int]:
    assert len(list(tmp_path.iterdir())) >= 4
    return [day for day, path in enumerate(made) if path.exists()]


def test_backups_are_pruned_by_count(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 6)
    mark_of(backups[4]).touch()
    assert list(remove_old(tmp_path / new_name("plant", NOW), "plant", 2, None, Moment.at(NOW))) == [
        backups[2],
        backups[3],
        backups[5],
    ]
    assert left(tmp_path, backups) == [0, 1, 4], "the marked one stays"
    assert (tmp_path / "plant-2-2020-01-01T000000Z.tar.gz").exists(), "it belongs to another platform"


def test_pruning_by_age_keeps_the_newest_backup(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 6)
    list(remove_old(tmp_path / new_name("plant", NOW), "plant", None, 2.5 * DAY, Moment.at(NOW)))
    assert left(tmp_path, backups) == [0, 1, 2]
    list(remove_old(tmp_path / new_name("plant", NOW), "plant", None, 1.0, Moment.at(NOW + 100 * DAY)))
    assert left(tmp_path, backups) == [0]


def test_a_backup_is_kept_if_either_rule_keeps_it(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 6)
    list(remove_old(tmp_path / new_name("plant", NOW), "plant", 4, 1.5 * DAY, Moment.at(NOW)))
    assert left(tmp_path, backups) == [0, 1, 2, 3]


def test_no_backup_is_pruned_without_a_rule(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 3)
    assert list(remove_old(tmp_path / new_name("plant", NOW), "plant", None, None, Moment.at(NOW))) == [] and left(
        tmp_path, backups
    ) == [0, 1, 2]


def test_incomplete_backups_displace_no_complete_one(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 6)
    for backup in backups[:4]:
        mark_incomplete(backup)
    list(remove_old(tmp_path / new_name("plant", NOW), "plant", 2, DAY, Moment.at(NOW)))
    assert left(tmp_path, backups) == [0, 1, 4, 5]
    assert len(list(tmp_path.glob("*.incomplete"))) == 2


def test_the_new_backup_stays_when_the_clock_is_behind(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 3)
    new = tmp_path / new_name("plant", 60.0)
    new.touch()
    assert list(remove_old(new, "plant", 3, None, _after_step(60.0))) == [backups[2]]
    assert list(remove_old(new, "plant", 1, None, Moment.at(60.0))) == backups[:2]
    assert new.exists()


def test_a_clock_that_is_ahead_ages_no_backup(tmp_path: Path) -> None:
    backups = folder_with(tmp_path, 6)
    new = tmp_path / new_name("plant", NOW + 700 * DAY)
    new.touch()
    assert list(remove_old(new, "plant", None, 4.5 * DAY, _after_step(NOW + 700 * DAY))) == [backups[5]]


def _after_step(wall: float) -> Moment:
    return advance(advance(None, Sample("boot", 0.0, NOW)), Sample("boot", 0.0, wall))
