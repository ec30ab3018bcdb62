"""Base types for API responses that combine several nodes. Each subclass defines its own merge.

`system/api/forwarding/all_nodes.py` queries the nodes. On a single-node platform, these fields are omitted.
"""

from collections.abc import Mapping
from typing import Any, Self

from msgspec import UNSET, Struct, UnsetType


class Unreachable(Struct, frozen=True, omit_defaults=True):
    """A node that did not respond. For an `edge` node, that is not a failure."""

    node: str
    reason: str
    edge: bool = False


class NodeResponse(Struct, frozen=True, kw_only=True):
    """A response that any node can give. `node` is the responder; `unreachable` lists the nodes that are missing."""

    node: str | UnsetType = UNSET
    unreachable: list[Unreachable] | UnsetType = UNSET


class MergedResponse(NodeResponse, frozen=True, kw_only=True):
    """A response that can be merged from those of several nodes."""

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        """Merge the responses of one or more nodes. `here` received the request with `query`, and comes first."""
        raise NotImplementedError

    @classmethod
    def part_of(cls, query: Mapping[str, str]) -> dict[str, Any]:
        """The query parameters to override when requesting one node's part. None by default."""
        return {}


def with_node_suffix(text: str, node: str, local_node: str) -> str:
    """Append the node's name to a message, unless it is this node."""
    return text if node == local_node else f"{text} (on {node})"


def merged_errors(responses: Mapping[str, Any], local_node: str) -> str:
    """Join the `trouble` fields of the responses, which explain why a node's store is not writable."""
    return "; ".join(
        with_node_suffix(response.trouble, node, local_node) for node, response in responses.items() if response.trouble
    )


def int_parameter(query: Mapping[str, str], name: str) -> int | None:
    """An integer query parameter that each node has already validated; None if it is absent."""
    text = query.get(name, "")
    return int(text) if text.isdecimal() else None
