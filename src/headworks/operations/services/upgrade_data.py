"""The record of a service upgrade, and its changes to the data directory. `upgrade.py` orders the steps.

The old data is renamed or copied, never modified. A dump is loaded by the same mechanism as after a restore.
"""

import asyncio
import shutil
import stat
import subprocess
from pathlib import Path
from typing import Literal

from headworks.config.recipes.pins import Pin
from headworks.config.recipes.versions import major
from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.foundation.sizes import size
from headworks.host.data_directories import DataDirectory
from headworks.host.procedures import Record
from headworks.host.service_data import OLD_DATA_INFIX
from headworks.host.volumes.contents import content_bytes
from headworks.host.volumes.local import APPLY, LocalVolume, volumes_of
from headworks.model.specs import PlatformSpec
from headworks.native.accounts import effective_uid
from headworks.native.files import set_owner
from headworks.operations.services.removal import delete
from headworks.system.runs.data_hooks import published_installation, run_unit_hook

Method = Literal["restart", "dump", "copy"]


class UpgradeRecord(Record):
    """The content of `runtime/service-upgrades/NAME.json`."""

    service: str
    old: Pin
    new: Pin
    method: Method
    timestamp: str
    clients: list[str]  # the instances that the upgrade holds


def choose_method(data_dir: DataDirectory | None, old: Pin, new: Pin, *, is_running: bool) -> Method:
    """How the data reaches the new version. Raises Refused."""
    if data_dir is not None and data_dir.has_vanished() and not data_dir.dump.exists():
        message = f"cannot upgrade {data_dir.spec.name}: {data_dir.path} held data and is now missing or empty"
        raise Refused(message, hint="mount its disk, or restore a backup")
    new_major = major(new.programs.version)
    has_same_major = new_major != "" and major(old.programs.version) == new_major
    is_compatible = old.programs == new.programs or has_same_major
    if data_dir is None or is_compatible or data_dir.dump.exists() or data_dir.is_empty():
        return "restart"
    if data_dir.path.resolve().is_mount():
        hint = "move the data to a subdirectory of that disk, and link to it"
        raise Refused(f"cannot upgrade {data_dir.spec.name}: {data_dir.path} is a mount point", hint=hint)
    _check_space(data_dir)
    was_replaced = bool(old.programs.version) and old.programs.directories == new.programs.directories
    return "dump" if data_dir.data.dump and (is_running or not was_replaced) else "copy"


def _check_space(data_dir: DataDirectory) -> None:
    """The old data stays in a sized volume, beside the new data."""
    for volume in (LocalVolume(data_dir.home, spec) for spec in volumes_of(data_dir.home, data_dir.spec) if spec.unit):
        if volume.allocation() is None:
            continue
        needed, free = content_bytes(data_dir.path), shutil.disk_usage(data_dir.path).free
        if needed > free:
            problem = f"a second copy of its data needs {size(needed)}, but {volume.name} has only {size(free)} free"
            hint = f"increase `data.size`, and run `hw apply` and `{APPLY}`"
            raise Refused(f"cannot upgrade {data_dir.spec.name}: {problem}", hint=hint)


class UpgradeData:
    """The data of an upgrade by dump or copy. Except for `dump`, methods require a stopped service."""

    def __init__(self, data_dir: DataDirectory, record: UpgradeRecord) -> None:
        self._data_dir, self._record, self._path = data_dir, record, data_dir.path.resolve()
        self.previous = Path(f"{self._path}{OLD_DATA_INFIX}{record.timestamp}")
        self._partial = Path(f"{data_dir.dump if record.method == 'dump' else self.previous}.partial")

    def dump(self, platform: PlatformSpec, run: str) -> None:
        """Dump the running service."""
        installation = published_installation(self._data_dir.home)
        self._partial.touch(mode=0o600)
        with self._partial.open("wb") as dump:
            problem = asyncio.run(run_unit_hook("dump", installation, platform, self._data_dir.spec, run, dump=dump))
        if problem or not self._partial.stat().st_size:
            raise Error(problem or "the dump command wrote nothing to stdout")
        files.sync(self._partial)

    def set_aside(self) -> None:
        """Keep the old data in `previous`, and prepare the data directory for the new version."""
        self._data_dir.record_if_filled()  # from here on, the service refuses to start empty
        if self._record.method == "copy":
            command = ["cp", "-aT", "--reflink=auto", str(self._path), str(self._partial)]
            result = subprocess.run(command, capture_output=True, errors="replace", check=False)
            if result.returncode:
                raise Error(result.stderr.partition("\n")[0] or "the copy was interrupted")
            files.sync_tree(self._partial)
            self._partial.rename(self.previous)
            files.sync(self._path.parent)
            return
        status = self._path.stat()
        self._path.rename(self.previous)
        self._path.mkdir(mode=stat.S_IMODE(status.st_mode))
        if effective_uid() == 0:
            set_owner(self._path, status.st_uid, status.st_gid, follow_symlinks=False)
        files.sync(self._path.parent)
        self._partial.rename(self._data_dir.dump)
        files.sync(self._data_dir.dump.parent)

    def put_back(self) -> None:
        """Undo `dump` and `set_aside` from any point. Data that may have been served since is kept."""
        delete(self._partial)
        if self.previous.exists():
            if self._data_dir.dump.exists() or self._data_dir.is_empty():
                delete(self._path)
            elif self._record.phase == "preparing":  # the directory holds the current data of the old version
                return
            else:
                self._path.rename(f"{self.previous}-failed")
            self.previous.rename(self._path)
            files.sync(self._path.parent)
        if not self._data_dir.is_empty():
            delete(self._data_dir.dump)
            self._data_dir.record_if_filled()
