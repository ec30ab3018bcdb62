"""Conditions: the one list of a node's problems. The platform is healthy if, and only if, the list is empty.

`hw status`, `health`, `doctor` and `why`, the console, metrics and alerts all read this list. A component reports its
conditions to the registry of the controller:

    controller.conditions.set("nginx", [Condition("nginx", "nginx cannot start: port 7441 is in use")])
    controller.conditions.set("nginx", [])  # recovered

Conditions that must be polled for come from `system/health/survey.py`. Conditions are not stored: after a restart of
the system process, each component must detect them again. Open alerts are stored, and stay open if the condition is
reported again within `alerts.after`.
"""

from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from itertools import islice

import msgspec
from msgspec.structs import replace

from headworks.model.alarms.alerts import Occurrence
from headworks.model.cluster.merged_response import with_node_suffix
from headworks.model.signals.devices import DeviceGroup, Labels
from headworks.names import app_of, on_node

FAULTS = "faults"  # a health group, and the prefix of some IDs: `faults:nginx`
CONDITIONS_MAX = 100  # per component
IN_RESPONSE_MAX = 1000  # of one node; failures come first
TEXT_CHARS_MAX = 1000


class Kind(StrEnum):
    """The class of a condition. The docstrings of the members become the table in docs/reference/conditions.md."""

    UNIT = "unit"
    """An instance has failed, is restarting, late or hung, or is not in its desired state. ID: `APP/UNIT`."""
    NODE = "node"
    """A node is down and was not drained. The status is 0 for an edge node. `listener:nodes` means that other nodes
    cannot connect to this one, and has status 0. It also covers a [cloned edge node](../clusters/edge-nodes.md#clones),
    and the count of its alarms that are [reported late](../operations/alerts.md#clusters-and-edge-nodes). ID:
    `node:NAME`, `clone:NAME`, `late-alarms:more`."""
    STORE = "store"
    """The node cannot persist its state. ID: `store:writes`."""
    CLUSTER_STORE = "cluster-store"
    """The cluster store is unreachable. `store:removed` means that this node was removed, and has status 0. ID:
    `store:shared`."""
    TOPICS = "topics"
    """The broker is unavailable, or a topic or the redo log is corrupt, or a topic differs from its declaration. ID:
    `topics:…`."""
    TOPICS_WARNING = "topics-warning"
    """A topic has only one replica, the broker rejects a client's protocol version, or edge nodes [write the same
    key](../clusters/edge-nodes.md#the-origin-of-a-record). ID: `warnings:topics`, `shared-keys:TOPIC`."""
    FAULT = "fault"
    """A [component](#faults) does not work. ID: `faults:…`."""
    INCIDENT = "incident"
    """Records were lost or repeated. It lasts until it is [acknowledged](../pipelines/stages.md#stage-incidents). ID:
    `faults:stage:…`."""
    DAMAGE = "damage"
    """Corrupt data was set aside. ID: `store:damage`."""
    MACHINE = "machine"
    """A measurement of the machine is above its [threshold](../operations/monitoring.md#thresholds). ID: that of the
    measured component."""
    HEALTH = "health"
    """Any other measurement of `hw health` is above its [threshold](../operations/monitoring.md#thresholds). ID: that
    of the measured component."""
    DEPLOYMENT = "deployment"
    """A deployment was paused or rolled back, which lasts until the next one ends. Or a [long
    procedure](../operations/troubleshooting.md#long-procedures) is unfinished, or a `shared:` path has conflicting
    copies. ID: `faults:rollback:…`, `faults:paused:APP`, `faults:procedure:…`, `faults:shared:APP:PATH`."""
    LIMIT = "limit"
    """A unit was killed or throttled by a [resource limit](../programs/resources.md). ID: `faults:limits.…`."""
    PROCESS = "process"
    """A unit or one of the platform's own processes [has hung or keeps
    crashing](../operations/monitoring.md#hangs-and-repeated-crashes). ID: `hung:NAME`, `crashes:NAME`."""
    STAGE = "stage"
    """A stage cannot reach its source or a target. ID: `stage:UNIT`."""
    STAGE_WARNING = "stage-warning"
    """A stage is [behind](../pipelines/stages.md#monitor-a-pipeline), it has [missed
    input](../devices/live-sources.md#missed-input), its result may be wrong, it has reached a
    [limit of devices or live values](../devices/live-sources.md#limits), or it has [left the shared
    worker](../pipelines/tuning.md#worker-restarts). ID: `stage-delay:UNIT`, `stage-missed:UNIT`, `stage-warning:UNIT`,
    `stage-query:UNIT`, `stage-file:UNIT`, `stage-labels:UNIT`, `stage-limit:UNIT`, `values-limit:UNIT`,
    `stage-worker`."""
    DEVICE = "device"
    """A [device or a gateway](../devices/states.md#alerts) has failed. ID: `device:UNIT:KEY`,
    `gateway:UNIT:ADDRESS`."""
    RULE = "rule"
    """The data violates an [alert rule](../devices/alert-rules.md). ID: `rule:NAME:KEY`."""
    DEAD_LETTERS = "dead-letters"
    """[Dead letters](../topics/topics.md#dead-letters) wait to be redriven or deleted. ID: `dead-letters:TOPIC`."""
    RETENTION = "retention"
    """[Unread records](../topics/retention.md#declared-readers) will expire, or may have been skipped.
    ID: `retention:TOPIC:GROUP`, `retention-skip:TOPIC:GROUP`."""
    DISK = "disk"
    """The [disk](../operations/disk-space.md) is full or nearly so. ID: `disk-reserve`, `topics-trimmed`."""
    CLOCK = "clock"
    """The clock is [wrong or was just set](../operations/clocks.md), or differs between nodes. ID: `clock:…`."""
    CERTIFICATE = "certificate"
    """A certificate has expired, is issued for another name or by a former authority, cannot be renewed, or has less
    than 14 days and a quarter of its lifetime left. ID: `certificate:…`, `acme:NAME`."""
    BACKUP = "backup"
    """[Backups need attention](#backups), or a service upgrade is unfinished. ID: `backup:UNIT`, `offsite:…`,
    `backup-incomplete`, `upgrade:UNIT`."""
    NOTIFICATION = "notification"
    """Three attempts to send an alert or a heartbeat have failed, the monitor does not recognise the heartbeat, or a
    [refused message](../operations/alerts.md#delivery) was dropped. ID: `notification:…`."""


