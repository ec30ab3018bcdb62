"""A real etcd cluster of one or three members on the loopback, with its data in a temporary directory.

    with etcd_cluster(3) as cluster:
        cluster.address("plant")                etcd://127.0.0.1:PORT,…/plant
        cluster.members[0].kill(); cluster.members[0].start()
        cluster.members[0].run("endpoint", "status")        what etcdctl answers

The binaries come from PATH or from unpacked Debian packages. Read next: `store_etcd.py`, which opens stores there.
"""

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from signal import SIGSTOP

import psutil

from support.debian_programs import unpacked
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

# These allow one-second leases, and elect a leader in less than that.
QUICK = ("--heartbeat-interval", "50", "--election-timeout", "500", "--unsafe-no-fsync")


def program(name: str) -> str:
    """`etcd` or `etcdctl`; skips the test where there is none."""
    return shutil.which(name) or str(unpacked("etcd-server", "etcd-client") / "usr/bin" / name)


def _run(*command: str) -> str:
    environment = {**os.environ, "ETCDCTL_API": "3"}
    done = subprocess.run(command, capture_output=True, text=True, env=environment, check=False, timeout=TIMEOUT_S)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


class Member:
    """A restartable server that keeps its data."""

    def __init__(self, name: str, folder: Path, options: Sequence[str] = ()) -> None:
        self.name, self.folder = name, folder
        self.port, self.peer_url = free_port(), f"http://127.0.0.1:{free_port()}"
        self.scheme, self.options = "https" if "--cert-file" in options else "http", options
        self.login: Sequence[str] = ()  # options of etcdctl
        self.initial_cluster = f"{name}={self.peer_url}"
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"{self.scheme}://127.0.0.1:{self.port}"

    def start(self) -> None:
        """Start the member unless it is running. `wait` waits until it responds."""
        if self._process is not None:
            return
        self.folder.mkdir(exist_ok=True)
        command = (program("etcd"), "--name", self.name, "--data-dir", str(self.folder / "data"), *QUICK, *self.options)
        urls = {
            "--listen-client-urls": self.url,
            "--advertise-client-urls": self.url,
            "--listen-peer-urls": self.peer_url,
            "--initial-advertise-peer-urls": self.peer_url,
            "--initial-cluster": self.initial_cluster,
        }
        with (self.folder / "log").open("ab") as log:
            arguments = [word for pair in urls.items() for word in pair]
            self._process = subprocess.Popen((*command, *arguments), stdout=log, stderr=log, cwd=self.folder)

    def wait(self) -> None:
        wait_for(lambda: self.run("get", "/") == "", "etcd")

    def run(self, *words: str) -> str:
        """Return the output of `etcdctl`, or raise if it fails."""
        return _run(program("etcdctl"), "--endpoints", self.url, *self.login, *words)

    def signal(self, number: int) -> None:
        """Send a signal, such as SIGSTOP. Threads keep running until one of them has received it."""
        assert self._process is not None
        self._process.send_signal(number)
        if number == SIGSTOP:
            process = psutil.Process(self._process.pid)
            wait_for(lambda: process.status() == psutil.STATUS_STOPPED, "etcd to stand still")

    def kill(self) -> None:
        """Kill the member."""
        if self._process is not None:
            self._process.kill()
            self._process.wait(TIMEOUT_S)
            self._process = None

    def restore(self, snapshot: Path) -> None:
        """Replace the data of a stopped member with a snapshot."""
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        options = ("--initial-advertise-peer-urls", self.peer_url, "--initial-cluster", self.initial_cluster)
        data = ("--data-dir", str(self.folder / "data"))
        tool = shutil.which("etcdutl") or program("etcdctl")  # newer versions have a separate tool
        _run(tool, "snapshot", "restore", str(snapshot), "--name", self.name, *data, *options)


class Cluster:
    """An etcd cluster."""

    def __init__(self, folder: Path, count: int, options: Sequence[str] = ()) -> None:
        self.folder = folder
        self.members = [Member(f"m{at}", folder / f"m{at}", options) for at in range(count)]
        for member in self.members:
            member.initial_cluster = ",".join(f"{peer.name}={peer.peer_url}" for peer in self.members)

    def start(self) -> None:
        """Start all members and wait until they respond."""
        for member in self.members:
            member.start()
        for member in self.members:
            member.wait()

    def address(self, root: str, first: int = 0) -> str:
        """The address of a store in this cluster. It prefers the `first` member while that responds."""
        members = self.members[first:] + self.members[:first]
        return f"etcd://{','.join(f'127.0.0.1:{member.port}' for member in members)}/{root}"


@contextmanager
def etcd_cluster(count: int = 1, options: Sequence[str] = (), login: Sequence[str] = ()) -> Iterator[Cluster]:
    """A running cluster. `options` are those of etcd, `login` those of etcdctl."""
    with tempfile.TemporaryDirectory(prefix="hw-etcd-") as folder:
        cluster = Cluster(Path(folder), count, options)
        for member in cluster.members:
            member.login = login
        try:
            cluster.start()
            yield cluster
        finally:
            for member in cluster.members:
                member.kill()
