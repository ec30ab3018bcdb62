"""The health of Headworks' own components: the store, and the broker or Kafka cluster."""

import time
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from headworks.foundation.durations import span
from headworks.foundation.sizes import percent, size
from headworks.model.health.conditions import FAULT_KINDS, FAULTS, Condition, Kind
from headworks.model.health.faults import fault_id
from headworks.model.health.tree import HealthPart, HealthState, group, part
from headworks.store import Store
from headworks.system.cleanup.disk_cleaner import DiskCleaner
from headworks.system.journals.damage_scan import DamageScan
from headworks.system.loop.state_store import StateStore
from headworks.system.processes.broker import Broker
from headworks.system.unit_data.unit_data import UnitData

STORE, TOPICS = "store", "topics"
WARNINGS = "warnings"
BOOT = "processes:boot"
MEASURED = frozenset({Kind.UNIT, Kind.MACHINE, Kind.HEALTH})  # conditions that already are parts of the report
FULL_RATIO = 0.9
SLOW_S = 1.0  # for one commit, on average
CRASH_S = 60.0  # how long a broker crash remains visible
BROKER_STATES = {"off": "the broker is not running because there are no topics", "starting": "the broker is starting"}


def with_conditions(groups: Sequence[HealthPart], conditions: Iterable[Condition]) -> list[HealthPart]:
    """Add the conditions that the measurements do not show. The groups `faults` and `warnings` exist only for these."""
    by_id = {measured.id: measured for measured in groups}
    added: dict[str, list[HealthPart]] = {}
    for condition in conditions:
        if condition.pending or (condition.kind in MEASURED and not condition.node and condition.id != BOOT):
            continue
        prefix, _, name = condition.id.partition(":")
        if condition.node or prefix not in (STORE, TOPICS):
            prefix, name = FAULTS if condition.kind in FAULT_KINDS else WARNINGS, fault_id(condition)
        state = HealthState.FAILED if condition.failed else HealthState.DEGRADED
        listed = HealthPart(name, f"{prefix}:{name}", state, condition.text, try_=condition.command)
        added.setdefault(prefix, []).append(listed)
    for name, parts in added.items():
        measured = {item.id: item for item in by_id[name].parts} if name in by_id else {}
        merged = {item.id: replace(item, values=measured.get(item.id, item).values) for item in parts}
        by_id[name] = group("", name, (measured | merged).values(), "")
    return list(by_id.values())


class StoreHealth:
    """Measures the `store` group."""

    def __init__(self, store: Store, state_store: StateStore, damage: DamageScan, disk: DiskCleaner) -> None:
        self._store, self._state_store, self._damage, self._disk = store, state_store, damage, disk
        self._commits, self._commit_s = 0, 0.0  # at the previous measurement
        self.unit_data: UnitData | None = None  # provides the state of shared values
        self.shared_trouble: Callable[[], str | None] = lambda: (
            None
        )  # returns None if no store is shared with other nodes

    async def measure(self) -> HealthPart:
        """Measure the store. `with_conditions` replaces the parts that have failed."""
        status = await self._store.status()
        used = status.size_bytes / status.quota_bytes if status.quota_bytes else 0.0
        writes = part(STORE, "writes", HealthState.OK, "the store is writable")
        is_full = used >= FULL_RATIO
        reason = f"the store holds {size(status.size_bytes)}"
        reason += f", {percent(used)} of its limit" if status.quota_bytes else ""
        state = HealthState.DEGRADED if is_full else HealthState.OK
        space = part(STORE, "space", state, reason, size_bytes=status.size_bytes)
        parts = [writes, space, self._latency()]
        parts.append(part(STORE, "damage", HealthState.OK, "no corruption detected", found=len(self._damage.latest)))
        if (limit := self._disk.limit) is not None and (usage := self._disk.latest) is not None:
            reason = self._disk.trouble or f"the platform uses {size(usage.used)} of {size(limit)}"
            state = HealthState.DEGRADED if self._disk.trouble else HealthState.OK
            parts.append(part(STORE, "disk-limit", state, reason, used_bytes=usage.used, limit_bytes=limit))
        if self.unit_data is not None and self.unit_data.shares_values:
            problem = self.unit_data.values_error()
            state = HealthState.DEGRADED if problem else HealthState.OK
            dropped = self.unit_data.dropped_values().get("redis")
            reason = "Redis is up to date" + (f"; {dropped:,} earlier readings were dropped" if dropped else "")
            parts.append(part(STORE, "values", state, problem or reason))
        if self.shared_trouble() is not None:
            parts.append(part(STORE, "shared", HealthState.OK, "the cluster store is available"))
        return group("", STORE, parts, f"the store is writable and holds {size(status.size_bytes)}")

    def _latency(self) -> HealthPart:
        commits, taken_s = self._state_store.commits - self._commits, self._state_store.commit_s - self._commit_s
        self._commits, self._commit_s = self._state_store.commits, self._state_store.commit_s
        if not commits:
            return part(STORE, "latency", HealthState.OK, "no writes since the last check")
        latency_s = taken_s / commits
        state = HealthState.DEGRADED if latency_s >= SLOW_S else HealthState.OK
        return part(STORE, "latency", state, f"write latency is {span(latency_s)}", latency_seconds=latency_s)


def topics_health(broker: Broker) -> HealthPart:
    """The group `topics` if nothing has failed. A broker restarts at once, so a crash is shown for a while."""
    process, state, health = broker.process, broker.state, HealthState.OK
    crashed_s = time.monotonic() - process.crashed_at
    if broker.external:
        measured = part(TOPICS, "cluster", health, "the Kafka cluster is available")
    elif broker.is_elsewhere:
        measured = part(TOPICS, "broker", health, f"topics are stored on {broker.topic_place.node or 'another node'}")
    else:
        reason = BROKER_STATES.get(state, "the broker is running")
        if crashed_s < CRASH_S:
            restart_text = "and was restarted" if state == "up" else "and is restarting"
            health, reason = HealthState.DEGRADED, f"the broker exited unexpectedly in the last minute {restart_text}"
        measured = part(TOPICS, "broker", health, reason, up=float(state == "up"), restarts=process.restarts)
    return group("", TOPICS, [measured], measured.reason)
