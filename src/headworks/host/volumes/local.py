"""A volume as the platform's user sees it, in the home:

    volumes/APP/NAME.volume           a directory, or a symlink into the allocation of a sized volume
    volumes/APP/NAME.moving           the directory, while its files are being moved into an allocation
    runtime/volumes/APP/NAME.volume   records that the volume exists, so that it is never replaced by an empty one

A volume may become empty: queues drain and files expire. It counts as lost if it is missing, or if it was on another
file system and only the empty mount point is left.

The volume `APP/UNIT.data` is the unit's data directory, `volumes/APP/UNIT`. `host/data_directories.py` creates it and
keeps its record. It stays usable until it is allocated, so neither a new `size` nor a restore stops a database.
"""

import os
import shlex
import shutil
from pathlib import Path
from typing import Literal, NamedTuple

from headworks.errors import Corrupt, Refused, Unavailable
from headworks.foundation import files
from headworks.foundation.sizes import size
from headworks.home import Layout
from headworks.host.containers.owned_files import remove_tree
from headworks.host.volumes.allocations import RECORD, AllocationRecord, read_allocation
from headworks.host.volumes.contents import processes_using
from headworks.host.volumes.devices import run_tool
from headworks.model.specs import UnitSpec
from headworks.model.state import State
from headworks.model.supervision.volumes import DATA_SUFFIX, SUFFIX, VolumeSpec, is_volume_name, volume_path
from headworks.names import short
from headworks.native.files import set_owner

APPLY = "sudo hw volume apply"
MOVING = ".moving"
_EXTERNAL = "external"  # content of the record if the volume is not on the home's file system

VolumeState = Literal["ready", "new", "pending", "resize", "unavailable", "orphan"]


class VolumeCondition(NamedTuple):
    """The state of a volume. `reason` completes the phrase "volume NAME …"."""

    state: VolumeState
    reason: str = ""
    hint: str = ""

    @property
    def is_usable(self) -> bool:
        return self.state in ("ready", "new", "resize")


