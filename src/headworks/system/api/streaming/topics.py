"""Endpoints for the location of the topics and the state of the declared ones. Records use the Kafka protocol.

Read next: `system/processes/broker.py`, `system/processes/declared_topics.py`.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path
from typing import Literal

import msgspec

from headworks.config.differences.adopted_topics import ActualTopics
from headworks.core.releases.deployed_apps import topics_by_release
from headworks.errors import Conflict, NotFound, Refused, Unavailable
from headworks.model.specs import TopicSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, unit_of
from headworks.system.cluster.membership import ONE_NODE
from headworks.system.processes.actual_topics import actual_topics
lazy from headworks.system.cluster.topics.cluster_topics import ClusterTopics, with_records

BODY_BYTES_MAX = 1024
NAMES_MAX = 5


class Topics(msgspec.Struct, frozen=True):
    """Response of GET and POST /v1/topics, and of GET /v1/self/topics.

    `faults` explains, by topic, how it differs from its declaration. During a deployment, a run receives its own
    release's declarations in `topics`, and those of the other release in `other`.
    """

    bootstrap: str
    engine: str
    broker: str  # off, starting, up, or external: an external Kafka cluster or another node
    restarts: int
    faults: dict[str, str]
    topics: dict[str, TopicSpec]
    trouble: str = ""  # why the embedded broker does not start
    away: str = ""  # why an external cluster cannot be used
    other: dict[str, TopicSpec] = {}
    node: str = ""  # that stores the topics, if it is not this one
    links: dict[str, str] = {}  # by local address: the node whose topics it proxies
    actual: ActualTopics | msgspec.UnsetType = msgspec.UNSET  # the retention of the topics named in `actual`
    file_version: int = 2  # constant; without it, the `hw` of 0.6.0 would ignore `zone`
    zone: str = "UTC"  # the platform's
    schema: str = "hw.topics/1"


@endpoint("GET", "/v1/topics", role="viewer", query=("actual*",))
async def topics(context: ApiContext, http: Http) -> Topics:
    """Get the broker's location and the declared topics."""
    broker, declared = context.broker, context.topics
    bootstrap = await asyncio.to_thread(broker.bootstrap)
    problem, faults = await asyncio.to_thread(lambda: (broker.trouble(), declared.faults_now()))
    state, restarts, node = broker.state, broker.process.restarts, broker.topic_place.node * broker.is_elsewhere
    response = Topics(
        bootstrap, broker.engine, state, restarts, faults, declared.specs, problem, declared.away, node=node
    )
    if (spec := context.controller.state.spec) is not None:
        response = msgspec.structs.replace(response, zone=spec.zone)
    if names := http.query_params.getlist("actual"):
        response = msgspec.structs.replace(response, actual=await actual_topics(context.home, broker, names))
    link, storing = bootstrap if node else broker.topic_place.shared_address, broker.topic_place.node
    return msgspec.structs.replace(
        response, links={link: storing} if link and storing and not broker.topic_place.kafka else {}
    )


@endpoint("GET", "/v1/self/topics")
async def own_topics(context: ApiContext, http: Http) -> Topics:
    """Get the broker's location and the topics as declared by the calling run's release.

    With `topic`, the response has only the declarations of that topic, and no faults.
    """
    caller = unit_of(context, http)
    instance = context.controller.state.instances.get(caller.instance)
    version = instance.run.version if instance is not None and instance.run is not None else ""
    own_topics, other = topics_by_release(context.controller.state, caller.app, version)
    if name := http.query_params.get("topic"):
        broker = context.broker
        declared = _only(name, own_topics) or _only(name, context.topics.specs)
        bootstrap = await asyncio.to_thread(broker.bootstrap)
        restarts = broker.process.restarts
        return Topics(bootstrap, broker.engine, broker.state, restarts, {}, declared, other=_only(name, other))
    response = await topics(context, http)
    return msgspec.structs.replace(response, topics={**response.topics, **own_topics}, other=other)


def _only(name: str, specs: Mapping[str, TopicSpec]) -> dict[str, TopicSpec]:
    return {name: specs[name]} if name in specs else {}


@endpoint("POST", "/v1/topics", role="admin")
async def start(context: ApiContext, http: Http) -> Topics:
    """Start the broker if necessary, and return its location and the declared topics once it is ready."""
    if not await context.broker.come_up():
        problem = await asyncio.to_thread(context.topics.trouble) or "the broker failed to start"
        hint = "check which nodes are up with `hw node ls`; nothing was written" if context.broker.away else ""
        raise Unavailable(f"cannot use topics: {problem}", hint=hint, code="no_broker")
    return await topics(context, http)


