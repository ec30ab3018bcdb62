"""Finds the file system of a directory without Linux's mount table."""

import sys
from pathlib import Path

lazy import psutil

__all__ = ["file_system_kind"]


def file_system_kind(directory: Path) -> str:
    """Its type, such as `apfs` or `nfs`. A share on Windows is `smb`, whatever the server's disk uses."""
    path = directory.resolve()  # which turns a mapped drive into its UNC path
    if sys.platform == "win32":
        return "" if path.drive.endswith((":", "}")) else "smb"  # a drive letter or a volume's GUID
    else:
        mounts = [mount for mount in psutil.disk_partitions(all=True) if path.is_relative_to(mount.mountpoint)]
        return max(reversed(mounts), key=lambda mount: len(mount.mountpoint)).fstype if mounts else ""
