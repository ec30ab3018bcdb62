"""A position that is missing is refused or reported, and other users cannot remove one."""

import json
import os
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from headworks.errors import Error
from headworks.streams.client.embedded import EmbeddedClient
from headworks.streams.log.record_batch import Record
from headworks.streams.protocol import error_codes
from headworks.streams.protocol.groups import DeleteGroups
from support.broker_server import running
from support.cli import Site, site
from support.other_users import as_nobody
from support.ports import free_port
from support.recipes import service_site
from support.shipped_recipes import declare
from support.stages import values
from support.waiting import wait_for

PLATFORM = """
topics: {orders: {}}
stages:
  copy: {from: orders, to: billed}
tasks:
  report: {command: ["true"]}
"""
GROUP = "main.copy.to.billed"
READ_ONE = "from headworks.unit import topics; next(topics.read('orders'))"


def conditions(place: Site) -> str:
    return json.dumps(place.hw("status", "--json").json["conditions"])


def delete_group(client: EmbeddedClient, group: str) -> int:
    return int(client.ask(DeleteGroups, DeleteGroups.Request(groups=[group])).groups[0].error)


def started(place: Site, settings: str = "") -> str:
    place.up(settings + PLATFORM)
    address = str(place.hw("status", "--json").json["bootstrap"])
    place.hw("topic", "produce", "orders", "1", "2").good()
    wait_for(lambda: values(address, "billed") == [1, 2], "the delivery")
    return address


def test_a_position_cannot_be_deleted_and_its_loss_is_an_incident() -> None:
    with site() as test_site:
        address = started(test_site)
        with EmbeddedClient(address, 30.0) as client:
            for group in ("main.report", "other"):
                client.commit_offsets(group, {("orders", 0): 1})
            refused = error_codes.GROUP_AUTHORIZATION_FAILED
            assert [delete_group(client, group) for group in (GROUP, "main.report", "other")] == [refused, refused, 0]
            assert "a declared stage uses the group" in test_site.hw("topic", "forget", GROUP, "orders", "--yes").err
            test_site.hw("topic", "forget", "main.report", "orders").good()
            assert client.committed("main.report")
            test_site.hw("topic", "forget", "main.report", "orders", "--yes").good()
            assert not client.committed("main.report")
            client.delete_topic("orders")  # a recreated source is a first start
        wait_for(lambda: test_site.hw("topic", "produce", "orders", "3").code == 0, "the new topic")
        wait_for(lambda: values(address, "billed") == [1, 2, 3], "the delivery")
        assert "vanished" not in test_site.hw("logs", "copy").out

        test_site.hw("down").good()
        for segment in test_site.home.glob("data/__consumer_offsets-*/*"):
            segment.unlink()
        for segment in test_site.home.glob("data/__transaction_state-*/*"):
            segment.unlink()
        test_site.up(PLATFORM)
        wait_for(lambda: "has vanished" in conditions(test_site), "the incident")
        assert test_site.hw("status").code == 3


@pytest.mark.slow
def test_a_program_reports_what_it_missed_in_an_external_cluster(tmp_path: Path) -> None:
    """The cluster is an embedded broker that knows nothing of the platform."""
    command = json.dumps([sys.executable, "-c", READ_ONE])
    with running(tmp_path) as broker, site() as test_site, EmbeddedClient(broker.address, 30.0) as client:
        platform = f"""
engines: {{streams: "kafka://{broker.address}"}}
topics: {{orders: {{retention: 1h}}}}
tasks: {{report: {{command: {command}}}}}
"""
        test_site.up(platform)
        wait_for(lambda: "orders" in client.topics(), "the topic")
        old = Record(None, b"1", (), int((time.time() - 2000) * 1000))
        client.producer().append("orders", [old] * 3)
        client.commit_offsets("main.report", {("orders", 0): 1})
        wait_for(lambda: "report has unread records of orders" in conditions(test_site), "the warning")
        client.delete_records([("orders", 0)])
        client.producer().append("orders", [Record(None, b"4")])
        test_site.hw("run", "report").good()
        assert "2 records were deleted from orders before the consumer group main.report" in conditions(test_site)
        assert "it may have skipped more or fewer" in conditions(test_site)
        test_site.hw("stage", "ack", "report").good()
        test_site.hw("run", "report").good()
        assert "deleted" not in conditions(test_site)


def outcome(work: Callable[[], Any]) -> str:
    try:
        work()
    except Error as error:
        return type(error).__name__
    return "done"


def attempts(address: str) -> dict[str, Any]:
    with EmbeddedClient(address, 5.0) as client:
        offsets = {("orders", 0): 0}
        requests: dict[str, Callable[[], Any]] = {
            "produce": lambda: client.producer().append("orders", [Record(None, b"3")]),
            "create": partial(client.create_topic, "theirs", 1, {}),
            "own group": partial(client.commit_offsets, "theirs", offsets),
            "own transaction": partial(client.transactions, "theirs"),
            "delete": partial(client.delete_topic, "orders"),
            "truncate": partial(client.delete_records, list(offsets)),
            "configure": partial(client.change_configs, "orders", {"retention.ms": "1"}),
            "grow": partial(client.add_partitions, "orders", 2),
            "move stage": partial(client.commit_offsets, GROUP, offsets),
            "move task": partial(client.commit_offsets, "main.report", offsets),
            "read offsets": partial(client.committed, GROUP),
            "fence": partial(client.transactions, f"{GROUP}:all"),
        }
        outcomes = {name: outcome(work) for name, work in requests.items()}
        return {"outcomes": outcomes, "groups": client.list_groups(), "deletion": delete_group(client, GROUP)}


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_another_user_reads_and_writes_but_administers_nothing() -> None:
    with site() as test_site:
        address = started(test_site, "shared_topics: '*'\n")
        result = as_nobody(partial(attempts, address))
        allowed = {name for name, kind in result["outcomes"].items() if kind != "Denied"}
        assert allowed == {"produce", "create", "own group", "own transaction"}, result
        assert {result["outcomes"][name] for name in allowed} == {"done"}
        assert (result["groups"], result["deletion"]) == (["theirs"], error_codes.GROUP_AUTHORIZATION_FAILED)
        wait_for(lambda: values(address, "billed") == [1, 2, 3], "each record once")


@pytest.mark.skipif(os.getuid() != 0, reason="needs root: becoming another user")
def test_another_user_is_kept_out_of_a_new_platform() -> None:
    with site() as test_site:
        address = started(test_site)

        def visible() -> list[list[str]]:
            with EmbeddedClient(address, 5.0) as client:
                return [list(client.topics()), client.list_groups()]

        assert as_nobody(visible) == [[], []]


@pytest.mark.slow
def test_an_mqtt_stage_keeps_its_queue_when_its_target_changes() -> None:
    with service_site() as test_site:
        platform = declare("mosquitto", port=free_port()) + '\nstages: {sensors: {from: "service:server/a/#", to: TO}}'
        test_site.up(platform.replace("TO}", "readings}"))
        address = test_site.hw("status", "--json").json["bootstrap"]
        wait_for(lambda: "subscribed" in test_site.hw("logs", "sensors").out, "the subscription")
        test_site.hw("stop", "sensors").good()
        test_site.hw("service", "exec", "server", "mosquitto_pub", "-q", "1", "-t", "a/b", "-m", '{"n":7}').good()
        test_site.write(platform.replace("TO}", "plant}"))
        test_site.hw("apply", str(test_site.folder)).good()
        test_site.hw("start", "sensors").good()
        wait_for(lambda: values(address, "plant") == [{"n": 7}], "the queued message")
