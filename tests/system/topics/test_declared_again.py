"""A topic's declaration takes effect as soon as it is applied, even for running readers."""

from __future__ import annotations

from headworks.home import Layout
from headworks.unit.topics import Topics
from support.cli import site
from support.waiting import TIMEOUT_S, wait_for

READER = """
from headworks.unit import topics

topics.REFRESH_S = 0.1  # instead of half a minute
for record in topics.read("orders"):
    print("got", record.json(), flush=True)
"""
CONFIG = "topics: {{orders: {{accepts: {}}}}}\nservices: {{reader: {{command: [python, reader.py], ready: spawned}}}}"


def test_readers_take_the_versions_that_are_accepted_now() -> None:
    with site() as place:
        (place.folder / "reader.py").write_text(READER)
        place.up(CONFIG.format("1"))
        pid = place.units()["reader"]["pid"]

        writer = Topics(place.hw("status", "--json").json["bootstrap"], "a-writer", TIMEOUT_S)

        def write(value: int, version: str) -> None:
            writer.write("orders", value, headers={"hw-version": version})

        def has(text: str) -> bool:
            return text in place.hw("logs", "reader").out

        write(1, "1.0")
        wait_for(lambda: has("got 1"), "a record of the first version")
        place.up(CONFIG.format("[1, 2]"))
        write(2, "2.0")
        wait_for(lambda: has("got 2"), "a record of the version that is new")
        place.up(CONFIG.format("2"))

        def is_put_aside() -> bool:
            write(3, "1.0")
            return "the record has version 1.0" in place.hw("topic", "tail", "orders.dlq", "--json").out

        wait_for(is_put_aside, "a dead letter of the version that was taken out")
        assert place.units()["reader"]["pid"] == pid
        place.hw("down").good()


def test_up_with_wait_returns_when_the_topics_are_as_declared() -> None:
    with site() as place:
        place.up("topics: {" + ", ".join(f"t{number}: {{partitions: 3}}" for number in range(20)) + "}")
        assert len(list((place.home / Layout.TOPIC_SETTINGS).glob("t*.json"))) == 20
