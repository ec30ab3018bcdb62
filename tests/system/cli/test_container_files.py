"""Data that a rootless container has given to a subordinate ID, with real podman in a private mount namespace."""

import os
import shutil
import subprocess
import sys

import pytest

from support.ports import own_folder

UID = 54321
ENTER = f"""
echo 'tester:x:{UID}:{UID}::'"$1"':/bin/sh' | cat /etc/passwd - > "$1/passwd"
echo tester:700000:65536 > "$1/ids"
mount --bind "$1/passwd" /etc/passwd; mount --bind "$1/ids" /etc/subuid; mount --bind "$1/ids" /etc/subgid
mount -t tmpfs tmpfs /run; install -d -m 700 -o {UID} /run/user/{UID}; chmod 755 /run/user
exec "$2" -c "$3" "$1"
"""
SCRIPT = f"""
import os, sys
from pathlib import Path
from headworks.host.containers.owned_files import reclaim, run_unshared
from headworks.host.containers.podman import Podman
from headworks.host.data_directories import DataDirectory
from headworks.host.volumes.local import LocalVolume
from headworks.model.specs import DataSpec, UnitSpec
from headworks.model.supervision.volumes import VolumeSpec
from headworks.operations.services.removal import delete

os.setgroups([]), os.setgid({UID}), os.setuid({UID})
home = Path(sys.argv[1], "home")
data = DataDirectory(home, UnitSpec("main", "kv", "service", ("true",), "/", data=DataSpec()))
volume, podman = LocalVolume(home, VolumeSpec("main/files")), Podman(str(home))

def take_over(path):
    path.mkdir(mode=0o700, parents=True, exist_ok=True)
    (path / "dump.rdb").write_text("data")
    podman.call("unshare", "chown", "-R", "999:999", str(path))
    assert not os.access(path, os.R_OK)

try:
    take_over(data.path)
    assert data.record_if_filled() and not data.has_vanished()
    run_unshared(home, "rm", data.path / "dump.rdb")
    assert data.has_vanished()
    reclaim(home, data.path)
    take_over(data.path)
    reclaim(home, data.path)
    assert (data.path / "dump.rdb").read_text() == "data"
    take_over(data.path), take_over(volume.path)
    delete(data.path, home), volume.remove()
    assert not os.listdir(data.path.parent)
finally:
    podman.stop_pause_process()
"""


@pytest.mark.alone  # its mount namespace would keep the volumes of other tests in use
def test_files_of_subordinate_ids_are_guarded_reclaimed_and_deleted() -> None:
    has_tools = shutil.which("podman") and shutil.which("newuidmap")
    if os.geteuid() != 0 or not has_tools or subprocess.run(["unshare", "-m", "true"], check=False).returncode:
        pytest.skip("needs root, namespaces and podman")
    root = own_folder()
    try:
        os.chown(root, UID, UID)
        command = ["unshare", "--mount", "sh", "-ec", ENTER, "sh", root, sys.executable, SCRIPT]
        result = subprocess.run(command, capture_output=True, text=True, check=False)
        assert result.returncode == 0, result.stderr
    finally:
        shutil.rmtree(root)
