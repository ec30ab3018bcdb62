"""Checks of the files in a home: permissions, integrity and free space."""

import json
import os
import re
import stat
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any

from headworks.errors import Corrupt
from headworks.foundation.durations import span
from headworks.foundation.sizes import size
from headworks.home import Layout
from headworks.native.accounts import effective_uid, owner_uid
from headworks.native.files import file_system_status
from headworks.native.paths import permission_bits
from headworks.native.socket_paths import PATH_BYTES_MAX
from headworks.operations.doctor import CheckedPlatform, Problem, Remark
lazy from headworks.client.store_file import damaged_entries, store_damage
lazy from headworks.host import damage_list
lazy from headworks.host.damage_list import describe_entry, entries
lazy from headworks.host.output.sparse_files import BLOCK_BYTES, punch
lazy from headworks.streams import address
lazy from headworks.streams.log.reader import Reader
lazy from headworks.streams.log.recovery.damage_search import check_topics

FREE_BYTES_MIN = 256 * 1024 * 1024
FREE_FILES_MIN = 1_000
TOPICS_TIMEOUT_S = 10.0  # time limit for reading topics, unless the check is requested by name
CODE_AND_STATE = (Layout.RUNTIME, Layout.BOOT_FOLDER, Layout.SYSTEM_FOLDER, Layout.STORE_FOLDER, Layout.UNITS)
CLOCK_SKEW_S = 60.0  # tolerates clock skew on network file systems


def home_owner(platform: CheckedPlatform) -> Iterator[Problem]:
    """You own the home directory"""
    owner = owner_uid(platform.home.stat())
    if owner != effective_uid():
        yield Problem(
            f"{platform.home} is owned by uid {owner}, but your uid is {effective_uid()}",
            f"run hw as that user, or run: chown -R {effective_uid()} {platform.home}",
        )


def home_modes(platform: CheckedPlatform) -> Iterator[Problem]:
    """Other users cannot write to the home directory"""
    for path in (platform.home, *(platform.home / name for name in CODE_AND_STATE)):
        if _mode(path) & (stat.S_IWGRP | stat.S_IWOTH):
            yield Problem(
                f"other users can write to {path}, which lets them run arbitrary programs", f"chmod go-w {path}"
            )


def socket_modes(platform: CheckedPlatform) -> Iterator[Problem]:
    """Only you can connect to the boot process"""
    sock = platform.home / Layout.BOOT_SOCKET
    if _mode(sock) & 0o077:
        yield Problem(f"other users can open {sock}", f"chmod 600 {sock}")


def secret_modes(platform: CheckedPlatform) -> Iterator[Problem]:
    """Other users cannot read the secrets"""
    directory = platform.home / Layout.SECRETS
    for path in sorted(directory.iterdir()) if directory.is_dir() else ():
        if _mode(path) & 0o077:
            yield Problem(
                f"other users can read the secret {path.name}; units that use it do not start", f"chmod 600 {path}"
            )


def home_writable(platform: CheckedPlatform) -> Iterator[Problem]:
    """The home directory is writable"""
    probe = platform.home / f".doctor-{os.getpid()}"
    try:
        probe.write_bytes(b"x" * 4096)
    except OSError as error:
        yield Problem(
            f"cannot write to {platform.home}: {(error.strerror or 'it failed').lower()}",
            "free disk space, or remount the file system read-write",
        )
    finally:
        try:
            probe.unlink(missing_ok=True)
        except OSError:
            pass  # reported above


def disk_space(platform: CheckedPlatform) -> Iterator[Problem]:
    """Enough disk space is free"""
    stats = file_system_status(platform.home)
    free = stats.f_bavail * stats.f_frsize
    if free < FREE_BYTES_MIN:
        yield Problem(
            f"only {size(free)} of disk space is free for {platform.home}",
            "free disk space, or reduce log retention with `logs: {keep: 16MB}`",
        )


