"""The root-owned side of sized volumes. Each has a directory `ROOT/PLATFORM/APP.NAME` with:

    allocation.json   the `AllocationRecord`
    image             the storage, unless LVM provides it
    attach.sh         mounts the volume; run by `hw volume apply` and by a systemd unit, without Headworks' code
    mount/data        the target of the symlink in the home

`data` is inside the mount, so the symlink dangles while the volume is unmounted and nothing can write to the disk
underneath. For a block volume, `mount` is a tmpfs and `data` a device node: the node cannot outlive its device number,
and `umount` fails while it is open.
"""

import errno
import hashlib
import os
import re
import secrets
import shlex
import stat
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

import msgspec

from headworks.errors import Conflict, Corrupt, Refused
from headworks.foundation import files
from headworks.foundation.sizes import size
from headworks.host import systemd
from headworks.host.volumes.devices import LogicalVolume, LoopImage, run_tool
from headworks.model.supervision.volumes import SIZE_BYTES_MAX, SIZE_BYTES_MIN, VolumeSpec, is_volume_name
from headworks.names import short
from headworks.native.files import open_descriptor
from headworks.native.locks import lock_file

DEFAULT_ROOT = Path("/var/lib/headworks-volumes")
RECORD = "allocation.json"
ALIGNMENT_BYTES = 4096
_SAFE_PATH = re.compile(r"[\w./+-]+", re.ASCII)  # needs no escaping in a systemd unit
_VOLUME_GROUP = re.compile(r"\w[\w.+-]{0,49}", re.ASCII)


class AllocationRecord(msgspec.Struct, frozen=True):
    """Written before any storage is allocated, so that an interrupted command can be repeated."""

    id: str  # names the systemd unit and the logical volume; random, so it never matches existing storage
    size_bytes: int
    block: bool
    volume_group: str
    uid: int
    gid: int
    complete: bool = False  # incomplete allocations hold no data worth keeping


def read_allocation(directory: Path) -> AllocationRecord | None:
    """The record in a directory, if there is one. Raises Corrupt."""
    try:
        return msgspec.json.decode((directory / RECORD).read_bytes(), type=AllocationRecord)
    except FileNotFoundError, NotADirectoryError:
        return None
    except msgspec.DecodeError as error:
        raise Corrupt(f"cannot read {directory / RECORD}: {error}", hint="repair the file as root") from None


