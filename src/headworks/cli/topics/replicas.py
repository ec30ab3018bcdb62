"""`hw topic replicas`: prints a plan that changes a topic's replication factor. Called by `commands/topic.py`."""

import json

import click

from headworks.cli.context import CliContext
from headworks.client.responses import Topics
from headworks.errors import Refused
from headworks.streams.client.interface import KafkaClient
from headworks.streams.client.replicas import copies_for, copies_of, reassignment
from headworks.streams.client.topic_lookup import partitions_of

COMMAND = "kafka-reassign-partitions.sh --bootstrap-server {}{} --reassignment-json-file plan.json --execute"


def print_plan(cli: CliContext, cluster: KafkaClient, topics_info: Topics, *, name: str, copies: int | None) -> None:
    """Print the reassignment plan on stdout, and the command that executes it on stderr."""
    partitions_of(cluster, name)
    if cluster.home is not None:
        raise Refused(
            f"cannot replicate {name}: the embedded broker runs on a single node",
            hint="use `hw topic export` to make a copy",
        )
    topic = cluster.topics([name])[name]
    factor = copies_for(cluster.node_ids, copies or topics_info["topics"].get(name, {}).get("replicas"))
    if all(len(part.replicas) == factor for part in topic.partitions):
        cli.message(f"{name} has {factor} of {factor} replicas; nothing to do")
        return
    click.echo(json.dumps(reassignment(topic, cluster.node_ids, factor)))
    cli.message(f"{name} has {copies_of(topic)} of {factor} replicas. Save this plan as plan.json and run:")
    config_option = " --command-config client.properties" if "?" in topics_info["engine"] else ""  # TLS or a password
    click.echo(COMMAND.format(topics_info["bootstrap"], config_option), err=True)
