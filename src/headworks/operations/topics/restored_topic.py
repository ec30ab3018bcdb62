"""Copies a topic from a restored scratch home into the running platform, for `hw restore --only topic:NAME`."""

import shutil
import subprocess
import sys
from pathlib import Path

from msgspec.structs import replace

from headworks.client import Client
from headworks.errors import Error, NotFound
from headworks.home import Layout
from headworks.native.programs import popen
from headworks.operations.listener import Reporter
from headworks.operations.topics.connection import connected
from headworks.operations.topics.export_import import read_files, write_files
from headworks.streams import address
from headworks.streams.client.connect import connect
from headworks.streams.log import topic_metadata

UNLIMITED = {"retention.ms": "-1", "retention.bytes": "-1"}


def import_topic(report: Reporter, client: Client, copy: Path, name: str, new_name: str) -> str:
    """A temporary broker recovers the copy's files, and completes their transactions. Returns a note for the user."""
    topic = topic_metadata.load(copy / Layout.TOPIC_SETTINGS)[0].get(name)
    if topic is None:
        raise NotFound(f"the backup has no topic {name}")
    topic_metadata.save(copy / Layout.TOPIC_SETTINGS, replace(topic, configs={**topic.configs, **UNLIMITED}))
    shutil.rmtree(copy / Layout.BROKER_FOLDER, ignore_errors=True)  # it has the addresses of the running broker
    command = [sys.executable, "-P", "-m", "headworks.streams", str(copy)]
    with popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as broker:
        try:
            assert broker.stdout is not None
            if not any(line.startswith(b"listening on") for line in broker.stdout):
                raise Error("cannot open the topics of the backup")
            with connect(address.bootstrap_of(str(copy), "embedded")) as source:
                write_files(report, source, name, copy.parent / "export")
        finally:
            broker.kill()
    with connected(client) as (cluster, topics_info):
        read_files(
            report,
            cluster,
            copy.parent / "export",
            topic=new_name,
            embedded=not topics_info["engine"].startswith("kafka"),
        )
    return f"its records never expire; delete it with `hw topic rm {new_name}` when you are done"
