"""Declared readers keep their position and records while years pass or the disk fills, and report what they miss."""

import json
import sys
from collections.abc import Iterator

import pytest

from headworks.errors import Unavailable
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import END, START
from headworks.streams.log.record_batch import Record
from support.fake_clock import DAY, YEAR
from support.power_cuts import Machine, machine
from support.stages import values
from support.waiting import wait_for

COPY = """
import sys
from headworks.unit import topics
for batch in topics.transactions(sys.argv[1], group=sys.argv[3]):
    if not batch:
        break
    for message in batch:
        batch.write(sys.argv[2], message.json())
"""
WEEKS = f"""
topics:
  orders: {{retention: forever}}
  invoices: {{retention: forever}}
  buffer: {{retention: 2d}}
  unread: {{}}
  short: {{retention: {{time: 7d, strict: true}}}}
  sent: {{retention: forever}}
  seen: {{retention: forever}}
stages:
  uplink: {{from: buffer, to: sent}}
tasks:
  bill: {{command: {json.dumps([sys.executable, "-c", COPY, "orders", "invoices", ""])}}}
  look: {{command: {json.dumps([sys.executable, "-c", COPY, "short", "seen", "custom"])}}}
  alarm: {{command: ["true"], trigger: {{data: {{topic: short}}}}}}
"""
SMALL_DISK = """
topics:
  buffer: {}
  fixed: {retention: 30d}
  unread: {}
stages:
  thin: {from: buffer, to: thin, sql: "select n from records"}
  other: {from: fixed, to: other, sql: "select n from records"}
"""


@pytest.fixture
def box() -> Iterator[Machine]:
    with machine(64, fake_clock=True) as started:
        yield started


def address(box: Machine) -> str:
    return str(box.hw("status", "--json").json["bootstrap"])


def start_of(bootstrap: str, topic: str) -> int:
    with connect(bootstrap) as client:
        return client.offsets([(topic, 0)], START)[topic, 0]


def reported(box: Machine) -> str:
    return json.dumps(box.hw("status", "--json").json["conditions"])


def wait_for_status(box: Machine, *texts: str) -> None:
    wait_for(lambda: (output := reported(box)) and all(text in output for text in texts), f"the conditions {texts}")


def test_readers_outlast_a_year(box: Machine) -> None:
    box.clock.synchronize()
    box.up(WEEKS)
    bootstrap = address(box)
    for topic in ("orders", "short", "unread"):
        box.hw("topic", "produce", topic, "1", "2").good()
    for task in ("bill", "look"):
        box.hw("run", task).good()
    box.hw("stop", "uplink").good()
    wait_for(lambda: "trigger.main/alarm" in box.hw("topic", "lag").out, "the position of the trigger")
    box.hw("pause", "alarm").good()
    for topic in ("buffer", "short"):
        box.hw("topic", "produce", topic, "3", "4", "5").good()

    box.clock.advance(4 * DAY)
    wait_for_status(box, "look has unread records of short", "alarm has unread records of short")
    box.clock.advance(2 * YEAR)
    missed = "3 records were deleted from short before the consumer group"
    wait_for_status(box, f"{missed} custom", f"{missed} trigger.main/alarm")
    wait_for(lambda: start_of(bootstrap, "unread") == 2, "the default retention of a topic without readers")
    for unit in ("look", "alarm"):
        assert box.hw("topic", "ack", unit).good().out == f"acknowledged 1 incident of {unit}\n"

    box.hw("down").good()
    box.up(WEEKS)
    box.hw("start", "uplink").good()
    box.hw("topic", "produce", "orders", "3").good()
    box.hw("run", "bill").good()
    assert values(bootstrap, "invoices") == [1, 2, 3]
    wait_for(lambda: values(bootstrap, "sent") == [3, 4, 5], "the buffered records")
    wait_for(lambda: start_of(bootstrap, "buffer") == 3, "the expiry of the delivered records")
    assert "deleted" not in reported(box)


def test_a_small_disk_is_trimmed_and_then_refuses_writes() -> None:
    with machine(40) as box:
        box.up(SMALL_DISK)
        bootstrap = address(box)
        batch = [Record(None, json.dumps({"n": 1, "padding": "x" * 50_000}).encode())] * 10

        def write(topic: str, patience_s: float) -> None:
            with connect(bootstrap, patience_s) as client:
                client.producer().append(topic, batch)

        for topic in ("fixed", "unread") * 2:
            write(topic, 30.0)
        box.hw("stop", "thin").good()
        with pytest.raises(Unavailable):
            for _ in range(100):
                write("buffer", 2.0)
        wait_for_status(box, "topic buffer refuses writes", "not yet read by thin")
        assert start_of(bootstrap, "buffer") == 0

        box.hw("start", "thin").good()
        for _ in range(20):
            write("buffer", 60.0)
        with connect(bootstrap) as client:
            end = client.offsets([("buffer", 0)], END)["buffer", 0]
        wait_for(lambda: len(values(bootstrap, "thin")) == end, "every record")
        wait_for(lambda: "refuses" not in reported(box), "the recovery")
        wait_for_status(box, "consumed records of buffer are deleted early")
        assert start_of(bootstrap, "buffer") > 0 == start_of(bootstrap, "fixed") == start_of(bootstrap, "unread")