def disk_files(platform: CheckedPlatform) -> Iterator[Problem]:
    """Enough inodes are free"""
    stats = file_system_status(platform.home)
    if stats.f_files and stats.f_favail < FREE_FILES_MIN:  # some file systems do not count them
        yield Problem(
            f"only {stats.f_favail} inodes are free on the file system of {platform.home}",
            "delete unneeded small files",
        )


def disk_holes(platform: CheckedPlatform) -> Iterator[Problem]:
    """The file system supports hole punching"""
    with suppress(OSError), TemporaryFile(dir=platform.home) as probe:  # other checks report an unwritable home
        probe.write(bytes(2 * BLOCK_BYTES))
        probe.flush()
        if not punch(probe.fileno(), 0, BLOCK_BYTES):
            yield Problem(
                f"the file system of {platform.home} does not support hole punching, so a run's output is not freed "
                "until it exits",
                "move the home directory to ext4, xfs, btrfs or tmpfs, or periodically restart units that log heavily",
            )


def path_length(platform: CheckedPlatform) -> Iterator[Problem]:
    """Units can reach the platform's socket"""
    path = str(platform.home / Layout.SYSTEM_SOCKET)
    if len(os.fsencode(path)) > PATH_BYTES_MAX:
        yield Problem(
            f"the socket path {path} is too long, so units cannot connect", "use a home directory with a shorter path"
        )


