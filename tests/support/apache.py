"""A real Apache Kafka and its tools, to verify that a suite tests Kafka's behaviour rather than ours.

    if why_not(): pytest.skip(why_not())
    with apache() as address: ...                            a running Kafka, as "127.0.0.1:port"
    java("org.apache.kafka.tools.TopicCommand", "--list", …)  one of its programs, run to its end

Maven fetches the jars once, into build/apache-kafka/. Kafka runs as one process (KRaft), with its data in a temporary
directory and its sockets on free loopback ports.
"""

import fcntl
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache
from pathlib import Path

from support.broker_server import Wire
from support.foreign_clients import QUICK_JAVA, pom
from support.ports import free_port
from support.waiting import TIMEOUT_S, wait_for

VERSION = "4.1.0"
FETCH_S, PROGRAM_S = 600, 180
FIRST_S = FETCH_S + PROGRAM_S + 8 * TIMEOUT_S  # for the first test, which also downloads and starts Kafka
JARS = Path(__file__).resolve().parents[2] / "build" / "apache-kafka" / VERSION
# From kafka-server-start.sh and kafka-run-class.sh.
DEFAULT_JAVA = (
    "-Xmx1G", "-Xms1G", "-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent", "-XX:MaxInlineLevel=15", "-Djava.awt.headless=true",
)  # fmt: skip
SETTINGS = """
process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:{controller}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs={folder}/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
group.initial.rebalance.delay.ms=0
"""


def why_not() -> str:
    """The reason to skip, or an empty string. The first call fetches the jars."""
    missing = [tool for tool in ("java", "mvn") if not shutil.which(tool)]
    if missing:
        return f"{' and '.join(missing)} not installed"
    return "" if _fetch() else "the jars of Apache Kafka cannot be fetched"


@cache
def _fetch() -> bool:
    """Return whether the jars are available. Only one concurrent caller downloads them."""
    JARS.mkdir(parents=True, exist_ok=True)
    with (JARS / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (JARS / "done").exists():
            artifacts = dict.fromkeys(("kafka_2.13", "kafka-tools"), VERSION)
            (JARS / "pom.xml").write_text(pom("org.apache.kafka", artifacts))
            command = ["mvn", "-q", "-B", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}"]
            env = {"MAVEN_OPTS": " ".join(QUICK_JAVA), **os.environ}
            try:
                subprocess.run(
                    command, cwd=JARS, env=env, check=True, timeout=FETCH_S, stdin=subprocess.DEVNULL, stdout=2
                )
            except subprocess.SubprocessError:
                return False
            (JARS / "done").touch()
    return True


def java(main: str, *arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    """Run a Kafka tool and wait for it to exit."""
    return subprocess.run(
        command(main, *arguments), input=given, capture_output=True, text=True, timeout=PROGRAM_S, check=False
    )


def command(main: str, *arguments: str, memory_mb: int = 256) -> list[str]:
    """The command line of a Kafka tool, tuned for fast startup."""
    assert _fetch()
    return ["java", f"-Xmx{memory_mb}m", *QUICK_JAVA, "-cp", f"{JARS}/*", main, *arguments]


def answers(address: str) -> bool:
    """Whether a node is serving and lists the other live nodes."""
    with Wire(address) as wire:
        return wire.ask("ApiVersions", 0).error_code == 0


@contextmanager
def apache(more: str = "", env: Mapping[str, str] | None = None, *, production: bool = False) -> Iterator[str]:
    """Yield the address of a running Kafka. TEST_KAFKA=127.0.0.1:9092 reuses an existing server to avoid the slow
    start.

    `more`: extra configuration lines; `env`: extra variables; `production`: use Kafka's default JVM options.
    """
    if os.environ.get("TEST_KAFKA") and not (more or env or production):
        yield os.environ["TEST_KAFKA"]
        return
    folder = Path(tempfile.mkdtemp(prefix="hw-kafka-"))
    port = free_port()
    settings = folder / "server.properties"
    settings.write_text(SETTINGS.format(port=port, controller=free_port(), folder=folder) + more)
    result = java("kafka.tools.StorageTool", "format", "-t", "MkU3OEVBNTcwNTJENDM2Qg", "-c", str(settings))
    assert result.returncode == 0, result.stdout + result.stderr
    with (folder / "out").open("w") as out:
        process = subprocess.Popen(
            ["java", *DEFAULT_JAVA, "-cp", f"{JARS}/*", "kafka.Kafka", str(settings)]
            if production
            else command("kafka.Kafka", str(settings), memory_mb=512),
            stdout=out,
            stderr=out,
            cwd=folder,
            env={**os.environ, "LOG_DIR": str(folder), **(env or {})},
        )
    address = f"127.0.0.1:{port}"
    try:
        wait_for(lambda: answers(address), "Apache Kafka", timeout_s=3 * TIMEOUT_S)
        yield address
    finally:
        process.send_signal(signal.SIGKILL)
        process.wait(TIMEOUT_S)
        shutil.rmtree(folder, ignore_errors=True)