FAULT_KINDS = frozenset({Kind.FAULT, Kind.INCIDENT})
_PREFIXED_KINDS = FAULT_KINDS | {Kind.DEPLOYMENT, Kind.LIMIT}  # their alerts have always been named `faults:ID`


class Condition(msgspec.Struct, frozen=True):
    """One cause. `text` and `fix` are shown to every user of the console, so they must not contain secrets."""

    id: str  # unique, and stable while the condition lasts; also the subject of its alert
    text: str  # one sentence that names its subject, without a final period
    fix: str = ""  # advice for the operator
    command: str = "hw doctor"  # prints details, or repairs the cause
    affects: tuple[str, ...] = ()  # apps or units (`shop`, `shop/web`) whose `hw why` shows it; empty: all
    final: bool = False  # needs an operator, so the alert waits for `alerts.failed_after` instead of `alerts.after`
    cluster_wide: bool = False  # every server reports the same condition
    kind: str = Kind.FAULT  # not `Kind`, because a newer node may report others
    failed: bool = False  # otherwise its subject is degraded, but works
    halts: bool = False  # the platform cannot do its work, so the heartbeat stops
    pending: bool = False  # raises no alert: expected to pass, or a consequence of another condition
    details: tuple[str, ...] = ()  # one sentence for each instance or target
    waiting: int = 0  # instances that it blocks
    run: str = ""  # the run whose output shows the cause
    recurred_at: float = 0.0  # when it last got worse; an earlier acknowledgement no longer covers it
    since_at: float = 0.0  # set by the registry
    node: str = ""  # empty for this node and for the cluster
    severity: str = ""  # of a rule; other alerts are critical if `failed`, and otherwise warnings
    labels: Labels = {}  # of its device, or those that all its `devices` share
    devices: DeviceGroup | None = None  # behind a failed gateway, broker or stage
    group: str = ""  # in a flood, the ID of the condition that is listed in its place
    occurrence: Occurrence | None = None  # of a rule
    items: tuple[int, ...] = ()  # checksums of the things that it lists; its alert is sent again for a further one
    period: tuple[float, float] | None = None  # the start and end of an alarm that an edge node reports late

    def concerns(self, unit: str) -> bool:
        """Whether the condition is relevant to a unit of this node, given by its full name."""
        return not self.node and (not self.affects or unit in self.affects or app_of(unit) in self.affects)

    def on(self, node: str) -> Condition:
        """A condition of another node, as this node lists it."""
        id = on_node(self.id.replace(f"@{node}", ""), node)  # a node's response already marks the names of units
        text = self.text if f"@{node}" in self.text else with_node_suffix(self.text, node, "")
        return replace(self, id=id, text=text, node=node)

    def reported_by(self, node: str) -> Condition:
        """The same for a check-in. Its times are dropped, because the node's clock may be wrong."""
        command = f"hw status --node {node}"
        return replace(self, command=command, cluster_wide=False, run="", since_at=0.0, recurred_at=0.0).on(node)