class Allocation:
    """The storage of one sized volume."""

    def __init__(self, directory: Path, record: AllocationRecord) -> None:
        self.directory, self.record = directory, record
        self._mount, self._script = directory / "mount", directory / "attach.sh"
        self.target = self._mount / "data"
        self._unit = systemd.SYSTEM_UNITS / f"{record.id}.service"
        self.storage: LoopImage | LogicalVolume = LoopImage(directory / "image", directory.parent.parent)
        if record.volume_group:
            self.storage = LogicalVolume(record.volume_group, record.id, is_raw=record.block)

    def create(self) -> None:
        """Allocate and format the storage."""
        record = self.record
        for directory in (self.directory.parent, self.directory, self._mount):
            directory.mkdir(mode=0o755, exist_ok=True)
            files.sync(directory.parent)
        self._update()
        self.storage.create(_aligned(record.size_bytes))
        if not record.block:
            options = f"nodiscard,lazy_itable_init=0,root_owner={record.uid}:{record.gid}"
            # `-T default` avoids the 1 KiB blocks of small file systems, which suit a grown volume badly.
            run_tool("mkfs.ext4", "-qF", "-m0", "-T", "default", "-E", options, self.storage.path)
            self.storage.extend(_aligned(record.size_bytes))  # mkfs may have punched holes
        files.replace(self._script, self._attach_script().encode(), durable=True, mode=0o644)
        self._update(complete=True)

    def attach(self) -> None:
        """Mount the volume, unless it is mounted."""
        run_tool("sh", self._script)

    def attach_at_boot(self, platform_service: str) -> None:
        """Install a systemd unit. The platform does not require it, so a lost volume affects only its own units."""
        lines = ["[Unit]", f"Description=Headworks volume {self.directory.name}", f"RequiresMountsFor={self.directory}"]
        if self.record.volume_group:
            device = run_tool("systemd-escape", "--path", "--suffix=device", self.storage.path)
            lines += [f"Wants={device}", f"After={device}"]
        lines += [f"Before={platform_service}", "", "[Service]", "Type=oneshot", "RemainAfterExit=yes"]
        lines += ["TimeoutStartSec=5min", f"ExecStart=/bin/sh {self._script}"]
        lines += ["", "[Install]", "WantedBy=multi-user.target", ""]
        files.replace(self._unit, "\n".join(lines).encode(), durable=True, mode=0o644)
        if not (systemd.SYSTEM_UNITS / "multi-user.target.wants" / self._unit.name).exists():
            systemd.set_enabled(self._unit.name, enabled=True)

    def grow(self, size_bytes: int) -> None:
        """Grow the attached volume. Can be repeated after an interruption."""
        with ExitStack() as stack:
            if self.record.block and self.record.volume_group:  # zeroing the new extents must not race with a writer
                self._detach()
                stack.callback(self.attach)
            self.storage.extend(_aligned(size_bytes))
        if not self.record.block:
            run_tool("resize2fs", self.storage.devices()[0])
            files.sync_file_system(self._mount)
            self.storage.extend(_aligned(size_bytes))
        self._update(size_bytes=size_bytes)

    def remove(self) -> None:
        """Delete the storage. Raises Refused, with nothing changed, if it is in use."""
        self._detach()
        self.storage.remove()
        if self._unit.exists():
            systemd.set_enabled(self._unit.name, enabled=False)
            files.remove_durably(self._unit)
        if self.directory.exists():
            for path in sorted(self.directory.iterdir(), key=lambda path: path.name == RECORD):
                (path.rmdir if path == self._mount else path.unlink)()
            self.directory.rmdir()
            files.sync(self.directory.parent)

    def _detach(self) -> None:
        if self._mount.is_mount():
            run_tool("umount", self._mount)
            self._mount.rmdir()  # also unmounts the copies in namespaces that were created meanwhile, as by a drill
            self._mount.mkdir(mode=0o755)
        for device in self.storage.devices():
            try:
                os.close(open_descriptor(device, os.O_RDONLY | os.O_EXCL))
            except OSError as error:
                if error.errno != errno.EBUSY:
                    raise
                self.attach()
                hint = "it is mounted elsewhere, for example in a container"
                raise Refused(f"cannot detach {self.directory.name}: {device} is in use", hint=hint) from None

    def _attach_script(self) -> str:
        script = f"set -eu\numask 077\ncd {shlex.quote(str(self.directory))}\n{self.storage.activation_script()}"
        if not self.record.block:  # initializing inode tables in the background would punch holes in an image
            return script + 'mountpoint -q mount || mount -t ext4 -o nosuid,nodev,noinit_itable "$device" mount\n'
        return script + (
            "mountpoint -q mount || mount -t tmpfs -o nosuid,noexec,size=4k,mode=755 hw-volume mount\n"
            "[ -b mount/data ] || mknod -m 660 mount/data b $(stat -Lc '0x%t 0x%T' \"$device\")\n"
            f"chown --from=0 +{self.record.uid}:+{self.record.gid} mount/data\n"
        )

    def _update(self, **changes: int) -> None:
        self.record = msgspec.structs.replace(self.record, **changes)
        files.replace(self.directory / RECORD, msgspec.json.encode(self.record), durable=True, mode=0o644)


