"""Topics over HTTP: where records live, and how the declared topics are.

The broker: `system/processes/broker.py`. Its topics: `system/processes/declared_topics.py`. Records use the Kafka
protocol.
"""

from __future__ import annotations

import asyncio

import msgspec

from headworks.core.deployed_apps import topics_by_release
from headworks.errors import Unavailable
from headworks.model.specs import TopicSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import unit_of


class Topics(msgspec.Struct, frozen=True):
    """Answer of GET and POST /v1/topics, and of GET /v1/self/topics. `faults`: by topic, why it is not as declared.
    A run whose app is being upgraded gets `topics` as its own release declares them, and in `other` those of the other.
    """

    bootstrap: str
    engine: str
    broker: str  # off, starting, up, or external: a cluster that others look after, or another node
    restarts: int
    faults: dict[str, str]
    topics: dict[str, TopicSpec]
    trouble: str = ""  # why the embedded broker does not start
    away: str = ""  # why an external cluster cannot be used
    other: dict[str, TopicSpec] = {}
    node: str = ""  # that stores them, if it is another one
    schema: str = "hw.topics/1"


@endpoint("GET", "/v1/topics")
async def topics(context: ApiContext, http: Http) -> Topics:
    """Where records live, and the declared topics."""
    broker, declared = context.broker, context.topics
    place = await asyncio.to_thread(broker.bootstrap)
    trouble, faults = await asyncio.to_thread(lambda: (broker.trouble(), declared.faults_now()))
    state, restarts, node = broker.state, broker.process.restarts, broker.topic_place.node * broker.is_elsewhere
    return Topics(place, broker.engine, state, restarts, faults, declared.specs, trouble, declared.away, node=node)


@endpoint("GET", "/v1/self/topics")
async def own_topics(context: ApiContext, http: Http) -> Topics:
    """Where records live, and the declared topics; during an upgrade, as your own release declares them."""
    found, me = await topics(context, http), unit_of(context, http)
    instance = context.controller.state.instances.get(me.instance)
    version = instance.run.version if instance is not None and instance.run is not None else ""
    own, other = topics_by_release(context.controller.state, me.app, version)
    return msgspec.structs.replace(found, topics={**found.topics, **own}, other=other)


@endpoint("POST", "/v1/topics")
async def start(context: ApiContext, http: Http) -> Topics:
    """The same, once the broker serves: it is started if need be."""
    if not await context.broker.come_up():
        trouble = await asyncio.to_thread(context.topics.trouble) or "the broker does not come up"
        hint = "`hw node ls` shows which nodes are up; nothing was written" if context.broker.away else ""
        raise Unavailable(f"cannot use topics: {trouble}", hint=hint, code="no_broker")
    return await topics(context, http)
