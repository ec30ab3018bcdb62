"""Servers restrict an edge node to the resources of its units. The last tests change the shared cluster."""

import json
import re
from collections.abc import Iterator

import pytest

from headworks.errors import Denied, Error, Refused
from headworks.home import Layout
from headworks.nodes import invitation, joining, topic_location
from headworks.store import Store
from headworks.store.errors import LeaseNotFound
from headworks.store.types import Get, Grant, KeepAlive, List, NotExists, Put, Revoke
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import Move
from headworks.streams.log.record_batch import Record
from headworks.system.api.endpoints import endpoints
from support.cli import Site
from support.edge_nodes import deploy, is_closed, open_topic_link, request, with_store
from support.etcd import etcd_cluster
from support.machines import machines
from support.node_topics import values
from support.tunnels import with_openssh
from support.waiting import wait_for

FIELD = """
topics: {buffer: {}}
services:
  sensor:
    command: [sleep, "86400"]
    ready: spawned
    node: box
    env: {TOKEN: "${secret:field}"}
    access: {write: "alarms.${node}", read: events}
stages:
  uplink: {from: buffer, to: "shared:readings", node: box}
  downlink: {from: "shared:commands", to: inbox, node: box}
"""
OFFICE = 'services: {web: {command: [sleep, "86400"], ready: spawned, node: any, instances: 3}}'
GROUP = "field.uplink.to.kafka.shared.readings"


@pytest.fixture(scope="module")
def cluster() -> Iterator[list[Site]]:
    with with_openssh(), machines("a", "b", "box", edges=["box"]) as nodes:
        for name in ("field", "office"):
            nodes[0].hw("secret", "set", name, "--generate").good()
        nodes[0].up("topics: {commands: {}, salaries: {}, alarms.box: {}}")
        for topic in ("commands", "salaries"):
            nodes[0].hw("topic", "produce", topic, "1").good()
        deploy(nodes[0], "office", OFFICE).good()
        deploy(nodes[0], "field", FIELD).good()
        yield nodes


def test_an_edge_node_runs_only_its_own_units_and_exchanges_records(cluster: list[Site]) -> None:
    a, _, box = cluster
    listed = a.hw("node", "ls", "--json").good().json["nodes"][2]
    assert (listed["edge"], listed["labels"], listed["state"]) == (True, {"role": "edge"}, "up")
    assert "edge nodes have role=edge" in a.hw("node", "label", "box", "role=").err
    assert not list(box.home.rglob("office"))
    box.hw("topic", "produce", "buffer", "1").good()
    wait_for(lambda: values(a, "readings") == ["1"] == values(box, "inbox"), "a record in each direction")
    for node in (a, box):
        wait_for(lambda node=node: node.hw("status").good(), "a healthy status")


def test_administrative_commands_fail_on_an_edge_node(cluster: list[Site]) -> None:
    box = cluster[2]
    commands = "node invite", "node rm b", "node label box site=x", "node drain a", "node topics here --yes"
    for command in (*commands, "store move embedded", "secret set field --generate", "app stop field"):
        result = box.hw(*command.split())
        assert result.code and "box is an edge node" in result.err, command
    assert "box is an edge node" in deploy(box, "other", OFFICE).err


def test_servers_deny_all_other_routes_secrets_and_releases(cluster: list[Site]) -> None:
    a, b, box = cluster
    for route in endpoints():
        if not route.edges:
            assert request(box, a, route.method, re.sub(r"{.*?}", "x", route.path))[0] == 403, route.path
    for name, status in (("field", 200), ("office", 403)):
        assert request(box, a, "GET", f"/v1/apps/{name}/sources/1.tar.gz")[0] == status
        assert request(box, a, "GET", f"/v1/apps/{name}/sources/1/lists")[0] == status
        assert request(box, a, "POST", f"/v1/nodes/secrets/{name}/read")[0] == status
    assert list(json.loads(request(box, a, "POST", "/v1/nodes/secrets", {})[1])["copies"]) == ["field"]
    wait_for(lambda: request(box, b, "POST", "/v1/nodes/secrets/field/read")[0] == 200, "a copy on each server")


