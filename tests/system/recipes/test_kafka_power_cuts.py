"""Hosted Kafka on three nodes loses no acknowledged record when all of them lose power."""

from collections.abc import Iterator

import pytest

from headworks.client.boot import pid_of
from support import conda
from support.background import settle
from support.cli import Site
from support.hosted_kafka import SLOW_S, append, kafka_service
from support.machines import machines, power_off
from support.node_topics import values
from support.ports import free_port

pytestmark = pytest.mark.timeout(3 * SLOW_S)
Cluster = dict[str, Site]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    conda.jars("kafka")
    with machines(*"abc") as sites:
        for node in sites:
            node.root.chmod(0o711)
        first = sites[0]
        kafka = kafka_service("abc", [free_port() for _ in range(12)])
        first.write(f"services:\n  kafka: {kafka}\ntopics: {{readings: {{}}}}\n")
        first.hw("apply", str(first.folder), timeout_s=SLOW_S).good()
        first.hw("topic", "migrate", "kafka", timeout_s=SLOW_S).good()
        yield dict(zip("abc", sites, strict=True))
        for node in sites:  # the last member would wait for its grace period
            if pid_of(node.home):
                power_off(node)


@pytest.mark.parametrize("pair", ["ac", "ab", "bc"])
def test_any_majority_resumes_after_a_power_cut(cluster: Cluster, pair: str) -> None:
    """The second node of the pair fails early, so only the first one has all records."""
    current, stale = (cluster[name] for name in pair)
    (absent,) = (cluster[name] for name in "abc" if name not in pair)
    append(current, "before")
    settle(current.home, timeout_s=SLOW_S)
    power_off(stale)
    append(current, pair)
    power_off(current)
    power_off(absent)
    for node in (stale, current):
        node.hw("up", "-d")
    append(stale, f"after-{pair}")
    assert [value for value in sorted(values(stale, "cuts")) if pair in value] == sorted([pair, f"after-{pair}"] * 3)
    absent.hw("up", "-d")
