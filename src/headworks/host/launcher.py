"""Selects the version of Headworks to run, and execs its system process.

`hw self-update` copies this file into `modules/headworks` of the home and has boot start the copy, which works with any
version of boot. It uses only the standard library, so it also runs when the `headworks` package is broken. Next to it,
`versions.json` lists the versions and names the `current` one.

A new version is on trial until it has been ready for a minute (`system/startup/version_trial.py`). After three failed
starts, the launcher records the tail of its log and rolls back to the last known good version.
A good version is skipped if its environment is broken, for example after the operating system has replaced Python.
So is one that would discard acknowledged records, because it cannot replay the redo log after a power cut.

    {"current": 2, "units": "", "versions": [{"number": 1, "state": "good", "python": "/usr/…", …}, …]}

`host/platform_versions.py` documents the fields and builds on this module.
"""

# ruff: noqa: TID251 (needs Linux)
from __future__ import annotations

import glob
import json
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

FILE, LOCK, SYSTEM_LOG = "versions.json", "lock", "runtime/system/log"
VARIABLE = "HEADWORKS_PLATFORM_VERSION"  # passes the version number to the system process
REHEARSAL = "HEADWORKS_REHEARSAL"  # set by `hw self-update` for a dry run on a copy of the state
STARTS_MAX = 3
START_COUNT_RESET_S = 600.0  # the start count is reset after this long
LOCK_S_MAX = 5.0  # the lock holder may be suspended
REASON_LINES, REASON_BYTES = 5, 2000
REDO_LOG = "metadata/@redo.gone"
REDO_GENERATION, REDO_BOOT_ID, REDO_FIRST_FRAME = slice(4, 12), slice(12, 28), slice(4096, 4104)
WITHOUT_REDO_LOG = ("0.1.", "0.2.")  # prefixes of version names