class Allocator:
    """The allocations of one platform. They are keyed by its user and home, so it cannot claim those of another."""

    def __init__(self, root: Path, home: Path, uid: int, gid: int) -> None:
        self._root, self._owner = root.resolve(), (uid, gid)
        self._directory = self._root / f"{uid}-{hashlib.sha256(bytes(home.resolve())).hexdigest()[:12]}"

    def all(self) -> dict[str, Path]:
        """The directory of each allocation, by volume name. Needs no root."""
        return {path.parent.name.replace(".", "/", 1): path.parent for path in self._directory.glob(f"*/{RECORD}")}

    def find(self, name: str) -> Allocation | None:
        """The allocation of a volume, if it has one."""
        record = read_allocation(self._directory_of(name))
        return None if record is None else Allocation(self._directory_of(name), record)

    @contextmanager
    def locked(self) -> Iterator[None]:
        """Check that only root controls the root directory, create it, and exclude concurrent commands."""
        if not _SAFE_PATH.fullmatch(str(self._root)):
            hint = "use only letters, digits and `/._+-`"
            raise Refused(f"cannot store volumes in {self._root}: the path contains special characters", hint=hint)
        with ExitStack() as stack:
            stack.callback(os.umask, os.umask(0o022))
            for directory in (*reversed(self._root.parents), self._root):
                if not os.path.lexists(directory):
                    directory.mkdir()
                    files.sync(directory.parent)
                status = directory.lstat()
                is_sticky_parent = directory != self._root and status.st_mode & stat.S_ISVTX
                if status.st_uid != 0 or (status.st_mode & 0o022 and not is_sticky_parent):
                    message = f"cannot store volumes in {self._root}: users other than root can modify {directory}"
                    raise Refused(message, hint="choose another directory with --directory")
            lock = open_descriptor(self._root / "lock", os.O_RDWR | os.O_CREAT, 0o600)
            stack.callback(os.close, lock)
            try:
                lock_file(lock, wait=False)
            except BlockingIOError:
                raise Conflict("another `hw volume` command is in progress", hint="wait for it to finish") from None
            yield

    def plan(self, specs: Sequence[VolumeSpec], volume_group: str = "") -> dict[VolumeSpec, Allocation]:
        """Validate all requests and check that they fit together. Allocations that are not `complete` are new."""
        if volume_group and not _VOLUME_GROUP.fullmatch(volume_group):
            raise Refused(f"cannot use the volume group {volume_group!r}: invalid name", hint="list groups with `vgs`")
        plan = {spec: self._allocation_for(spec, volume_group) for spec in specs}
        needed = Counter[str]()
        for spec, allocation in plan.items():
            allocated = allocation.storage.size_bytes() if allocation.record.complete else 0
            needed[allocation.storage.pool] += max(0, spec.size_bytes - allocated)
        for pool, storage in {allocation.storage.pool: allocation.storage for allocation in plan.values()}.items():
            if needed[pool] and needed[pool] > (available := storage.available_bytes()):
                message = f"cannot allocate {size(needed[pool])}: only {size(available)} is available in {pool}"
                raise Refused(message, hint="nothing was changed; free some space or reduce the sizes")
        return plan

    def discard_incomplete(self) -> None:
        """Remove the leftovers of an interrupted creation."""
        for allocation in map(self.find, self.all()):
            if allocation is not None and not allocation.record.complete:
                allocation.remove()

    def _allocation_for(self, spec: VolumeSpec, volume_group: str) -> Allocation:
        allocation, directory, name = self.find(spec.name), self._directory_of(spec.name), short(spec.name)
        if not SIZE_BYTES_MIN <= spec.size_bytes <= SIZE_BYTES_MAX:
            hint = f"allowed: {size(SIZE_BYTES_MIN)} to {size(SIZE_BYTES_MAX)}"
            raise Refused(f"cannot allocate {name}: the size is out of range", hint=hint)
        if allocation is None and (directory / "attach.sh").exists():
            raise Corrupt(f"cannot allocate {name}: {directory} has no {RECORD}", hint="move the directory away")
        if allocation is None or not allocation.record.complete:
            id = f"hw-volume-{directory.name[:30]}-{secrets.token_hex(4)}"
            return Allocation(directory, AllocationRecord(id, spec.size_bytes, spec.block, volume_group, *self._owner))
        if allocation.record.block != spec.block:
            raise Refused(f"cannot change the kind of {name}", hint="declare a volume with another name")
        if spec.size_bytes < allocation.record.size_bytes:
            hint = f"declare `size: {allocation.record.size_bytes}B` or more, or copy the data to a new volume"
            raise Refused(f"cannot shrink {name} from {size(allocation.record.size_bytes)}", hint=hint)
        return allocation

    def _directory_of(self, name: str) -> Path:
        if not is_volume_name(name):
            raise Refused(f"cannot use the volume {name[:200]!r}: invalid name", hint="write NAME or APP/NAME")
        return self._directory / name.replace("/", ".")


def allocate(plan: dict[VolumeSpec, Allocation], platform_service: str | None) -> None:
    """Execute a plan. A failure removes all new volumes; growth cannot be undone, so it comes last.

    `platform_service` is None if the volumes are not to be attached at boot.
    """
    with ExitStack() as rollback:
        for allocation in plan.values():
            if not allocation.record.complete:
                rollback.callback(allocation.remove)
                allocation.create()
            allocation.attach()
            if platform_service is not None:
                allocation.attach_at_boot(platform_service)
        for spec, allocation in plan.items():
            if spec.size_bytes > allocation.record.size_bytes:
                allocation.grow(spec.size_bytes)
        rollback.pop_all()


def _aligned(size_bytes: int) -> int:
    return size_bytes + -size_bytes % ALIGNMENT_BYTES
