"""The directories of units that declare `data:`.

    volumes/APP/UNIT              `${data_dir}` of a unit in platform.yaml; deployed apps use `modules/APP/data`
    volumes/APP/NAME.volume       the directory of a unit with `data: {volume: NAME}`; its record is `@NAME.volume`
    volumes/APP/UNIT.dump         a restored dump that has not been loaded yet
    volumes/APP/UNIT.dump.failed  a dump that was loaded only in part; `….failed.txt` has the reason
    runtime/volumes/APP/UNIT      the `DataRecord`, kept apart so that it survives the loss of the directory
    runtime/volumes/APP/@DIR      the same for a deployed app, whose directories outlive the names of its units

A restored dump is always loaded into a directory that was empty when the run started. Deleting the dump commits the
load; until then, each new run discards the files of the previous attempt.

Read next: `system/runs/data_directories.py`, `operations/backup/dumps.py`.
"""

import os
import subprocess
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from headworks.errors import Refused
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.containers.owned_files import reclaim, run_unshared
from headworks.model.specs import UnitSpec
from headworks.model.supervision.volumes import volume_path
from headworks.names import short
from headworks.native.accounts import account_named, account_of, effective_uid, gid_named, groups_of
from headworks.native.files import O_DIRECTORY, O_NOFOLLOW, open_descriptor, set_mode, set_owner, sync_all

LOST_AND_FOUND = "lost+found"
_RESTORE_LOCKS: dict[Path, threading.Lock] = {}  # the thread of a cancelled load can outlive its run


class DataRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """Either the directory has held data, or `restore_run` is restoring it."""

    directory: str  # relative to the home
    version: str = ""  # the release that first filled it
    restore_run: str = ""
    inode: int = 0  # of the directory that `restore_run` found empty; no other directory is ever cleared
    load_started: bool = False


class DataDirectory:
    """The data directory of one unit. Attributes that end in `name` are paths relative to the home."""

    def __init__(self, home: str | Path, spec: UnitSpec) -> None:
        assert spec.data is not None
        self.home, self.spec, self.data = Path(home), spec, spec.data
        root = f"{Layout.APPS}/{spec.app}/data" if spec.content else f"{Layout.VOLUMES}/{spec.full_name}"
        record = f"{spec.app}/@{spec.data.directory}" if spec.content else spec.full_name
        if spec.data.volume:
            root = volume_path(spec.data.volume)
            record = f"{spec.app}/@{os.path.basename(root)}"
        self.name = f"{root}/{spec.data.directory}".rstrip("/")
        self.dump_name, self.record_name = _dump_name(spec), f"{Layout.VOLUME_RECORDS}/{record}"
        self.path, self.dump = self.home / self.name, self.home / self.dump_name
        self.failed_dump = Path(f"{self.dump}.failed")
        self._root, self._record = self.home / root, self.home / self.record_name
        self._restore_lock = _RESTORE_LOCKS.setdefault(self.dump, threading.Lock())

    def is_empty(self) -> bool:
        """Whether the directory is missing or empty."""
        try:
            with os.scandir(self.path) as entries:
                return all(entry.name == LOST_AND_FOUND for entry in entries)
        except FileNotFoundError, NotADirectoryError:
            return True
        except PermissionError:
            search = ("-mindepth", "1", "-maxdepth", "1", "!", "-name", LOST_AND_FOUND, "-print", "-quit")
            if (entry := run_unshared(self.home, "find", f"{self.path.absolute()}/", *search)) is None:
                raise
            return not entry

    def has_vanished(self) -> bool:
        """Whether the directory once held data and is now missing or empty."""
        return self._was_filled() and self.is_empty()

    def filled_record(self) -> bytes:
        """The content of a record that prevents a start on an empty directory."""
        return msgspec.json.encode(DataRecord(self.name, self.spec.version))

    def record_if_filled(self) -> bool:
        """Record that the directory holds data. Returns False if it holds none yet."""
        if self._was_filled():
            return True
        if self.dump.exists() or self.is_empty():
            return False
        self._sync()  # the record must not be more durable than the data
        self._write(DataRecord(self.name, self.spec.version))
        return True

    def prepare(self, run: str) -> None:
        """Make the directory ready for a run, or raise Refused. Idempotent for the same run."""
        with self._restore_lock:
            if self.dump.exists():
                self._prepare_restore(run)
                return
        if self.has_vanished():
            hint = f"mount its disk or restore a backup; to start without the data, delete {self._record}"
            if self.spec.replica_of:  # a member that forgets its votes endangers the others
                hint = f"mount its disk, or run `hw service replace {self.spec.replica_of} NODE`"
                hint += f"; if all members have lost their data, delete {self._record}"
            raise Refused(
                f"cannot start {run}: its data directory {self.path} held data and is now missing or empty",
                hint=hint,
            )
        self._create(run)

    def begin_load(self, run: str) -> bool:
        """Claim the one load attempt of a run. Returns False if the directory may hold a partial load."""
        with self._restore_lock:
            record = self._read()
            if record is None or record.restore_run != run or record.load_started:
                return False
            self._write(msgspec.structs.replace(record, load_started=True))
        return True

    def commit_load(self, run: str, failure: str = "") -> None:
        """Delete the dump once the loaded data is durable, unless a later run has started over meanwhile. After the
        `failure` of a part, the dump is kept under another name.
        """
        self._sync()
        with self._restore_lock:
            record = self._read()
            if record is None or record.restore_run != run:
                return
            if failure:
                files.replace(Path(f"{self.failed_dump}.txt"), failure.encode(), durable=True)
                self.dump.rename(self.failed_dump)
            self.dump.unlink(missing_ok=True)
        files.sync(self.dump.parent)
        self.record_if_filled()

    def _prepare_restore(self, run: str) -> None:
        record = self._read()
        if record is not None and record.restore_run == run:
            return
        self._create(run)
        inode = self.path.stat().st_ino
        if record is not None and record.restore_run and record.inode == inode:
            self._clear()
        if not self.is_empty():
            raise Refused(
                f"cannot start {run}: a restored dump is waiting to be loaded, but {self.path} is not empty",
                hint=f"empty the directory to load the dump, or delete {self.dump} to keep the directory",
            )
        self._write(DataRecord(self.name, restore_run=run, inode=inode))

    def _clear(self) -> None:
        """Runs as the unit's user, who may be able to replace the directory with a symlink."""
        if self.spec.container is not None:
            reclaim(self.home, self.path)
        paths = [str(path) for path in self.path.iterdir() if path.name != LOST_AND_FOUND]
        subprocess.run(["rm", "-rf", "--", *paths], check=False, **credentials(self.spec))

    def _sync(self) -> None:
        try:
            files.sync_file_system(self.path)
        except PermissionError:
            if run_unshared(self.home, "sync", "--file-system", self.path.absolute()) is None:
                raise

    def _create(self, run: str) -> None:
        owner = credentials(self.spec)
        for path in (self._root.parent.parent, self._root.parent, self._root, self.path):
            if path.is_dir():
                continue
            if os.path.lexists(path):
                raise Refused(
                    f"cannot start {run}: {path} does not resolve to a directory", hint="check that its disk is mounted"
                )
            path.mkdir(mode=0o700)
            descriptor = open_descriptor(path, os.O_RDONLY | O_DIRECTORY | O_NOFOLLOW)
            try:
                if path != self.path:
                    set_mode(descriptor, 0o711)
                if owner and path.is_relative_to(self._root):
                    set_owner(descriptor, owner["user"], owner["group"])
                sync_all(descriptor)
            finally:
                os.close(descriptor)
            files.sync(path.parent)

    def _was_filled(self) -> bool:
        record = self._read()
        return record is not None and not record.restore_run

    def _read(self) -> DataRecord | None:
        try:
            record = msgspec.json.decode(self._record.read_bytes(), type=DataRecord)
        except FileNotFoundError:
            return None
        except msgspec.DecodeError:  # assume that there was data
            return DataRecord(self.name)
        return record if record.directory == self.name else None

    def _write(self, record: DataRecord) -> None:
        for directory in (self._record.parent.parent, self._record.parent):
            directory.mkdir(mode=0o700, exist_ok=True)
            files.sync(directory.parent)
        files.replace(self._record, msgspec.json.encode(record), durable=True, shared=True)


