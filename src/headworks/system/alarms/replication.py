"""Keeps silences, retirements and acknowledgements the same on all nodes.

A server contacts a node whenever its own offer has changed, or the digest in that node's check-in has. The requests are
direct, so operators can still silence the alert about a failed cluster store. With nothing to share there is no
traffic. The decisions are in `core/alarms/alert_exchange.py`.
"""

import asyncio
from collections.abc import Container, Iterable

import msgspec

from headworks.core.alarms import alert_exchange
from headworks.core.alarms.alert_exchange import AlertExchange
from headworks.core.alarms.standby_alerts import StandbyAlerts
from headworks.errors import Error, Unavailable
from headworks.model.alarms.alerts import AlertAcknowledged, Problem
from headworks.model.alarms.controls import AlertControlsChanged
from headworks.model.cluster.merged_response import Unreachable
from headworks.model.keys import ALERT_CONTROLS_KEY, ALERTS_KEY
from headworks.model.state import State
from headworks.names import split_node
from headworks.system.cluster.exchange_loop import ExchangeLoop, Round, is_rejection
from headworks.system.cluster.peers import Question
from headworks.system.context import SystemContext

PATH = "/v1/nodes/alerts"
COMMIT_S_MAX = 20.0


class AlertReplication:
    """Commits the operators' decisions, and shares them. `floods` holds the latest floods of other nodes."""

    def __init__(self, context: SystemContext) -> None:
        self._context = context
        self._loop = ExchangeLoop(context.nodes)
        self.wake = self._loop.wake
        self.floods: dict[str, list[Problem]] = {}
        self.standby = StandbyAlerts()
        self._announced: dict[str, str] = {}  # by server: the digest of its alerts in its last request
        self._exchanged: dict[str, object] = {}  # by node: the situation at the last exchange
        self._lock = asyncio.Lock()

    @property
    def node(self) -> str:
        """The name of this node; empty outside a cluster."""
        identity = self._context.nodes.identity
        return "" if identity is None else identity.name

    @property
    def scope(self) -> str:
        """The node to which an operator's action is confined here; empty except on an edge node."""
        identity = self._context.nodes.identity
        return identity.name if identity is not None and identity.edge else ""

    async def publish(self, event: AlertControlsChanged) -> list[Unreachable]:
        """Store a change and send it to the other nodes. Returns those that do not have it yet."""
        await self.commit([event])
        errors = await self._synchronize()
        peers = self._context.nodes.peers
        return [Unreachable(node, error.message, peers.is_edge(node)) for node, error in errors.items()]

    async def fetch(self, nodes: Container[str]) -> None:
        """Update the copies of these nodes' alerts now."""
        await self._synchronize(nodes)

    async def commit(self, events: Iterable[AlertControlsChanged | AlertAcknowledged]) -> None:
        """Store the events in one turn of the loop. Raises Unavailable."""
        controller = self._context.controller
        changes = [event for event in events if event != AlertControlsChanged()]
        if not changes:
            return
        for event in changes:
            for retirement in event.retirements if isinstance(event, AlertControlsChanged) else ():
                await self._context.unit_data.forget_device(retirement.key)
        for event in changes[:-1]:
            controller.report(event)
        turn = controller.next_turn
        try:
            await controller.ask(changes[-1], lambda _: controller.turns_done >= turn, COMMIT_S_MAX)
        except TimeoutError:
            text = "cannot persist the request: the write timed out (the disk may be full)"
            raise Unavailable(text, hint="the request may still be accepted", code="not_committed") from None

    async def follow(self) -> None:
        """Run until cancelled."""
        controller = self._context.controller
        await controller.first_turn_done.wait()
        controller.on_commit.append(self._on_commit)
        controller.conditions.on_change.append(self.wake.set)  # which includes each check-in
        await self._loop.follow(self._turn)

    def _on_commit(self, state: State, keys: set[str]) -> None:
        if ALERTS_KEY in keys or ALERT_CONTROLS_KEY in keys:
            self.wake.set()

    async def _turn(self) -> Round:
        return Round(await self._synchronize())

    async def _synchronize(self, changed: Container[str] = ()) -> dict[str, Error]:
        """Exchange with the nodes that may differ from this one, and return their errors."""
        if not self._context.nodes.peers.managed:
            return {}
        async with self._lock:
            due = self._due_exchanges(changed)
            requests = {node: Question("POST", PATH, msgspec.json.encode(offer)) for node, (offer, _) in due.items()}
            errors = await self._loop.send(requests, AlertExchange, self._receive)
            for node, (_, situation) in due.items():
                if node not in errors or is_rejection(errors[node]):
                    self._exchanged[node] = situation
            return errors

    def _due_exchanges(self, changed: Container[str]) -> dict[str, tuple[AlertExchange, object]]:
        nodes, state = self._context.nodes, self._context.controller.state
        check_ins = nodes.apps.check_ins.mirror.values if nodes.apps is not None else {}
        own = alert_exchange.as_request(alert_exchange.offer(state, self.node, is_server=True))
        copies = dict[str, set[str]]()  # a new copy of an alert needs its acknowledgement
        for id, alert in state.alerts.items():
            if alert.problem.shared:
                copies.setdefault(split_node(id)[1], set()).add(id)
        due = dict[str, tuple[AlertExchange, object]]()
        for node in nodes.peers.managed:
            offer = alert_exchange.confined(own, node, is_incoming=False) if nodes.peers.is_edge(node) else own
            check_in = check_ins.get(node)
            digest, version = (check_in.alerts_digest, check_in.version) if check_in else ("", "")
            situation = (offer, digest, version, copies.get(node), copies.get(""), self._announced.get(node))
            if check_in and not digest:
                self.floods.setdefault(node, [])
            has_content = digest or offer != AlertExchange() or self.floods.get(node)
            is_followed = not nodes.peers.is_edge(node) and (node in self._announced or node in copies)
            if node in changed or ((has_content or is_followed) and situation != self._exchanged.get(node)):
                due[node] = offer, situation
        return due

    async def _receive(self, node: str, response: AlertExchange) -> None:
        if self._context.nodes.peers.is_edge(node):
            response = alert_exchange.confined(response, node, is_incoming=True)
        elif self.standby.record(node, alert_exchange.alerts_of(response)):
            self._context.controller.conditions.notify()
        await self._merge(response, node)
        if (flood := alert_exchange.flood_of(response, node)) != self.floods.get(node):
            self.floods[node] = flood
            self._context.controller.conditions.notify()

    async def respond(self, request: AlertExchange, sender: str) -> AlertExchange:
        """Handle a server's request, and fetch its alerts if they have changed."""
        self._announced[sender] = request.alerts_digest
        self.wake.set()
        await self._merge(request, sender)
        return alert_exchange.offer(self._context.controller.state, self.node, is_server=not self.scope)

    def silent_servers(self) -> set[str]:
        """The other servers without a heartbeat. During an outage of the cluster store, that may be any of them."""
        members, alerts = self._context.nodes.members, self._context.controller.state.alerts
        if members is None or self.scope:
            return set()
        if not members.seen:  # restarted during the outage
            return {split_node(id)[1] for id, alert in alerts.items() if alert.problem.is_standby}
        return {name for name in self._context.nodes.peers.names if members.cut_off_at or not members.is_up(name)}

    async def _merge(self, exchange: AlertExchange, sender: str) -> None:
        """Store the new part of another node's offer."""
        state = self._context.controller.state
        controls = alert_exchange.accepted_controls(state, exchange, self._context.clock.now().wall)
        acknowledgements = alert_exchange.accepted_acknowledgements(state.alerts, exchange, self.node, sender)
        await self.commit([controls, *acknowledgements])
