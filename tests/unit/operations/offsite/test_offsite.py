"""Off-site backups: retention, recovery kits, conditions and configuration."""

import os
import random
import time
from contextlib import suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from headworks.config import Checks, ConfigError, load
from headworks.errors import Corrupt
from headworks.foundation.timeline import Moment, Sample, advance
from headworks.home import Layout
from headworks.host.offsite_status import BackupStatus, DrillStatus, KitStatus, offsite_conditions, write_status
from headworks.model.offsite import OffsiteSettings, offsite_settings
from headworks.model.specs import UnitSpec
from headworks.operations.backup.scratch import scratch_directory
from headworks.operations.offsite.attachments import Attachments, collect
from headworks.operations.offsite.catalog import Catalog, Cut
from headworks.operations.offsite.cut_archive import covering_paths
from headworks.operations.offsite.kit import SCHEMA, Kit, read_kit
from headworks.operations.offsite.shipping import has_lost_original, may_continue

HOUR, DAY = 3600, 86400
NOW = 1000.0 * DAY


def cut(sequence: int, age_s: float, *, complete: bool = True, lineage: str = "1-a") -> Cut:
    return Cut(f"c{sequence}", sequence, NOW - age_s, complete, 0, lineage, (f"f{sequence}", f"b{age_s // DAY:.0f}"))


def catalog_of(cuts: list[Cut]) -> Catalog:
    parts = {part: cut.lineage for cut in cuts for part in cut.parts}
    snapshots = [{"id": cut.id, "tags": [*cut.tags(), f"lineage={cut.lineage}"]} for cut in cuts]
    snapshots += [{"id": id, "tags": ["part", f"lineage={lineage}"]} for id, lineage in parts.items()]
    return Catalog.of([*snapshots, {"id": "foreign", "tags": None}])


def remaining(cuts: list[Cut], now: float = NOW) -> list[Cut]:
    expired = set(catalog_of(cuts).expired(30 * DAY, lambda at: now - at, "1-a", ()))
    kept = [cut for cut in cuts if cut.id not in expired]
    assert {part for cut in cuts for part in cut.parts} - expired == {part for cut in kept for part in cut.parts}
    assert "foreign" not in expired
    return kept


def test_repeated_thinning_keeps_minutes_then_hours_then_days() -> None:
    cuts: list[Cut] = []
    for minute in range(0, 40 * 1440, 10):
        cuts.append(cut(minute, 40 * DAY - minute * 60))
        cuts = remaining(cuts, cuts[-1].at) if minute % 360 == 350 else cuts
    ages = [cuts[-1].at - cut.at for cut in cuts]
    assert sum(age <= 2 * HOUR for age in ages) == 13 and 45 <= sum(2 * HOUR < age <= 2 * DAY for age in ages) <= 47
    assert 28 <= sum(age > 2 * DAY for age in ages) <= 29 and 29 * DAY <= max(ages) <= 30 * DAY


def test_incomplete_backups_and_wrong_clocks_displace_no_complete_backup() -> None:
    good = [cut(number, 100 * DAY - number) for number in range(1, 6)]
    bad = [cut(number, 3 * DAY + 100 - number, complete=False) for number in range(7, 20)]
    among_bad = cut(6, 3 * DAY + 100)
    assert remaining([*good, among_bad, *bad]) == [*good[-2:], among_bad, *bad[-3:]]
    assert catalog_of([cut(1, -700 * DAY), cut(2, 0)]).cuts[0].sequence == 2


def test_only_the_younger_lineage_yields() -> None:
    before, copy = [cut(1, 9), cut(2, 8)], cut(3, 7, lineage="3-b")
    inherited = catalog_of(before).writers
    assert not catalog_of([*before, copy]).has_active_original(inherited, "3-b")
    assert catalog_of([*before, copy]).has_active_original(inherited, ""), "a second copy"
    both = catalog_of([*before, copy, cut(4, 6)])
    assert both.has_active_original(inherited, "3-b") and not both.has_active_original({}, "1-a")
    assert Catalog([], {"running": "3-b", "abandoned": "1-a"}).expired(DAY, float, "1-a", ()) == ["abandoned"]


