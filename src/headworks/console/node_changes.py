"""What happens on other nodes. They do not tell of changes, so they are asked: once for all tabs, while there is one.

A node that gives no answer delays only this loop. Its units stay in the list as `unknown`, until it answers again or is
removed from the platform. On a platform of one node nothing is asked.

Who gets the news: `changes.py`.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any, NamedTuple

import msgspec
from msgspec.structs import replace

from headworks.client import Client
from headworks.errors import Error, Unavailable, from_dict
from headworks.home import Layout
from headworks.http_client import with_query
from headworks.model.joined_answer import Unreachable
from headworks.model.unit_list import UnitShape

EVERY_S = 2.0
UNIT_S = 0.0004  # at least so long for each unit of other nodes
EVENTS_MAX = 50  # of one look; pages ask for what they show
OK = 200


class NodeState(msgspec.Struct, frozen=True, omit_defaults=True):
    """A node as tabs get it. `lost`: why it gives no answer. `seen_at`: when it gave its last one, if that is known."""

    name: str
    here: bool = False
    draining: bool = False
    lost: str = ""
    seen_at: float | None = None


class NodeNews(NamedTuple):
    """All nodes, all units of the others, and the events on them since the last look."""

    nodes: list[NodeState]
    units: list[UnitShape]
    events: list[dict[str, Any]]


class _Units(msgspec.Struct):
    units: list[UnitShape] = []
    unreachable: list[Unreachable] = []


class NodeChanges:
    """Asks the other nodes, and remembers what they said last."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._units: dict[str, list[UnitShape]] = {}  # by node
        self._seen_at: dict[str, float] = {}
        self._newest: dict[str, int] = {}  # by node: the number of its last event

    @property
    def rest_s(self) -> float:
        """Until the next look."""
        return max(EVERY_S, UNIT_S * sum(map(len, self._units.values())))

    async def look(self) -> NodeNews:
        """How all is now. Raises Unavailable when this node does not answer."""
        if not (self._client.home / Layout.NODE_IDENTITY).exists():
            return NodeNews([], [], [])
        return await asyncio.to_thread(self._look)

    def _look(self) -> NodeNews:
        listed = self._client.call("GET", "/v1/nodes")["nodes"]
        others = [one["name"] for one in listed if not one["here"]]
        answer = self._ask_units(others) if others else _Units()
        lost = {one.node: one.reason for one in answer.unreachable}
        heard = [node for node in others if node not in lost]
        self._seen_at |= dict.fromkeys(heard, time.time())
        self._units = {node: self._unknown(node) if node in lost else [] for node in others}
        for unit in answer.units:
            self._units[str(unit.node)].append(unit)
        nodes = [self._state(one, lost.get(one["name"], "")) for one in listed]
        units = [unit for some in self._units.values() for unit in some]
        return NodeNews(nodes if others else [], units, self._ask_events(heard) if heard else [])

    def _ask_units(self, nodes: list[str]) -> _Units:
        status, body = self._client.exchange("GET", with_query("/v1/units", {"brief": 1, "node": nodes}))
        if status == OK:
            return msgspec.json.decode(body, type=_Units)
        error = from_dict(msgspec.json.decode(body))  # none of them has answered; it is about the first
        if error.code == "no_such_node":
            raise Unavailable(error.message)  # it was removed a moment ago
        reasons = (error.message if len(nodes) == 1 else f"cannot reach the node {node}" for node in nodes)
        return _Units([], list(map(Unreachable, nodes, reasons)))

    def _unknown(self, node: str) -> list[UnitShape]:
        """The units of a node that gives no answer."""
        return [
            UnitShape(
                one.app, one.name, one.instance, one.kind, one.wanted, "unknown", None, None, False, one.restarts, None,
                one.version, None, f"{node} does not answer", self._seen_at[node], ok=False, node=node, here=False,
            )
            for one in self._units.get(node, ())
        ]  # fmt: skip

    def _state(self, listed: dict[str, Any], lost: str) -> NodeState:
        state = NodeState(listed["name"], listed["here"], listed["draining"])
        down_at = listed["since_at"] if listed["state"] == "down" else None
        return replace(state, lost=lost, seen_at=self._seen_at.get(state.name, down_at)) if lost else state

    def _ask_events(self, nodes: list[str]) -> list[dict[str, Any]]:
        with suppress(Error):  # the next look finds them
            answer = self._client.call("GET", "/v1/events", limit=EVENTS_MAX, node=nodes)
            before, self._newest = self._newest, self._newest | answer["next_of"]
            return [one for one in answer["events"] if one["seq"] > before.get(one["node"], one["seq"])]
        return []