class LocalVolume:
    """One volume on this node. `relative_path` and `record_name` are relative to the home."""

    def __init__(self, home: str | Path, spec: VolumeSpec) -> None:
        if not is_volume_name(spec.name):
            raise Refused(f"cannot use the volume {spec.name[:200]!r}: invalid name", hint="write NAME or APP/NAME")
        self.home, self.spec, self.name = Path(home), spec, short(spec.name)
        self.relative_path = volume_path(spec.name)
        self.record_name = Layout.VOLUME_RECORDS + self.relative_path.removeprefix(Layout.VOLUMES)
        self.path, self._record = self.home / self.relative_path, self.home / self.record_name
        self._moving = self.home / Layout.VOLUMES / f"{spec.name}{MOVING}"

    def has_left_home(self) -> bool:
        """Whether the files are in an allocation, or being moved there. Does not access the allocation's disk."""
        suffix = f"/{self.spec.name.replace('/', '.')}/mount/data"
        return os.readlink(self.path).endswith(suffix) if self.path.is_symlink() else self._moving.exists()

    def allocation_directory(self) -> Path | None:
        """The allocation that the symlink points into. The link is untrusted: root must not act on this path."""
        directory = self.path.readlink().parent.parent if self.path.is_symlink() else None
        return directory if directory and directory.is_absolute() and (directory / RECORD).exists() else None

    def allocation(self) -> AllocationRecord | None:
        """The record of that allocation."""
        directory = self.allocation_directory()
        return read_allocation(directory) if directory else None

    def is_lost(self) -> bool:
        """Whether the volume existed and its content is now out of reach."""
        if not self.path.exists():
            return self.path.is_symlink() or (self._record.exists() and not self._moving.exists())
        return files.lines_of(self._record) == [_EXTERNAL] and not self._is_external() and not _has_files(self.path)

    def condition(self) -> VolumeCondition:
        """Compare the volume with its spec."""
        try:
            return self._condition()
        except (OSError, Corrupt) as error:
            return VolumeCondition("unavailable", f"cannot be read ({error})", "check its disk and permissions")

    def _condition(self) -> VolumeCondition:
        spec, allocation = self.spec, self.allocation()
        if self.is_lost():
            if allocation is not None and not self.path.readlink().parent.is_mount():
                return VolumeCondition("unavailable", "is not mounted", f"run `{APPLY}`")
            return VolumeCondition("unavailable", "is missing", self._recovery_hint())
        # A failed deployment is rolled back, so the command must not depend on the applied configuration.
        request = f" {self.name}={_format_exact_size(spec.size_bytes)}" if "/" in self.name and spec.size_bytes else ""
        hint = f"run `{APPLY}{request}{' --block' if request and spec.block else ''}`"
        if spec.unit:
            hint = f"run `{APPLY}`"
        if allocation is None:
            if self._moving.exists():
                return VolumeCondition("pending", "is being moved into a file system", f"if interrupted, {hint}")
            if spec.size_bytes and spec.unit:
                hint = f"run `hw stop {short(spec.unit)}`, `{APPLY}` and `hw start {short(spec.unit)}`"
                return VolumeCondition("resize", "is not allocated, so its size is not limited", hint)
            if spec.size_bytes:
                return VolumeCondition("pending", "is not allocated", hint)
            return VolumeCondition("ready" if self.path.exists() else "new")
        if allocation.block != spec.block:
            return VolumeCondition("unavailable", "was allocated with another `kind`", "use another volume name")
        if spec.size_bytes != allocation.size_bytes:
            reason = f"has a size of {size(allocation.size_bytes)}, which differs from its declaration"
            if spec.size_bytes < allocation.size_bytes:
                hint = f"declare `size: {_format_exact_size(allocation.size_bytes)}` or more"
            return VolumeCondition("resize", reason, hint)
        return VolumeCondition("ready")

    def check_usable(self, run: str) -> VolumeState:
        """Return the state, or raise Unavailable if it prevents a start."""
        condition = self.condition()
        if not condition.is_usable:
            raise Unavailable(f"cannot start {run}: volume {self.name} {condition.reason}; {condition.hint}")
        return condition.state

    def prepare(self, run: str, owner: tuple[int, int] | None = None) -> None:
        """Make the volume ready for a run, or raise Unavailable. `owner` takes over a volume that belongs to root."""
        if self.check_usable(run) == "new":
            self._create_parents()
            _make_directory(self.path, 0o770 if owner else 0o700)
        if self.spec.unit and not self.path.is_symlink():
            return
        if owner is not None and self.path.stat().st_uid == 0:
            set_owner(self.path, *owner)
            self.path.chmod(0o700 if self.spec.unit else 0o770)
        self._write_record()

    def check_link(self, target: Path, *, is_new: bool) -> None:
        """Raise Refused if linking to an allocation would hide existing data, or replace lost data with nothing."""
        failure = f"cannot allocate {self.name}"
        if self.path.is_symlink() and self.path.readlink() != target:
            hint = "pass the --directory that it was created with, or replace the link with a copy of its files"
            raise Refused(f"{failure}: {self.path} links to {self.path.readlink()}", hint=hint)
        if is_new and self.is_lost():
            raise Refused(f"{failure}: it existed before and is now missing", hint=self._recovery_hint())
        if self.has_directory() and (self.spec.block or self.path.is_mount()):
            raise Refused(f"{failure}: {self.path} cannot be converted", hint="declare a volume with another name")

    def has_directory(self) -> bool:
        """Whether the files are in the home, as they are after a restore."""
        return not self.path.is_symlink() and (self.path.exists() or self._moving.exists())

    def link(self, target: Path) -> None:
        """Point the volume at an attached allocation, after moving any existing files there."""
        if not self.path.is_symlink():
            self._create_parents()
            if self.has_directory():
                self._copy_to(target)
            elif not self.spec.block:
                _make_directory(target, 0o700)
            self.path.symlink_to(target)
            files.sync(self.path.parent)
        if self.is_lost():
            raise Refused(f"cannot use {self.name}: {target} is missing", hint=self._recovery_hint())
        self._write_record()
        if self._moving.exists():
            remove_tree(self.home, self._moving)

    def check_unused(self, verb: str) -> None:
        """Raise Refused if a process has the volume open."""
        if pids := processes_using(self.path) + processes_using(self._moving):
            raise Refused(f"cannot {verb} {self.name}: process {pids[0]} is using it", hint="stop that process first")

    def remove(self) -> None:
        """Delete the volume from the home. Neither the target of a symlink nor a plain data directory is touched."""
        if self.spec.unit and not self.has_left_home():
            return
        for path in (self.path, self._moving):
            if path.is_symlink():
                files.remove_durably(path)
            elif path.is_mount():
                raise Refused(f"cannot remove {self.name}: {path} is a mount point", hint="unmount it first")
            elif path.exists():
                remove_tree(self.home, path)
        files.remove_durably(self._record)
        files.remove_durably(self._record.with_name(f"@{self._record.name}"))  # of `data: {volume: …}`

    def _copy_to(self, target: Path) -> None:
        """Renaming the directory blocks new runs. The copy gets its final name only when it is complete and durable."""
        partial = target.with_name("incoming")
        if self.path.exists():
            self.path.rename(self._moving)
            files.sync(self.path.parent)
        try:
            self.check_unused("move")
            if _has_files(target):
                message = f"cannot move {self.name}: both {self.path} and {target} contain files"
                raise Refused(message, hint="move away the directory that you do not want, and try again")
            remove_tree(self.home, partial)
            run_tool("cp", "--archive", "--no-target-directory", self._moving, partial)
            files.sync_file_system(partial)
            partial.rename(target)
            files.sync(target.parent)
        except BaseException:
            self._moving.rename(self.path)
            shutil.rmtree(partial, ignore_errors=True)
            raise

    def _recovery_hint(self) -> str:
        paths = [self._record, self.path] if self.path.is_symlink() else [self._record]
        return f"mount its disk or restore a backup, or start empty after `rm {shlex.join(map(str, paths))}`"

    def _is_external(self) -> bool:
        return self.path.stat().st_dev != self.home.stat().st_dev

    def _create_parents(self) -> None:
        for directory in (self.path.parent.parent, self.path.parent):
            _make_directory(directory, 0o711)

    def _write_record(self) -> None:
        if self.spec.unit:
            return
        content = _EXTERNAL if self._is_external() else "home"
        if files.lines_of(self._record) != [content]:
            for directory in (self._record.parent.parent, self._record.parent):
                _make_directory(directory, 0o700)
            files.replace(self._record, content.encode(), durable=True, shared=True)


