"""Clients of other languages against our broker, unchanged: KafkaJS, @platformatic/kafka, franz-go, kcat."""

import shutil
import subprocess

import pytest

from support.broker_server import Running
from support.foreign_clients import (
    BUILD_S,
    FETCH_S,
    RUN_S,
    fetch_franz_go,
    fetch_kafkajs,
    fetch_platformatic,
)
from support.waiting import TIMEOUT_S


@pytest.mark.timeout(FETCH_S + BUILD_S + RUN_S)
@pytest.mark.parametrize(
    "fetch",
    [
        fetch_kafkajs,
        *(pytest.param(fetch, marks=pytest.mark.slow) for fetch in (fetch_platformatic, fetch_franz_go)),
    ],
)
def test_clients_in_other_languages_work(broker: Running, fetch: object) -> None:
    """Create a topic, produce, consume in a group, abort and commit a transaction, and read committed records."""
    assert callable(fetch)
    journey = fetch()
    if journey is None:
        pytest.skip("the client's packages cannot be fetched here")
    done = journey.run(broker.address)
    assert (done.returncode, done.stdout) == (0, "ok\n"), done.stdout + done.stderr


def test_kcat_works_with_the_broker(broker: Running) -> None:
    """Produce with headers, consume as JSON and list the metadata."""
    if not shutil.which("kcat"):
        pytest.skip("kcat is not installed")

    def kcat(*arguments: str, given: str = "") -> str:
        command = ["kcat", "-b", broker.address, *arguments]
        done = subprocess.run(command, input=given, capture_output=True, text=True, timeout=2 * TIMEOUT_S, check=False)
        assert done.returncode == 0, done.stderr
        return done.stdout

    kcat("-P", "-t", "kcat", "-K:", "-z", "snappy", "-H", "from=kcat", given="a:1\nb:2\n")
    assert kcat("-C", "-t", "kcat", "-e", "-q", "-f", "%k %s %h %o\n") == "a 1 from=kcat 0\nb 2 from=kcat 1\n"
    assert kcat("-G", "readers", "-e", "-q", "-X", "auto.offset.reset=earliest", "kcat") == "1\n2\n"
    assert 'topic "kcat" with 1 partitions' in kcat("-L")
