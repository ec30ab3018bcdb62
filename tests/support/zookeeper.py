"""A real ZooKeeper: one server for many tests, or an ensemble of three whose members may be killed.

    with zookeeper() as server: server.url("/name")          zookeeper://127.0.0.1:port/name
    with zookeeper(members=3) as ensemble: ensemble.kill(2); ensemble.start(2)
    with zookeeper(secure=True) as server: server.tls_url()  TLS with certificates of clients, and SASL

The default is Debian's build. TEST_ZOOKEEPER_JARS=FOLDER selects another, and must hold all its jars. The data is in
temporary directories, in memory if possible, and all sockets are on free loopback ports.
"""

import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.debian_programs import unpacked
from support.foreign_clients import QUICK_JAVA
from support.kafka_cluster import PASSWORD, USER, make_certificates
from support.ports import free_port
from support.store import quick_folder
from support.waiting import TIMEOUT_S, wait_for

PACKAGES = (
    "libzookeeper-java",
    "libcommons-cli-java",
    "libcommons-io-java",
    "libdropwizard-metrics-java",
    "libjackson2-annotations-java",
    "libjackson2-core-java",
    "libjackson2-databind-java",
    "libnetty-java",
    "libslf4j-java",
    "libsnappy-java",
)
SETTINGS = """
tickTime=500
initLimit=20
syncLimit=10
dataDir={folder}
clientPort={port}
clientPortAddress=127.0.0.1
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=ruok,srvr
{more}
"""
SECURE = """
secureClientPort={port}
ssl.keyStore.location={folder}/node.pem
ssl.keyStore.type=PEM
ssl.trustStore.location={folder}/ca.pem
ssl.trustStore.type=PEM
ssl.clientAuth=need
authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
"""
USERS = """Server {{ org.apache.zookeeper.server.auth.DigestLoginModule required user_{user}="{password}"; }};"""


def command(main: str, *arguments: str, options: tuple[str, ...] = ()) -> list[str]:
    """The command line of a ZooKeeper program, tuned for fast startup. Skips the test if it is unavailable."""
    if not shutil.which("java"):
        pytest.skip("java not installed")
    jars = os.environ.get("TEST_ZOOKEEPER_JARS") or unpacked(*PACKAGES) / "usr/share/java"
    return ["java", "-Xmx256m", *QUICK_JAVA, *options, "-cp", f"{jars}/*", main, *arguments]


class Ensemble:
    """Its members are 1, 2, …; they keep their data when they are killed."""

    def __init__(self, folder: Path, members: int = 1, secure: bool = False) -> None:
        self.folder = folder
        self.ports = {member: free_port() for member in range(1, members + 1)}
        self.tls_port = free_port() if secure else 0
        self._options: tuple[str, ...] = ()
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        more = ""
        if members > 1:
            more = "\n".join(f"server.{member}=127.0.0.1:{free_port()}:{free_port()}" for member in self.ports)
        if secure:
            more += self._secure()
        for member, port in self.ports.items():
            data = self.data(member)
            data.mkdir()
            (data / "myid").write_text(str(member))
            (folder / f"{member}.cfg").write_text(SETTINGS.format(folder=data, port=port, more=more))

    def _secure(self) -> str:
        make_certificates(self.folder)
        (self.folder / "users").write_text(USERS.format(user=USER, password=PASSWORD))
        factory = "org.apache.zookeeper.server.NettyServerCnxnFactory"
        self._options = (
            f"-Djava.security.auth.login.config={self.folder}/users",
            f"-Dzookeeper.serverCnxnFactory={factory}",
            "-Dzookeeper.fips-mode=false",  # else it refuses DIGEST-MD5
        )
        return SECURE.format(port=self.tls_port, folder=self.folder)

    def data(self, member: int) -> Path:
        """The data directory of a member."""
        return self.folder / str(member)

    def url(self, path: str = "", login: str = "") -> str:
        """The address, as users write it."""
        return f"zookeeper://{login}{','.join(f'127.0.0.1:{port}' for port in self.ports.values())}{path}"

    def tls_url(self, path: str = "", login: str = "") -> str:
        """The address for clients with a certificate."""
        files = f"ca={self.folder}/ca.pem&certificate={self.folder}/client.pem"
        return f"zookeeper://{login}127.0.0.1:{self.tls_port}{path}?{files}"

    def start(self, *members: int) -> None:
        """Start these members, and wait until they serve."""
        for member in members:
            main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
            with (self.folder / f"{member}.out").open("ab") as out:
                self._processes[member] = subprocess.Popen(
                    command(main, str(self.folder / f"{member}.cfg"), options=self._options),
                    stdin=subprocess.DEVNULL, stdout=out, stderr=out, cwd=self.folder,
                )  # fmt: skip
        for member in members:
            wait_for(lambda member=member: self.serves(member), f"ZooKeeper {member}")  # type: ignore[misc]

    def serves(self, member: int) -> bool:
        """Whether a member takes requests."""
        return "Mode: " in self._ask(member, b"srvr")

    def leader(self) -> int:
        return next(member for member in self._processes if "Mode: leader" in self._ask(member, b"srvr"))

    def version(self) -> str:
        """The server version."""
        return self._ask(1, b"srvr").split()[2].partition("-")[0]

    def _ask(self, member: int, word: bytes) -> str:
        try:
            with socket.create_connection(("127.0.0.1", self.ports[member]), 5) as connection:
                connection.sendall(word)
                return connection.makefile("rb").read().decode()
        except OSError:
            return ""

    @property
    def running(self) -> set[int]:
        """The members that were started and not killed."""
        return set(self._processes)

    def signal(self, member: int, signal: signal.Signals) -> None:
        self._processes[member].send_signal(signal)

    def kill(self, *members: int) -> None:
        """Kill these members."""
        for member in members:
            process = self._processes.pop(member)
            process.send_signal(signal.SIGKILL)
            process.wait(TIMEOUT_S)

    def run(self, *words: str) -> str:
        """The output of ZooKeeper's CLI."""
        servers = ["-server", f"127.0.0.1:{self.ports[1]}"]
        done = subprocess.run(
            command("org.apache.zookeeper.ZooKeeperMain", *servers, *words),
            stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, check=True,
        )  # fmt: skip
        return done.stdout

    def close(self) -> None:
        self.kill(*self._processes)


@contextmanager
def zookeeper(members: int = 1, *, secure: bool = False, folder: Path | None = None) -> Iterator[Ensemble]:
    """A running ensemble. Its data is in `folder`, or in memory by default."""
    with quick_folder() as quick:
        ensemble = Ensemble(folder or quick, members, secure)
        try:
            ensemble.start(*ensemble.ports)
            yield ensemble
        finally:
            ensemble.close()