def volumes_of(home: str | Path, unit: UnitSpec) -> tuple[VolumeSpec, ...]:
    """The volumes of a unit. A data directory remains a volume after its `size` has been removed."""
    if unit.data is None or unit.content or unit.data.volume or any(volume.unit for volume in unit.volumes):
        return unit.volumes
    spec = VolumeSpec(unit.full_name + DATA_SUFFIX, backup=unit.data.backup)
    return (*unit.volumes, spec) if LocalVolume(home, spec).has_left_home() else unit.volumes


def declared_volumes(home: str | Path, state: State) -> dict[str, VolumeSpec]:
    """The volumes of this node's units. During a rolling update, the new release's settings take precedence."""
    previous = [spec.unit for specs in state.previous.values() for spec in specs.values()]
    units = [*previous, *(state.spec.units.values() if state.spec is not None else ())]
    return {volume.name: volume for unit in units if unit.here != () for volume in volumes_of(home, unit)}


def stored_volumes(home: Path) -> dict[str, VolumeSpec]:
    """All volumes that exist or are recorded in a home, with default settings."""
    patterns = ((Layout.VOLUMES, SUFFIX), (Layout.VOLUMES, MOVING), (Layout.VOLUME_RECORDS, SUFFIX))
    names = (f"{path.parent.name}/{path.stem}" for top, end in patterns for path in (home / top).glob(f"*/*{end}"))
    volumes = {name: VolumeSpec(name) for name in names if is_volume_name(name)}
    for path in (home / Layout.VOLUMES).glob("*/*"):
        spec = VolumeSpec(f"{path.parent.name}/{path.name}{DATA_SUFFIX}")
        if is_volume_name(spec.name) and LocalVolume(home, spec).has_left_home():
            volumes[spec.name] = spec
    return volumes


def _format_exact_size(size_bytes: int) -> str:
    units = (("GB", 10**9), ("GiB", 1 << 30), ("MB", 10**6), ("MiB", 1 << 20), ("B", 1))
    return next(f"{size_bytes // factor}{unit}" for unit, factor in units if size_bytes % factor == 0)


def _has_files(path: Path) -> bool:
    return path.is_dir() and any(path.iterdir())


def _make_directory(path: Path, mode: int) -> None:
    if not path.is_dir():
        path.mkdir(mode=mode, exist_ok=True)
        path.chmod(mode)
        files.sync(path.parent)
