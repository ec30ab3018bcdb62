"""A PostgreSQL server of Debian's package for tests, with its files in a temporary folder.

    with postgresql() as server:
        server.url("plant")            postgresql://tester@127.0.0.1:PORT/plant, a new database
        server.kill(); server.start()

It trusts everyone on the loopback. PostgreSQL does not run as root, so then it runs as the user `postgres`.
"""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

FOLDERS = "/usr/lib/postgresql/*/bin"
USER = "tester"
AS_POSTGRES = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups")
SMALL = ("-c", "shared_buffers=16MB", "-c", "max_connections=40")
NO_SYNC = ("-c", "fsync=off", "-c", "full_page_writes=off")


def program(name: str) -> str:
    """A program of the newest installed version."""
    matches = sorted(Path("/").glob(f"{FOLDERS[1:]}/{name}"), key=lambda path: int(path.parts[4]))
    assert matches, "install the package postgresql"
    return str(matches[-1])


class Server:
    """A restartable server. With `primary`, it is a standby."""

    def __init__(self, folder: Path, settings: tuple[str, ...], primary: Server | None = None) -> None:
        self.folder, self.port, self._settings = folder, free_port(), settings
        self._process: subprocess.Popen[bytes] | None = None
        self._as = AS_POSTGRES if os.getuid() == 0 else ()
        if primary:
            self.copy(primary)
        else:
            self._fill("initdb", "-A", "trust", "-E", "UTF8", "--locale=C")

    def _fill(self, name: str, *options: str) -> None:
        command = (*self._as, program(name), *options, "-U", USER, "-N", "-D", str(self.folder / "data"))
        subprocess.run(command, check=True, capture_output=True, cwd=self.folder, timeout=5 * TIMEOUT_S)

    def copy(self, primary: Server) -> None:
        """Replace the files of this stopped server, so that it starts as a standby."""
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        self._fill("pg_basebackup", "-h", "127.0.0.1", "-p", str(primary.port), "-R", "--checkpoint=fast")

    def ask(self, statement: str, database: str = "postgres") -> str:
        """The output of `psql`."""
        options = ("-h", "127.0.0.1", "-p", str(self.port), "-U", USER, database)
        command = (program("psql"), "-XAtc", statement, *options)
        return subprocess.run(command, check=True, capture_output=True, text=True, timeout=TIMEOUT_S).stdout.strip()

    def promote(self) -> None:
        """Make this standby the primary."""
        assert self.ask("SELECT pg_promote()") == "t"

    def start(self) -> None:
        """Start the server and wait until it responds."""
        options = ("-D", str(self.folder / "data"), "-p", str(self.port), "-k", "")
        command = (program("postgres"), *options, *SMALL, *self._settings)
        with (self.folder / "log").open("ab") as log:
            self._process = subprocess.Popen((*self._as, *command), cwd=self.folder, stdout=log, stderr=log)
        ready = (program("pg_isready"), "-q", "-h", "127.0.0.1", "-p", str(self.port))
        wait_for(lambda: subprocess.run(ready, check=False).returncode == 0, "PostgreSQL")

    def kill(self, number: int = signal.SIGQUIT) -> None:
        """Simulate a crash. After SIGKILL, the child processes exit on their own."""
        assert self._process is not None
        if self._process.returncode is not None:
            return
        processes = psutil.Process(self._process.pid).children(recursive=True)
        self._process.send_signal(number)
        self._process.wait(TIMEOUT_S)
        assert not psutil.wait_procs(processes, TIMEOUT_S)[1], "a process of PostgreSQL runs on"

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspend the server, leaving its connections open."""
        assert self._process is not None
        main = psutil.Process(self._process.pid)
        main.suspend()  # first, or it could start another one
        processes = [main, *main.children(recursive=True)]
        for process in processes:
            with suppress(psutil.NoSuchProcess):  # its client has just left
                process.suspend()
        try:
            yield
        finally:
            for process in processes:
                with suppress(psutil.NoSuchProcess):
                    process.resume()

    def url(self, database: str) -> str:
        """The address of a database, which is created if necessary."""
        create = (program("createdb"), "-h", "127.0.0.1", "-p", str(self.port), "-U", USER, database)
        subprocess.run(create, check=False, capture_output=True)
        return f"postgresql://{USER}@127.0.0.1:{self.port}/{database}"


@contextmanager
def postgresql(settings: tuple[str, ...] = NO_SYNC, primary: Server | None = None) -> Iterator[Server]:
    """A running server, or a standby of `primary`."""
    folder = Path(tempfile.mkdtemp(prefix="hw-pg-"))
    try:
        if os.getuid() == 0:
            shutil.chown(folder, "postgres", "postgres")
        server = Server(folder, settings, primary)
        server.start()
        try:
            yield server
        finally:
            server.kill()
    finally:
        shutil.rmtree(folder, ignore_errors=True)
