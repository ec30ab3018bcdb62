"""PgBouncer in transaction mode in front of a `support/postgresql.py` server, so sessions share connections."""

import os
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.debian_programs import unpacked
from support.ports import free_port
from support.postgresql import AS_POSTGRES, USER
from support.waiting import TIMEOUT_S, wait_for

SETTINGS = """
[databases]
* = host=127.0.0.1 port={server} user={user}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = {connections}
max_client_conn = 500
server_login_retry = 1
"""


class Pgbouncer:
    """A restartable PgBouncer."""

    def __init__(self, folder: Path, server_port: int, connections: int) -> None:
        self.port, self._folder = free_port(), folder
        self._process: subprocess.Popen[bytes] | None = None
        package = unpacked("pgbouncer", "libc-ares2")
        for file in (package / "usr/sbin/pgbouncer", *package.glob("usr/lib/*/libcares.so.2")):
            shutil.copy(file, folder)  # the user postgres may not see the repository
        settings = SETTINGS.format(server=server_port, user=USER, port=self.port, connections=connections)
        (folder / "settings").write_text(settings)
        folder.chmod(0o755)

    def start(self) -> None:
        """Start PgBouncer and wait until it listens."""
        folder = self._folder
        command = (*(AS_POSTGRES if os.getuid() == 0 else ()), str(folder / "pgbouncer"), str(folder / "settings"))
        with (folder / "log").open("ab") as log:
            self._process = subprocess.Popen(command, env={"LD_LIBRARY_PATH": str(folder)}, stdout=log, stderr=log)
        wait_for(lambda: socket.create_connection(("127.0.0.1", self.port), TIMEOUT_S).close() is None, "PgBouncer")

    def kill(self) -> None:
        """Kill PgBouncer."""
        if self._process:
            self._process.kill()
            self._process.wait(TIMEOUT_S)


@contextmanager
def pgbouncer(server_port: int, connections: int = 1) -> Iterator[Pgbouncer]:
    """Run PgBouncer with this pool size per database."""
    with tempfile.TemporaryDirectory(prefix="hw-pgbouncer-") as folder:
        pool = Pgbouncer(Path(folder), server_port, connections)
        try:
            pool.start()
            yield pool
        finally:
            pool.kill()
