"""The argument of a connector's constructor: one source and one target of a running stage."""

import threading
from collections.abc import Callable
from typing import NamedTuple

from headworks.model.stage.specs import Address, StageSpec
from headworks.stage.kafka.chain import Chain
from headworks.streams.client.interface import KafkaClient


class Route(NamedTuple):
    """The settings of one delivery. Constructors must not connect; `open` does."""

    spec: StageSpec
    source: Address
    target: Address
    source_group: str  # the key of the positions at the source
    target_group: str  # and at the target
    chain: Chain
    same_cluster: bool  # source and target are topics of one cluster
    client: Callable[[Address], KafkaClient]  # creates a client for the cluster of a topic
    stopping: threading.Event
    report: Callable[[str], None]  # records a one-time incident, such as a possible loss of records
    stage_name: str = ""  # without the app
    home: str = ""  # of the platform, which has the plugins
