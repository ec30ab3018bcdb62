"""A topic's declaration takes effect as soon as it is applied, even for running readers."""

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


def test_readers_follow_the_currently_accepted_versions() -> None:
    with site() as test_site:
        (test_site.folder / "reader.py").write_text(READER)
        test_site.up(CONFIG.format("1"))
        pid = test_site.units()["reader"]["pid"]

        writer = Topics(test_site.hw("status", "--json").json["bootstrap"], "a-writer", TIMEOUT_S)

        def write(value: int, version: str) -> None:
            writer.write("orders", value, headers={"hw-version": version})

        def has(text: str) -> bool:
            return text in test_site.hw("logs", "reader").out

        write(1, "1.0")
        wait_for(lambda: has("got 1"), "a record of the first version")
        test_site.up(CONFIG.format("[1, 2]"))
        write(2, "2.0")
        wait_for(lambda: has("got 2"), "a record of the version that is new")
        test_site.up(CONFIG.format("2"))

        def is_put_aside() -> bool:
            write(3, "1.0")
            return "the record has version 1.0" in test_site.hw("topic", "tail", "orders.dlq", "--json").out

        wait_for(is_put_aside, "a dead letter of the version that was taken out")
        assert test_site.units()["reader"]["pid"] == pid
        test_site.hw("down").good()


def test_up_with_wait_returns_when_the_topics_are_as_declared() -> None:
    with site() as test_site:
        test_site.up("topics: {" + ", ".join(f"t{number}: {{partitions: 3}}" for number in range(20)) + "}")
        assert len(list((test_site.home / Layout.TOPIC_SETTINGS).glob("t*.json"))) == 20
