"""A stock Kafka client can read a platform's activity as topics."""

import json
import os
import signal
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from headworks.client import Client
from support.broker_clients import Seen, client, take_until
from support.cli import Site, site
from support.waiting import wait_for

pytestmark = pytest.mark.ordered

SERVICES = """
topics:
  any: {}
services:
  talker: {command: [sh, -c, "echo hello from the talker; exec sleep 86400"], ready: spawned}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as test_site:
        test_site.up(SERVICES)
        yield test_site


def read(place: Site, topic: str, wanted: str) -> list[Seen]:
    """Everything in the topic up to the first record that has `wanted` in its value."""
    address = place.hw("status", "--json").json["bootstrap"]
    with client("confluent-kafka", address) as user:
        member = user.join(f"g-{topic}-{wanted}", topic)
        seen = take_until(member, lambda records: any(wanted.encode() in (record.value or b"") for record in records))
        member.close()
    return seen


def values(seen: list[Seen]) -> list[Any]:
    return [json.loads(record.value or b"null") for record in seen]


def test_events_and_requests_are_topics(here: Site) -> None:
    assert {"RunStarted"} <= {event["kind"] for event in values(read(here, "events", "RunStarted"))}
    assert here.hw("restart", "talker").code == 0
    asked = values(read(here, "runtime.system.requests", "restart"))
    assert any("restart" in json.dumps(request) for request in asked)


def test_logs_are_a_topic(here: Site) -> None:
    assert any(
        b"hello from the talker" in (record.value or b"") for record in read(here, "logs", "hello from the talker")
    )


def test_the_store_changes_topic_includes_changes_from_before_a_crash(here: Site) -> None:
    def put(value: str) -> None:
        wait_for(lambda: here.hw("store", "put", "/user/recipes/bread", value).code == 0, "the store")

    put("first")
    (seen,) = read(here, "store.changes", "first")
    assert (seen.key, seen.value) == (b"/user/recipes/bread", b"first")
    os.kill(here.pid("system"), signal.SIGKILL)
    put("second")
    received = read(here, "store.changes", "second")
    assert [record.value for record in received] == [b"first", b"second"], "each once"
    revisions = [int(dict(record.headers)["hw-revision"]) for record in received]
    assert revisions == sorted(set(revisions))


def test_no_acknowledged_change_is_lost_when_the_system_process_crashes(here: Site) -> None:
    client, written = Client(here.home), list[int]()
    for number in range(120):
        if number in (40, 80):
            os.kill(here.pid("system"), signal.SIGKILL)
        target, value = f"/v1/store/user/count/{number}", b"%d" % number
        wait_for(partial(client.exchange, "PUT", target, value), "the store")
        written.append(number)
    seen = [
        int(record.value or b"")
        for record in read(here, "store.changes", "119")
        if b"/user/count/" in (record.key or b"")
    ]
    assert list(dict.fromkeys(seen)) == written  # a write with a lost response may be duplicated
