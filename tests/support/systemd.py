"""An isolated machine that runs a real systemd as PID 1 of its own namespaces.

It shares the host's files, but has its own /run, /etc, units, cgroups, root platforms and processes, and cannot change
kernel settings. Everything is discarded when its PID 1 exits.

    with systemd() as inside:
        subprocess.run([*inside, "systemctl", "start", "web"])
"""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.waiting import wait_for

BINARY = "/lib/systemd/systemd"
TARGETS = "sysinit basic multi-user shutdown umount final sockets timers paths slices local-fs network network-online"
# Tests install these themselves, so a machine must not inherit them from the host.
PURGE_SERVERS = """
installed=$(dpkg-query -Wf '${db:Status-Status} ${Package}\\n' 'nginx*' 'libnginx-*' openssh-server needrestart \\
    2>/dev/null | awk '$1 != "not-installed" { print $2 }')
[ -z "$installed" ] || DEBIAN_FRONTEND=noninteractive PATH=$PATH:/usr/sbin:/sbin apt-get purge -qy $installed
"""
MACHINE = f"""
set -e
echo $$ > "$1/cgroup.procs"
exec unshare --mount --pid --fork --cgroup --ipc --uts --kill-child --mount-proc $3 sh -ec '
    mount --make-rprivate /
    if [ "$1" ]; then
        mount -t tmpfs -o mode=755 tmpfs "$1"
        mkdir "$1/changes" "$1/work" "$1/disk"
        mount -t overlay -o "lowerdir=$2,upperdir=$1/changes,workdir=$1/work" overlay "$1/disk"
        for folder in dev proc sys; do mount --rbind /$folder "$1/disk/$folder"; done
        cd "$1/disk"
        pivot_root . mnt
        umount --lazy /mnt
        ip link set lo up
    fi
    if [ -d ~root/.headworks ]; then mount -t tmpfs -o mode=755 tmpfs ~root/.headworks; fi
    mount -t tmpfs tmpfs /run
    mkdir -p /run/systemd/system /run/lock
    if [ -z "$1" ]; then
        mkdir -p /run/etc/changes /run/etc/work
        cp /etc/hosts /run/etc/changes
        mount -t overlay -o lowerdir=/etc,upperdir=/run/etc/changes,workdir=/run/etc/work overlay /etc
    fi
    umount --recursive --lazy /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount --bind /proc/sys /proc/sys
    mount -o remount,ro,bind /proc/sys
    for folder in /lib/systemd/system /lib/systemd/system-generators /etc/systemd/system; do
        mkdir -p $folder
        mount -t tmpfs tmpfs $folder
    done
    for name in {TARGETS}; do
        printf "[Unit]\\nDefaultDependencies=no\\n" > /lib/systemd/system/$name.target
    done
    exec env container=test {BINARY} --system --unit=basic.target
' sh "$2" "$4"
"""


@contextmanager
def systemd(disk: Path | str = "", base: Path | str = "/") -> Iterator[list[str]]:
    """Yield a command prefix that runs commands on the machine. Skips the test where that is unsupported.

    With an empty directory as its `disk`, it also has its own network and changes nothing on the host. It then starts
    without nginx, sshd and needrestart, even if the host has them. `base` has the initial files of that disk.
    """
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    places = [Path(mount[1]) for mount in mounts if mount[2] == "cgroup2"]
    if os.geteuid() or not Path(BINARY).exists() or not places:
        pytest.skip("systemd cannot be run here: it needs root, its package and cgroups of version 2")
    group = Path(tempfile.mkdtemp(prefix="hw-test-", dir=places[0]))
    group.chmod(0o755)  # as /sys/fs/cgroup is: the systemd of a user looks there, too
    words = ["sh", "-c", MACHINE, "sh", str(group), str(disk), "--net" if disk else "--", str(base)]
    machine = subprocess.Popen(words, stdin=subprocess.DEVNULL)
    try:
        first = wait_for(lambda: machine.poll() is not None or _child(machine.pid), "the first process of the machine")
        if first is True:
            pytest.skip("systemd cannot be run here: no namespaces of its own")
        inside = ["nsenter", "--all", f"--target={first}", "--wdns=/" if disk else "--wd=."]
        ask = [*inside, "systemctl", "is-system-running"]
        wait_for(lambda: b"running" in subprocess.run(ask, capture_output=True, check=False).stdout, "systemd to run")
        if disk:
            assert not os.path.samefile("/", f"/proc/{first}/root"), "the machine has no disk of its own"
            subprocess.run([*inside, "sh", "-ec", PURGE_SERVERS], stdin=subprocess.DEVNULL, check=True)
        yield inside
    finally:
        machine.kill()
        machine.wait()
        wait_for(lambda: _remove(group), "the last process of the machine")


def user_systemd(inside: list[str], uid: int, home: Path) -> None:
    """Start a systemd user instance, as a login does."""
    folder = f"/run/user/{uid}"
    subprocess.run([*inside, "install", "-d", "-o", str(uid), "-m", "700", folder], check=True)
    given = ["-p", "Delegate=yes", "-p", f"User={uid}", "-p", "Type=notify"]
    given += ["-E", f"XDG_RUNTIME_DIR={folder}", "-E", f"HOME={home}"]
    subprocess.run([*inside, "systemd-run", *given, BINARY, "--user", "--unit=basic.target"], check=True)


def _remove(group: Path) -> bool:
    """Remove a cgroup tree. Only its directories can be deleted."""
    for folder, _, _ in os.walk(group, topdown=False):
        os.rmdir(folder)
    return True


def _child(pid: int) -> int:
    children = Path(f"/proc/{pid}/task/{pid}/children").read_text().split()
    return int(children[0]) if children else 0
