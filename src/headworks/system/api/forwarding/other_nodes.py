"""Forwards API requests to other nodes and decodes their responses.

Used by `all_nodes.py` for queries and `node_requests.py` for changes.
"""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlencode

import msgspec

from headworks.errors import Error
from headworks.names import Names, never, on_node, split_node
from headworks.nodes.identity import require_server
from headworks.system.api.context import ApiContext
from headworks.system.cluster.members import not_found
from headworks.system.cluster.peers import Question, decode_response

Query = Sequence[tuple[str, Any]]
_PARAMETER = re.compile(r"{\w+(?::\w+)?}")


class NodeResponses(msgspec.Struct, frozen=True):
    """The responses of some nodes, and the errors of the others."""

    found: dict[str, Any]
    missing: dict[str, Error]


class _NameList(msgspec.Struct):
    """The relevant part of the response to `GET /v1/units?names=1`."""

    names: list[str]


def path_of(declared: str, name: str) -> str:
    """Substitute the name into an endpoint's path."""
    return _PARAMETER.sub(lambda _: quote(name, safe=""), declared)


def target(path: str, query: Query) -> str:
    """Return the request target for a path and query."""
    return f"{path}?{urlencode(query)}" if query else path


def check_node(context: ApiContext, node: str) -> str:
    """Return the node name, or raise if it is unknown or not accessible from here."""
    assert context.nodes.identity is not None
    if node != context.nodes.identity.name and node not in context.nodes.peers.managed:
        require_server(context.nodes.identity, f"access {node[:80]}")
        raise not_found(node)
    return node


async def query_nodes(context: ApiContext, path: str, queries: Mapping[str, Query], shape: Any) -> NodeResponses:
    """Send a GET to several nodes, each with its own query."""
    requests = {node: Question("GET", target(path, query)) for node, query in queries.items()}
    responses, missing = dict[str, Any](), dict[str, Error]()
    for node, response in (await context.nodes.peers.ask_all(requests)).items():
        try:
            responses[node] = decode_response(node, response, shape)
        except Error as error:
            missing[node] = error
    return NodeResponses(responses, missing)


async def collect_names(
    context: ApiContext, nodes: Iterable[str], was_unit: Callable[[str], bool] = never
) -> tuple[Names, dict[str, Error]]:
    """Collect the instance names of this node and the given ones, and the errors of nodes that did not respond."""
    assert context.nodes.identity is not None
    responses = await query_nodes(context, "/v1/units", {node: [("names", 1)] for node in nodes}, _NameList)
    others = [on_node(split_node(name)[0], node) for node, listing in responses.found.items() for name in listing.names]
    names = Names([*context.controller.state.instances, *others], was_unit, context.nodes.identity.name)
    return names, responses.missing
