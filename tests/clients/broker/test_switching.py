"""A one-line configuration change moves the running recorder example to Apache Kafka, and back."""

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from headworks.streams.client.connect import connect
from support.cli import Site, site
from support.log_batches import records_in
from support.station import RECORDER, readings
from support.waiting import wait_for


@pytest.fixture
def recorder() -> Iterator[Site]:
    with site() as test_site:
        shutil.copytree(RECORDER, test_site.folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("__pycache__"))
        yield test_site


def up(place: Site, streams: str) -> None:
    text = (RECORDER / "platform.yaml").read_text()
    (place.folder / "platform.yaml").write_text(f"{text}\nengines: {{streams: '{streams}'}}\n")
    place.hw("up", str(place.folder), "--wait").good()


@pytest.mark.slow
def test_the_recorder_moves_to_apache_kafka_and_back(recorder: Site, kafka: str) -> None:
    def goes_on() -> None:
        seen = len(readings(recorder.home, "host"))
        wait_for(lambda: len(readings(recorder.home, "host")) > seen + 2, "more readings in the database")

    up(recorder, "embedded")
    wait_for(lambda: readings(recorder.home, "host"), "the first readings")
    up(recorder, f"kafka://{kafka}")
    assert recorder.hw("status", "--json").json["bootstrap"] == kafka
    goes_on()
    with connect(f"kafka://{kafka}") as cluster:
        assert "host.readings" in cluster.topics()
    wait_for(lambda: not (recorder.home / "runtime/broker/pid").exists(), "the embedded broker to end")
    assert "memory" in recorder.hw("topic", "tail", "host.readings").out
    up(recorder, "embedded")
    goes_on()
    recorded = readings(recorder.home, "host")
    assert recorded == list(range(len(recorded)))


def test_a_topic_is_migrated_to_apache_kafka(kafka: str, name: str, tmp_path: Path) -> None:
    """Records that were written one at a time, so that there are several batches."""
    values = ["one", "two", "three"]
    with site() as test_site:
        text = f"topics: {{{name}: {{partitions: 1}}}}\n"
        test_site.write(text)
        test_site.hw("up", ".", "--wait").good()
        for value in values:
            test_site.hw("topic", "produce", name, value, "-k", "k", "--header", "a=b").good()
        test_site.hw("topic", "export", name, str(tmp_path / "a")).good()
        test_site.write(f"{text}engines: {{streams: 'kafka://{kafka}'}}\n")
        test_site.hw("up", ".", "--wait").good()
        test_site.hw("topic", "import", str(tmp_path / "a")).good()
        assert test_site.hw("topic", "tail", name, "--raw").out.split() == values
        test_site.hw("topic", "export", name, str(tmp_path / "b")).good()
    first, second = (records_in(next((tmp_path / suffix / "0").glob("*.log"))) for suffix in "ab")
    assert first == second != []
