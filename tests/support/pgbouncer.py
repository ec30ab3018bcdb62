"""PgBouncer in transaction mode before a PostgreSQL of `support/postgresql.py`: sessions share connections."""

from __future__ import annotations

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
from support.postgresql import AS_POSTGRES, USER, Server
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
"""


@contextmanager
def pgbouncer(server: Server, connections: int = 1) -> Iterator[int]:
    """The port on which it listens. It has so many connections to each database."""
    package = unpacked("pgbouncer", "libc-ares2")
    folder, port = Path(tempfile.mkdtemp(prefix="hw-pgbouncer-")), free_port()
    for file in (package / "usr/sbin/pgbouncer", *package.glob("usr/lib/*/libcares.so.2")):
        shutil.copy(file, folder)  # the user postgres may not see the repository
    settings = folder / "settings"
    settings.write_text(SETTINGS.format(server=server.port, user=USER, port=port, connections=connections))
    folder.chmod(0o755)
    command = (*(AS_POSTGRES if os.getuid() == 0 else ()), str(folder / "pgbouncer"), str(settings))
    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(command, env={"LD_LIBRARY_PATH": str(folder)}, stdout=log, stderr=log)
    try:
        wait_for(lambda: socket.create_connection(("127.0.0.1", port), TIMEOUT_S).close() is None, "PgBouncer")
        yield port
    finally:
        process.kill()
        process.wait(TIMEOUT_S)
        shutil.rmtree(folder, ignore_errors=True)
