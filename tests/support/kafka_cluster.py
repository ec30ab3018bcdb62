"""A production-like Apache Kafka cluster: three nodes with TLS and passwords.

    if why_not(): pytest.skip(why_not())       # of support.apache
    with kafka_cluster() as cluster:
        cluster.plain, cluster.tls, cluster.sasl       addresses of three listeners: "127.0.0.1:port,127.0.0.1:port,…"
        cluster.kill(2); cluster.start(2)              nodes are 1, 2 and 3

`tls` requires a client certificate (`client.pem`, with its key). `sasl` is also encrypted and requires a user name and
password: PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512. The files are in `cluster.folder`. Topics have one replica by default,
as in Kafka.

Startup takes 30 seconds of CPU time and the nodes use 600 MB, so all tests in a module share a cluster.
"""

import os
import shutil
import signal
import subprocess
import tempfile
import uuid
from base64 import urlsafe_b64encode
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.apache import answers, command, java
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

NODES = (1, 2, 3)
USER, PASSWORD = "plant", "open-sesame-4711"
MEMORY_MB = 200
SETTINGS = """
process.roles=broker,controller
node.id={node}
controller.quorum.voters={voters}
listeners=PLAINTEXT://127.0.0.1:{plain},SSL://127.0.0.1:{tls},SASL_SSL://127.0.0.1:{sasl},CONTROLLER://127.0.0.1:{own}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL
ssl.keystore.type=PEM
ssl.keystore.location={folder}/node.pem
ssl.truststore.type=PEM
ssl.truststore.location={folder}/ca.pem
listener.name.ssl.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
listener.name.sasl_ssl.plain.sasl.jaas.config={plain_module} required user_{user}="{password}";
listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config={scram_module} required;
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={scram_module} required;
log.dirs={folder}/{node}/data
offsets.topic.replication.factor=3
offsets.topic.num.partitions=3
transaction.state.log.replication.factor=3
transaction.state.log.num.partitions=3
group.initial.rebalance.delay.ms=0
broker.session.timeout.ms=6000
broker.heartbeat.interval.ms=1000
replica.lag.time.max.ms=6000
log.retention.check.interval.ms=1000
log.cleaner.dedupe.buffer.size=4000000
background.threads=2
num.network.threads=2
num.io.threads=2
{more}
"""
LOGIN = "org.apache.kafka.common.security.{0}.{1}LoginModule"


