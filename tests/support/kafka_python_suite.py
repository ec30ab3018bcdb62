"""kafka-python's integration tests, fetched from its source package into build/clients/ on first use.

The package omits a module and a directory that its tests need even with an external broker, so both are stubbed.

The client (3.0.13) has a race: a consumer that subscribes during a metadata request for its previous topics accepts the
stale response, and does not refresh for five minutes. This also happens with Apache Kafka (14 of 40 targeted trials).
Here the client refreshes every second.
"""

import subprocess
import sys
from importlib.metadata import version

from support.foreign_clients import CACHE, FETCH_S, Journey

KAFKA_VERSION = "3.9.0"  # the broker version that clients assume
STAND_IN = """
from kafka import KafkaConsumer, KafkaProducer

KafkaConsumer.DEFAULT_CONFIG["metadata_max_age_ms"] = KafkaProducer.DEFAULT_CONFIG["metadata_max_age_ms"] = 1000


class ExternalService:
    def __init__(self, host, port):
        self.host, self.port = host, port

    def open(self): ...
    def stop(self): ...


class SpawnedService: ...
"""


def fetch_kafka_pythons_tests() -> Journey | None:
    """The pytest runner for these tests, or None if they are unavailable. KAFKA_URI selects the broker."""
    name = f"kafka_python-{version('kafka-python')}"
    folder = CACHE / name
    stand_in = folder / "test" / "service.py"
    if not stand_in.exists():
        CACHE.mkdir(parents=True, exist_ok=True)
        package = f"kafka-python=={version('kafka-python')}"
        fetch = [
            sys.executable,
            "-m",
            "pip",
            "download",
            "--no-deps",
            "--no-binary",
            ":all:",
            "-d",
            str(CACHE),
            package,
        ]
        try:
            subprocess.run(fetch, check=True, timeout=FETCH_S, stdin=subprocess.DEVNULL)
            subprocess.run(["tar", "-xzf", f"{name}.tar.gz"], cwd=CACHE, check=True, timeout=FETCH_S)
        except OSError, subprocess.SubprocessError:
            return None
        (folder / "test" / "__init__.py").touch()
        stand_in.touch()  # written last, to mark completion
    (folder / "servers" / KAFKA_VERSION / "kafka-bin").mkdir(parents=True, exist_ok=True)
    stand_in.write_text(STAND_IN)
    options = [
        "-p",
        "no:cacheprovider",
        "-p",
        "no:hypothesispytest",
        "-p",
        "no:xdist",
        "-W",
        "ignore",
        "-q",
        "--tb=short",
    ]
    return Journey((sys.executable, "-m", "pytest", "test/integration", *options), folder)
