"""A stock Kafka client can read a platform's activity as topics."""

from __future__ import annotations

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

SERVICES = """
topics:
  any: {}
services:
  talker: {command: [sh, -c, "echo hello from the talker; exec sleep 86400"], ready: spawned}
"""


@pytest.fixture(scope="module")
def here() -> Iterator[Site]:
    with site() as place:
        place.up(SERVICES)
        yield place


def read(place: Site, topic: str, wanted: str) -> list[Seen]:
    """Everything in the topic up to the first record that has `wanted` in its value."""
    address = place.hw("status", "--json").json["bootstrap"]
    with client("confluent-kafka", address) as user:
        member = user.join(f"g-{topic}-{wanted}", topic)
        seen = take_until(member, lambda records: any(wanted.encode() in (one.value or b"") for one in records))
        member.close()
    return seen


def values(seen: list[Seen]) -> list[Any]:
    return [json.loads(one.value or b"null") for one in seen]


def test_events_and_requests_are_topics(here: Site) -> None:
    assert {"RunStarted"} <= {event["kind"] for event in values(read(here, "events", "RunStarted"))}
    assert here.hw("restart", "talker").code == 0
    asked = values(read(here, "runtime.system.requests", "restart"))
    assert any("restart" in json.dumps(request) for request in asked)


def test_logs_are_a_topic(here: Site) -> None:
    assert any(b"hello from the talker" in (one.value or b"") for one in read(here, "logs", "hello from the talker"))


def test_changes_of_the_store_are_a_topic_also_those_from_before_a_death(here: Site) -> None:
    def put(value: str) -> None:
        wait_for(lambda: here.hw("store", "put", "/user/recipes/bread", value).code == 0, "the store")

    put("first")
    (seen,) = read(here, "store.changes", "first")
    assert (seen.key, seen.value) == (b"/user/recipes/bread", b"first")
    os.kill(here.pid("system"), signal.SIGKILL)
    put("second")
    found = read(here, "store.changes", "second")
    assert [one.value for one in found] == [b"first", b"second"], "each once"
    revisions = [int(dict(one.headers)["hw-revision"]) for one in found]
    assert revisions == sorted(set(revisions))


def test_no_acknowledged_change_is_missing_though_system_dies_while_they_come(here: Site) -> None:
    client, written = Client(here.home), list[int]()
    for number in range(120):
        if number in (40, 80):
            os.kill(here.pid("system"), signal.SIGKILL)
        target, value = f"/v1/store/user/count/{number}", b"%d" % number
        wait_for(partial(client.exchange, "PUT", target, value), "the store")
        written.append(number)
    seen = [int(one.value or b"") for one in read(here, "store.changes", "119") if b"/user/count/" in (one.key or b"")]
    assert list(dict.fromkeys(seen)) == written  # one whose answer was lost may have been written twice
