"""The storage behind sized volumes: a preallocated image on a loop device, or an LVM logical volume."""

import os
import shlex
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

from headworks.errors import Refused
from headworks.foundation import files

TOOL_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
HEADROOM_BYTES = 256 * 10**6  # images leave this much of their file system free


def run_tool(*arguments: str | Path) -> str:
    """Run a system tool and return its stdout. Raises Refused."""
    command, env = list(map(str, arguments)), {"PATH": TOOL_PATH, "LC_ALL": "C"}
    try:
        result = subprocess.run(command, env=env, cwd="/", input="", capture_output=True, errors="replace", check=False)
    except FileNotFoundError:
        hint = "sized volumes require util-linux and e2fsprogs; volume groups also require lvm2"
        raise Refused(f"cannot run {command[0]}: it is not installed", hint=hint) from None
    if result.returncode:
        raise Refused(f"cannot run {shlex.join(command)}: {' '.join(result.stderr.split())[-500:]}")
    return result.stdout.strip()


class LoopImage:
    """An image file. Its blocks stay reserved, so a full outer disk cannot fail writes to the volume."""

    def __init__(self, path: Path, pool: Path) -> None:
        self.path, self.pool = path, str(pool)

    def available_bytes(self) -> int:
        """The room for new allocations in the pool."""
        directory = next(parent for parent in self.path.parents if parent.exists())
        return max(0, shutil.disk_usage(directory).free - HEADROOM_BYTES)

    def size_bytes(self) -> int:
        """The actual size, which exceeds the recorded one after an interrupted resize."""
        return self.path.stat().st_size

    def create(self, size_bytes: int) -> None:
        """Allocate the image, readable only by root."""
        self.path.touch(mode=0o600, exist_ok=False)
        self.extend(size_bytes)
        files.sync(self.path.parent)

    def extend(self, size_bytes: int) -> None:
        """Reserve all blocks up to this size. Never truncates."""
        run_tool("fallocate", "--length", str(size_bytes), self.path)
        files.sync(self.path)
        for device in self.devices():
            run_tool("losetup", "--set-capacity", device)

    def activation_script(self) -> str:
        """Shell commands that set `$device`. Discards are disabled because fstrim would release the reserved blocks."""
        return (
            f"device=$(losetup --find --show --nooverlap {shlex.quote(str(self.path))})\n"
            'echo 0 > "/sys/block/${device##*/}/queue/discard_max_bytes"\n'
        )

    def devices(self) -> list[str]:
        """The active device, if any."""
        return run_tool("losetup", "--noheadings", "--output", "NAME", "--associated", self.path).split()

    def remove(self) -> None:
        """Delete the image, if it exists."""
        for device in self.devices():
            queue = Path("/sys/block", os.path.basename(device), "queue")
            with suppress(OSError):  # the setting can outlive the image
                (queue / "discard_max_bytes").write_text((queue / "discard_max_hw_bytes").read_text())
            run_tool("losetup", "--detach", device)
        files.remove_durably(self.path)


class LogicalVolume:
    """An LVM volume, with the methods of `LoopImage`. Reused extents hold old data, so raw devices are zeroed."""

    def __init__(self, group: str, name: str, *, is_raw: bool) -> None:
        self._group, self._name, self._is_raw = group, name, is_raw
        self.path, self.pool = Path("/dev", group, name), f"the volume group {group}"

    def available_bytes(self) -> int:
        return int(run_tool("vgs", "--noheadings", "--nosuffix", "--units=b", "--options=vg_free", self._group))

    def size_bytes(self) -> int:
        return int(run_tool("lvs", "--noheadings", "--nosuffix", "--units=b", "--options=lv_size", self.path))

    def create(self, size_bytes: int) -> None:
        run_tool("lvcreate", "--yes", f"--size={size_bytes}b", f"--name={self._name}", self._group)
        self._zero_from(0)

    def extend(self, size_bytes: int) -> None:
        if (old_bytes := self.size_bytes()) < size_bytes:
            run_tool("lvextend", f"--size={size_bytes}b", self.path)
            self._zero_from(old_bytes)

    def activation_script(self) -> str:
        return f'device={shlex.quote(str(self.path))}\n[ -b "$device" ] || lvchange --activate y "$device"\n'

    def devices(self) -> list[str]:
        return [str(self.path)] if self.path.exists() else []

    def remove(self) -> None:
        if self._name in run_tool("lvs", "--noheadings", "--options=lv_name", self._group).split():
            run_tool("lvremove", "--yes", self.path)

    def _zero_from(self, offset: int) -> None:
        if self._is_raw:
            run_tool("blkdiscard", "--force", "--zeroout", f"--offset={offset}", self.path)
            files.sync(self.path)