@contextmanager
def locked(directory: str) -> Iterator[None]:
    """Serialize changes to `versions.json`. Proceeds without the lock after `LOCK_S_MAX`."""
    import fcntl  # other systems import this module only for its constants

    lock = os.open(f"{directory}/{LOCK}", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        deadline = time.monotonic() + LOCK_S_MAX
        while time.monotonic() < deadline:
            with suppress(BlockingIOError):
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            time.sleep(0.01)
        yield
    finally:
        os.close(lock)


def read(directory: str) -> dict[str, Any]:
    """Load `versions.json`. Raises OSError or ValueError."""
    with open(f"{directory}/{FILE}", encoding="utf-8") as file:
        record = json.load(file)
    if not isinstance(record, dict) or not current(record):
        raise ValueError(f"{directory}/{FILE} does not specify a version")
    return record


def write(directory: str, record: dict[str, Any]) -> None:
    """Replace `versions.json` atomically and durably. Raises OSError."""
    temporary = f"{directory}/{FILE}.{os.getpid()}"
    try:
        with open(temporary, "w", encoding="utf-8") as file:
            json.dump(record, file, indent=1)
            file.flush()
            os.fsync(file.fileno())
        os.replace(temporary, f"{directory}/{FILE}")
    except OSError:
        with suppress(OSError):
            os.unlink(temporary)
        raise
    directory_fd = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        os.fsync(directory_fd)
    finally:
        os.close(directory_fd)


def current(record: dict[str, Any]) -> dict[str, Any]:
    """The version to run, or an empty dict if the record is corrupt."""
    return next((version for version in record["versions"] if version["number"] == record["current"]), {})


def proved(record: dict[str, Any]) -> list[dict[str, Any]]:
    """The versions that passed their trial and are still installed, most recently passed first."""
    good = [version for version in record["versions"] if version["state"] == "good"]
    return sorted(good, key=lambda version: -float(version["proved_at"]))


def count_start(record: dict[str, Any], now: float, log: str) -> bool:
    """Count a start of the current version, or reject it. Returns whether the record has changed."""
    version = current(record)
    if version["state"] != "trial":
        return False
    if not 0 <= now - version["started_at"] < max(START_COUNT_RESET_S, 2 * version["healthy_for_s"]):
        version["starts"] = 0
    if version["starts"] >= STARTS_MAX and proved(record):
        reject(record, log_tail(log, version["log_from"]) or f"exited {STARTS_MAX} times without output", now)
    else:
        version["starts"], version["started_at"], version["log_from"] = version["starts"] + 1, now, _size(log)
    return True


def reject(record: dict[str, Any], reason: str, now: float) -> None:
    """Mark the current version as failed, and roll back to the last known good one."""
    version = current(record)
    version["state"], version["reason"], version["ended_at"] = "rejected", reason, now
    proved(record)[0]["ended_at"] = None
    record["current"] = proved(record)[0]["number"]


def log_tail(log: str, start: int) -> str:
    """The last lines of the log after the offset `start`."""
    with suppress(OSError), open(log, "rb") as file:
        size = _size(log)
        file.seek(max(start if start <= size else 0, size - REASON_BYTES))  # the log may have been truncated
        lines = file.read(REASON_BYTES).decode("utf-8", "replace").splitlines()
        return "\n".join([line.rstrip() for line in lines if line.strip()][-REASON_LINES:])
    return ""


def _size(path: str) -> int:
    return os.path.getsize(path) if os.path.exists(path) else 0


def arguments(directory: str, version: dict[str, Any], home: str) -> list[str]:
    """The command line of a version. Paths inside `directory` are stored as relative, because a home can be moved."""
    return [os.path.join(directory, version["python"]), "-X", "utf8", "-m", "headworks.system", home]


def defect(directory: str, python: str) -> str:
    """The reason why the environment of this interpreter cannot run Headworks; empty if none is known."""
    path = os.path.join(directory, python)
    interpreter = os.path.realpath(path)
    if not os.path.exists(interpreter):
        return f"{interpreter} no longer exists"
    if os.path.isabs(python):  # not created by `hw self-update`, so the layout is unknown
        return ""
    library, actual = os.path.dirname(os.path.dirname(path)) + "/lib", os.path.basename(interpreter)
    for module in glob.glob("python*/site-packages/headworks/system/__main__.py", root_dir=library):
        if actual.startswith("python3.") and not os.path.isdir(f"{library}/{actual}"):
            return f"{actual} has replaced {module.partition('/')[0]}"
        if not _size(f"{library}/{module}"):
            return f"{library}/{module} is empty"
    return ""


def needs_redo_replay(home: str) -> bool:
    """Whether the redo log may hold the only copy of some records. See `streams/log/recovery/redo_replay.py`."""
    if not os.path.exists(f"{home}/{REDO_LOG}"):
        return False
    with open(f"{home}/{REDO_LOG}", "rb") as log, open("/proc/sys/kernel/random/boot_id", encoding="ascii") as boot:
        head = log.read(REDO_FIRST_FRAME.stop)
        boot_id = bytes.fromhex(boot.read().replace("-", ""))
    has_frames = any(head[REDO_GENERATION]) and head[REDO_FIRST_FRAME] == head[REDO_GENERATION]
    return has_frames and head[REDO_BOOT_ID] != boot_id


def main(home: str) -> None:
    """Exec the system process. Returns only if no version can be started."""
    directory = os.path.dirname(os.path.abspath(__file__))
    with locked(directory):
        record = read(directory)
        candidates = [current(record), *proved(record)]
        try:
            if count_start(record, time.time(), f"{home}/{SYSTEM_LOG}"):
                write(directory, record)
                candidates = [current(record), *proved(record)]
        except OSError as problem:  # an uncounted start could be retried forever
            print(f"cannot record the start attempt of the trial version: {problem}", file=sys.stderr)
            candidates = proved(record) or candidates
    candidates.sort(key=lambda version: version["state"] == "good" and bool(defect(directory, version["python"])))
    refusal = ""
    for version in candidates:
        if version["name"].startswith(WITHOUT_REDO_LOG) and needs_redo_replay(home):
            refusal = (
                f"cannot fall back to Headworks {version['name']}: it would discard records that were acknowledged "
                "just before a power cut. Run `hw self-update FILE` with the `hw` of version 0.3.0 or later."
            )
            continue
        argv = arguments(directory, version, home)
        os.environ[VARIABLE] = str(version["number"])
        try:
            os.execv(argv[0], argv)
        except OSError as problem:
            reason = f"cannot start Headworks {version['name']} with {argv[0]}: {problem.strerror}"
            print(reason, file=sys.stderr)
            if version["state"] == "trial":
                reject(record, reason, time.time())
                with suppress(OSError):
                    write(directory, record)
    if refusal:
        sys.exit(refusal)  # `hw up` shows only the last line


if __name__ == "__main__":
    main(os.path.abspath(sys.argv[1]))
    sys.exit("install another version with `hw self-update`")
