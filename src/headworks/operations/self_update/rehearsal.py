"""Test-starts a version of Headworks with a copy of the state, before the platform depends on it.

The copy is a home without a boot process, so nothing can be started or stopped there. The two versions only have to
agree on how boot starts a system process: each reads the state as it is and reports its own errors. The test start
only loads the state (`system/__main__.py`).

Called by `upgrade.py`.
"""

import json
import secrets
import socket
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path

from headworks.config.reading.applied_from import applied_from
from headworks.errors import Error
from headworks.home import Layout
from headworks.host.boot_process import preserved_environment
from headworks.host.launcher import REHEARSAL, log_tail
from headworks.store.sqlite.backup import SqliteSnapshot, format_of

READY_TIMEOUT_S = 60.0
EXIT_TIMEOUT_S = 10.0
POLL_INTERVAL_S = 0.05


def rehearse(home: Path, python: str, scratch_home: Path, ready_s: float = READY_TIMEOUT_S) -> int:
    """Start a version in the new directory `scratch_home`, which the caller removes, and return the resulting state
    format.

    Raises Error with the tail of its output if it does not become ready.
    """
    store, log = scratch_home / Layout.STORE_FILE, scratch_home / "log"
    store.parent.mkdir(mode=0o700, parents=True)
    if (home / Layout.STORE_FILE).exists():
        with closing(SqliteSnapshot(home / Layout.STORE_FILE)) as snapshot:
            snapshot.take()
            snapshot.copy_to(store)
    address = f"headworks/rehearsal/{secrets.token_hex(8)}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notified, log.open("wb") as output:
        notified.bind(f"\0{address}")
        notified.settimeout(POLL_INTERVAL_S)
        env = {**preserved_environment(), "NOTIFY_SOCKET": f"@{address}", REHEARSAL: "1"}
        argv = [python, "-X", "utf8", "-m", "headworks.system", str(scratch_home)]
        process = subprocess.Popen(
            argv, env=env, cwd="/", stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True
        )
        try:
            is_ready = _wait_until_ready(process, notified, ready_s)
        finally:
            _terminate(process)
    if not is_ready:
        hint = log_tail(str(log), 0) or f"the process exited without output or was not ready within {ready_s:g} s"
        raise Error("a test start with a copy of the platform's state failed", hint=hint)
    return format_of(store)


def rejected_settings(home: Path, python: str) -> list[str]:
    """Return the errors that a version's `hw validate` reports for the platform's files; none if it cannot run.

    A test start cannot detect these: an older version ignores unknown settings until a unit needs them.
    """
    applied = applied_from(home)
    if not applied.is_there:
        return []
    layers = [word for path in applied.layers for word in ("-f", path)]
    hw = [python, "-P", "-c", "from headworks.cli.entry_point import run; run()"]
    argv = [*hw, "--home", str(home), "validate", "--json", *layers]
    try:
        result = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=READY_TIMEOUT_S, check=False
        )
        errors = json.loads(result.stdout).get("mistakes", [])
    except OSError, ValueError, subprocess.TimeoutExpired:
        return []
    return [f"{error['file']}:{error['line']}: {error['message']}" for error in errors]


def _wait_until_ready(process: subprocess.Popen[bytes], notified: socket.socket, ready_s: float) -> bool:
    until = time.monotonic() + ready_s
    while time.monotonic() < until:
        has_ended = process.poll() is not None
        with suppress(TimeoutError):
            if b"READY=1" in notified.recv(4096):
                return True
        if has_ended:
            return False
    return False


def _terminate(process: subprocess.Popen[bytes]) -> None:
    """Stop the process, allowing time for a graceful exit, because it may still be working on the copy."""
    process.terminate()
    try:
        process.wait(EXIT_TIMEOUT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()