def interpreter(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process's Python interpreter exists"""
    path = str(_settings(platform).get("interpreter") or "")
    if path and not os.access(path, os.X_OK):
        yield Problem(
            f"the boot process cannot restart because its interpreter {path} is missing",
            "hw up (updates the interpreter path)",
        )


def environment(platform: CheckedPlatform) -> Iterator[Problem]:
    """The Python environment of the system process exists"""
    argv = (_settings(platform).get("system") or {}).get("argv") or []
    if argv and not os.access(argv[0], os.X_OK):
        yield Problem(
            f"the system process cannot restart because its interpreter {argv[0]} is missing",
            "hw up (updates the interpreter path)",
        )


def settings(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process's settings are readable"""
    file = platform.home / Layout.BOOT_SETTINGS
    if file.exists() and not _settings(platform):
        yield Problem(f"cannot read {file}", "hw up (updates the interpreter path)")


def _imported_modules(text: str) -> Iterator[str]:
    """The boot modules that this source code imports or runs as a program."""
    yield from re.findall(r'"/(\w+)\.py"', text)
    for module, names in re.findall(r"^from hwboot(\.\w+)? import ([\w, ]+)", text, re.MULTILINE):
        yield from [module[1:]] if module else [name.strip() for name in names.split(",")]


def boot_copy(platform: CheckedPlatform) -> Iterator[Problem]:
    """The boot process's code is complete"""
    copy = platform.home / Layout.BOOT_CODE
    sources = {path.name: path.read_text() for path in copy.glob("*.py")} if copy.is_dir() else {}
    imported = {f"{name}.py" for text in sources.values() for name in _imported_modules(text)}
    missing = (imported | {"__init__.py", "__main__.py"}) - sources.keys()  # another version may have other modules
    if empty := sorted(name for name, text in sources.items() if not text):
        yield Problem(f"the boot process cannot start because {copy / empty[0]} is empty", "hw up (restores the files)")
    if (platform.home / Layout.BOOT_FOLDER).exists() and missing:
        yield Problem(
            f"the boot process cannot restart because {copy} lacks {', '.join(sorted(missing)[:3])}",
            "hw up (restores the files)",
        )


def store(platform: CheckedPlatform) -> Iterator[Problem]:
    """The store is intact"""
    yield from (Problem(*damage) for damage in entries(platform.home))
    file = platform.home / Layout.STORE_FILE
    damaged = damaged_entries(platform.home)
    for key in damaged:
        fix = "hw up, or hw debug system restart (restores entries that have a redundant copy and moves the rest aside)"
        yield Problem(f"{describe_entry(key)[0]} is corrupt in the store", fix)
    if not damaged and (damage := store_damage(platform.home)):
        saved = file.parent / f"damaged-{int(file.stat().st_mtime)}"
        fix = (
            f"hw down; restore the file from a backup; hw up. Without a backup: hw down; mkdir {saved}; mv {file}* "
            f"{saved}; hw up DIRECTORY; hw store recover {saved / file.name}. This loses runs, holds and requests; the "
            "last command restores the readable entries under /user"
        )
        yield Problem(f"{file} is corrupt: {damage}", fix)


def broker_address(platform: CheckedPlatform) -> Iterator[Problem]:
    """The broker's address file is intact"""
    saved = address.damaged_of(platform.home)
    try:
        address.read(platform.home)
    except Corrupt as error:
        yield Problem(error.message, error.hint)
    if saved.exists():
        message = f"{address.path_of(platform.home)} was corrupt and has been repaired from its copy without data loss"
        yield Problem(message, f"check for disk errors (dmesg), then run: rm {saved}")


def journals(platform: CheckedPlatform) -> Iterator[Problem]:
    """The journals are intact"""
    for directory in filter(Path.is_dir, damage_list.journals(platform.home)):
        name = damage_list.describe_journal(platform.home, directory)
        with Reader(directory) as reader:
            for error in reader.verify():
                message = f"{name} is partly corrupt (the remaining records are intact): {error.message}"
                yield Problem(
                    message, "restore the file from a backup, or let the platform move the corrupt data aside"
                )
    yield from (Problem(*damage) for damage in damage_list.records(platform.home))


def records(platform: CheckedPlatform) -> Iterator[Problem | Remark]:
    """Topic records are intact"""
    until = time.monotonic() + TOPICS_TIMEOUT_S
    result = check_topics(platform.home, lambda: not platform.thorough and time.monotonic() > until)
    for error in result.damaged:
        topic = Path(error.detail["file"]).parent.name.rpartition("-")[0]
        fix = (
            f"hw down; restore the file from a backup; hw up. Without a backup: hw topic repair {topic} (discards "
            "the affected records)"
        )
        yield Problem(error.message, error.hint if error.code == "damaged_topic" else fix)
    if result.read_bytes < result.whole_bytes:
        read, total = size(result.read_bytes), size(result.whole_bytes)
        yield Remark(
            f"checked only the newest {read} of {total} of topic data; run `hw doctor records` for a full check"
        )
    elif result.whole_bytes:
        yield Remark(f"checked all {size(result.whole_bytes)} of topic data")


def clock(platform: CheckedPlatform) -> Iterator[Problem]:
    """The clock was not set back"""
    now = time.time()
    for name in (Layout.STORE_FILE, Layout.BOOT_PID, Layout.SYSTEM_PID, Layout.BOOT_SETTINGS):
        file = platform.home / name
        ahead = file.stat().st_mtime - now if file.exists() else 0.0
        if ahead > CLOCK_SKEW_S:
            yield Problem(
                f"{file} has a modification time {span(ahead)} in the future; the clock was set back",
                "check the system time (timedatectl); schedules continue from the current time",
            )
            return


def _mode(path: Path) -> int:
    """The permission bits of a file, or 0 if it does not exist."""
    try:
        return permission_bits(path.stat())
    except FileNotFoundError:
        return 0


def _settings(platform: CheckedPlatform) -> dict[str, Any]:
    try:
        data = json.loads((platform.home / Layout.BOOT_SETTINGS).read_text())
    except OSError, ValueError:
        return {}
    return data if isinstance(data, dict) else {}


CHECKS = (
    home_owner, home_modes, socket_modes, secret_modes, home_writable, disk_space, disk_files, disk_holes, path_length,
    settings, interpreter, environment, boot_copy, store, broker_address, journals, records, clock,
)  # fmt: skip
