"""Copies the episodes of every node to every server, so that the history outlasts the loss of a node.

A server contacts a node if it has changes for it, if that node has returned or its alerts have changed, and when a user
reads the history. Otherwise there is no traffic. The decisions are in `core/alarms/episode_exchange.py`.
"""

import asyncio
import time
from collections.abc import Collection
from math import inf

import msgspec

from headworks.config.known_secrets import KnownSecrets
from headworks.core.alarms.episode_exchange import EpisodeExchange, Link, accept, offer
from headworks.errors import Error, Unavailable
from headworks.names import split_node
from headworks.system.alarms.episodes import Episodes
from headworks.system.alarms.redaction import without_secrets
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round, is_rejection
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext

PATH = "/v1/nodes/episodes"
REFRESH_S = 30.0  # between the exchanges that charts and lists cause
ROUNDS_MAX = 20  # of one call


class EpisodeReplication:
    """Only servers begin an exchange."""

    def __init__(self, context: SystemContext, episodes: Episodes, secrets: KnownSecrets) -> None:
        self._context, self._episodes, self._secrets = context, episodes, secrets
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        episodes.on_change.append(self.wake.set)
        self._sent = dict[str, int]()  # by node: the revision up to which it has this server's changes
        self._situations = dict[str, object]()  # by node: its alerts at the last complete exchange
        self._scanned = dict[str, int]()  # by node: up to this revision, none of the later changes is for it
        self._refreshed_at = -inf
        self._lock = asyncio.Lock()

    def _link(self, peer: str) -> Link:
        nodes = self._context.nodes
        return Link(nodes.identity.name if nodes.identity else "", peer, nodes.peers.is_edge(peer))

    async def follow(self) -> None:
        """Run until cancelled."""
        await self._episodes.loaded.wait()
        await self._loop.follow(self._turn)

    def refresh_soon(self) -> None:
        """Fetch the changes of all nodes in the background."""
        if time.monotonic() - self._refreshed_at > REFRESH_S:
            self._refreshed_at = time.monotonic()
            self._situations.clear()
            self.wake.set()

    async def _turn(self) -> Round:
        nodes = self._context.nodes
        situations = {
            node: set[object]() for node in nodes.peers.managed if nodes.members and nodes.members.is_up(node)
        }
        for id, alert in self._context.controller.state.alerts.items() if situations else ():
            situations.get(split_node(id)[1], set()).add((id, alert.problem.occurrence, alert.taken_serial))
        if nodes.members and nodes.members.seen and not nodes.members.cut_off_at:
            self._episodes.recording.end_orphans(nodes.members.seen, self._context.clock.now().wall)
            self._episodes.changed()
        due = [node for node in situations if situations[node] != self._situations.get(node) or self._has_news(node)]
        self._situations = dict(situations)
        return Round(await self.synchronize(due))

    def _has_news(self, node: str) -> bool:
        log = self._episodes.log
        if node not in self._sent:
            return False
        if any(map(self._link(node).carries, log.changed_after(self._scanned.get(node, self._sent[node])))):
            return True
        self._scanned[node] = log.marks.revision
        return False

    async def synchronize(self, nodes: Collection[str]) -> dict[str, Error]:
        """Exchange with these nodes, and return the errors."""
        errors = dict[str, Error]()
        async with self._lock:
            for _ in range(ROUNDS_MAX):
                if nodes:
                    nodes = await self._round(nodes, errors)
            errors |= {node: Unavailable("its history is still being copied") for node in nodes}
        for node, error in errors.items():
            if is_rejection(error):
                self._sent.pop(node, None)
            else:
                self._situations.pop(node, None)
        return errors

    async def _round(self, nodes: Collection[str], errors: dict[str, Error]) -> list[str]:
        """Returns the nodes with further changes in either direction."""
        revision, requests = self._episodes.log.marks.revision, dict[str, Question]()
        for node in nodes:
            request = await self._offer(node, self._sent.get(node, revision))
            requests[node] = Question("POST", PATH, msgspec.json.encode(request))
        unfinished = []

        async def receive(node: str, exchange: EpisodeExchange) -> None:
            self._sent[node] = exchange.received if exchange.received <= self._episodes.log.marks.revision else 0
            self._scanned.pop(node, None)
            self._accept(node, exchange)
            if exchange.more or self._has_news(node):
                unfinished.append(node)

        errors |= await self._loop.send(requests, EpisodeExchange, receive)
        return unfinished

    async def respond(self, request: EpisodeExchange, sender: str) -> EpisodeExchange:
        """Handle a server's request."""
        await self._episodes.loaded.wait()
        self._accept(sender, request)
        return await self._offer(sender, request.received)

    async def _offer(self, node: str, after: int) -> EpisodeExchange:
        exchange = offer(self._episodes.log, self._link(node), after)
        return await without_secrets(self._secrets, exchange) if exchange.episodes else exchange

    def _accept(self, node: str, exchange: EpisodeExchange) -> None:
        now = self._context.clock.now().wall
        accept(self._episodes.log, self._link(node), exchange, now)
        if exchange.episodes:
            self._episodes.recording.match_deliveries(now)
            self._episodes.changed()
