"""The socket, the operations that `hwboot/operations.py` leaves open, and the ordered shutdown."""

import os
import socket
from contextlib import suppress
from pathlib import Path

from headworks.foundation import disk_reserve
from headworks.home import Layout
from headworks.host.portable_boot.runs import PortableRuns
from headworks.native import IS_WINDOWS, SERVICE_VARIABLE, SYSTEM_NAME, connections, signals
from headworks.native.accounts import real_uid
from headworks.native.clocks import boot_id
from hwboot import wire
from hwboot.loop import log
from hwboot.operations import BootOperations, Fields
from hwboot.run_records import platform_down, platform_start, remove
from hwboot.run_states import RUNNING, SYSTEM, Run, ShutdownOrder
from hwboot.server import READ_BYTES, Client, Server

UNSUPPORTED = (
    "user", "group", "limits", "nice", "cpus", "cgroup", "listeners", "stdin", "ready_fd", "lease_until",
    *(["umask"] if IS_WINDOWS else []),
)  # fmt: skip
HOME_CHECK_INTERVAL_S = 2.0


class _PortableServer(Server):
    def _listen(self, path: str) -> socket.socket:
        return connections.listen(path)

    def _is_owner(self, connection: socket.socket) -> bool:
        peer = connections.peer(connection)
        return peer is not None and peer.uid in (0, real_uid())

    def _receive(self, connection: socket.socket) -> tuple[bytes, list[int]]:
        return connection.recv(READ_BYTES), []


class PortableOperations(BootOperations):
    """Handles requests. `lock` is the open lock file, by which the home is recognized."""

    _runs: PortableRuns

    def __init__(self, runs: PortableRuns, lock: int) -> None:
        super().__init__(runs)
        self._lock = lock
        self._order = ShutdownOrder()
        self._platform_start = platform_start(self._path(Layout.PLATFORM_START), boot_id(), "0", _write)
        self._server = _PortableServer(self._path(Layout.BOOT_SOCKET), runs.loop, self._handle_request)
        runs.loop.after_pass.append(self._server.flush)
        runs.on_event = self._server.publish
        runs.on_end = self._on_end
        runs.on_hang = self._on_hang

    def begin(self) -> None:
        """Start the system process."""
        self._system.start()
        self._watch_home()

    def _path(self, name: str) -> str:
        return f"{self._runs.home}/{name}"

    def _op_hello(self, client: Client, message: Fields) -> Fields:
        capabilities = {
            "guarded": SERVICE_VARIABLE in os.environ,
            "leases": False,
            "adopts": False,
            "unsupported": UNSUPPORTED,
        }
        return {**super()._op_hello(client, message), "boot_id": boot_id(), **capabilities}

    def _op_check(self, client: Client, message: Fields) -> Fields:
        return {"collector": 0, "failures": {"system": self._system.failure} if self._system.failure else {}}

    def _op_list(self, client: Client, message: Fields) -> Fields:
        return {"runs": [run.status() for run in self._units()], "seq": self._runs.seq, "listeners": {}, "orphans": []}

    def _op_signal(self, client: Client, message: Fields) -> Fields:
        number = self._runs.signal_number(message["signal"])
        self._runs.send_signal(self._run(message), number, to_tree=bool(message.get("tree")))
        return {}

    def _prepare_spec(self, spec: Fields) -> Fields:
        for name in UNSUPPORTED:
            if spec[name] != wire.SPAWN[name]:
                message = f"cannot start {spec['run']}: `{name}` is not supported on {SYSTEM_NAME}"
                raise wire.RequestError("Refused", "cannot_start", message)
        return super()._prepare_spec(spec)

    def _watch_home(self) -> None:
        """Shut down if the home was moved or removed: `hw` could not reach our runs, and would duplicate them."""
        if self._has_home():
            self._loop.after(HOME_CHECK_INTERVAL_S, self._watch_home)
            self._server.restore_file()
            return
        log("home directory moved or removed; shutting down")
        self._runs.abandon_home()
        for run in self._system.living:  # it would keep writing to the old path
            self._runs.send_signal(run, signals.KILL)
        self.shutdown()

    def _has_home(self) -> bool:
        try:
            return os.path.samestat(os.stat(self._path(Layout.BOOT_LOCK)), os.fstat(self._lock))
        except OSError as error:
            return not isinstance(error, FileNotFoundError | NotADirectoryError)

    def _on_end(self, run: Run) -> None:
        if run.spec["kind"] == SYSTEM:
            self._system.ended(run)
        if self._shutdown_event and self._order.is_over(run):
            self._stop_next_rank()

    def shutdown(self) -> None:
        """Stop all runs by rank, then the system process, and exit."""
        if not self._shutdown_event:
            self._announce_shutdown()
            self._stop_next_rank()

    def _stop_next_rank(self) -> None:
        batch = self._order.next(self._runs.runs.values())
        for run in batch:
            if run.state == RUNNING:
                self._runs.stop(run)
        if not batch:
            self._loop.running = False
            platform_down(self._path(Layout.PLATFORM_START))
            remove(self._path(Layout.BOOT_SOCKET))
            remove(self._path(Layout.BOOT_PID))
            log("shutdown complete")


def _write(path: str, text: str, *, durable: bool) -> None:
    with suppress(OSError):  # a full disk must not prevent the start
        disk_reserve.replace(Path(path), text.encode(), durable=durable)
