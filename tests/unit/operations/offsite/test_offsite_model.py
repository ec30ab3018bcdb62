"""Backup thinning and the overdue timer, compared with a reference model over random histories of a repository."""

import random
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, offsite_conditions, write_status
from headworks.model.offsite import OffsiteSettings
from headworks.model.specs import UnitSpec
from headworks.operations.offsite.catalog import Catalog, Cut
from headworks.operations.offsite.shipping import has_young_lineage, may_continue, record_cut

HOUR, DAY = 3600, 86400
LINEAGES = ["1-a", "9-b", "10-c"]  # oldest first
CLOCK_STEPS_S = [0, 1200, 1200, 1200, 1200, HOUR, 2 * HOUR, DAY, 2 * DAY, -HOUR]
FOREIGN_TAGS = [None, ["part"], ["cut"], ["a=b=c"], ["lineage=1-a", "sequence=1", "at=1", "size=1"]]


@dataclass
class Repository:
    """The reference model, which judges each snapshot separately by the rules in the manual."""

    keep_s: int
    now: int = 1000 * DAY
    backups: list[Cut] = field(default_factory=list)  # in the order of upload
    parts: dict[str, str] = field(default_factory=dict)  # with their lineage

    def period_of(self, backup: Cut) -> tuple[str, float] | None:
        age_s = self.now - backup.at
        if age_s > self.keep_s:
            return None
        if age_s > 2 * DAY:
            return "day", backup.at // DAY
        if age_s > 2 * HOUR:
            return "hour", backup.at // HOUR
        return "second", backup.at

    def keeps_backup(self, backup: Cut) -> bool:
        newer = [other for other in self.backups if other.sequence > backup.sequence]
        if len(newer) < 3:
            return True
        if backup.complete and sum(other.complete for other in newer) < 3:
            return True
        if (period := self.period_of(backup)) is None:
            return False
        rivals = [other for other in self.backups if self.period_of(other) == period]
        return backup == max(rivals, key=lambda other: (other.complete, other.sequence))

    def keeps_part(self, part: str, own_lineage: str) -> bool:
        if users := [backup for backup in self.backups if part in backup.parts]:
            return any(self.keeps_backup(backup) for backup in users)
        return LINEAGES.index(self.parts[part]) > LINEAGES.index(own_lineage)  # its backup may be in progress

    def upload(self, sequence: int, generator: random.Random, complete_fraction: float) -> None:
        """Upload a part and, unless the backup is interrupted, a cut that also uses earlier parts."""
        lineage = generator.choice(LINEAGES)
        shared = generator.sample(list(self.parts), min(len(self.parts), generator.randrange(3)))
        part = f"p{sequence:07}"
        self.parts[part] = lineage
        if generator.random() < 0.85:
            is_complete = generator.random() < complete_fraction
            self.backups.append(Cut(f"c{sequence:07}", sequence, self.now, is_complete, 7, lineage, (part, *shared)))

    def snapshots(self) -> list[dict[str, Any]]:
        """The output of `restic snapshots`, including snapshots of other programs."""
        tags = {backup.id: [*backup.tags(), f"lineage={backup.lineage}"] for backup in self.backups}
        tags |= {part: ["part", f"lineage={lineage}"] for part, lineage in self.parts.items()}
        tags |= {f"foreign{number}": foreign for number, foreign in enumerate(FOREIGN_TAGS)}
        return [{"id": id.ljust(64, "0"), "tags": tags[id]} for id in tags]


@pytest.mark.parametrize("seed", range(12))
def test_thinning_matches_the_model(seed: int) -> None:
    generator = random.Random(seed)
    model = Repository(keep_s=[HOUR, DAY, 4 * DAY, 30 * DAY][seed % 4])
    for sequence in range(1, 100):
        model.now += generator.choice(CLOCK_STEPS_S)
        model.upload(sequence, generator, complete_fraction=[0.2, 0.6, 0.9][seed % 3])
        if generator.random() < 0.7:
            continue
        snapshots = model.snapshots()
        generator.shuffle(snapshots)
        catalog = Catalog.of(snapshots)
        assert catalog == (model.backups[::-1], model.parts)

        lineage = generator.choice(LINEAGES)
        in_use = generator.choice(list(model.parts))
        cuts = {backup.id for backup in model.backups if not model.keeps_backup(backup)}
        parts = {part for part in model.parts if part != in_use and not model.keeps_part(part, lineage)}
        expired = catalog.expired(model.keep_s, lambda at: model.now - at, lineage, [in_use])
        assert set(expired) == cuts | parts

        deleted = expired[: generator.choice([1, 3, None, None])]  # the deletion may be interrupted
        model.backups = [backup for backup in model.backups if backup.id not in deleted]
        model.parts = {part: owner for part, owner in model.parts.items() if part not in deleted}
        assert all(part in model.parts for backup in model.backups for part in backup.parts)


def test_only_complete_backups_reset_the_overdue_timer(tmp_path: Path) -> None:
    pin = tmp_path / Layout.SERVICE_PINS / "backup.json"
    pin.parent.mkdir(parents=True)
    pin.touch()
    settings = OffsiteSettings(UnitSpec("main", "backup", "task", ("hw",), "/"), HOUR, 30 * DAY, 0, "", [])
    generator = random.Random(0)
    status = BackupStatus(error="an earlier attempt failed")
    history = [True]  # the timer starts when backups are configured
    for hour in range(1, 30):
        at = pin.stat().st_ctime + hour * HOUR
        is_complete = generator.random() < 0.3
        gap = "" if is_complete else "db is missing"
        history.append(is_complete)
        record_cut(status, Cut("id", hour, at, is_complete, 0, "1-a", ()), gap)
        write_status(tmp_path, status)
        conditions = [condition.id for condition in offsite_conditions(tmp_path, settings, Moment.at(at))]
        assert conditions == ([] if any(history[-3:]) else ["offsite:overdue"]), history
        assert (status.last_at, status.gap, status.error) == (at, gap, "")


@pytest.mark.parametrize(
    ("lineage", "sequence", "is_young"), [("", 9, True), ("1-a", 1, False), ("2-b", 5, True), ("2-b", 6, False)]
)
def test_a_restored_copy_checks_for_its_original_at_first(lineage: str, sequence: int, is_young: bool) -> None:
    assert has_young_lineage(BackupStatus(lineage=lineage, sequence=sequence)) == is_young


@pytest.mark.parametrize(("every_s", "turn_s"), [(60, 130), (HOUR, 900)])
def test_a_writer_misses_its_turn_after_two_intervals_or_15_minutes(every_s: int, turn_s: int) -> None:
    results = [may_continue(DAY, every_s, Moment.at(DAY + age_s)) for age_s in (-1, 0, turn_s - 1, turn_s)]
    assert results == [False, True, True, False]


def test_the_first_backup_of_another_home_makes_it_the_original() -> None:
    assert Catalog([Cut("id", 1, 0, True, 0, "1-a", ())], {}).has_active_original({}, "")


def test_a_cut_without_parts_is_listed() -> None:
    cut = Cut("id", 1, 2, False, 3, "1-a", ())
    assert cut.tags() == ["cut", "incomplete", "sequence=1", "at=2.000", "size=3"]
    assert Catalog.of([{"id": "id", "tags": [*cut.tags(), "lineage=1-a"]}]).cuts == [cut]