def prepare_data_dir(home: str, spec: UnitSpec, run: str) -> dict[str, str]:
    """Called before every start; returns extra environment variables. Raises Refused if the unit's data is missing."""
    if (spec.data is None or not spec.data.dump) and os.path.exists(dump := f"{home}/{_dump_name(spec)}"):
        raise Refused(
            f"cannot start {run}: a restored dump is waiting to be loaded, but the unit has no `load` command",
            hint=f"add `dump` and `load` to its `data:`, or move {dump} away",
        )
    if spec.data is None:
        return {}
    data_dir = DataDirectory(home, spec)
    data_dir.prepare(run)
    if not (spec.data.load_at_start and data_dir.dump.exists()):
        return {}
    if owner := credentials(spec):
        set_owner(data_dir.dump, owner["user"], owner["group"], follow_symlinks=False)
        for directory in data_dir.dump.parents[:2]:
            directory.chmod(directory.stat().st_mode | 0o011)
    return {"HEADWORKS_DUMP": str(data_dir.dump)}


def abandoned_data(home: Path, old: Iterable[UnitSpec], new: Iterable[UnitSpec]) -> Iterator[str]:
    """Warn about each data directory and volume that a configuration change leaves behind, as after a rename."""
    old, new = list(old), list(new)
    nodes = {volume.name: unit.node for unit in new for volume in unit.volumes}
    for name, node in {volume.name: unit.node for unit in old for volume in unit.volumes if not volume.unit}.items():
        if name not in nodes:
            yield f"warning: volume {short(name)} becomes an orphan; its data stays until `hw volume rm`"
        elif nodes[name] != node:
            yield f"warning: the units of volume {short(name)} change their `node:`, but its data is not copied"
    before, after = ({DataDirectory(home, unit).path: unit for unit in units if unit.data} for units in (old, new))
    added = " or ".join(str(path) for path in after if path not in before)
    for path, unit in before.items():
        if path not in after:
            advice = f"; it is not moved to {added}" if added else ""
            yield f"warning: the data of {unit.name} stays in {path}, which is no longer in use{advice}"
        elif after[path].node != unit.node:
            yield f"warning: `node:` of {after[path].name} changes, but its data is not copied to another node"


def credentials(spec: UnitSpec) -> dict[str, Any]:
    """Arguments that make `subprocess.Popen` use the unit's `user:` and `group:`."""
    if effective_uid() != 0 or not (spec.user or spec.group):
        return {}
    account = account_named(spec.user) if spec.user else account_of(0)
    group = gid_named(spec.group) if spec.group else account.pw_gid
    return {"user": account.pw_uid, "group": group, "extra_groups": groups_of(account.pw_name, group)}


def _dump_name(spec: UnitSpec) -> str:
    return f"{Layout.VOLUMES}/{spec.full_name}.dump"
