"""A WebSocket that streams changes, so that clients need not poll.

A client can replace its subscription at any time: `{"subscribe": ["units", "events", "logs"], "names": ["web"]}`.
Without names it covers all units, but logs require names. The client receives JSON messages:

    {"type": "units", "units": [...]}    instances as in GET /v1/units: first all, then only the changed ones
    {"type": "event", "event": {...}}    an event from the history
    {"type": "health", "health": {...}}  as in GET /v1/health, every two seconds
    {"type": "log", "line": {...}}       a line of output
    {"type": "resync", "lost": n}        n messages were dropped because the client was slow; it must refetch
    {"type": "error", "error": {...}}    the client's last message was rejected

Unit updates are built when the client is ready to read, so a slow client skips intermediate states but never sees a
stale one. Events and log lines are queued, and the oldest are dropped on overflow.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import msgspec
from starlette.websockets import WebSocket

from headworks import names
from headworks.errors import Refused
from headworks.host.output.pages import shape
from headworks.model.events import HistoryEvent
from headworks.model.health.tree import HealthReport
from headworks.model.keys import names_in
from headworks.model.state import State
from headworks.system.api.context import ApiContext
from headworks.system.api.supervision.units import list_units
from headworks.system.api.websocket import QUEUE_MAX, WebSocketConnection
from headworks.system.runs.log_subscriptions import Line
from headworks.system.views.snapshot import IN_TRANSITION

CLIENTS_MAX = 100
KINDS = frozenset({"units", "events", "logs", "health"})
HEALTH_EVERY_S = 2.0


class Subscription(msgspec.Struct, frozen=True):
    """The message that a client sends to subscribe."""

    subscribe: list[str] = []
    names: list[str] = []


class LiveConnection(WebSocketConnection):
    """A client that watches the platform."""

    def __init__(self, context: ApiContext, socket: WebSocket) -> None:
        super().__init__(context, socket)
        self._kinds: frozenset[str] = frozenset()
        self._names: frozenset[str] | None = None  # None: all
        self._followed: frozenset[str] = frozenset()
        self._changed: set[str] = set()
        self._health: HealthReport | None = None  # the latest unsent report
        self._is_watching_health = False  # whether `_watch_health` is running

    async def run(self) -> None:
        """Serve the connection until it closes."""
        self._context.controller.on_commit.append(self._on_commit)
        try:
            await super().run()
        finally:
            self._follow_logs(frozenset())
            self._context.controller.on_commit.remove(self._on_commit)

    async def handle(self, text: str | bytes) -> None:
        """Replace the client's subscription."""
        try:
            subscription = msgspec.json.decode(text, type=Subscription)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise Refused(f"cannot parse the message: {error}", hint='{"subscribe": ["units"]}') from None
        kinds, instances = frozenset(subscription.subscribe), self._context.controller.state.instances
        if unknown := kinds - KINDS:
            raise Refused(
                f"cannot subscribe to {', '.join(sorted(unknown))}", hint=f"use any of {', '.join(sorted(KINDS))}"
            )
        chosen = frozenset(names.resolve_all(subscription.names, instances)) if subscription.names else None
        if "logs" in kinds and chosen is None:
            raise Refused("cannot stream the logs of all units at once", hint="specify the units to follow")
        self._kinds, self._names = kinds, chosen
        self._follow_logs(chosen if "logs" in kinds and chosen else frozenset())
        self._changed = set(instances if chosen is None else chosen) if "units" in kinds else set()
        self._wake.set()
        if "health" in kinds and not self._is_watching_health:
            self._is_watching_health = True
            self.start_task(self._watch_health)

    async def _watch_health(self) -> None:
        while "health" in self._kinds:
            self._health = await self._context.health.measure()
            self._wake.set()
            await asyncio.sleep(HEALTH_EVERY_S)
        self._is_watching_health = False

    def _follow_logs(self, instances: frozenset[str]) -> None:
        """Subscribe to the output of exactly these instances."""
        for name in self._followed - instances:
            self._context.log_subscriptions.unsubscribe(name, self._on_lines)
        for name in instances - self._followed:
            self._context.log_subscriptions.subscribe(name, self._on_lines)
        self._followed = instances

    def _on_lines(self, _: str, lines: list[Line]) -> None:
        for line in lines[-QUEUE_MAX:]:
            self.put({"type": "log", "line": shape(line)})

    def _on_commit(self, state: State, keys: set[str]) -> None:
        if "units" in self._kinds:
            changed = names_in(keys, "processes")
            if names_in(keys, "upgrade"):  # `deploying` depends on the state of the deployment
                changed |= {name for name, instance in state.instances.items() if instance.status in IN_TRANSITION}
            self._changed |= changed if self._names is None else changed & self._names
            if self._changed:
                self._wake.set()

    def wants(self, note: HistoryEvent) -> bool:
        """Whether the event matches the subscription."""
        return "events" in self._kinds and (self._names is None or note.about in self._names)

    async def updates(self, lost: int) -> list[dict[str, Any]]:
        """Return the current state of the changed units, and the latest health report."""
        messages: list[dict[str, Any]] = []
        if self._health is not None:
            report, self._health = self._health, None
            messages.append({"type": "health", "health": report})
        if self._changed:
            changed, self._changed = self._changed, set()
            snapshot = await self._context.snapshot()
            gone = sorted(changed - snapshot.state.instances.keys())
            messages.append({"type": "units", "units": list_units(snapshot, changed).units, "gone": gone})
        return [*messages, {"type": "resync", "lost": lost}] if lost else messages


def endpoint(context: ApiContext) -> Callable[[WebSocket], Awaitable[None]]:
    """Create the handler for /v1/live."""
    clients = set[WebSocket]()

    async def live(socket: WebSocket) -> None:
        if len(clients) >= CLIENTS_MAX:
            await socket.close(1013, "too many live clients")
            return
        clients.add(socket)
        try:
            await LiveConnection(context, socket).run()
        finally:
            clients.discard(socket)

    return live
