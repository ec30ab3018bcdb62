"""Running readers receive older records converted to the topic's current schema, without a restart."""

import json

from headworks.unit.topics import Topics
from support.cli import Site, site
from support.waiting import TIMEOUT_S, wait_for

READER = """
from headworks.unit import topics

topics.REFRESH_S = 0.1  # instead of half a minute
for record in topics.read("orders"):
    print("got", record.value.decode(), record.headers["hw-version"], flush=True)
"""
CONFIG = """
topics: {{orders: {{schema: {{file: orders.json, convert: {}}}}}}}
services: {{reader: {{command: [python, reader.py], ready: spawned}}}}
"""
STAGE = "stages: {copy: {from: orders, to: copied}}\n"
FAILS = "select *, case price when 7 then 7 else 'EUR' end as currency from records"
WORKS = "select *, 'EUR' as currency from records"


def apply(place: Site, version: str, required: list[str], convert: dict[str, str], more: str = STAGE) -> None:
    properties = {"price": {"type": "number"}, "currency": {"type": "string"}}
    schema = {"version": version, "type": "object", "required": required, "properties": properties}
    (place.folder / "orders.json").write_text(json.dumps(schema))
    place.up(CONFIG.format(json.dumps(convert)) + more)


def test_readers_that_run_get_converted_records() -> None:
    with site() as test_site:
        (test_site.folder / "reader.py").write_text(READER)
        apply(test_site, "1.0", ["price"], {}, "")
        pid = test_site.units()["reader"]["pid"]
        writer = Topics(test_site.hw("status", "--json").json["bootstrap"], "a-writer", TIMEOUT_S)

        def write(price: int) -> None:
            """As a program does that was started with the first version."""
            writer.write("orders", {"price": price}, headers={"hw-version": "1.0"})

        def until_read(text: str) -> None:
            wait_for(lambda: f"got {text}" in test_site.hw("logs", "reader").out, text)

        write(1)
        until_read('{"price":1} 1.0')
        apply(test_site, "1.1", ["price", "currency"], {"1.0": FAILS})
        wait_for((test_site.home / "metadata/schemas/orders/1.1.json").exists, "the new version")

        def is_converted() -> bool:
            write(2)
            return 'got {"price":2,"currency":"EUR"} 1.1' in test_site.hw("logs", "reader").out

        wait_for(is_converted, "the running reader to follow")
        write(7)
        expected_message = (
            "cannot convert the record from version 1.0 to 1.1: the result does not match the schema (currency "
            "must be string)"
        )
        wait_for(
            lambda: test_site.hw("topic", "tail", "orders.dlq", "--json").out.count(expected_message) == 2,
            "both dead letters",
        )
        as_written = test_site.hw("topic", "tail", "orders", "-n", "1", "--raw")
        assert as_written.out == '{"price":7}\n', "the topic keeps what was written"
        shown = test_site.hw("topic", "tail", "orders", "-n", "1", "--converted", "--raw")
        assert "would be dead-lettered: cannot convert the record" in shown.err

        apply(test_site, "1.1", ["price", "currency"], {"1.0": WORKS})
        assert "sent back" in test_site.hw("topic", "redrive", "orders").good().err
        until_read('{"price":7,"currency":"EUR"} 1.1')
        until_copied = '{"price":7,"currency":"EUR"}'
        wait_for(
            lambda: until_copied in test_site.hw("topic", "tail", "copied", "--raw").out, "the record from the stage"
        )
        as_member = test_site.hw("topic", "tail", "orders", "--group", "shell", "--raw").good().out.splitlines()
        assert as_member[0] == '{"price":1,"currency":"EUR"}'
        assert as_member.count(until_copied) == 1, "it was sent back for the two others only"
        assert test_site.units()["reader"]["pid"] == pid
        test_site.hw("down").good()
