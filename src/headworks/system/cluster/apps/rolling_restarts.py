"""Watches the preceding nodes of a rolling restart, and reports when this node may proceed or must cancel.

Read next: `core/cluster/restart_order.py`.
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Set
from typing import Any

from headworks.core.cluster.restart_order import OTHER_MEMBERS, awaited_nodes
from headworks.core.supervision.rollout import EACH_S, FIRST_S
from headworks.errors import Error
from headworks.model.events import RestartWaitEnded
from headworks.model.keys import request_key
from headworks.model.state import Request, State
from headworks.names import split_node, unit_of
from headworks.system.cluster.peers import BUSY_S, Peers, Question, decode_response
from headworks.system.loop.controller import Controller
from headworks.system.loop.tasks import repeat, start_task

POLL_S = 0.5
UNREACHABLE_S = 30.0  # a preceding node that is silent for this long cancels the restart


class RollingRestarts:
    """One watcher for each request that waits for other nodes."""

    def __init__(self, controller: Controller, peers: Peers, member_turn: Callable[[Request], Awaitable[str]]) -> None:
        self._member_turn = member_turn
        self._controller, self._peers = controller, peers
        self._wake = asyncio.Event()
        self._watchers: dict[str, asyncio.Task[None]] = {}

    async def follow(self) -> None:
        """Runs until it is cancelled."""
        self._controller.on_commit.append(self._on_commit)
        try:
            await repeat(self._update_watchers, self._wake)
        finally:
            self._controller.on_commit.remove(self._on_commit)
            for watcher in self._watchers.values():
                watcher.cancel()

    def _on_commit(self, _: State, keys: set[str]) -> None:
        prefix = request_key("")
        if any(key.startswith(prefix) for key in keys):
            self._wake.set()

    async def _update_watchers(self) -> None:
        waiting = {id: request for id, request in self._controller.state.requests.items() if awaited_nodes(request)}
        for id in self._watchers.keys() - waiting.keys():
            self._watchers.pop(id).cancel()
        for id, request in waiting.items():
            if request.status != "open":  # its deadline has passed, or nothing had to be stopped
                self._controller.report(RestartWaitEnded(id, request.result if request.status == "failed" else ""))
            elif id not in self._watchers:
                self._watchers[id] = start_task(self._watch(request))

    async def _watch(self, request: Request) -> None:
        units = map(self._controller.state.unit, {unit_of(name) for name in request.targets})
        services = {unit.full_name for unit in units if unit is not None and unit.kind == "service"}
        nodes, failure = [node for node in awaited_nodes(request) if node != OTHER_MEMBERS], ""
        stable_s = FIRST_S if len(nodes) == 1 else EACH_S
        while nodes and not failure:  # nearest first: the earlier ones then need only one check each
            failure, stable_s = await self._wait_for(nodes.pop(), request.id, services, stable_s), 0.0
        if OTHER_MEMBERS in awaited_nodes(request):
            failure = failure or await self._member_turn(request)
        self._controller.report(RestartWaitEnded(request.id, failure))

    async def _wait_for(self, node: str, id: str, services: Set[str], stable_s: float) -> str:
        """Wait until these services have restarted on a node and stayed up for `stable_s`. Returns any failure."""
        first_runs: dict[str, str | None] = {}
        responded_at = pending_at = time.monotonic()
        while True:
            try:
                targets = await self._targets(node, id, services)
                responded_at = time.monotonic()
            except Error as error:
                if time.monotonic() > responded_at + UNREACHABLE_S:
                    return f"the result on {node} is unknown ({error.message})"
            else:
                for name, (status, run) in targets.items():
                    if status == "failed" or first_runs.get(name, run) != run:
                        return f"the restart of {name} did not succeed"
                    if name not in first_runs:
                        pending_at = responded_at
                    if status == "done":
                        first_runs[name] = run
                if targets.keys() <= first_runs.keys() and responded_at >= pending_at + stable_s:
                    return ""
            await asyncio.sleep(POLL_S)

    async def _targets(self, node: str, id: str, services: Set[str]) -> dict[str, tuple[str, str | None]]:
        """The request status and the current run of each instance of these services. Held instances are skipped."""
        results = (await self._get(node, f"/v1/requests/{id}/targets"))["targets"]
        entries = {
            f"{entry['app']}/{entry['name']}" + (f".{entry['instance']}" if entry["instance"] else ""): entry
            for entry in (await self._get(node, "/v1/units"))["units"]
        }
        targets = {}
        for result in results:
            name = split_node(result["instance"])[0]
            if unit_of(name) in services and name in entries and entries[name]["wanted"] != "held":
                targets[result["instance"]] = result["status"], entries[name]["run"]
        return targets

    async def _get(self, node: str, path: str) -> Any:
        response = await self._peers.ask(node, Question("GET", path), BUSY_S)
        return decode_response(node, response, dict[str, Any])
