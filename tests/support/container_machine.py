"""Private namespaces in which an ordinary user runs rootless containers, even if the host uses cgroup v1.

They provide what `hw install-service` sets up on Debian: subordinate IDs, a runtime directory and a delegated cgroup,
though without controllers. The network has only a loopback interface, with a registry. Leaving them ends all processes.
"""

import os
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from headworks.host.cgroups.delegation import holder_name, remove_group, slice_name
from headworks.host.containers.podman import TOOL_PATH
from support.debian_programs import unpacked
from support.images import build_image, push_command, registry_config
from support.ports import own_folder
from support.waiting import wait_for

UID, REGISTRY = 54321, "127.0.0.1:5000"
TOOLS = ("podman", "skopeo", "newuidmap", "catatonit", "slirp4netns", "ip", "busybox", "docker-registry")
AS_USER = ("setpriv", f"--reuid={UID}", f"--regid={UID}", "--clear-groups")
SETUP = f"""
mount -t tmpfs tmpfs /sys/fs/cgroup; mount -t cgroup2 none /sys/fs/cgroup
mkdir -p "$SLICE/platform.service" "$SLICE/$HOLDER/keep"; chown -R {UID} "$SLICE"
echo "tester:x:{UID}:{UID}::$PWD:/bin/sh" | cat /etc/passwd - > passwd; echo tester:700000:65536 > ids
mount --bind passwd /etc/passwd; mount --bind ids /etc/subuid; mount --bind ids /etc/subgid
mount -t tmpfs -o mode=755 tmpfs /run; install -d -m 700 -o {UID} /run/user/{UID}; mount -t tmpfs tmpfs /dev/shm
mount -t tmpfs -o mode=755 tmpfs /dev/net; mknod -m 666 /dev/net/tun c 10 200
ip link set lo up
docker-registry serve registry.yaml > registry.log 2>&1 &
echo ready; exec cat
"""


def is_available() -> bool:
    if os.geteuid() != 0 or not all(shutil.which(tool, path=TOOL_PATH) for tool in TOOLS):
        return False
    checks = (["unshare", "-mnC", "test", "-c", "/dev/net/tun"], [*AS_USER, sys.executable, "-c", "import headworks"])
    return bool(_cgroup_mount()) and not any(subprocess.run(check, check=False).returncode for check in checks)


@dataclass
class ContainerMachine:
    root: Path  # the user's home directory; the platform's is `home` in it
    pid: int

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a shell script as the user, in the platform's cgroup."""
        home = self.root / "home"
        path = f"{os.path.dirname(sys.executable)}:{self.root}:{TOOL_PATH}"
        env = {"PATH": path, "HOME": str(self.root), "HEADWORKS_HOME": str(home), "XDG_RUNTIME_DIR": f"/run/user/{UID}"}
        join = f'echo 0 > {_slice(home)}/platform.service/cgroup.procs; cd; exec "$@"'
        enter = ["nsenter", f"--target={self.pid}", "--mount", "--net", "--pid", "--cgroup", "sh", "-ec", join, "sh"]
        command = [*enter, *AS_USER, "sh", "-ec", script]
        return subprocess.run(command, env=env, capture_output=True, text=True, timeout=300, check=False)

    def run(self, script: str) -> str:
        result = self.attempt(script)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def write(self, name: str, text: str) -> None:
        self.run(f"mkdir -p $(dirname {name}); printf %s {shlex.quote(text)} > {name}")

    def push(self, name: str, page: str, **config: Any) -> None:
        """Publish a busybox image with `page` in /www/index.html, and the user `app`."""
        build_image(self.root / "layout", page, Path("/bin/busybox").read_bytes(), **config)
        self.run(shlex.join(push_command("layout", f"{REGISTRY}/{name}")))


@contextmanager
def container_machine() -> Iterator[ContainerMachine]:
    root = own_folder()
    os.chown(root, UID, UID)
    shutil.copy(unpacked("nginx") / "usr/sbin/nginx", root)
    (root / "registry.yaml").write_text(registry_config(root / "registry", 5000))
    own_group = Path("/proc/self/cgroup").read_text().rpartition("0::")[2].strip()
    (group := Path(_cgroup_mount() + own_group, root.name)).mkdir()
    env = {"PATH": TOOL_PATH, "SLICE": _slice(root / "home"), "HOLDER": holder_name(root / "home")}
    unshare = f'echo 0 > {group}/cgroup.procs; exec unshare -mnpC --kill-child --mount-proc catatonit -- sh -ec "$0"'
    try:
        pipe = subprocess.PIPE
        with subprocess.Popen(["sh", "-ec", unshare, SETUP], cwd=root, env=env, stdin=pipe, stdout=pipe) as holder:
            assert holder.stdout is not None and holder.stdout.readline() == b"ready\n"
            init = subprocess.check_output(["pgrep", "-P", str(holder.pid)])
            machine = ContainerMachine(root, int(init))
            wait_for(lambda: machine.run(f"curl -sSf http://{REGISTRY}/v2/"), "the registry")
            yield machine
    finally:
        with suppress(OSError):
            remove_group(group)
        shutil.rmtree(root)


def _slice(home: Path) -> str:
    return f"/sys/fs/cgroup/system.slice/{slice_name(home)}"


def _cgroup_mount() -> str:
    mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
    return next((path for _, path, kind, *_ in mounts if kind == "cgroup2" and os.access(path, os.W_OK)), "")
