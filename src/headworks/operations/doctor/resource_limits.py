"""Checks of the resource limits that the platform inherits."""

# ruff: noqa: TID251 (needs Linux)

import resource
from collections.abc import Iterator

from headworks.foundation.sizes import size
from headworks.operations.doctor import CheckedPlatform, Problem

FILES_MIN = 4096
PROCESSES_MIN = 1024
FILE_BYTES_MIN = 4 << 30  # only the store may grow this large


def open_files(platform: CheckedPlatform) -> Iterator[Problem]:
    """The open file limit is sufficient"""
    hard = _limit(platform, resource.RLIMIT_NOFILE)
    if hard < FILES_MIN:
        yield Problem(
            f"the open file limit is only {hard}; the boot process needs several descriptors per run",
            f"run ulimit -Hn {FILES_MIN * 16}, then hw down; hw up. Under systemd, set LimitNOFILE",
        )


def processes_allowed(platform: CheckedPlatform) -> Iterator[Problem]:
    """The process limit is sufficient"""
    hard = _limit(platform, resource.RLIMIT_NPROC)
    if hard < PROCESSES_MIN:
        yield Problem(f"this user's process limit is only {hard}", "raise nproc in /etc/security/limits.conf")


def file_size(platform: CheckedPlatform) -> Iterator[Problem]:
    """The file size limit is sufficient"""
    pid = platform.boot_pid  # all platform processes inherit its limits
    soft, _ = resource.prlimit(pid, resource.RLIMIT_FSIZE) if pid else resource.getrlimit(resource.RLIMIT_FSIZE)
    if soft != resource.RLIM_INFINITY and soft < FILE_BYTES_MIN:
        yield Problem(
            f"the file size limit (ulimit -f) is {size(soft)}; the store, history and logs cannot grow beyond it",
            "run ulimit -f unlimited, then hw down; hw up. Under systemd, set LimitFSIZE=infinity",
        )


def _limit(platform: CheckedPlatform, rlimit: int) -> float:
    """The hard limit of the running boot process, or the one that it would inherit from this shell."""
    _, hard = resource.prlimit(platform.boot_pid, rlimit) if platform.boot_pid else resource.getrlimit(rlimit)
    return float("inf") if hard == resource.RLIM_INFINITY else hard


CHECKS = (open_files, processes_allowed, file_size)