class NodeTopicsShape(msgspec.Struct, frozen=True):
    """The location of the topics. `node` stores them, and is empty until one is chosen.

    `role` is that of this node, `here`. `own` lists the nodes that keep local topics, and `unused` the topics that have
    records on this node's disk but are not in use.
    """

    node: str
    here: str
    role: Literal["stores", "uses", "own"]
    own: list[str]
    unused: list[str]
    trouble: str = ""
    service: str = ""  # the Kafka service to which they were migrated from `node`
    schema: str = "hw.node-topics/1"


class NodeTopicsBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/topics. `yes` confirms that records may be left behind."""

    use: Literal["own", "shared", "here"]
    yes: bool = False


@endpoint("GET", "/v1/nodes/topics", role="admin")
async def storing_node(context: ApiContext, http: Http) -> NodeTopicsShape:
    """Show which node stores the cluster's topics, and which topics this node uses."""
    shared = _cluster_topics(context)
    await shared.update()
    location = context.broker.topic_place
    unused = await _with_records(context) if location.role == "uses" else []
    return NodeTopicsShape(
        location.node,
        location.here,
        location.role,
        shared.with_own_topics(),
        unused,
        context.broker.away,
        location.kafka.service if location.kafka else "",
    )


@endpoint("PUT", "/v1/nodes/topics", role="admin", body=NodeTopicsBody)
async def choose(context: ApiContext, http: Http) -> NodeTopicsShape:
    """Choose whether this node keeps local topics, uses the cluster's topics, or stores them."""
    shared, body = _cluster_topics(context), await body_of(http, NodeTopicsBody, BODY_BYTES_MAX)
    await shared.update()  # the node may have just joined
    location = context.broker.topic_place
    if context.broker.is_paused:
        raise Refused(
            "cannot choose a node for the topics: they are managed by `hw topic migrate`", hint="nothing was changed"
        )
    if body.use == "here":
        if location.kafka and not body.yes:
            left = f"the records and positions in {location.kafka.service} would be left behind"
            raise _confirmation_required(f"cannot store the topics on {location.here}: {left}")
        if location.role != "stores" and location.is_needed and not body.yes:
            text = f"cannot store the topics on {location.here}: the records on {location.node} would be left behind"
            raise _confirmation_required(text)
        await shared.store_here()
        return await storing_node(context, http)
    if body.use == "shared" and location.role == "own" and not body.yes and (names := await _with_records(context)):
        named = ", ".join(names[:NAMES_MAX]) + " and more" * (len(names) > NAMES_MAX)
        raise _confirmation_required(
            f"cannot use the shared topics on {location.here}: its records of {named} would be left behind"
        )
    await shared.choose("own" if body.use == "own" else "shared")
    return await storing_node(context, http)


def check_removal(context: ApiContext, name: str) -> None:
    """Raise Refused if the node stores topics that other nodes use."""
    location, members = context.broker.topic_place, context.nodes.members
    is_used = location.is_needed and not context.broker.external and members is not None and len(members.seen) > 1
    is_used = is_used and not location.kafka
    is_first = context.nodes.identity is not None and name == context.nodes.identity.first_node  # never removed
    if is_used and name == location.node and not is_first:
        hint = (
            "run `hw node topics here` on another node first, or use --force to remove it anyway; nothing was changed"
        )
        raise Refused(f"cannot remove {name}: it stores the cluster's topics", hint=hint, code="stores_topics")


def _confirmation_required(text: str) -> Conflict:
    hint = (
        "to keep the records, run `hw topic export` before and `hw topic import` after; confirm with --yes; "
        "nothing was changed"
    )
    return Conflict(text, hint=hint, code="records_left")


async def _with_records(context: ApiContext) -> list[str]:
    return await asyncio.to_thread(lambda: sorted(set(with_records(Path(context.home)))))


def _cluster_topics(context: ApiContext) -> ClusterTopics:
    if context.node_topics.shared is None or context.nodes.identity is None:
        raise NotFound("cannot find any nodes: this platform is not part of a cluster", hint=ONE_NODE, code="one_node")
    if context.broker.external and not context.broker.topic_place.kafka:
        hint = "see `engines: {streams: …}` in platform.yaml; nothing was changed"
        raise Refused("cannot choose a node for the topics: they are stored in an external Kafka cluster", hint=hint)
    return context.node_topics.shared
