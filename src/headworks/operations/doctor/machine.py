"""Checks of the platform's surroundings: time zones, and the environment inherited from `hw up`."""

import importlib
import locale
import os
import tempfile
import warnings
from collections.abc import Iterator
lazy from zoneinfo import ZoneInfo

lazy import google_crc32c

from headworks.operations.doctor import CheckedPlatform, Problem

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


def time_zones(platform: CheckedPlatform) -> Iterator[Problem]:
    """The time zone database is installed"""
    try:
        ZoneInfo("Europe/London")
    except KeyError, OSError, ValueError:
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
            implementation = google_crc32c.implementation
        except Exception:  # reported by `packages`
            return
    if implementation == "python":
        yield Problem(
            "google-crc32c was installed without its C extension, which limits topic throughput to a few MB/s",
            "use a Python build that has a binary wheel for it (64-bit, glibc), or install it from conda-forge",
        )


CHECKS = (time_zones, language, temporary_folder, packages, checksums)
