"""Check-ins: each node records its version, backlog and conditions in the cluster store.

They provide the last contact for `hw node status`, and let a rollout detect an offline edge node before its heartbeat
expires (`core/cluster/fleet.py`). Their timestamps also reveal a node whose clock differs (`clock_skew.py`).
"""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from operator import attrgetter
from pathlib import Path
from zoneinfo import ZoneInfo

from msgspec.structs import replace

import headworks
from headworks.core.alarms.alert_exchange import offer, offer_digest
from headworks.core.alarms.consequences import consequences
from headworks.core.cluster.fleet import is_awaited
from headworks.core.cluster.view import Cluster
from headworks.errors import Error
from headworks.home import Layout
from headworks.model.alarms.alerts import Problem
from headworks.model.alarms.notifications import destination_ids
from headworks.model.cluster.assignments import NodeReport
from headworks.model.cluster.fault_tolerance import unit_copies
from headworks.model.cluster.fleet import CHECK_INS, CONDITIONS_MAX, COPIES_MAX, OMITTED_CONDITIONS, RESPONSE_S, CheckIn
from headworks.model.cluster.placement import Node
from headworks.model.health.conditions import Condition, Kind
from headworks.model.state import State
from headworks.nodes.certificates import made
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode
from headworks.system.cluster.fleet.clock_skew import ClockSkew
from headworks.system.cluster.fleet.own_status import OwnStatus, StageTargets
from headworks.system.cluster.members import ALIVE_S
from headworks.system.cluster.mirror import Mirror, decode, encode

AWAITED_S, CHANGED_S, IDLE_S = 4.0, 60.0, 300.0  # intervals: while awaited, if the backlog changed, and otherwise
CONDITIONS_S = 6.0  # the interval while the conditions keep changing


class CheckIns:
    """This node's check-ins and, on a server, those of all nodes."""

    def __init__(self, node: ThisNode, registry: AppRegistry, report: Callable[[], NodeReport]) -> None:
        self._node, self._registry, self._report = node, registry, report
        self.mirror = Mirror(node.store, CHECK_INS, self._receive)
        self.mirror.on_change.append(node.controller.conditions.notify)
        self._skew = ClockSkew(node.name, node.controller.conditions)
        self._sealing_key = ""
        self._latest: dict[str, CheckIn] = {}
        self._received_at: dict[str, float] = {}
        self._awaited: dict[str, tuple[CheckIn | None, float]] = {}  # the latest check-in, and since when (steady)

    def _receive(self, name: str, data: bytes) -> CheckIn:
        check_in = decode(data, CheckIn)
        is_first = self.mirror.place is not None and name not in self._latest
        self._skew.note(name, check_in.at, is_live=is_first or name in self.mirror.values)
        if name in self.mirror.values:  # a live update, not a listing after a reconnection
            self._received_at[name] = time.time()
        elif check_in != self._latest.get(name):
            self._received_at[name] = min(check_in.at, time.time())
        self._latest[name] = check_in
        return check_in

    def last_contact_at(self, name: str) -> float | None:
        """When a node last checked in, or a server's heartbeat stopped.

        This server's clock is preferred, because an edge node's clock may be wrong.
        """
        members, at = self._node.members, self._received_at.get(name) if name in self.mirror.values else None
        if at is None or name not in members.were_up or members.is_up(name) or members.is_edge(name):
            return at
        # After a store outage the expiry is noticed late, but a live server would have checked in again.
        return max(at, min(members.seen[name].since_at - ALIVE_S, at + IDLE_S))

    def silent(self, cluster: Cluster, now: float) -> tuple[frozenset[str], float]:
        """Return the awaited edge nodes that do not check in, and when to evaluate this again (steady)."""
        previous, self._awaited = self._awaited, {}
        for name, node in cluster.nodes.items():
            if node.edge and cluster.lives(name) and is_awaited(cluster, name):
                latest = self._latest.get(name)
                is_unchanged = name in previous and previous[name][0] == latest
                self._awaited[name] = previous[name] if is_unchanged else (latest, now)
        silent = frozenset(name for name, (_, since) in self._awaited.items() if now >= since + RESPONSE_S)
        return silent, now + AWAITED_S / 2 if self._awaited else inf

    async def follow(self, own: OwnStatus) -> None:
        """Run until cancelled."""
        await asyncio.gather(self._send(own), *(() if self._node.edge else (self.mirror.follow(),)))

    async def _send(self, own: OwnStatus) -> None:
        """Servers resolve the alerts that a check-in omits, so the first one waits for the conditions."""
        controller, members = self._node.controller, self._node.members
        await controller.first_survey_done.wait()
        if self._node.edge:
            self._sealing_key = await asyncio.to_thread(_sealing_key, Path(self._node.home))
        sent_at, sent = -inf, None
        while True:
            check_in = self._check_in(own)
            self._skew.update(members)
            interval_s = min(_interval_s(sent, check_in), members.connected_s() or inf)
            if time.monotonic() - sent_at >= interval_s or self._skew.is_check_in_due() or self._is_awaited():
                current: list[Condition | Problem] = [item for item in controller.conditions.all() if not item.pending]
                current += [alert.problem for alert in controller.state.alerts.values() if alert.problem.group]
                with suppress(Error):  # the heartbeat reports store outages
                    members.check_holds_name()
                    if not await self._put(check_in):
                        continue
                    sent_at, sent = time.monotonic(), check_in
                    own.late_alarms.checked_in(current, wall=check_in.at, steady=sent_at)
                    self._skew.checked_in()
            await asyncio.sleep(AWAITED_S)

    async def _put(self, check_in: CheckIn) -> bool:
        """Give up once an alarm has ended, since a write that waits for the link would report it as current."""
        write = asyncio.ensure_future(self._node.store.put(f"{CHECK_INS}/{self._node.name}", encode(check_in)))
        listed = {condition.id for condition in check_in.conditions if condition.kind in (Kind.RULE, Kind.DEVICE)}
        try:
            while not (await asyncio.wait([write], timeout=AWAITED_S))[0]:
                if listed - {condition.id for condition in self._node.controller.conditions.all()}:
                    return False
            write.result()
            return True
        finally:
            write.cancel()

    def _check_in(self, own: OwnStatus) -> CheckIn:
        node, now = self._node, time.time()
        state, spec = node.controller.state, node.controller.state.spec
        conditions = _own_conditions(state, node.controller.conditions.all())
        zone, connected_s = ZoneInfo((spec and spec.zone) or "UTC"), node.members.connected_s()
        return CheckIn(
            round(now, 3),
            headworks.__version__,
            _backlog(state, own.stage_targets()),
            conditions,
            tuple(destination_ids(spec.alerts)) if spec else (),
            tuple(sorted(set(unit_copies(spec.units.values() if spec else (), node.name)))[:COPIES_MAX]),
            offer_digest(offer(state, node.name, is_server=not node.edge)),
            own.late_alarms.conditions(conditions, zone, wall=now, steady=time.monotonic(), connected_s=connected_s),
            own.devices_digest() if node.edge else "",
            self._sealing_key,
            own.spans_revision(),
        )

    def _is_awaited(self) -> bool:
        name, report = self._node.name, self._report()
        if (seen := self._node.members.seen.get(name)) is None or not seen.member.edge:
            return False
        node = Node(name, seen.member.labels, capabilities=frozenset(report.capabilities), edge=True)
        cluster = Cluster({name: node}, self._registry.apps, releases=self._registry.releases, reports={name: report})
        return is_awaited(cluster, name)