class KafkaCluster:
    """The nodes, and where clients reach them."""

    def __init__(self, folder: Path, more: str = "") -> None:
        self.folder = folder
        ports = {name: [free_port() for _ in NODES] for name in ("plain", "tls", "sasl", "own")}
        self.plain, self.tls, self.sasl = (_addresses(ports[name]) for name in ("plain", "tls", "sasl"))
        self._processes: dict[int, subprocess.Popen[bytes]] = {}
        make_certificates(folder)
        voters = ",".join(f"{node}@127.0.0.1:{port}" for node, port in zip(NODES, ports["own"], strict=True))
        modules = {"plain_module": LOGIN.format("plain", "Plain"), "scram_module": LOGIN.format("scram", "Scram")}
        for at, node in enumerate(NODES):
            (folder / str(node)).mkdir()
            own = {name: node_ports[at] for name, node_ports in ports.items()}
            words = {"folder": folder, "node": node, "voters": voters, "user": USER, "password": PASSWORD, "more": more}
            (folder / str(node) / "server.properties").write_text(SETTINGS.format(**words, **modules, **own))
        self._format()

    def _format(self) -> None:
        """Format the first node's data directory and copy it, since each JVM start takes two seconds."""
        first = self.folder / "1"
        users = [f"SCRAM-SHA-{bits}=[name={USER},password={PASSWORD}]" for bits in (256, 512)]
        given = [word for user in users for word in ("--add-scram", user)]
        words = ("format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(first / "server.properties"), *given)
        result = java("kafka.tools.StorageTool", *words)
        assert result.returncode == 0, result.stdout + result.stderr
        for node in NODES[1:]:
            shutil.copytree(first / "data", self.folder / str(node) / "data")
            about = self.folder / str(node) / "data" / "meta.properties"
            lines = [
                line for line in about.read_text().splitlines() if not line.startswith(("node.id", "directory.id"))
            ]
            directory = urlsafe_b64encode(uuid.uuid4().bytes).decode().rstrip("=")
            about.write_text("\n".join([*lines, f"node.id={node}", f"directory.id={directory}", ""]))

    def begin(self, *nodes: int) -> None:
        """Start these nodes."""
        for node in nodes:
            folder = self.folder / str(node)
            with (folder / "out").open("ab") as out:
                self._processes[node] = subprocess.Popen(
                    command("kafka.Kafka", str(folder / "server.properties"), memory_mb=MEMORY_MB),
                    stdin=subprocess.DEVNULL, stdout=out, stderr=out, cwd=folder,
                    env={**os.environ, "LOG_DIR": str(folder), "KAFKA_OPTS": ""},
                )  # fmt: skip

    def start(self, *nodes: int) -> None:
        """Start these nodes, and wait until they serve."""
        self.begin(*nodes)
        for node in nodes:
            address = self.plain.split(",")[node - 1]
            wait_for(lambda address=address: answers(address), f"node {node}", timeout_s=3 * TIMEOUT_S)  # type: ignore[misc]

    def pid(self, node: int) -> int:
        """The process of a node."""
        return self._processes[node].pid

    def kill(self, *nodes: int) -> None:
        """Kill these nodes."""
        for node in nodes:
            process = self._processes.pop(node)
            process.send_signal(signal.SIGKILL)
            process.wait(TIMEOUT_S)

    def close(self) -> None:
        self.kill(*self._processes)

    def run(self, main: str, *arguments: str) -> str:
        """The output of a Kafka tool: `org.apache.kafka.tools.TopicCommand`, `--describe` …"""
        done = java(main, "--bootstrap-server", self.plain, *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@contextmanager
def kafka_cluster(more: str = "") -> Iterator[KafkaCluster]:
    """A running cluster. `more` adds configuration lines to all nodes."""
    folder = Path(tempfile.mkdtemp(prefix="hw-kafka-"))
    cluster = KafkaCluster(folder, more)
    try:
        cluster.start(*NODES)
        yield cluster
    finally:
        cluster.close()
        shutil.rmtree(folder, ignore_errors=True)


def _addresses(ports: list[int]) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in ports)


def make_certificates(folder: Path) -> None:
    """Create a CA, certificates for the nodes and a client, and a file with the password of USER."""
    (folder / "ca.cnf").write_text("subjectAltName=IP:127.0.0.1,DNS:localhost\n")
    new = ["openssl", "req", "-nodes", "-newkey"]
    curve = ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"]  # an RSA key takes most of a second, so only one is RSA
    authority = ["-x509", "-days", "2", "-subj", "/CN=test authority", "-keyout", "ca.key", "-out", "ca.pem"]
    _openssl(folder, *new, *curve, *authority, "-addext", "keyUsage=critical,keyCertSign")  # for strict clients
    for name, key in (("node", curve), ("client", ["rsa:2048"])):
        _openssl(folder, *new, *key, "-subj", f"/CN={name}", "-keyout", f"{name}.key", "-out", f"{name}.csr")
        sign = ["openssl", "x509", "-req", "-days", "2", "-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial"]
        _openssl(folder, *sign, "-extfile", "ca.cnf", "-in", f"{name}.csr", "-out", f"{name}.crt")
        (folder / f"{name}.pem").write_bytes(
            b"".join((folder / f"{name}.{end}").read_bytes() for end in ("key", "crt"))
        )
    (folder / "kafka.password").touch(mode=0o600)
    (folder / "kafka.password").write_text(f"{PASSWORD}\n")


def _openssl(folder: Path, *words: str) -> None:
    subprocess.run(words, cwd=folder, check=True, capture_output=True, timeout=TIMEOUT_S)