def test_a_takeover_hides_the_later_backups_of_the_superseded_machine() -> None:
    before = [cut(1, 90), cut(2, 80)]
    owner = [replace(cut(number, 70 - number, lineage="3-b-1"), id=f"b{number}") for number in (3, 4)]
    late = [cut(number, 60 - number) for number in (3, 5, 6)]
    catalog = catalog_of([*before, *owner, *late])
    assert (catalog.generation, catalog.history, catalog.superseded) == (1, [*before, *owner][::-1], late[::-1])
    assert catalog.last_complete == owner[-1]
    assert not catalog.has_active_original({"1-a": 2}, "3-b-1")
    assert not catalog.has_active_original({"1-a": 2, "3-b-1": 4}, ""), "a copy of the owner"
    assert catalog.has_active_original({"1-a": 2, "3-b-1": 3}, "4-c-1")
    assert not catalog.has_active_original({"1-a": 2, "3-b-1": 3}, "7-c-2"), "before its first backup"

    returned = cut(7, 10, lineage="7-a-2")
    assert catalog_of([*before, *owner, *late, returned]).history == [returned, *catalog.history]
    assert Catalog([], {}).generation == 0


def test_one_of_two_simultaneous_takeovers_yields() -> None:
    catalog = catalog_of([cut(1, 9), cut(2, 8, lineage="2-b-1"), replace(cut(2, 7, lineage="2-c-1"), id="other")])
    assert [catalog.has_active_original({"1-a": 1}, lineage) for lineage in ("2-b-1", "2-c-1")] == [False, True]


def test_superseded_backups_displace_none_of_the_owner_and_expire() -> None:
    owner = [cut(number, 3 * DAY + 100 - number, lineage="2-b-1") for number in range(2, 7)]
    late = [cut(number, 3 * DAY + 100 - number) for number in range(7, 12)]
    assert remaining([*owner, *late]) == [*owner[-3:], late[-1]]
    assert remaining([*owner, *late], NOW + 30 * DAY) == owner[-3:]


@pytest.mark.parametrize(
    ("lineage", "inherited", "age_s", "takes_over"),
    [
        ("", {"1-a": 1}, 2 * HOUR + 600, False),
        ("", {"1-a": 1}, 2 * HOUR + 601, True),
        ("2-b", {"1-a": 1}, 2 * HOUR + 601, True),
        ("2-b", {"0-expired": 1}, 0, True),
        ("2-b-1", {"1-a": 1}, DAY, False),
        ("1-a", {}, DAY, False),
    ],
)
def test_a_copy_takes_over_once_its_original_is_overdue(lineage: str, inherited: dict, age_s: int, takes_over: bool):
    status = BackupStatus(lineage=lineage, inherited=inherited)
    catalog = catalog_of([cut(1, age_s), *([cut(2, 0, lineage=lineage)] if lineage.startswith("2") else [])])
    assert has_lost_original(status, catalog, HOUR, Moment.at(NOW)) == takes_over
    assert not has_lost_original(status, Catalog([], {}), HOUR, Moment.at(NOW))


def test_damaged_backups_are_deleted_only_once_the_damage_has_lasted() -> None:
    def marking(sequence: int, age_s: float, *damaged: str) -> Cut:
        return replace(cut(sequence, age_s), damaged=damaged)

    intact, by_part, by_cut = (cut(number, 5 * DAY + 100 - number) for number in (1, 2, 3))
    earlier = [intact, by_part, by_cut]
    recent = [marking(number, 9 - number, "f2", "c3") for number in (6, 7, 8)]
    assert catalog_of([*earlier, *recent]).damaged == {"c2", "c3"}
    assert remaining([*earlier, marking(5, 36 * HOUR, "f2", "c3"), *recent])[:2] == [intact, by_cut]
    first = marking(5, 36 * HOUR + 1, "f2", "c3")
    assert remaining([*earlier, first, *recent]) == [intact, first, *recent]
    assert by_cut in remaining([*earlier, first, *recent, cut(9, 0)]), "its data has returned"
    assert by_cut in remaining([*earlier, first]), "no later verification has confirmed the damage"
    assert remaining([*earlier, *recent[:1]], NOW + 99 * DAY)[0] == intact, "one of the newest complete backups"
    assert Catalog([intact], {"f1": "1-a"}).damaged == {"c1"}, "a part is gone"


