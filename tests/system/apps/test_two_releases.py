"""Consumers of two releases share a topic during an upgrade, and each record goes to one that accepts its version."""

from collections import Counter
from itertools import count
from pathlib import Path

import pytest

from headworks.unit.topics import Topics
from support.cli import Site, site
from support.waiting import TIMEOUT_S, wait_for

APP = """
version: 2
app: shop
release: "{release}"
topics:
  orders: {{partitions: 4, accepts: {accepts}}}
  bills: {{}}
services:
  reader:
    command: [python, reader.py, "{release}", "{how}"]
    instances: 2
    ready: spawned
    upgrade: {{healthy_for: {healthy_for}, deadline: 2h}}
"""
READER = """
import os, sys
from headworks.unit import topics

release, how = sys.argv[1:]
if how == "cluster":  # the client for external clusters
    topics = topics.Topics("kafka://" + os.environ["HEADWORKS_BOOTSTRAP"])
if how == "read":
    for order in topics.read("orders"):
        topics.write("bills", [release, order.key, *order.json()])
for batch in topics.transactions("orders"):
    for order in batch:
        batch.write("bills", [release, order.key, *order.json()])
"""
KEYS = 16  # so that all partitions get some


class Shop:
    """An app with one instance of the release `old`, which accepts version 1, and one of `new`."""

    def __init__(self, here: Site, accepts: list[int], how: str) -> None:
        self.here, self.numbers, self.written = here, count(), list[int]()
        here.up()
        folder = Path(here.root, "shop")
        folder.mkdir()
        (folder / "reader.py").write_text(READER)
        (folder / "app.yaml").write_text(APP.format(release="old", accepts=[1], how=how, healthy_for="200ms"))
        here.hw("deploy", str(folder)).good()
        (folder / "app.yaml").write_text(APP.format(release="new", accepts=accepts, how=how, healthy_for="1h"))
        assert here.hw("deploy", str(folder), "--timeout", "1").code == 124  # the second instance stays old
        self.writer = Topics(here.hw("status", "--json").json["bootstrap"], "a-writer", TIMEOUT_S)

    def write(self, major: int) -> None:
        """A record of this version for each key."""
        pairs = [(f"key {key}", [major, next(self.numbers)]) for key in range(KEYS)]
        self.writer.write_all("orders", pairs, headers={"hw-version": f"{major}.0"})
        self.written += [value[1] for _, value in pairs]

    def records(self, topic: str) -> list[dict[str, object]]:
        done = self.here.hw("topic", "tail", topic, "--from", "earliest", "--json")
        return done.json["records"] if done.code == 0 else []

    def handled(self) -> list[tuple[str, str, int, int]]:
        """The release, the key, the version and the number of each record."""
        return [tuple(record["value"]) for record in self.records("bills")]  # type: ignore[arg-type]

    def wait_for_all(self) -> None:
        wait_for(lambda: len(self.handled()) >= len(self.written), "all records", timeout_s=5 * TIMEOUT_S)


@pytest.mark.parametrize(
    ("accepts", "how"),
    [
        ([1, 2], "transactions"),
        pytest.param([1, 2], "read", marks=pytest.mark.slow),
        pytest.param([2], "transactions", marks=pytest.mark.slow),
        pytest.param([1, 2], "cluster", marks=pytest.mark.slow),
    ],
    ids=str,
)
def test_each_record_is_handled_by_a_release_that_accepts_it(accepts: list[int], how: str) -> None:
    with site() as here:
        shop = Shop(here, accepts, how)

        def both_work() -> bool:
            shop.write(1)
            shop.wait_for_all()
            releases = [release for release, *_ in shop.handled()[-KEYS:]]
            return set(releases) == {"old", "new"} or accepts == [2]

        wait_for(both_work, "both releases to handle records", timeout_s=3 * TIMEOUT_S)
        for major in (2, 1, 2):
            shop.write(major)
        shop.wait_for_all()
        handled = shop.handled()
        assert Counter(number for *_, number in handled) == Counter(shop.written), "each of them once"
        used = {(release, major) for release, _, major, _ in handled}
        assert used == {("old", 1), *(("new", major) for major in accepts)}
        for key in {key for _, key, _, _ in handled}:
            numbers = [number for _, record_key, _, number in handled if record_key == key]
            assert numbers == sorted(numbers)
        assert shop.records("orders.dlq") == []
        shop.write(3)  # that neither accepts
        wait_for(lambda: len(shop.records("orders.dlq")) == KEYS, "dead letters", timeout_s=3 * TIMEOUT_S)
        assert here.hw("app", "ls", "--json").json["apps"][-1]["upgrade"]["to"] == "new"