def _sealing_key(home: Path) -> str:
    with suppress(OSError, Error):  # no secret can be queued until the next start
        return made("public_key", node_key=(home / Layout.NODE_KEY).read_text(encoding="ascii"))["key"]
    return ""


def _interval_s(sent: CheckIn | None, current: CheckIn) -> float:
    """The time after the last check-in at which the next one is due."""
    if sent is None or (sent.backlog is None and current.backlog is not None):
        return 0.0
    if _summary(current) != _summary(sent):
        return CONDITIONS_S
    progress = attrgetter("backlog", "devices_digest", "spans_revision")
    return IDLE_S if progress(current) == progress(sent) else CHANGED_S


def _summary(check_in: CheckIn) -> object:
    """The parts whose changes are urgent."""
    conditions = {item.id: (item.occurrence, item.period) for item in check_in.all_conditions()}
    late = [item.text for item in check_in.late_alarms if item.period], len(check_in.late_alarms)
    has_devices = bool(check_in.devices_digest)
    return conditions, late, check_in.notifies, check_in.single_copy, check_in.alerts_digest, has_devices


def _own_conditions(state: State, conditions: list[Condition]) -> tuple[Condition, ...]:
    """The conditions that servers cannot see for themselves, without details, because the link may be metered."""
    secondary = consequences(state, conditions)
    local_conditions = [
        replace(condition, details=(), affects=condition.affects[:1])
        for condition in conditions
        if not (condition.pending or condition.cluster_wide or condition.node or condition.kind == Kind.CLUSTER_STORE)
        and condition.id not in secondary
    ]
    if len(local_conditions) > CONDITIONS_MAX:
        omitted = f"{len(local_conditions) - CONDITIONS_MAX + 1} further conditions are not listed"
        local_conditions[CONDITIONS_MAX - 1 :] = [Condition(OMITTED_CONDITIONS, omitted, kind=Kind.NODE)]
    return tuple(local_conditions)


def _backlog(state: State, targets: StageTargets) -> int | None:
    """Sum the lag of each stage's slowest target. None if a stage is not reporting."""
    units = state.spec.units.values() if state.spec is not None else ()
    names = [name for unit in units if unit.stage is not None for name in unit.instance_names()]
    if not all(map(targets.get, names)):
        return None
    return sum(max(target.waiting for target in targets[name]) for name in names)
