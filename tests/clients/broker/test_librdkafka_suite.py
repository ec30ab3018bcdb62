"""librdkafka's integration tests against our broker: a sample by default, and the rest with LIBRDKAFKA_TESTS=all.

docs/topics/kafka-clients.md explains the exclusions.
"""

import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.apache import command, why_not
from support.broker_server import Running, running
from support.foreign_clients import BUILD_S, FETCH_S, RUN_S
from support.librdkafka_suite import KAFKA_VERSION, fetch_librdkafkas_tests
from support.ports import own_folder

ALL = os.environ.get("LIBRDKAFKA_TESTS") == "all"
OF_EACH_RUN = (
    "0001,0002,0005,0007,0008,0011,0012,0013,0018,0019,0022,0026,0031,0036,0040,0044,0056,0073,0086,0090,0099,0102,"
    "0112,0130,0132"
)
LEFT_OUT = (
    "0081,0109,0115,0119,"  # ACLs and broker settings are unavailable
    "0097,0126,0135,0142,"  # no TLS or SASL here
    "0139,"  # uses its own broker, for minutes
    "0150,0170,0171,0172,0173,0174,0175,0176,0177,0178,0179,0180,0181,0184,0185"  # no share groups or telemetry
)


@pytest.fixture
def broker() -> Iterator[Running]:
    """The suite expects several partitions in auto-created topics."""
    home = own_folder()
    with running(home, "--partitions", "4") as started:
        yield started
        assert "Traceback" not in started.errors()
    shutil.rmtree(home, ignore_errors=True)


def installation(folder: Path) -> str:
    """The parts of a Kafka installation that two of the tests need."""
    program = folder / "bin" / "kafka-topics.sh"
    program.parent.mkdir()
    program.write_text(f'#!/bin/sh\nexec {shlex.join(command("org.apache.kafka.tools.TopicCommand"))} "$@"\n')
    program.chmod(0o755)
    return str(folder)


@pytest.mark.slow
@pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
def test_the_librdkafka_suite_passes(broker: Running, tmp_path: Path) -> None:
    tests = fetch_librdkafkas_tests(() if ALL else OF_EACH_RUN.split(","))
    if tests is None:
        pytest.skip("the client's package cannot be fetched or built here")
    settings = tmp_path / "test.conf"
    settings.write_text(f"metadata.broker.list={broker.address}\ntest.timeout.multiplier=10\n")
    variables = {
        "RDKAFKA_TEST_CONF": str(settings),
        "TEST_KAFKA_VERSION": KAFKA_VERSION,
        "CI": "true",
    }  # a slow machine
    chosen = {"TESTS": OF_EACH_RUN}
    if ALL:
        assert not why_not(), why_not()
        chosen = {"TESTS_SKIP": LEFT_OUT, "KAFKA_PATH": installation(tmp_path), "BROKERS": broker.address}
    done = subprocess.run(
        tests.command,
        cwd=tmp_path,
        env={**os.environ, **variables, **chosen},
        capture_output=True,
        text=True,
        errors="replace",
        timeout=RUN_S,
        check=False,
    )
    failed = re.findall(r'### Test "[^#]*###\n.*', done.stdout + done.stderr)
    assert done.returncode == 0 and not failed, "\n".join(failed) or done.stdout[-3000:]
    assert done.stdout.count("|     PASSED |") > OF_EACH_RUN.count(",")
