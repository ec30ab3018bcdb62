"""Polls the other nodes, which do not push changes. All tabs share the polling, which stops with the last one.

An unresponsive node delays only this loop. Its units remain listed as `unknown` (`offline` on an edge node) until it
recovers or is removed. A single-node platform is not polled.

Used by `changes.py`.
"""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.client import Client
from headworks.errors import Error, from_dict
from headworks.foundation.http_client import with_query
from headworks.home import Layout
from headworks.model.supervision.unit_list import UnitShape

POLL_INTERVAL_S = 2.0
INTERVAL_PER_UNIT_S = 0.0004  # minimum polling interval per remote unit
EVENTS_MAX = 50  # per poll; pages fetch the events that they show
CONCURRENCY_MAX = 16  # nodes
OK = 200


class NodeState(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node as sent to tabs. `lost` is why it is unreachable, and `seen_at` when it last responded, if known."""

    name: str
    here: bool = False
    draining: bool = False
    edge: bool = False
    lost: str = ""
    seen_at: float | None = None


class NodeNews(NamedTuple):
    """All nodes, all remote units, and the remote events since the last poll."""

    nodes: list[NodeState]
    units: list[UnitShape]
    events: list[dict[str, Any]]


class _Units(msgspec.Struct):
    units: list[UnitShape]


class NodeChanges:
    """Polls the other nodes, and caches their last responses."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._units: dict[str, list[UnitShape]] = {}  # by node
        self._seen_at: dict[str, float] = {}
        self._newest: dict[str, int] = {}  # by node: the sequence number of its last event

    @property
    def rest_s(self) -> float:
        """The delay before the next poll."""
        return max(POLL_INTERVAL_S, INTERVAL_PER_UNIT_S * sum(map(len, self._units.values())))

    async def poll(self) -> NodeNews:
        """Return the current state. Raises Unavailable if the local node does not respond."""
        if not (self._client.home / Layout.NODE_IDENTITY).exists():
            return NodeNews([], [], [])
        return await asyncio.to_thread(self._poll)

    def _poll(self) -> NodeNews:
        listed = self._client.call("GET", "/v1/nodes")["nodes"]
        others = [entry["name"] for entry in listed if not entry["here"]]
        with ThreadPoolExecutor(CONCURRENCY_MAX, "nodes") as threads:
            results = dict(zip(others, threads.map(self._fetch_units, others), strict=True))
        lost = {node: result for node, result in results.items() if isinstance(result, str)}
        edges = {entry["name"] for entry in listed if entry.get("edge")}
        self._units = {
            node: self._unknown(node, is_edge=node in edges) if isinstance(entry, str) else entry
            for node, entry in results.items()
        }
        nodes = [self._state(entry, lost.get(entry["name"], "")) for entry in listed]
        units, responding = (
            [unit for node_units in self._units.values() for unit in node_units],
            list(results.keys() - lost.keys()),
        )
        return NodeNews(nodes if others else [], units, self._fetch_events(responding) if responding else [])

    def _fetch_units(self, node: str) -> list[UnitShape] | str:
        """Return a node's units, or why it is unreachable. A single-node request waits while a busy node is alive."""
        status, body = self._client.exchange("GET", with_query("/v1/units", {"brief": 1, "node": node}))
        if status != OK:
            return from_dict(msgspec.json.decode(body)).message
        self._seen_at[node] = time.time()
        return msgspec.json.decode(body, type=_Units).units

    def _unknown(self, node: str, *, is_edge: bool) -> list[UnitShape]:
        """Return placeholders for the units of an unreachable node."""
        state, cause = ("offline", "offline") if is_edge else ("unknown", "unreachable")
        return [
            UnitShape(
                old.app, old.name, old.instance, old.kind, old.wanted, state, None, None, False, old.restarts, None,
                old.version, None, f"{node} is {cause}", self._seen_at[node], ok=False, node=node, here=False,
            )
            for old in self._units.get(node, ())
        ]  # fmt: skip

    def _state(self, listed: dict[str, Any], lost: str) -> NodeState:
        state = NodeState(listed["name"], listed["here"], listed["draining"], listed.get("edge", False))
        down_at = listed["since_at"] if listed["state"] == "down" else None
        return replace(state, lost=lost, seen_at=self._seen_at.get(state.name, down_at)) if lost else state

    def _fetch_events(self, nodes: list[str]) -> list[dict[str, Any]]:
        with suppress(Error):  # the next poll gets them
            response = self._client.call("GET", "/v1/events", limit=EVENTS_MAX, node=nodes)
            before, self._newest = self._newest, self._newest | response["next_of"]
            return [event for event in response["events"] if event["seq"] > before.get(event["node"], event["seq"])]
        return []
