"""The status of off-site backups, which the backup and drill tasks write to `runtime/offsite`, and its conditions.

Losing these files costs only a new base copy and a new drill, unless a change of the key is in progress.
Read next: `operations/offsite/`.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.durations import span
from headworks.foundation.json_files import read_json
from headworks.foundation.timeline import Moment
from headworks.home import Layout
from headworks.model.health.conditions import Condition, Kind
from headworks.model.offsite import TASK, OffsiteSettings

GRACE_S = 600.0  # in addition to two intervals
DRILL_GRACE_S = 3 * 3600.0
MAINTENANCE_S_MAX = 3 * 86400.0
DAMAGE_NOTICE_S = 600.0  # long enough to raise an alert; nothing is left to repair


class Part(msgspec.Struct, frozen=True):
    """A restic snapshot that later backups can refer to."""

    snapshot: str
    at: float
    size_bytes: int = 0
    state: str = ""  # of a base copy, as reported by its server
    listing: str = ""  # of the platform's directory: a digest of its names, sizes and times


class BackupStatus(msgspec.Struct):
    """Written by `hw backup`."""

    repository: str = ""  # a digest of its address
    kit: str = ""  # a digest of the current recovery kit
    lineage: str = ""  # identifies this home among its restored copies; see `operations/offsite/catalog.py`
    inherited: dict[str, int] = {}  # the lineages when this home first saw the repository, with their last backups
    sequence: int = 0  # the highest in the repository
    last_at: float | None = None
    complete_at: float | None = None
    gap: str = ""  # why the last backup is incomplete
    error: str = ""  # why the last attempt failed
    is_superseded: bool = False  # another home has taken over the repository
    listed_at: float | None = None  # when this home last confirmed that it may write
    surveyed_at: float | None = None  # when retention last ran
    verified_at: float | None = None
    verified_drill: float | None = None  # the last `DrillStatus.unreadable_at` that has led to a verification
    needs_repair: bool = False  # a verification has begun, and its findings have not been dealt with yet
    corrupt_packs: list[str] = []  # found, but not repaired yet
    damaged: list[str] = []  # snapshots that lack data after a repair
    damaged_at: float | None = None  # when the last of them was found
    pruned_at: float | None = None
    maintenance_error: str = ""
    locked_at: float | None = None  # since when a repository lock has been blocking
    parts: dict[str, Part] = {}  # by the path that they hold; "" for the files of the last backup


class DrillStatus(msgspec.Struct):
    """Written by `hw backup --drill`."""

    last_at: float | None = None
    passed_at: float | None = None
    error: str = ""
    unreadable_at: float | None = None  # when the download failed, which makes the next backup verify all data


class KitStatus(msgspec.Struct):
    """Written by `hw backup --kit`."""

    exported: str = ""  # see `BackupStatus.kit`
    backup_at: float | None = None  # `BackupStatus.last_at` when it was printed

    def is_current(self, backup: BackupStatus) -> bool:
        """A kit that is newer than the last backup may have a key or a setting that this backup lacked."""
        return self.exported == backup.kit or self.backup_at == backup.last_at


class LastBackup(msgspec.Struct):
    """Written after every backup, also one to a file."""

    gap: str = ""  # why it is incomplete


class Keyring(msgspec.Struct):
    """The keys that have opened the repository, newest first. A changed key is added to it with one of these."""

    keys: list[str] = []
    hint: str = ""  # the ID of the newest, which spares restic from trying the others

    def __repr__(self) -> str:
        """Omit the secrets."""
        return "Keyring()"


class OffsiteSummary(msgspec.Struct, frozen=True):
    """The last complete off-site backup and the last successful drill."""

    backup_at: float | None
    drill_at: float | None
    has_drills: bool
    node: str = ""  # in merged responses


_FILES = {
    BackupStatus: "backup.json",
    DrillStatus: "drill.json",
    KitStatus: "kit.json",
    LastBackup: "last.json",
    Keyring: "keys.json",
}


def read_status[Record: (BackupStatus, DrillStatus, KitStatus, LastBackup, Keyring)](
    home: Path, kind: type[Record]
) -> Record:
    """A missing or corrupt file counts as empty."""
    return read_json(home / Layout.OFFSITE / _FILES[kind], kind) or kind()


def write_status[Record: (BackupStatus, DrillStatus, KitStatus, LastBackup, Keyring)](
    home: Path, record: Record
) -> None:
    """Store a record durably."""
    (home / Layout.OFFSITE).mkdir(mode=0o700, exist_ok=True)
    files.replace(home / Layout.OFFSITE / _FILES[type(record)], msgspec.json.encode(record), durable=True, shared=True)


def offsite_summary(home: Path, settings: OffsiteSettings) -> OffsiteSummary:
    """The times that `hw status` and the console show."""
    backup, drill = read_status(home, BackupStatus), read_status(home, DrillStatus)
    return OffsiteSummary(backup.complete_at, drill.passed_at, settings.drill_every_s > 0)


def record_gap(home: Path, gap: str) -> None:
    """Record why the latest backup is incomplete, or that it is complete. A full disk must not fail the backup."""
    with suppress(OSError):
        if gap != read_status(home, LastBackup).gap:
            write_status(home, LastBackup(gap))


def gap_conditions(home: Path) -> Iterator[Condition]:
    """An incomplete backup is reported until a complete one follows, manual or scheduled."""
    if gap := read_status(home, LastBackup).gap:
        fix = "Repair or exclude what it lacks, and back up again."
        yield Condition("backup-incomplete", f"the last backup is incomplete: {gap}", fix, kind=Kind.BACKUP, final=True)


def offsite_conditions(home: Path, settings: OffsiteSettings, now: Moment) -> Iterator[Condition]:
    """A failed attempt needs no condition of its own, because its task has failed."""
    backup, drill = read_status(home, BackupStatus), read_status(home, DrillStatus)
    configured_at = (home / Layout.SERVICE_PINS / f"{TASK}.json").stat().st_ctime
    age_s = now.age_s(backup.complete_at or configured_at)
    if backup.is_superseded:
        text = "another machine has taken over the off-site backups, so this one is not backed up; stop one of the two"
        yield _condition("superseded", text, TASK)
        return
    if age_s > 2 * settings.every_s + GRACE_S:
        cause = f": {backup.error or backup.gap}" if backup.error or backup.gap else ""
        yield _condition("overdue", f"no complete off-site backup has been made for {span(age_s)}{cause}", TASK)
    age_s = now.age_s(drill.passed_at or configured_at)
    if settings.drill_every_s and drill.error:
        yield _condition("drill", f"the last restore drill failed: {drill.error}", f"{TASK}-drill")
    elif settings.drill_every_s and age_s > settings.drill_every_s + settings.every_s + DRILL_GRACE_S:
        yield _condition("drill", f"no restore drill has succeeded for {span(age_s)}", f"{TASK}-drill")
    if backup.maintenance_error and now.age_s(backup.pruned_at or configured_at) > MAINTENANCE_S_MAX:
        yield _condition("retention", f"expired off-site backups cannot be deleted: {backup.maintenance_error}", TASK)
    if backup.damaged and backup.damaged_at is not None and 0 <= now.age_s(backup.damaged_at) < DAMAGE_NOTICE_S:
        text = "the repository had lost data and was repaired, but some earlier backups cannot be restored"
        yield Condition("offsite:damage", text, command="hw backup --list", affects=(f"main/{TASK}",), kind=Kind.BACKUP)
    is_declared = not settings.task.replica_of  # one kit serves all servers
    if is_declared and backup.last_at is not None and not read_status(home, KitStatus).is_current(backup):
        text = "the off-site backups have no current recovery kit; run `hw backup --kit` and store it elsewhere"
        yield Condition("offsite:kit", text, command="hw backup --kit", affects=(f"main/{TASK}",), kind=Kind.BACKUP)


def _condition(name: str, text: str, task: str) -> Condition:
    return Condition(f"offsite:{name}", text, command=f"hw logs {task}", affects=(f"main/{task}",), kind=Kind.BACKUP)