class ConditionRegistry:
    """Conditions by reporting component. Use it only from the event loop's thread."""

    def __init__(self, wall_clock: Callable[[], float] = lambda: 0.0) -> None:
        self.on_change: list[Callable[[], None]] = []  # not called for a change of wording
        self.revision = 0
        self._wall_clock = wall_clock
        self._by_component: dict[str, list[Condition]] = {}
        self._unknown: dict[str, frozenset[str]] = {}

    def set(
        self, component: str, conditions: Iterable[Condition], *, stale: bool = False, limit: int = CONDITIONS_MAX
    ) -> None:
        """Replace all conditions of a component. Repeating a call has no effect.

        `stale` conditions may no longer hold. They are not listed, but their alerts stay open.
        """
        previous, was_unknown = self._by_component.get(component, []), self._unknown.pop(component, frozenset())
        since = {condition.id: condition.since_at for condition in previous}
        current = [self._normalized(condition, since) for condition in islice(conditions, limit)]
        unknown = frozenset(condition.id for condition in current if stale)
        if unknown:
            self._unknown[component], current = unknown, []
        self._by_component[component] = current
        self.revision += current != previous
        if _states(current) != _states(previous) or unknown != was_unknown:
            self.notify()

    def notify(self) -> None:
        """Call the listeners. A component does this when the input of a source in the survey has changed."""
        for listener in self.on_change:
            listener()

    def all(self) -> list[Condition]:
        """All conditions, failures first. Of two with the same ID, the more specific one is listed."""
        listed = (
            condition for conditions in self._by_component.values() for condition in conditions if not condition.group
        )
        unique: dict[str, Condition] = {}
        for condition in sorted(listed, key=lambda item: (item.pending, not item.failed, item.kind == Kind.HEALTH)):
            unique.setdefault(condition.id, condition)
        return list(unique.values())

    def grouped(self) -> list[Condition]:
        """The members of floods. They raise alerts but are not listed, so that the status stays short."""
        return [condition for conditions in self._by_component.values() for condition in conditions if condition.group]

    def is_stale(self, id: str) -> bool:
        """Whether a component currently cannot determine if this condition holds."""
        return any(id in ids for ids in self._unknown.values())

    def _normalized(self, condition: Condition, since: Mapping[str, float]) -> Condition:
        id = condition.id
        if condition.kind in _PREFIXED_KINDS and not id.startswith(f"{FAULTS}:"):
            id = f"{FAULTS}:{id}"
        return replace(
            condition,
            id=id,
            text=_one_line(condition.text),
            failed=condition.failed or condition.kind in FAULT_KINDS,
            since_at=condition.since_at or since.get(id) or round(self._wall_clock(), 3),
        )


def _states(conditions: Iterable[Condition]) -> list[object]:
    return [
        (item.id, item.failed, item.final, item.pending, item.recurred_at, item.occurrence, item.items)
        for item in conditions
    ]


def _one_line(text: str) -> str:
    """Texts quote logs, which may be long and need not be valid UTF-8."""
    line = " ".join(text.split()).encode(errors="backslashreplace").decode()
    return line if len(line) <= TEXT_CHARS_MAX else f"{line[: TEXT_CHARS_MAX - 1]}…"


def of_kind(conditions: Iterable[Condition], *kinds: Kind) -> list[Condition]:
    """Select this node's own conditions of these kinds."""
    return [condition for condition in conditions if condition.kind in kinds and not condition.node]


def merge_conditions(by_node: Mapping[str, Iterable[Condition]], local_node: str) -> list[Condition]:
    """Combine the lists of several nodes. A node's own response replaces what it has reported to the others."""
    merged: dict[str, Condition] = {}
    for node, conditions in by_node.items():
        for condition in conditions:
            if condition.node not in by_node:
                is_named = node == local_node or condition.cluster_wide or condition.node
                listed = condition if is_named else condition.on(node)
                merged.setdefault(listed.id, listed)
    return list(merged.values())
