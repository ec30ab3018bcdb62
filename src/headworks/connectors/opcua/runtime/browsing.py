"""Finds the variables below a node of an OPC UA server.

asyncua's methods ignore the status of a browse result, so a folder that cannot be listed would look empty.
"""

import asyncio
from collections import deque
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from asyncua import ua
from asyncua.common.node import Node
from asyncua.ua.object_ids import ObjectIds
from asyncua.ua.uaerrors import UaStatusCodeError

from headworks.connectors.opcua.runtime.limits import status_of
from headworks.connectors.opcua.runtime.session import OpcUaSession, concerns_session, printable
from headworks.foundation.sizes import first_few

BROWSED_NODES_MAX = 1000  # for the table of `hw stage try`
REFERENCES_MAX, PAGES_MAX = 100_000, 10_000  # of one node
RETRY_PAGE_SIZE = 100
_HAS_PROPERTY = ua.NodeId(ObjectIds.HasProperty)
_CONTENTION = ("BadNoContinuationPoints", "BadContinuationPointInvalid")  # a server may evict an older one
BrowsePath = tuple[str, ...]


class Tree(NamedTuple):
    """`unlisted` has the status of each node whose children may be missing."""

    variables: dict[Node, BrowsePath]
    unlisted: dict[BrowsePath, str]
    is_truncated: bool


class _Listing(NamedTuple):
    children: list[ua.ReferenceDescription]
    failure: str = ""


async def walk(session: OpcUaSession, option: str, nodes_max: int, *, with_properties: bool) -> Tree:
    """The nearest variables below the node in an option of the address. The standard namespace is skipped."""
    (root,) = await session.nodes_of([session.address.options.get(option, "ns=0;i=85")])
    if root is None:
        raise ValueError(f"the server does not have the namespace of `{option}`")
    paths: dict[Node, BrowsePath] = {root: ()}
    variables: dict[Node, BrowsePath] = {}
    unlisted: dict[BrowsePath, str] = {}
    queue = deque([root])
    while queue and len(paths) < nodes_max:
        parents = [queue.popleft() for _ in range(min(len(queue), session.limits.browse_requests))]
        for parent, listing in zip(parents, await _list_all(session, parents), strict=True):
            if listing.failure:
                unlisted[paths[parent]] = listing.failure
            for child in listing.children:
                node = session.node_at(child.NodeId)
                is_wanted = child.NodeId.NamespaceIndex and (with_properties or child.ReferenceTypeId != _HAS_PROPERTY)
                if node and is_wanted and node not in paths and len(paths) < nodes_max:
                    paths[node] = (*paths[parent], child.BrowseName.Name or "")
                    queue.append(node)
                    if child.NodeClass == ua.NodeClass.Variable:
                        variables[node] = paths[node]
    return Tree(variables, unlisted, bool(queue))


async def _list_all(session: OpcUaSession, parents: Sequence[Node]) -> list[_Listing]:
    """List nodes concurrently, and retry each failure on its own with small pages."""
    listings = await asyncio.gather(*(_list(session, parent, 0) for parent in parents))
    for index, listing in enumerate(listings):
        if listing.failure in _CONTENTION:
            session.limits.browse_requests = 1
        if listing.failure:
            listings[index] = await _list(session, parents[index], RETRY_PAGE_SIZE)
    return listings


async def _list(session: OpcUaSession, parent: Node, page_size: int) -> _Listing:
    """With a `page_size` of 0, the server chooses it."""
    services = session.client.uaclient
    children = list[ua.ReferenceDescription]()
    try:
        (page,) = await services.browse(_browse_parameters(parent, page_size))
        for _ in range(PAGES_MAX):
            children += page.References or ()
            if not (point := page.ContinuationPoint) or page.StatusCode.is_bad():
                return _Listing(children, "" if page.StatusCode.is_good() else page.StatusCode.name)
            if len(children) > REFERENCES_MAX:
                break
            (page,) = await services.browse_next(_next_parameters(point, release=False))
        if point := page.ContinuationPoint:
            await services.browse_next(_next_parameters(point, release=True))
    except UaStatusCodeError as error:
        if concerns_session(error):
            raise
        return _Listing(children, status_of(error).name)
    return _Listing(children, "too many references")


def _browse_parameters(parent: Node, page_size: int) -> ua.BrowseParameters:
    description = ua.BrowseDescription(parent.nodeid, ua.BrowseDirection.Forward)
    description.ReferenceTypeId = ua.NodeId(ObjectIds.HierarchicalReferences)
    description.IncludeSubtypes = True
    description.ResultMask = ua.BrowseResultMask.All
    parameters = ua.BrowseParameters(RequestedMaxReferencesPerNode=page_size, NodesToBrowse=[description])
    parameters.View.Timestamp = ua.get_win_epoch()
    return parameters


def _next_parameters(point: bytes, *, release: bool) -> ua.BrowseNextParameters:
    return ua.BrowseNextParameters(release, [point])


def is_below(path: BrowsePath, parents: Collection[BrowsePath]) -> bool:
    """Whether a node descends from one of `parents`."""
    return any(path[:length] in parents for length in range(len(path)))


def unlisted_warning(unlisted: Mapping[BrowsePath, str]) -> str:
    """Empty if every node was listed."""
    entries = [f"{_path_text(path)} ({status})" for path, status in unlisted.items()]
    return f"cannot list the variables in {first_few(entries)}" if entries else ""


def _path_text(path: BrowsePath) -> str:
    return printable(f"/{'/'.join(path)}", 200)


def node_id_text(node: Node, namespaces: Sequence[str]) -> str:
    """The id with the URI of its namespace, if possible."""
    index = node.nodeid.NamespaceIndex
    node_id = ua.NodeId(node.nodeid.Identifier, 0, node.nodeid.NodeIdType).to_string()
    has_uri = index < len(namespaces) and ";" not in namespaces[index]
    return f"nsu={namespaces[index]};{node_id}" if has_uri else f"ns={index};{node_id}"


async def variable_table(session: OpcUaSession) -> tuple[list[list[str]], list[str]]:
    """A table of the nearest variables, and warnings if it is incomplete."""
    tree = await walk(session, "browse", BROWSED_NODES_MAX, with_properties=True)
    namespaces = await session.client.get_namespace_array()
    readings = await session.read(list(tree.variables))
    rows = [
        [_path_text(path), printable(node_id_text(node, namespaces), 5000), printable(reading.value), reading.status]
        for (node, path), reading in zip(tree.variables.items(), readings, strict=True)
    ]
    warnings = [unlisted_warning(tree.unlisted)] if tree.unlisted else []
    if tree.is_truncated:
        warnings.append(f"only {BROWSED_NODES_MAX:,} nodes were browsed; start lower with the option `browse=NODE_ID`")
    return [["PATH", "NODE ID", "VALUE", "STATUS"], *sorted(rows)], warnings
