"""The health of what Headworks itself consists of: its store, and the broker or Kafka cluster with its topics."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from pathlib import Path

from headworks.durations import span
from headworks.model.conditions import FAULTS, Condition
from headworks.model.health import HealthPart, HealthState, group, part
from headworks.sizes import percent, size
from headworks.store import Store
from headworks.streams.broker.problem_reports import damages, shortages
from headworks.system.cleanup.disk_cleaner import DiskCleaner
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.loop.state_store import StateStore
from headworks.system.processes.broker import Broker
from headworks.system.processes.declared_topics import DeclaredTopics
from headworks.system.unit_data.unit_data import UnitData

STORE, TOPICS = "store", "topics"
FULL_RATIO = 0.9
SLOW_S = 1.0  # for one commit, on average
CRASH_S = 60.0  # so long the end of a broker that runs again is shown


def fault_groups(faults: Sequence[Condition]) -> list[HealthPart]:
    """The group `faults`, which exists only while a component reports a fault."""
    parts = [
        HealthPart(fault.id, f"{FAULTS}:{fault.id}", HealthState.FAILED, fault.text, try_=fault.command)
        for fault in faults
    ]
    return [group("", FAULTS, parts, "")] if parts else []


class StoreHealth:
    """The group `store`."""

    def __init__(self, store: Store, state_store: StateStore, damage: DamageScan, disk: DiskCleaner) -> None:
        self._store, self._state_store, self._damage, self._disk = store, state_store, damage, disk
        self._commits, self._commit_s = 0, 0.0  # as they were at the last look
        self.unit_data: UnitData | None = None  # has the values
        self.shared_trouble: Callable[[], str | None] = lambda: None  # None: no other node shares anything

    async def measure(self) -> HealthPart:
        """The store as it is now."""
        status, trouble = await self._store.status(), self._state_store.trouble
        used = status.size_bytes / status.quota_bytes if status.quota_bytes else 0.0
        reason = f"the store is not writable: {trouble}" if trouble else "the store is writable"
        writes = part(STORE, "writes", HealthState.FAILED if trouble else HealthState.OK, reason)
        is_full = used >= FULL_RATIO
        reason = f"the store holds {size(status.size_bytes)}"
        reason += f", {percent(used)} of its limit" if status.quota_bytes else ""
        state = HealthState.DEGRADED if is_full else HealthState.OK
        space = part(STORE, "space", state, reason, size_bytes=status.size_bytes)
        parts = [writes, space, self._latency()]
        known = self._damage.latest
        reason = "; ".join(one.text for one in known[:3]) or "no corruption detected"
        parts.append(part(STORE, "damage", HealthState.DEGRADED if known else HealthState.OK, reason, found=len(known)))
        if (limit := self._disk.limit) is not None and (found := self._disk.latest) is not None:
            reason = self._disk.trouble or f"the platform uses {size(found.used)} of {size(limit)}"
            state = HealthState.DEGRADED if self._disk.trouble else HealthState.OK
            parts.append(part(STORE, "disk-limit", state, reason, used_bytes=found.used, limit_bytes=limit))
        if self.unit_data is not None and self.unit_data.shares_values:
            trouble = self.unit_data.values_trouble()
            state = HealthState.DEGRADED if trouble else HealthState.OK
            dropped = self.unit_data.dropped_values().get("redis")
            reason = "Redis is up to date" + (f"; {dropped:,} earlier readings were dropped" if dropped else "")
            parts.append(part(STORE, "values", state, trouble or reason))
        if (away := self.shared_trouble()) is not None:
            state = HealthState.DEGRADED if away else HealthState.OK
            parts.append(part(STORE, "shared", state, away or "the cluster store is available"))
        return group("", STORE, parts, f"the store is writable and holds {size(status.size_bytes)}")

    def _latency(self) -> HealthPart:
        commits, taken_s = self._state_store.commits - self._commits, self._state_store.commit_s - self._commit_s
        self._commits, self._commit_s = self._state_store.commits, self._state_store.commit_s
        if not commits:
            return part(STORE, "latency", HealthState.OK, "no writes since the last check")
        latency_s = taken_s / commits
        state = HealthState.DEGRADED if latency_s >= SLOW_S else HealthState.OK
        return part(STORE, "latency", state, f"write latency is {span(latency_s)}", latency_seconds=latency_s)


class TopicsHealth:
    """The group `topics`: the broker or cluster, and each topic that is not as declared."""

    def __init__(self, home: Path, broker: Broker, topics: DeclaredTopics) -> None:
        self._home, self._broker, self._topics = home, broker, topics

    def measure(self) -> HealthPart:
        """The topics as they are now. Reads files."""
        here = self._other_node if self._broker.is_elsewhere else self._embedded
        parts = [self._cluster() if self._broker.external else here()]
        faults = self._topics.faults_now()
        if not self._broker.is_remote:
            faults = {**faults, **{place: f"corrupt data ({told})" for place, told in damages(self._home).items()}}
        for name, fault in faults.items():
            parts.append(
                part(TOPICS, name, HealthState.DEGRADED, f"topic {name} does not match its declaration: {fault}")
            )
        return group("", TOPICS, parts, parts[0].reason)

    def _cluster(self) -> HealthPart:
        away = self._topics.away
        return part(
            TOPICS, "cluster", HealthState.FAILED if away else HealthState.OK, away or "the Kafka cluster is available"
        )

    def _other_node(self) -> HealthPart:
        trouble, node = self._broker.trouble(), self._broker.topic_place.node or "another node"
        state = HealthState.FAILED if trouble else HealthState.OK
        return part(TOPICS, "broker", state, trouble or f"topics are stored on {node}")

    def _embedded(self) -> HealthPart:
        """A broker that ended is running again at once. That it did is shown for a while."""
        process, state = self._broker.process, self._broker.state
        crashed_s = time.monotonic() - process.crashed_at
        if trouble := self._broker.trouble():
            found, reason = HealthState.FAILED, trouble
        elif crashed_s < CRASH_S:
            again = "and was restarted" if state == "up" else "and is restarting"
            found, reason = HealthState.DEGRADED, f"the broker exited unexpectedly {span(crashed_s)} ago {again}"
        elif state == "up" and (lacking := shortages(self._home)):
            found, reason = HealthState.DEGRADED, f"the broker is low on resources: {'; '.join(lacking)}"
        else:
            words = {
                "off": "the broker is not running because there are no topics",
                "starting": "the broker is starting",
            }
            found, reason = HealthState.OK, words.get(state, "the broker is running")
        return part(TOPICS, "broker", found, reason, up=float(state == "up"), restarts=process.restarts)
