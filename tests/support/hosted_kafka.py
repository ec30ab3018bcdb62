"""Declares a replicated Kafka on the nodes of a test, and writes to it."""

import json

from headworks.client import Client
from headworks.config.cluster_connection import broker_endpoint
from headworks.streams.client.connect import connect
from headworks.streams.client.interface import KafkaClient
from headworks.streams.log.record_batch import Record
from support.cli import Site
from support.foreign_clients import QUICK_JAVA

SLOW_S = 600


def kafka_service(members: str, ports: list[int]) -> str:
    """The value of a key in `services`. The members take consecutive ones of the twelve ports."""
    variables = {"port": ports[0], "controller_port": ports[6], "heap": "256m", "java_options": " ".join(QUICK_JAVA)}
    return json.dumps({"use": "kafka", "nodes": list(members), "vars": variables})


def client_of(node: Site) -> KafkaClient:
    return connect(broker_endpoint(node.home, Client(node.home).call("GET", "/v1/topics")["engine"]), SLOW_S)


def append(node: Site, value: str) -> None:
    """Write to each partition of the topic `cuts`."""
    with client_of(node) as client:
        if "cuts" not in client.persist(client.topics):
            client.create_topic("cuts", 3, {})
        for partition in range(3):
            client.producer().append("cuts", [Record(None, value.encode())], partition)
