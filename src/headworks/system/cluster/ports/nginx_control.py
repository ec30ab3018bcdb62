"""Load a configuration into the nginx that serves published ports, and verify that it became active.

After SIGHUP, nginx keeps its old configuration if the new one fails, and only logs the error. So each configuration
serves its own digest on a socket. The same check detects an nginx that never finishes starting.

Used by `published_ports.py` and `system/proxy/`. All methods block: call them in a thread.
"""

import hashlib
import os
import re
import signal
import socket
import time
from collections.abc import Collection, Iterable
from contextlib import suppress
from math import inf
from pathlib import Path

from headworks.foundation import files
from headworks.foundation.listening import bind_error
from headworks.host.port_owners import LISTENING
from headworks.host.process_sockets import open_sockets
from headworks.host.processes import arguments, process_tree
from headworks.nodes.published import DIGEST_SOCKET, Ports, configuration

RETRY_S = 5.0  # between reloads of the same configuration; nginx itself retries a bind for 2.5 s
LOAD_S_MAX = 30.0  # a load that logs no error counts as failed after this time
QUERY_S = 1.0
RESPONSE_S = 10.0  # for the probe that detects a hang
RELEASE_S = 4.0
LOG_TAIL_BYTES = 64 * 1024
_FATAL = re.compile(r"\[emerg\] (?:\d+#\d+: )?(?!\d+#|still could not bind)(.+)")


class NginxControl:
    """The nginx whose files are in `directory`. `query` is the request that its digest socket expects."""

    def __init__(self, directory: Path, purpose: str = "the published ports", query: bytes = b"") -> None:
        self._purpose, self._query = purpose, query
        self.file, self.log = directory / "nginx.conf", directory / "log"
        self.failure = ""  # why the configuration is not active; empty while a load can still be expected to succeed
        self._directory = directory
        self._pending_since: float | None = None
        self._log_offset = 0  # where the log ended when the load began
        self._active = self._signalled = ""  # digests
        self._signalled_at = -inf

    def load(self, ports: Ports) -> bool:
        """Write the configuration and reload nginx if necessary. Call it again until it returns True."""
        digest = hashlib.blake2b(os.fsencode(configuration(ports)), digest_size=16).hexdigest()
        return self.load_text(configuration(ports, digest), digest)

    def load_text(self, text: str, digest: str) -> bool:
        """Like `load`, for any configuration that serves `digest`."""
        content = os.fsencode(text)
        (self._directory / "temporary").mkdir(mode=0o700, parents=True, exist_ok=True)
        if not self.file.exists() or self.file.read_bytes() != content:
            files.replace(self.file, content, durable=False)
        previous, self._active = self._active, self._active_digest()
        is_loaded = self._active == digest and self._signalled in ("", digest)  # else another reload may be under way
        if is_loaded or self._active not in ("", previous):
            self.reset()
        if not is_loaded:
            self.failure = self._diagnose()
            self._reload(digest)
        return is_loaded

    def reset(self) -> None:
        """Forget a pending or failed load."""
        self.failure, self._pending_since = "", None

    def pid(self) -> int | None:
        """The pid of the master process, if it is running."""
        with suppress(OSError, ValueError):
            pid = int((self._directory / "pid").read_text())
            if os.fsencode(self.file) in arguments(pid):
                return pid
        return None

    def taken_ports(self, ports: Iterable[int]) -> frozenset[int]:
        """The loopback ports among `ports` that nginx neither holds nor can bind."""
        taken = {port for port in ports if bind_error("127.0.0.1", port)}
        if taken and (pid := self.pid()):
            taken -= {listener.tcp.port for listener in open_sockets([pid], LISTENING)}
        return frozenset(taken)

    def await_release(self, ports: Collection[int], timeout_s: float = RELEASE_S) -> None:
        """Wait while nginx still forwards one of these loopback ports to another node."""
        deadline = time.monotonic() + timeout_s
        while ports and time.monotonic() < deadline and (pid := self.pid()):
            if not any(listener.tcp.port in ports for listener in open_sockets(process_tree(pid), LISTENING)):
                return
            time.sleep(0.05)

    def is_unresponsive(self) -> bool:
        """Whether nginx has its sockets open, but does not serve them."""
        try:
            self._request_digest(RESPONSE_S)
        except OSError as error:
            return isinstance(error, (TimeoutError, BlockingIOError))  # the latter: its backlog is full
        return False

    def _active_digest(self) -> str:
        with suppress(OSError):
            return self._request_digest(QUERY_S)
        return ""

    def _request_digest(self, timeout_s: float) -> str:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout_s)
            connection.connect(str(self._directory / DIGEST_SOCKET))
            if self._query:
                connection.sendall(self._query)
            return connection.recv(64).decode(errors="replace")

    def _reload(self, digest: str) -> None:
        if digest == self._signalled and time.monotonic() < self._signalled_at + RETRY_S:
            return
        if not self._active or (pid := self.pid()) is None:  # an nginx that is still starting would miss the signal
            return
        self._remove_stale_sockets()
        self._signalled, self._signalled_at = digest, time.monotonic()
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGHUP)

    def _remove_stale_sockets(self) -> None:
        """A failed reload leaves its new socket files behind, and they would make every later reload fail."""
        for path in filter(Path.is_socket, self._directory.iterdir()):
            # A bound stream socket rejects a datagram socket with EPROTOTYPE, so nginx sees no connection.
            with suppress(OSError), socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as probe:
                try:
                    probe.connect(str(path))
                except ConnectionRefusedError:
                    files.remove(path)

    def _diagnose(self) -> str:
        log_bytes = self.log.stat().st_size if self.log.exists() else 0
        if self._pending_since is None:
            self._pending_since, self._log_offset = time.monotonic(), log_bytes
        pending_s = time.monotonic() - self._pending_since
        if pending_s < RETRY_S:
            return ""
        if log_bytes < self._log_offset:  # the log was truncated
            self._log_offset = 0
        tail = ""
        with suppress(OSError), self.log.open("rb") as log:
            log.seek(max(self._log_offset, log_bytes - LOG_TAIL_BYTES))
            tail = log.read(LOG_TAIL_BYTES).decode(errors="replace").strip()
        errors = _FATAL.findall(tail)
        if not errors and pending_s < LOAD_S_MAX:
            return self.failure
        reason = errors[-1] if errors else tail.rpartition("\n")[2] or "it is not responding"
        return f"nginx cannot {'update' if self._active else 'serve'} {self._purpose}: {reason}"
