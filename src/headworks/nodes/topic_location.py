"""Which node stores the cluster's embedded topics, and which topics this node uses.

The location is saved in `runtime/node/topics.json`, so it survives a restart while the node is disconnected. A home
without that file stores its own topics. `system/cluster/topics/cluster_topics.py` writes it, and `topic_link.py`
forwards the records.
"""

import os
from functools import lru_cache
from pathlib import Path
from typing import Literal

import msgspec

from headworks.foundation import files
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.model.cluster.placement import may_move
from headworks.model.recipes.provisions import Client
from headworks.model.scheduling.trigger_input import EVENTS_TOPIC
from headworks.model.scheduling.triggers import Data
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import SHARED, is_topic, without_topic_options
from headworks.streams.kafka.connection import ClusterConnection

Role = Literal["stores", "uses", "own"]  # hosts the shared topics; uses them remotely; has local topics
Choice = Literal["", "own", "shared"]


class HostedKafka(msgspec.Struct, frozen=True):
    """The service to which the shared topics were migrated. `ports` are those of its definition's `revision`."""

    service: str
    ports: tuple[int, ...]
    revision: int = 0
    former_ids: dict[str, str] = {}  # the embedded ids of the cluster and its topics, by their ids in Kafka
    node: str = ""  # that stored them; 0.6.0 requires this field in all entries below `/topics`
    generation: int = 0  # the number of earlier migrations
    ended: bool = False  # only in the cluster store: the cluster has returned to embedded topics

    @property
    def rank(self) -> tuple[int, bool, int]:
        """The highest one is current."""
        return self.generation, self.ended, self.revision

    def __hash__(self) -> int:
        return hash((self.service, self.revision))

    @property
    def account(self) -> Client:
        """The account that all servers use."""
        return Client(f"main/{self.service}", "headworks/streams", "headworks")

    @property
    def connection(self) -> ClusterConnection:
        """The connection of that account, with a reference to its password."""
        servers = tuple(f"127.0.0.1:{port}" for port in self.ports)
        username, password = self.account.fill("app_<username>"), self.account.fill("<password>")
        return ClusterConnection(servers, mechanism="SCRAM-SHA-256", username=username, password=password)


class TopicLocation(msgspec.Struct, frozen=True):
    """This node's topic location.

    `node` stores the topics, and is empty until one is chosen. `here` is this node. `is_needed` is set once any node
    has needed topics. `chosen` is the user's choice. `port` is where a node with local topics reaches the shared ones.

    `stale_runs` are the stages that were running when `shared_address` last changed, and the services that were running
    when this node switched to `kafka`. The migration keeps `role` and `node`, on which trigger positions depend.
    """

    role: Role = "stores"
    node: str = ""
    here: str = ""
    is_needed: bool = False
    chosen: Choice = ""
    port: int = 0
    stale_runs: tuple[str, ...] = ()
    kafka: HostedKafka | None = None
    kafka_url: str = ""  # set once this node has its password
    ended_migrations: int = 0

    def engine(self, configured: str, *, shared: bool = False) -> str:
        """The effective `engines.streams`. With `shared`, that of the shared topics even if the node has its own."""
        is_migrated = self.kafka_url and configured.startswith("embedded") and (shared or self.role != "own")
        return self.kafka_url if is_migrated else configured

    @property
    def shared_address(self) -> str:
        """The address of the shared topics on a node with local topics; empty on other nodes."""
        return f"127.0.0.1:{self.port}" if self.role == "own" else ""


def read(home: str | os.PathLike[str]) -> TopicLocation:
    """Load the location. A corrupt file reads as the default, and is rebuilt from the cluster store and the disk."""
    return read_json(Path(home, Layout.NODE_TOPICS), TopicLocation) or TopicLocation()


@lru_cache(maxsize=16)
def read_cached(home: str) -> TopicLocation:
    """A cached `read`, for the process that writes the file and needs it at every start of a unit."""
    return read(home)


def save(home: str | os.PathLike[str], location: TopicLocation) -> None:
    """Save the location durably."""
    files.replace(Path(home, Layout.NODE_TOPICS), msgspec.json.encode(location), durable=True)
    read_cached.cache_clear()


def remove(home: str | os.PathLike[str]) -> None:
    """Delete the file when the node leaves the cluster."""
    files.remove_durably(Path(home, Layout.NODE_TOPICS))
    read_cached.cache_clear()


def role_of(node: str, local_node: str, chosen: Choice, *, has_records: bool) -> Role:
    """The role of `local_node` when `node` stores the topics. Local records are abandoned only by user choice. Pure."""
    if node == local_node:
        return "stores"
    return "own" if chosen == "own" or (has_records and chosen != "shared") else "uses"


def uses_shared(unit: UnitSpec) -> bool:
    """Whether a unit uses the shared topics on every node, so that its input does not depend on its placement."""
    return may_move(unit.node)


def is_triggered_by_shared(unit: UnitSpec) -> bool:
    """Whether a unit uses the shared topics and is triggered by records."""
    return uses_shared(unit) and _has_record_trigger(unit)


def needs_other_node(unit: UnitSpec, role: Role) -> bool:
    """Whether a unit, as a stage or by a trigger, is known to use topics that another node stores."""
    addresses = unit.stage.addresses if unit.stage is not None else ()
    if any(address.startswith(f"{SHARED}:") for address in addresses):
        return role != "stores"
    is_elsewhere = role == "uses" or (role == "own" and uses_shared(unit))
    return is_elsewhere and (_has_record_trigger(unit) or any(map(is_topic, map(without_topic_options, addresses))))


def _has_record_trigger(unit: UnitSpec) -> bool:
    return any(isinstance(trigger, Data) and trigger.topic != EVENTS_TOPIC for trigger in unit.triggers)
