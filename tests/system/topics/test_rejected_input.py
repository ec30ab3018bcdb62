"""Invalid export manifests and outdated Kafka clients are reported to the user."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.client import Client
from support.broker_server import Wire, has_ended
from support.cli import SLEEPER, Site, site
from support.waiting import wait_for


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site(in_process=True) as platform:
        platform.up("topics: {levels: {}}" + SLEEPER)
        yield platform


@pytest.mark.parametrize(
    "override",
    [
        *(f'"partitions": {count}' for count in ("Infinity", "1e999", "2.5", "-1", "true", 2**31, 1)),
        '"name": 7',
        '"name": ""',
        '"settings": {"retention.ms": [1]}',
    ],
)
def test_an_invalid_manifest_creates_no_topic(here: Site, tmp_path: Path, override: str) -> None:
    for partition in "01":
        (tmp_path / partition).mkdir()
    (tmp_path / "topic.json").write_text(f'{{"name": "copied", "partitions": 2, "settings": {{}}, {override}}}')
    result = here.hw("topic", "import", str(tmp_path))
    assert result.code and "cannot import" in result.err and "topic.json" in result.err, result.err
    assert "copied" not in here.hw("topic", "ls").good().out


def test_status_warns_of_an_unsupported_protocol_version(here: Site) -> None:
    with Wire(Client(here.home).platform()["bootstrap"]) as wire:
        wire.send("Fetch", 3, replica_id=-1, max_wait_ms=0, min_bytes=1, max_bytes=1000, topics=[])
        assert has_ended(wire)
    wait_for(lambda: Client(here.home).platform()["topics_warning"], "the warning")
    status = " ".join(here.hw("status").good().out.split())
    assert "disconnected client 'wire' at 127.0.0.1 for sending Fetch version 3 (supported: 4 to " in status