def test_a_kit_of_version_0_3_is_read_and_stays_current(tmp_path: Path) -> None:
    env = '{"RESTIC_REPOSITORY": "/r", "RESTIC_PASSWORD": "x"}'
    (tmp_path / "kit").write_text(f'{{"schema": "{SCHEMA}", "platform": "p", "host": "p", "env": {env}, "nodes": []}}')
    assert read_kit(tmp_path / "kit").digest == "0a896df40482d089"


def test_attachments_hold_named_and_default_files(tmp_path: Path) -> None:
    config = tmp_path / ".config/rclone/rclone.conf"
    config.parent.mkdir(parents=True)
    config.write_text("[nas]\ntoken = first\n")
    for name, content in (("a", b"A"), ("b", b"\xff"), ("huge", bytes(1 << 20))):
        (tmp_path / name).write_bytes(content)
    env = {"RESTIC_REPOSITORY": "rclone:nas:", "RESTIC_CACERT": f"{tmp_path}/a,{tmp_path}/b", "X": f"{tmp_path}/huge"}
    attached = collect(env, {"HOME": str(tmp_path)}, Attachments())
    paths, _ = attached.unpack(tmp_path / "unpacked")
    assert [Path(path).read_bytes() for path in paths["RESTIC_CACERT"].split(",")] == [b"A", b"\xff"]
    assert Path(paths["RCLONE_CONFIG"]).read_text() == config.read_text() and "in X" in attached.missing[0]

    for text, is_current in (("[nas]\ntoken = refreshed\n", True), ("[other]\n", False)):
        config.write_text(text)
        later = collect(env, {"HOME": str(tmp_path)}, Attachments())
        assert (later.lasting_content == attached.lasting_content) == is_current


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_recovery_kit_tolerates_editor_formatting_but_not_corruption(tmp_path: Path, encoding: str) -> None:
    kit, file = Kit(SCHEMA, "plant", "plant", {"RESTIC_REPOSITORY": "/é", "RESTIC_PASSWORD": "x"}), tmp_path / "kit"
    content = f"# plant\r\n```json\r\n{kit.text()}\r\n```".encode(encoding)
    file.write_bytes(content)
    assert read_kit(file) == kit
    generator = random.Random(0)
    for _ in range(300):
        position = generator.randrange(len(content))
        file.write_bytes(content[:position] + generator.randbytes(2) + content[position + generator.randrange(9) :])
        with suppress(Corrupt):
            assert (damaged := read_kit(file)) is None or damaged.env["RESTIC_REPOSITORY"]


def test_a_recovery_kit_must_be_utf8(tmp_path: Path) -> None:
    kit = Kit(SCHEMA, "plant", "plant", {"RESTIC_REPOSITORY": "/r", "RESTIC_PASSWORD": "x"})
    (tmp_path / "kit").write_text(kit.text(), "utf-16")
    with pytest.raises(Corrupt, match=r"line 1 is not valid UTF-8 \(save the file as UTF-8"):
        read_kit(tmp_path / "kit")


def test_overdue_offsite_work_raises_conditions(tmp_path: Path) -> None:
    (tmp_path / Layout.SERVICE_PINS).mkdir(parents=True)
    (tmp_path / Layout.SERVICE_PINS / "backup.json").touch()
    start, settings = (
        time.time(),
        OffsiteSettings(UnitSpec("main", "backup", "task", ("hw",), "/"), 60, 30 * DAY, 7 * DAY, "", []),
    )

    def after(seconds: float) -> list[str]:
        return [item.id for item in offsite_conditions(tmp_path, settings, Moment.at(start + seconds))]

    assert after(60) == [] and after(HOUR) == ["offsite:overdue"]
    status = BackupStatus(kit="a", last_at=start + 8 * DAY, complete_at=start + 8 * DAY, maintenance_error="denied")
    write_status(tmp_path, status)
    assert after(8 * DAY) == ["offsite:drill", "offsite:retention", "offsite:kit"]
    status.maintenance_error = ""
    for record in (status, KitStatus("a"), DrillStatus(start + 7 * DAY, start + 7 * DAY)):
        write_status(tmp_path, record)
    assert after(8 * DAY) == []
    status.last_at, status.gap = start + 9 * DAY, "db is missing"
    write_status(tmp_path, status)
    assert after(9 * DAY) == ["offsite:overdue"]
    status.damaged, status.damaged_at = ["id"], start + 8 * DAY
    write_status(tmp_path, status)
    assert after(8 * DAY + 1) == ["offsite:damage"] and after(8 * DAY + 601) == []
    status.is_superseded = True
    write_status(tmp_path, status)
    assert after(9 * DAY) == ["offsite:superseded"]