def test_a_changed_secret_reaches_only_the_edge_nodes_that_use_it(cluster: list[Site]) -> None:
    a, _, box = cluster
    box.hw("secret", "set", "office", "--generate", "--local").good()
    wait_for(lambda: not a.hw("secret", "ls", "--json").json["unreachable"], "the tunnel")
    for name, is_granted in (("field", True), ("office", False)):
        a.hw("secret", "set", name, "--generate", "--force").good()
        on_server, on_edge = ((node.home / Layout.SECRETS / name).read_text() for node in (a, box))
        assert (on_server == on_edge) == is_granted


async def check_store(store: Store) -> None:
    keys = {entry.key for entry in (await store.list("/")).entries}
    assert {"/node/a", "/share/box/apps", "/app/field/state"} <= keys
    assert not [key for key in keys if re.search("office|invitation|_cs|/report/a|/share/a", key)]
    assert (await store.get("/report/a")).entry is None
    result, listed = (await store.txn((), (Get("/report/a"), List("/report", 1)))).results
    assert result.entry is None and [entry.key for entry in listed.entries] == ["/report/box"]
    for key in ("/node/box", "/report/a", "/app/field/wanted", "/share/box/apps", "/serves/box", "/lease/office/web"):
        with pytest.raises(Denied):
            await store.put(key, b"{}")
        with pytest.raises(Denied):
            await store.txn((NotExists("/node/a"),), (), (Put(key, b"{}"),))
    with pytest.raises(Denied):
        await store.delete("/node/a")
    with pytest.raises(Denied):
        await store.elect("leader", await store.lease(60))
    with pytest.raises(Refused):
        await store.put("/report/box", b'{"apps": 1}')
    foreign = (await store.get("/alive/a")).entry.lease
    for operation in (Revoke(foreign), KeepAlive(foreign)):
        with pytest.raises(LeaseNotFound):
            await store.engine.lease(operation)


def test_every_server_serves_a_restricted_store(cluster: list[Site]) -> None:
    a, b, box = cluster
    for server in (a, b):
        with_store(box, server, check_store)
    lease = with_store(box, a, lambda store: store.engine.lease(Grant(120))).lease
    with_store(box, b, lambda store: store.engine.lease(KeepAlive(lease)))


def test_the_broker_permits_only_declared_topics_and_own_positions(cluster: list[Site]) -> None:
    a, _, box = cluster
    records, own = [Record(value=b"2")], f"{GROUP}.box:test"
    box.hw("topic", "produce", "shared:alarms.box", "1").good()
    with connect(topic_location.read(box.home).shared_address, 10) as client:
        assert set(client.topics()) <= {"alarms.box", "commands", "readings"}
        for attempt in (
            lambda: list(client.fetch({("salaries", 0): 0})),
            lambda: list(client.fetch({("alarms.box", 0): 0})),
            lambda: list(client.fetch({("events", 0): 0})),
            lambda: client.producer().append("commands", records),
            lambda: client.create_topic("other", 1, {}),
            lambda: client.delete_topic("alarms.box"),
            lambda: client.transactions(f"{GROUP}.box2:all"),
            lambda: client.commit_offsets(f"{GROUP}.box2", {("commands", 0): 0}),
            lambda: client.transactions(own).commit_records("commands", records, Move(own, {}, {})),
            lambda: client.transactions(own).commit_records("alarms.box", records, Move("x", {("commands", 0): 0}, {})),
        ):
            with pytest.raises(Denied):
                attempt()
    assert values(a, "commands") == values(a, "alarms.box") == ["1"]


@pytest.mark.slow
def test_an_external_store_stays_hidden_and_removal_closes_connections(cluster: list[Site]) -> None:
    a, b, box = cluster
    with etcd_cluster() as etcd:
        a.hw("store", "move", etcd.address("plant")).good()
        deploy(a, "field", FIELD, "2").good()
        with_store(box, b, check_store)
        token = invitation.read(b.hw("node", "invite", "--edge", "--json").good().json["word"])
        assert joining.request_join(token, joining.authority_of(token), name="new", check=True)["store"] is None
        assert not (box.home / Layout.NODE_AUTHORITY_KEY).exists()
        assert "etcd" not in (box.home / Layout.NODE_STORE).read_text()

        async def remove(store: Store) -> None:
            await store.get("/node/a")
            b.hw("node", "rm", "box", "--force").good()
            with pytest.raises(Error):
                await store.get("/node/a")

        with open_topic_link(box, a) as connection:
            with_store(box, b, remove)
            assert is_closed(connection)
        assert request(box, a, "POST", "/v1/nodes/secrets/field/read")[0] == 403
