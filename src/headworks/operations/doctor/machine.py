"""Checks of the platform's surroundings: resource limits, time zones, and the environment inherited from `hw up`."""

from __future__ import annotations

import importlib
import locale
import os
import resource
import tempfile
import warnings
from collections.abc import Iterator

from headworks.foundation.sizes import size
from headworks.operations.doctor import CheckedPlatform, Problem

FILES_MIN = 4096
PROCESSES_MIN = 1024
FILE_BYTES_MIN = 4 << 30  # only the store may grow this large
PACKAGES = (
    "click",
    "msgspec",
    "pydantic",
    "yaml",
    "starlette",
    "uvicorn",
    "uvicorn.protocols.http.h11_impl",  # a newer uvicorn may have moved these two
    "uvicorn.protocols.websockets.websockets_sansio_impl",
    "websockets",
    "urllib3",
    "google_crc32c",
)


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


def time_zones(platform: CheckedPlatform) -> Iterator[Problem]:
    """The time zone database is installed"""
    from zoneinfo import ZoneInfo

    try:
        ZoneInfo("Europe/London")
    except (KeyError, OSError, ValueError):
        yield Problem(
            "the time zone database is missing, so schedules with `zone:` cannot run",
            "pip install tzdata, or apt install tzdata",
        )


def language(platform: CheckedPlatform) -> Iterator[Problem]:
    """The locale is installed"""
    before = locale.setlocale(locale.LC_ALL)
    try:
        locale.setlocale(locale.LC_ALL, "")
    except locale.Error:
        configured = os.environ.get("LC_ALL") or os.environ.get("LC_CTYPE") or os.environ.get("LANG")
        yield Problem(f"the locale {configured} is not installed", "export LC_ALL=C.UTF-8")
    finally:
        locale.setlocale(locale.LC_ALL, before)


def temporary_folder(platform: CheckedPlatform) -> Iterator[Problem]:
    """The temporary directory is writable"""
    configured = os.environ.get("TMPDIR")
    if configured and not os.access(configured, os.W_OK | os.X_OK):
        yield Problem(
            f"TMPDIR ({configured}) is not writable; using {tempfile.gettempdir()} instead",
            "unset TMPDIR, or create the directory",
        )


def packages(platform: CheckedPlatform) -> Iterator[Problem]:
    """Required Python packages can be imported"""
    for name in PACKAGES:
        try:
            importlib.import_module(name)
        except Exception as error:  # a broken package can raise anything on import
            yield Problem(f"cannot import {name}: {error}", "pip install --force-reinstall headworks")


def checksums(platform: CheckedPlatform) -> Iterator[Problem]:
    """The CRC32C extension is installed"""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # the library's own warning does not explain the impact
        try:
            import google_crc32c
        except Exception:  # reported by `packages`
            return
    if google_crc32c.implementation == "python":
        yield Problem(
            "google-crc32c was installed without its C extension, which limits topic throughput to a few MB/s",
            "use a Python build that has a binary wheel for it (64-bit, glibc), or install it from conda-forge",
        )


CHECKS = (open_files, processes_allowed, file_size, time_zones, language, temporary_folder, packages, checksums)