def test_the_restic_paths_cover_exactly_the_selected_files(tmp_path: Path) -> None:
    generator = random.Random(0)
    for attempt in range(30):
        root = tmp_path / str(attempt)
        names = {"/".join(generator.choices(["a", "a.b", "a b"], k=depth)) + "/file" for depth in [1, 2, 3] * 4}
        for name in names:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).touch()
        selected = {name for name in names if generator.random() < 0.8}
        paths = list(covering_paths(root, selected))
        assert sorted(name for path in paths for name in names if f"{name}/".startswith(f"{path}/")) == sorted(selected)
    assert list(covering_paths(root, names)) == sorted(os.listdir(root))


def load_backup(directory: Path, section: str) -> OffsiteSettings | None:
    (directory / "platform.yaml").write_text(f"platform: plant\nbackup: {section}")
    return offsite_settings(load(directory, checks=Checks(home=str(directory / "home"))).spec)


@pytest.mark.parametrize(("to", "path"), [("~/nas", "~/nas"), ("../nas", "{}/../nas"), ("sftp:nas:b", "sftp:nas:b")])
def test_the_repository_is_resolved_like_other_paths(tmp_path: Path, to: str, path: str) -> None:
    settings = load_backup(tmp_path, f'{{to: "{to}", every: 1m, exclude: [a, b]}}')
    assert settings.task.env["RESTIC_REPOSITORY"] == os.path.normpath(os.path.expanduser(path.format(tmp_path)))
    assert (settings.every_s, settings.keep_s, settings.exclude) == (60, 30 * DAY, ["a", "b"])


def test_later_settings_reach_the_task_only_if_they_are_used(tmp_path: Path) -> None:
    settings = load_backup(tmp_path, "{to: /b, append_only: true, verify_per_day: 0}")
    assert (settings.append_only, settings.verify_bytes) == (True, 0)
    assert not {"BACKUP_APPEND_ONLY", "BACKUP_VERIFY"} & load_backup(tmp_path, "{to: /b}").task.env.keys()


@pytest.mark.parametrize(
    ("section", "message"),
    [
        ("{every: 1m}", "has no repository"),
        ("{to: 's3://bucket/x'}", "not a restic repository"),
        ("{to: /b, evry: 1m}", "evry"),
        ("{to: /b, every: soon}", "soon"),
        ("{to: home/backups}", "inside the home"),
        ("{to: /b, every: 1s}", "too short"),
        ("{to: /b, every: 2d, keep_for: 1d}", "shorter than `every`"),
        ("{to: /b}\ntasks: {backup: {command: [hw]}}", "needs the unit name"),
    ],
)
def test_invalid_offsite_settings_are_rejected(tmp_path: Path, section: str, message: str) -> None:
    with pytest.raises(ConfigError) as raised:
        load_backup(tmp_path, section)
    (error,) = raised.value.errors
    assert message in error.message


def test_only_abandoned_scratch_directories_are_deleted(tmp_path: Path) -> None:
    (tmp_path / ".copy-killed/read-only").mkdir(mode=0o500, parents=True)
    with scratch_directory(tmp_path, ".copy-") as first:
        (first / "file").touch()
        with scratch_directory(tmp_path, ".copy-") as second:
            assert set(tmp_path.iterdir()) == {first, second}
    assert not any(tmp_path.iterdir())


def test_power_cuts_do_not_prolong_the_wait_of_a_restored_copy() -> None:
    start = 1.8e9
    restored = advance(None, Sample("first", 5.0, start + 60))
    assert may_continue(start, 300, restored)
    rebooted = advance(restored, Sample("second", 5.0, start + 700))
    assert rebooted.age_s(start) < 600 and not may_continue(start, 300, rebooted)
