"""The registration of an edge node with the hosted Kafka cluster. See `system/cluster/edge/edge_kafka.py`."""

import asyncio
from typing import Annotated

import msgspec

from headworks.errors import Refused
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, calling_edge
lazy from headworks.system.cluster.edge.edge_kafka import create_account

BODY_BYTES_MAX = 4096


class KafkaPassword(msgspec.Struct, frozen=True):
    """Body of POST /v1/nodes/kafka/account."""

    password: Annotated[str, msgspec.Meta(pattern=r"^[!-~]{16,256}$")]


class KafkaAccount(msgspec.Struct, frozen=True):
    """The Kafka user of an edge node."""

    user: str
    schema: str = "hw.kafka-account/1"


@endpoint("POST", "/v1/nodes/kafka/account", role="admin", body=KafkaPassword, edges=True)
async def register_kafka_account(context: ApiContext, http: Http) -> KafkaAccount:
    """Set the calling edge node's password in the hosted Kafka cluster."""
    body = await body_of(http, KafkaPassword, BODY_BYTES_MAX)
    if (edge := calling_edge(http)) is None:
        raise Refused("cannot create a Kafka user: the caller is not an edge node", hint="use `bind:` in a unit")
    return KafkaAccount(await asyncio.to_thread(create_account, context.home, edge, body.password))
