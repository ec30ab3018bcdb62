"""Facts about the data of services that are kept in files: old copies, backup times and unfinished upgrades."""

import glob
import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from headworks.errors import Refused
from headworks.foundation import files
from headworks.foundation.durations import span
from headworks.home import Layout
from headworks.host.data_directories import DataDirectory
from headworks.host.procedures import Record, read_record, unfinished
from headworks.model.health.conditions import Condition, Kind
from headworks.model.specs import UnitSpec
from headworks.names import short

BACKUP_AGE_S_MAX = 2 * 86400
BACKUP_SUFFIX = ".backup"  # next to a directory's record: the time of its last backup
OLD_DATA_INFIX = ".upgrade-"  # in the names of the directories that an upgrade sets aside


def data_root(home: Path) -> Path:
    """The parent of the data directories of all services."""
    return home / Layout.VOLUMES / "main"


def old_data(home: Path, service: str) -> list[Path]:
    """The directories that upgrades have set aside. With `data.directory`, they are inside `${data_dir}`."""
    root, suffix = (data_root(home) / service).resolve(), f"{OLD_DATA_INFIX}{'[0-9]' * 8}T*"
    return sorted([*root.parent.glob(glob.escape(root.name) + suffix), *root.glob(f"*{suffix}")])


def upgrade_file(home: Path, service: str) -> Path:
    """The file that exists while an upgrade is unfinished."""
    return home / Layout.SERVICE_UPGRADES / f"{service}.json"


def describe_upgrade(record: Record, service: str) -> Record:
    """Add the title and the commands, which follow from the name of the service."""
    command = f"hw service upgrade {service}"
    return replace(record, title=f"the upgrade of {service}", resume=command, abort=f"{command} --abort")


def is_upgrading(data_dir: DataDirectory) -> bool:
    """Whether an unfinished upgrade has set aside the data that its dump was taken from."""
    record = "".join(files.lines_of(upgrade_file(data_dir.home, data_dir.spec.name)))
    return data_dir.spec.provides is not None and '"method":"dump"' in record


def record_backup(data_dir: DataDirectory, at: float, *, durable: bool = True) -> None:
    """Record that a backup holds the directory. A failure causes only a needless warning."""
    with suppress(OSError):
        _backup_file(data_dir).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        files.replace(_backup_file(data_dir), str(at).encode(), durable=durable, shared=True)


def last_backup(data_dir: DataDirectory) -> float | None:
    """The time of the last backup that holds the directory."""
    try:
        return float(_backup_file(data_dir).read_bytes())
    except OSError, ValueError:
        return None


def data_conditions(home: Path, units: Iterable[UnitSpec], now: float) -> Iterator[Condition]:
    """Report unfinished upgrades, and data that has existed for two days without a backup."""
    for unit in units:
        journal = upgrade_file(home, unit.name)
        if unit.provides and (record := read_record(journal, Record)) is not None:
            condition = unfinished(f"upgrade:{unit.full_name}", journal, describe_upgrade(record, unit.name))
            yield replace(condition, affects=(unit.full_name,), kind=Kind.BACKUP)
        if unit.data is None or not unit.data.backup or unit.here == ():
            continue
        data_dir = DataDirectory(home, unit)
        if os.path.exists(data_dir.failed_dump):
            yield _partial_load(data_dir)
        saved_at = last_backup(data_dir)
        try:
            age_s = now - (saved_at or (home / data_dir.record_name).stat().st_mtime)
        except OSError:  # no data yet
            continue
        if age_s > BACKUP_AGE_S_MAX:
            text = f"the data of {short(unit.full_name)} has had no backup for {span(age_s)}; run `hw backup DIRECTORY`"
            yield _condition(f"backup:{unit.full_name}", text, unit)


def _partial_load(data_dir: DataDirectory) -> Condition:
    unit, reason = data_dir.spec, " ".join(files.lines_of(Path(f"{data_dir.failed_dump}.txt")))
    text = f"the dump of {short(unit.full_name)} was loaded only in part: {reason}"
    fix = f"load the rest from {data_dir.failed_dump} (see Failed loads in the backup reference), then delete that file"
    return Condition(f"load:{unit.full_name}", text, fix, "hw service ls", (unit.full_name,), final=True)


def _condition(id: str, text: str, unit: UnitSpec) -> Condition:
    return Condition(id, text, command="hw service ls", affects=(unit.full_name,), kind=Kind.BACKUP)


def check_programs(home: str, spec: UnitSpec, run: str) -> None:
    """Raise Refused if pinned programs are missing, because PATH may hold another version."""
    for directory in spec.program_dirs:
        if not os.path.isdir(path := directory.replace("${home}", home)):
            hint = "run `hw up DIRECTORY` to install them again"
            raise Refused(f"cannot start {run}: its programs in {path} are missing", hint=hint)


def _backup_file(data_dir: DataDirectory) -> Path:
    return data_dir.home / f"{data_dir.record_name}{BACKUP_SUFFIX}"
