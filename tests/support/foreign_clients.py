"""Kafka and SQL clients in other languages, fetched into build/clients/ on first use.

client = fetch_kafkajs()              None if it is unavailable
client.run("127.0.0.1:9092")          the output of its journey in tests/clients/broker/programs/
"""

import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PROGRAMS = ROOT / "tests" / "clients" / "broker" / "programs"
CACHE = ROOT / "build" / "clients"
FETCH_S, BUILD_S = 600, 900
RUN_S = int(os.environ.get("FOREIGN_TESTS_S", "600"))  # detects hangs; the full nightly suites take longer
# Java programs run for seconds here, so their start counts most.
QUICK_JAVA = (
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)
JAVAC = ("javac", *(f"-J{option}" for option in QUICK_JAVA))
# Go compiles its standard library, too, which takes longer than the tests: so without optimisation or symbols.
QUICK_GO = ("-gcflags=all=-N -l -dwarf=false", "-ldflags=-s -w")
KAFKAJS = "kafkajs@2.2.4"
PLATFORMATIC = "@platformatic/kafka@1.35.0"
NODE_POSTGRES = "pg@8.23.1"
PGJDBC = "42.7.15"
FLINK = {"flink-clients": "2.2.1", "flink-connector-base": "2.2.1", "flink-connector-kafka": "5.0.0-2.2"}
FRANZ_GO = ("github.com/twmb/franz-go@v1.22.3", "github.com/twmb/franz-go/pkg/kadm@v1.20.0")


def pom(group: str, artifacts: Mapping[str, str]) -> str:
    """A Maven POM with these artifacts and versions."""
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        for name, version in artifacts.items()
    )
    return f"""<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>
<groupId>test</groupId><artifactId>test</artifactId><version>1</version>
<dependencies>{dependencies}</dependencies></project>"""


@dataclass(frozen=True)
class Journey:
    """A program that uses a client as its users do."""

    command: tuple[str, ...]
    folder: Path

    def run(self, address: str, *arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.command, *arguments],
            cwd=self.folder,
            env={**os.environ, "BOOTSTRAP": address, **environment},
            capture_output=True,
            text=True,
            timeout=RUN_S,
            check=False,
        )


def _fetched(folder: Path, *commands: list[str]) -> bool:
    """Run these commands in the directory unless they have run before. Return False on failure."""
    folder.mkdir(parents=True, exist_ok=True)
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if (folder / "done").exists():
            return True
        for command in commands:
            try:
                subprocess.run(command, cwd=folder, check=True, timeout=FETCH_S, stdin=subprocess.DEVNULL)
            except OSError, subprocess.SubprocessError:
                return False
        (folder / "done").touch()
    return True


def fetch_kafkajs() -> Journey | None:
    """KafkaJS on Node."""
    return _on_node(KAFKAJS, "journey.js")


def fetch_platformatic() -> Journey | None:
    """@platformatic/kafka on Node."""
    return _on_node(PLATFORMATIC, "platformatic.mjs")


def fetch_node_package(package: str) -> Path | None:
    """Install a package, and return the directory that contains `node_modules`."""
    folder = CACHE / package.replace("/", "-")
    is_there = _fetched(folder, ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", package])
    return folder if is_there else None


def fetch_node_postgres() -> Path | None:
    """The directory that contains its `node_modules`."""
    return fetch_node_package(NODE_POSTGRES)


def fetch_pgjdbc() -> Path | None:
    """The jar of PostgreSQL's JDBC driver."""
    folder = CACHE / f"pgjdbc-{PGJDBC}"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "pom.xml").write_text(pom("org.postgresql", {"postgresql": PGJDBC}))
    is_there = _fetched(folder, ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=."])
    return folder / f"postgresql-{PGJDBC}.jar" if is_there else None


def fetch_python_package(requirement: str, *options: str) -> Path | None:
    """Install a package apart from the tests' environment, and return the directory for `PYTHONPATH`."""
    folder = CACHE / f"{requirement.replace('==', '-')}-{sys.implementation.cache_tag}"
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--target", ".", *options, requirement]
    return folder if _fetched(folder, command) else None


def _on_node(package: str, program: str) -> Journey | None:
    folder = fetch_node_package(package)
    if folder is None:
        return None
    shutil.copy(PROGRAMS / program, folder)
    return Journey(("node", program), folder)


def fetch_flink() -> Journey | None:
    """Flink with its connector for Kafka, in one process, and a program for it."""
    folder = CACHE / f"flink-{FLINK['flink-clients']}"
    if not shutil.which("mvn") or not shutil.which("javac"):
        return None
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "pom.xml").write_text(pom("org.apache.flink", FLINK))
    if not _fetched(folder, ["mvn", "-q", "-B", "dependency:copy-dependencies", "-DoutputDirectory=jars"]):
        return None
    compiling = [*JAVAC, "-cp", "jars/*", "-d", ".", str(PROGRAMS / "FlinkCopy.java")]
    subprocess.run(compiling, cwd=folder, check=True, timeout=BUILD_S)
    (folder / "tmp").mkdir(exist_ok=True)
    options = ["-Xmx512m", *QUICK_JAVA, "-Djava.io.tmpdir=tmp"]
    opened = ["--add-opens", "java.base/java.util=ALL-UNNAMED"]  # as Flink's own scripts do
    return Journey(("java", *options, *opened, "-cp", ".:jars/*", "FlinkCopy"), folder)


def fetch_franz_go() -> Journey | None:
    """franz-go, built."""
    folder = _franz_go()
    if folder is None:
        return None
    shutil.copy(PROGRAMS / "journey.go", folder)
    _go(folder, "build", "-o", "journey", "journey.go")
    return Journey(("./journey",), folder)


def fetch_franz_gos_tests() -> Journey | None:
    """franz-go's own tests, built. The broker's address goes into KGO_SEEDS."""
    folder = _franz_go()
    if folder is None:
        return None
    package = f"{FRANZ_GO[0].partition('@')[0]}/pkg/kgo"
    _go(folder, "test", "-c", "-vet=off", "-o", "kgo.test", package)
    return Journey(("./kgo.test",), folder)


def fetch_go_program(module: str, source: Path) -> Path | None:
    """Build a program that uses one module, and return the executable."""
    folder = CACHE / module.replace("/", "-")
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / "go.mod").exists():
        (folder / "go.mod").write_text("module program\n\ngo 1.27\n")
    if not _fetched(folder, ["go", "get", module]):
        return None
    shutil.copy(source, folder)
    _go(folder, "build", "-o", source.stem, source.name)
    return folder / source.stem


def _go(folder: Path, command: str, *arguments: str) -> None:
    """Build one program at a time: the second finds the packages of the first in Go's cache."""
    environment = {**os.environ, "CGO_ENABLED": "0", "GOGC": "400"}
    with (folder / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        subprocess.run(["go", command, *QUICK_GO, *arguments], cwd=folder, env=environment, check=True, timeout=BUILD_S)


def _franz_go() -> Path | None:
    folder = CACHE / FRANZ_GO[0].replace("/", "-")
    folder.mkdir(parents=True, exist_ok=True)
    if not (folder / "go.mod").exists():
        (folder / "go.mod").write_text("module journey\n\ngo 1.27\n")
    return folder if _fetched(folder, ["go", "get", *FRANZ_GO]) else None
