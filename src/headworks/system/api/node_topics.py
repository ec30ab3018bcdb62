"""Which node stores the topics, for `hw node topics`. Who decides: `system/nodes/shared_topics.py`."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING, Literal

import msgspec

from headworks.errors import Conflict, NotFound, Refused
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of
from headworks.system.nodes.membership import ONE_NODE

if TYPE_CHECKING:
    from headworks.system.nodes.shared_topics import SharedTopics

BODY_BYTES_MAX = 1024
NAMES_MAX = 5


class NodeTopicsShape(msgspec.Struct, frozen=True):
    """`node` stores the topics; empty while none is chosen. `role`: what this node, `here`, does. `own`: the nodes that
    keep topics of their own. `unused`: topics with records on the disk of this node, which it does not use.
    """

    node: str
    here: str
    role: Literal["stores", "uses", "own"]
    own: list[str]
    unused: list[str]
    trouble: str = ""
    schema: str = "hw.node-topics/1"


class NodeTopicsBody(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Body of PUT /v1/nodes/topics. `yes`: also if records are left behind."""

    use: Literal["own", "shared", "here"]
    yes: bool = False


@endpoint("GET", "/v1/nodes/topics")
async def place(context: ApiContext, http: Http) -> NodeTopicsShape:
    """Which node stores the topics, and which topics this node uses."""
    shared = _shared(context)
    await shared.update()
    known = context.broker.topic_place
    unused = await _with_records(context) if known.role == "uses" else []
    return NodeTopicsShape(known.node, known.here, known.role, shared.with_own_topics(), unused, context.broker.away)


@endpoint("PUT", "/v1/nodes/topics", body=NodeTopicsBody)
async def choose(context: ApiContext, http: Http) -> NodeTopicsShape:
    """Have this node keep topics of its own, use the shared ones, or store those of all."""
    shared, body = _shared(context), await body_of(http, NodeTopicsBody, BODY_BYTES_MAX)
    known = context.broker.topic_place
    if body.use == "here":
        if known.role != "stores" and known.is_needed and not body.yes:
            text = f"cannot store the topics on {known.here}: the records on {known.node} would be left behind"
            raise _needs_yes(text)
        await shared.store_here()
        return await place(context, http)
    if body.use == "shared" and known.role == "own" and not body.yes and (names := await _with_records(context)):
        named = ", ".join(names[:NAMES_MAX]) + " and more" * (len(names) > NAMES_MAX)
        raise _needs_yes(f"cannot use the shared topics on {known.here}: its records of {named} would be left behind")
    await shared.choose("own" if body.use == "own" else "shared")
    return await place(context, http)


def check_removal(context: ApiContext, name: str) -> None:
    """Raises Refused for the node whose topics other nodes use."""
    known, members = context.broker.topic_place, context.nodes.members
    is_used = known.is_needed and not context.broker.external and members is not None and len(members.seen) > 1
    is_first = context.nodes.identity is not None and name == context.nodes.identity.first_node  # never removed
    if is_used and name == known.node and not is_first:
        hint = "`hw node topics here` on another node takes that over; --force removes it anyway; nothing was changed"
        raise Refused(f"cannot remove {name}: it stores the topics of all nodes", hint=hint, code="stores_topics")


def _needs_yes(text: str) -> Conflict:
    hint = "`hw topic export` before and `hw topic import` afterwards copy them; --yes does it; nothing was changed"
    return Conflict(text, hint=hint, code="records_left")


async def _with_records(context: ApiContext) -> list[str]:
    from headworks.system.nodes.shared_topics import with_records

    return await asyncio.to_thread(lambda: sorted(set(with_records(Path(context.home)))))


def _shared(context: ApiContext) -> SharedTopics:
    if context.node_topics.shared is None or context.nodes.identity is None:
        raise NotFound("cannot find any nodes: this platform has only this one", hint=ONE_NODE, code="one_node")
    if context.broker.external:
        hint = "`engines: {streams: …}` names it; nothing was changed"
        raise Refused("cannot choose a node for the topics: they are in a Kafka cluster", hint=hint)
    return context.node_topics.shared
