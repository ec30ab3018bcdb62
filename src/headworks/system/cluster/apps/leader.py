"""The leader: one elected node places the instances of all cluster apps.

    members · reports · requests ─► core/cluster/leader.py ─► the assignments of all nodes

Writes are fenced, so the store rejects them once another node leads. Only nodes with direct access to the store are
candidates: while the first node hosts it, a leader elsewhere would only add a point of failure.

After connecting, the leader gives unseen nodes a grace period, because all nodes must reconnect after a store restart.
A node whose heartbeat it saw expire, even before the election, gets no grace period.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from math import inf

from msgspec.structs import replace

from headworks.core.cluster.leader import Plan, decide
from headworks.core.cluster.view import Cluster
from headworks.core.releases.release_history import RECORDS_MAX, cluster_history, expired_records
from headworks.errors import Error
from headworks.host.process_log import log
from headworks.model.cluster.assignments import ClusterApp, NodeAssignment, NodeReport
from headworks.model.cluster.fleet import CHECK_INS
from headworks.model.cluster.placement import Node
from headworks.model.cluster.remote_dependencies import AWAITED, REACHED, TOLD
from headworks.model.keys import name_in
from headworks.store import Delete, Leadership, Op, Put
from headworks.store.election import end_predecessor
from headworks.store.errors import Moved
from headworks.system.cluster.apps.app_registry import AppRegistry, ThisNode, access_key, release_key, state_key
from headworks.system.cluster.apps.cluster_tree import ReleaseTree
from headworks.system.cluster.fleet.check_ins import CheckIns
from headworks.system.cluster.mirror import Mirror, decode, encode
from headworks.system.loop.tasks import start_task

NAME = "leader"
SHARES, REPORTS = "/share", "/report"
LEASE_S = 6.0
GRACE_S = 8.0  # the grace period for nodes not seen since the leader connected
RETRY_S = 1.0
PRUNED_MAX = 20  # expired releases deleted per transaction
NON_LOCAL_ENGINES = ("remote", "none")


class LeadershipLost(Exception):
    """Another node has become the leader."""


class Leader:
    """Campaigns for leadership and acts as the leader once elected."""

    def __init__(self, node: ThisNode, registry: AppRegistry, check_ins: CheckIns) -> None:
        self._name, self._store, self._members, self._registry = node.name, node.store, node.members, registry
        self._now, self._check_ins = node.controller.now, check_ins
        self._wake = asyncio.Event()
        self._tree = ReleaseTree(node.store, registry)
        self._reports = Mirror(node.store, REPORTS, lambda _, data: decode(data, NodeReport))
        self._reports.on_change.append(self._wake.set)
        registry.mirror.on_change.append(self._wake.set)
        self._down_since: dict[str, float | None] = {}  # down since when; None for live nodes
        self._apps: dict[str, ClusterApp] = {}
        self._assignments: dict[str, NodeAssignment] = {}
        self._revisions: dict[str, int] = {}

    def members_changed(self) -> None:
        """Schedule a new plan after a node joined, left or was drained."""
        self._wake.set()

    async def run(self) -> None:
        """Campaign and lead until cancelled."""
        while True:
            if self._store.limits.engine in NON_LOCAL_ENGINES:
                await asyncio.sleep(GRACE_S)
                continue
            try:
                await end_predecessor(self._store, NAME, self._name.encode())
                lease = await self._store.lease(LEASE_S)
                try:
                    leadership = await self._store.elect(NAME, lease, info=self._name.encode())
                    await self._lead(leadership)
                finally:
                    with suppress(Error):
                        await asyncio.shield(lease.revoke())
            except LeadershipLost:
                log("another node is now the leader")
            except Moved:
                pass  # the store was migrated
            except Error as error:
                log(f"cannot act as leader: {error.message}; retrying")
            await asyncio.sleep(RETRY_S)

    async def _lead(self, leadership: Leadership) -> None:
        coroutines = self._reports.follow(), self._wake_when_lost(leadership), self._tree.follow(leadership)
        tasks = [start_task(coroutine) for coroutine in coroutines]
        try:
            history = await self._history()
            await self._read()
            plan, since = Plan(), self._now().steady - self._members.connected_s()
            while leadership.is_leader():
                self._wake.clear()
                now = self._now()
                ready = self._reports.history == self._registry.mirror.history == history
                if not ready and await self._history() != history:
                    log("the revision history of the cluster store changed; restarting the leader")
                    return
                if ready and self._members.seen:
                    nodes, recheck_at = self._nodes(now.steady, since)
                    cluster = self._cluster(nodes)
                    silent, silent_at = self._check_ins.silent(cluster, now.steady)
                    plan = await asyncio.to_thread(decide, replace(cluster, silent=silent), plan, now)
                    await self._write(leadership, plan)
                    await self._until(min(recheck_at, silent_at, plan.again_at or recheck_at) - now.steady)
                else:
                    await self._until(RETRY_S)
        finally:
            for task in tasks:
                task.cancel()

    async def _history(self) -> tuple[str, int]:
        """The store's id and epoch. A restored store may still list this leader but lack its recent writes."""
        token = (await self._store.status()).token
        return token.store_id, token.epoch

    async def _wake_when_lost(self, leadership: Leadership) -> None:
        await leadership.lost.wait()
        self._wake.set()

    async def _until(self, wait_s: float) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(None if wait_s == inf else max(0.0, wait_s)):
                await self._wake.wait()

    async def _read(self) -> None:
        """Load the previous leader's assignments. From now on, only this leader changes them."""
        entries = (await self._store.list(SHARES)).entries
        names = {entry.key: name_in(entry.key) for entry in entries}
        self._assignments = {names[entry.key]: decode(entry.value, NodeAssignment) for entry in entries}
        self._revisions = {names[entry.key]: entry.mod_rev for entry in entries}
        self._apps = {}

    def _cluster(self, nodes: dict[str, Node]) -> Cluster:
        registry = self._registry
        self._apps = {**registry.apps, **self._apps}
        return Cluster(
            nodes,
            self._apps,
            registry.wanted,
            registry.holds,
            registry.releases,
            self._assignments,
            self._revisions,
            dict(self._reports.values),
        )

    def _nodes(self, now: float, since: float) -> tuple[dict[str, Node], float]:
        """All members, and when to evaluate them again."""
        recheck_at, nodes = inf, dict[str, Node]()
        for name, seen in self._members.seen.items():
            if seen.alive is not None:
                self._down_since[name] = None
            elif name == self._name and self._members.connected_s() < RETRY_S:  # no heartbeat yet after a restart
                self._down_since[name], recheck_at = None, min(recheck_at, now + RETRY_S)
            elif name not in self._down_since and name not in self._members.were_up and now < since + GRACE_S:
                recheck_at = min(recheck_at, since + GRACE_S)
            elif self._down_since.get(name) is None:
                self._down_since[name] = now
            report = self._reports.values.get(name, NodeReport())
            nodes[name] = Node(
                name, seen.member.labels, report.memory_bytes, report.cpus, seen.member.draining,
                self._down_since.get(name), report.ends_runs, report.stuck_with,
                capabilities=frozenset(report.capabilities), edge=seen.member.edge,
            )  # fmt: skip
        return nodes, recheck_at

    async def _write(self, leadership: Leadership, plan: Plan) -> None:
        """Store the changes in a plan. Another leader may take over between any two transactions."""
        for name, app in plan.apps.items():
            if app != self._apps.get(name):
                if not app.current and app.rollout is None:  # old runs must not fire triggers after a redeployment
                    for prefix in (REACHED, TOLD):
                        for entry in (await self._store.list(f"{prefix}/{name}")).entries:
                            await self._txn(leadership, [Delete(entry.key)])
                history = cluster_history(app, self._registry.releases.get(name, {}), self._registry.wanted.get(name))
                old = expired_records(history, RECORDS_MAX)[:PRUNED_MAX]
                ops: list[Op] = [Delete(key(name, number)) for number in old for key in (release_key, access_key)]
                ops.append(Put(state_key(name), encode(app)))
                await self._txn(leadership, ops)
                self._apps[name] = app
        for node, assignment in plan.shares.items():
            if assignment is not self._assignments.get(node):
                new = replace(assignment, leader=self._name)
                if node in self._assignments:
                    new = new.after(self._assignments[node], self._revisions[node])
                self._revisions[node] = await self._txn(leadership, [Put(assignment_key(node), encode(new))])
                self._assignments[node] = new
        for node in self._assignments.keys() - plan.shares.keys():  # removed nodes
            keys = assignment_key(node), f"{REPORTS}/{node}", f"{AWAITED}/{node}", f"{CHECK_INS}/{node}"
            await self._txn(leadership, map(Delete, keys))
            del self._assignments[node]

    async def _txn(self, leadership: Leadership, ops: Iterable[Op]) -> int:
        result = await leadership.txn((), ops)
        if not result.ok:
            raise LeadershipLost
        return result.rev


def assignment_key(node: str) -> str:
    """The key of a node's assignment. Each node has its own prefix to watch."""
    return f"{SHARES}/{node}/apps"
