"""Connects to the broker that holds a platform's topics, even while the system process is unavailable."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import cast
lazy import socket

from headworks.client import Client
from headworks.client.responses import Topics
from headworks.errors import Error, NotFound, Unavailable
from headworks.home import Layout
lazy from headworks.config.cluster_connection import connection_of
lazy from headworks.nodes import topic_location
lazy from headworks.streams.address import read
lazy from headworks.streams.broker.journal_topics import is_reserved
lazy from headworks.streams.client.connect import connect
lazy from headworks.streams.client.interface import KafkaClient

START_TIMEOUT_S = 60.0  # for the broker's first start on a busy machine
CONNECT_TIMEOUT_S = 5.0
CLIENT_TIMEOUT_S = 10.0


@contextmanager
def connected(client: Client, *, shared: bool = False) -> Iterator[tuple[KafkaClient, Topics]]:
    """Connect to the broker, and yield the client with the platform's `hw.topics/1`.

    With `shared`, connect to the cluster's topics even if this node has its own.
    """
    home = client.home
    try:
        topics_info = client.at_once().fetch(Topics, "POST", "/v1/topics", timeout_s=START_TIMEOUT_S)
    except Unavailable as error:
        if error.code == "no_broker":
            raise
        address = read(home)  # the broker outlives the system process
        if address is not None and _is_listening(address.host, address.port):
            location = topic_location.read(home)
            topics_info = cast(Topics, {"bootstrap": str(address), "engine": "embedded", "topics": {}, "faults": {}})
            topics_info["node"] = location.node if location.role == "uses" else ""
        else:
            topics_info = client.fetch(Topics, "POST", "/v1/topics", timeout_s=START_TIMEOUT_S)
    local_bootstrap = topics_info["bootstrap"]
    if shared or _is_in_moving_unit(home):
        topics_info = _shared_topics_info(home, topics_info)
    connection = connection_of(home, topics_info["engine"]) or topics_info["bootstrap"]
    node = topics_info.get("node")  # if set, this home's broker files do not apply; the link's directory has none
    try:
        with connect(connection, CLIENT_TIMEOUT_S, home / Layout.LINK_FOLDER if node else home) as cluster:
            if topics_info["bootstrap"] != local_bootstrap:
                _wait_for_link(cluster, topics_info)
            yield cluster, topics_info
    except Error as error:
        if node and error.code == "no_such_topic" and _is_journal(error.message.rpartition(" ")[2]):
            hint = f"internal topics are available only on {node}; use `hw logs` or `hw events` for all nodes"
            raise NotFound(error.message, hint=hint, code=error.code) from error
        if node and error.code == "broker_away":
            text, hint = f"cannot reach the topics on {node}: connection lost", "run `hw status` for details"
            raise Unavailable(text, hint=hint, code=error.code) from error
        raise


def shared_topics_node(home: Path) -> str:
    """The node with the shared topics, if unprefixed names refer to this node's own topics; otherwise empty."""
    location = topic_location.read(home)
    return (location.node or "another node") if location.shared_address and not _is_in_moving_unit(home) else ""


def _is_in_moving_unit(home: Path) -> bool:
    """Whether the caller is a unit that uses the shared topics on a node that has its own."""
    shared, unit_home = os.environ.get("HEADWORKS_SHARED_BOOTSTRAP"), os.environ.get("HEADWORKS_HOME", "")
    return bool(shared) and shared == os.environ.get("HEADWORKS_BOOTSTRAP") and Path(unit_home) == home


def _shared_topics_info(home: Path, topics_info: Topics) -> Topics:
    """Adapt `hw.topics/1` to the shared topics, to which this node's declarations do not normally apply."""
    location = topic_location.read(home)
    if not location.shared_address or not topics_info["engine"].startswith("embedded"):
        return topics_info
    declared = topics_info["topics"] if _is_in_moving_unit(home) else {}
    remote = topics_info | {"bootstrap": location.shared_address, "broker": "external", "node": location.node}
    if location.kafka_url:
        remote |= {"engine": location.kafka_url, "node": ""}
    return {**remote, "topics": declared, "faults": {}}


def _wait_for_link(cluster: KafkaClient, topics_info: Topics) -> None:
    """Wait for the link and the remote broker. The system process has waited only for this node's broker."""
    try:
        cluster.persist(lambda: cluster.topics([]))
    except Unavailable as error:
        text = f"cannot reach the topics on {topics_info['node'] or 'another node'}"
        raise Unavailable(text, hint="check the node with `hw node ls`; nothing was written") from error


def _is_journal(name: str) -> bool:
    return is_reserved(name)


def _is_listening(host: str, port: int) -> bool:
    try:
        with socket.create_connection((host, port), CONNECT_TIMEOUT_S):
            return True
    except OSError:
        return False
