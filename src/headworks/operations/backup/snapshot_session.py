"""The client of `data.snapshot.command`: one line per request on its stdin, and one per reply on its stdout.

docs/contributors/recipes.md specifies the protocol, and `recipes/postgresql/snapshot.sh` implements it.
"""

import os
import signal
import subprocess
import tempfile
import time
from contextlib import suppress
from pathlib import Path

from headworks.errors import Error
from headworks.model.specs import UnitSpec
from headworks.native.polling import is_readable
from headworks.system.runs.data_hooks import HookProcess, stderr_excerpt

REPLY_BYTES_MAX = 16 << 20
EXIT_TIMEOUT_S = 5.0


class SnapshotSession:
    """A running snapshot command. Its methods raise Error."""

    def __init__(self, home: Path, spec: UnitSpec, hook: HookProcess) -> None:
        self._home, self._spec = home, spec
        self._stderr = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = hook.start(stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=self._stderr)

    def request(self, request: str, timeout_s: float | None = None) -> str:
        """Send a request, and return what follows `ok` in the reply."""
        assert self._spec.data is not None and self._process.stdin and self._process.stdout
        with suppress(BrokenPipeError):
            os.write(self._process.stdin.fileno(), f"{request}\n".encode())
        deadline, reply = time.monotonic() + (timeout_s or self._spec.data.timeout_s), b""
        verb = request.partition(" ")[0]
        while not reply.endswith(b"\n") and len(reply) < REPLY_BYTES_MAX:
            if not is_readable(self._process.stdout, max(0.0, deadline - time.monotonic())):
                raise Error(f"the snapshot command did not reply to `{verb}` in time")
            if not (data := os.read(self._process.stdout.fileno(), 1 << 16)):
                break
            reply += data
        status, _, value = reply.decode(errors="replace").strip().partition(" ")
        if status != "ok" or not reply.endswith(b"\n"):
            excerpt = stderr_excerpt(self._stderr, self._home, self._spec)
            raise Error(f"the snapshot command failed at `{verb}`{excerpt}")
        return value

    def close(self) -> None:
        """End the command, which releases what it holds in the server."""
        with suppress(subprocess.TimeoutExpired):
            self._process.communicate(timeout=EXIT_TIMEOUT_S)
        if self._process.returncode is None:
            os.killpg(self._process.pid, signal.SIGKILL)  # noqa: TID251 (validation refuses snapshots on Windows)
            self._process.wait()
        self._stderr.close()
