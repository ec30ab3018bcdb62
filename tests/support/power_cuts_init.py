"""PID 1 of a machine of `power_cuts.py`: mounts the disk, waits for a line on stdin, and cuts the power.

When it exits, the kernel kills the other processes of its PID namespace and releases the mount. That also happens when
the test dies, because stdin closes.
"""

import fcntl
import os
import signal
import struct
import subprocess
import sys
import uuid
from contextlib import suppress
from pathlib import Path

EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
LOOP_MAJOR = 7
# No implicit flush when a file is replaced (as on XFS), and no periodic journal commit during a test.
MOUNT_OPTIONS = "loop,noauto_da_alloc,commit=600"


def open_own_disk(image: Path, mount_point: Path) -> int:
    """The descriptor for the shutdown. Refuses every file system but the one in `image`."""
    device = mount_point.stat().st_dev
    backing_file = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/loop/backing_file")
    if os.major(device) != LOOP_MAJOR or not image.samefile(backing_file.read_text().strip()):
        sys.exit(f"{mount_point} is not on the loop device of {image}")
    descriptor = os.open(mount_point, os.O_RDONLY | os.O_DIRECTORY)
    assert os.fstat(descriptor).st_dev == device
    return descriptor


def main(image: Path, disk: Path, etc: Path | None = None) -> None:
    """One boot of the machine. The files in `etc` appear in its /etc, which is then read-only."""
    if os.getpid() != 1:
        sys.exit("not in a PID namespace of its own")
    subprocess.run(["mount", "-o", MOUNT_OPTIONS, image, disk.parent], check=True)
    descriptor = open_own_disk(image, disk.parent)
    canary = disk.with_name("canary")
    if canary.exists() and canary.read_bytes():
        sys.exit("the last power cut lost no data: an unsynced file survived")
    disk.mkdir(exist_ok=True)
    os.fsync(descriptor)
    boot_id = image.with_name("boot_id")
    boot_id.write_text(f"{uuid.uuid4()}\n")
    subprocess.run(["mount", "--bind", boot_id, "/proc/sys/kernel/random/boot_id"], check=True)
    if etc is not None:
        subprocess.run(["mount", "-t", "overlay", "-o", f"ro,lowerdir={etc}:/etc", "hw-test", "/etc"], check=True)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reaps orphans
    print("ready", flush=True)

    request = sys.stdin.readline()
    for pid in {int(name) for name in os.listdir("/proc") if name.isdigit()} - {1}:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGSTOP)  # no process may react to the errors of a dead disk
    if request == "journal\n":  # syncing a new file commits the journal
        os.fsync(os.open(f"commit-{uuid.uuid4()}", os.O_WRONLY | os.O_CREAT, dir_fd=descriptor))
    with suppress(OSError):  # the test may have filled the disk
        canary.write_text("never synced")
    fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", NO_LOG_FLUSH))


if __name__ == "__main__":
    main(*map(Path, sys.argv[1:]))
