"""A node's access to the shared topics after `hw topic migrate`, and the pause during that command.

The command holds a file lock, and the embedded broker stays down while it does, so a killed command ends the pause. The
migration commits when the storing node saves its new topic location; `cluster_topics.py` then publishes it.
"""

import re
import shutil
import time
from pathlib import Path

import msgspec
from msgspec.structs import replace

from headworks.config.recipes.pins import admin_secret
from headworks.config.secrets import read_secret, secret_path
from headworks.foundation import files
from headworks.home import Layout
from headworks.host.service_data import OLD_DATA_INFIX, data_root
from headworks.model.cluster.replication import Definition
from headworks.native.locks import lock_file
from headworks.nodes import topic_location
from headworks.nodes.identity import Identity
from headworks.nodes.topic_location import HostedKafka, TopicLocation
from headworks.streams.kafka.connection import ClusterConnection
lazy from headworks.config.recipes.definitions import read_definitions, read_record

EDGE_SECRET = "edge.kafka.password"


def is_migrating(home: str | Path) -> bool:
    """Whether a running `hw topic migrate` has paused the topics."""
    try:
        with Path(home, Layout.MIGRATION_LOCK).open("rb") as lock:
            lock_file(lock, shared=True, wait=False)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        pass
    return False


def with_published(known: TopicLocation, kafka: HostedKafka) -> TopicLocation:
    """Follow the entry in the cluster store, unless this node knows of a later one. Pure."""
    if kafka.generation < known.ended_migrations or (known.kafka and known.kafka.rank >= kafka.rank):
        return known
    if kafka.ended:
        return replace(known, kafka=None, kafka_url="", ended_migrations=kafka.generation + 1)
    return replace(known, kafka=kafka, ended_migrations=kafka.generation)


def set_obsolete_topics_aside(home: Path, service: str) -> None:
    """Topics from before the migration must not return: positions in Kafka have passed their ends under their ids."""
    backup_path = data_root(home) / f"{service}{OLD_DATA_INFIX}{time.strftime('%Y%m%dT%H%M%S')}-embedded"
    for name in (Layout.TOPIC_SETTINGS, Layout.TOPICS):
        (backup_path / name).mkdir(mode=0o700, parents=True, exist_ok=True)
        for path in set((home / name).glob("*")) - {home / Layout.TOPIC_SCHEMAS, home / name / "lost+found"}:
            shutil.move(path, backup_path / name)
        if (home / name).exists():
            files.sync(home / name)


def with_current_ports(home: str, kafka: HostedKafka) -> HostedKafka:
    """Follow the replacement of members. Only servers have the definition."""
    definition = read_definitions(home).get(kafka.service)
    if definition is None or definition.removed or definition.revision <= kafka.revision:
        return kafka
    ports = tuple(member.ports["port"] for member in definition.members)
    return kafka if ports == kafka.ports else replace(kafka, ports=ports, revision=definition.revision)


def with_node_names(home: Path, kafka: HostedKafka, text: str) -> str:
    """Replace the local addresses of members, which do not identify their nodes."""
    definition = read_record(home, f"{kafka.service}.json", Definition)
    for member in definition.members if definition else ():
        text = re.sub(rf"127\.0\.0\.1:{member.ports['port']}\b", f"{kafka.service}@{member.node}", text)
    return text


def prepare_access(identity: Identity, kafka: HostedKafka) -> str:
    """Store the former ids, and return this node's `kafka://` address; empty until its password has arrived."""
    path, content = Path(identity.home, Layout.FORMER_TOPIC_IDS), msgspec.json.encode(kafka.former_ids)
    if files.lines_of(path) != [content.decode()]:
        files.replace(path, content, durable=True)
    path.chmod(0o644)  # a stage may run as another user
    connection = replace(kafka.connection, former_ids=str(path))
    if identity.edge:
        connection = replace(connection, username=f"edge.{identity.name}", password=f"${{secret:{EDGE_SECRET}}}")
    return connection.url() if secret_path(identity.home, connection.password).exists() else ""


def admin_connection(home: str | Path) -> ClusterConnection | None:
    """The administrator's connection; None before the migration, and on a node without the password."""
    kafka = topic_location.read(home).kafka
    if kafka is None or not (password := read_secret(str(home), admin_secret(kafka.service))):
        return None
    return replace(kafka.connection, mechanism="PLAIN", username="admin", password=password)
