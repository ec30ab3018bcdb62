"""Conditions: the one list of a node's problems. The platform is healthy if, and only if, the list is empty.

`hw status`, `health`, `doctor` and `why`, the console, metrics and alerts all read this list. A component reports its
conditions to the registry of the controller:

    controller.conditions.set("nginx", [Condition("nginx", "nginx cannot start: port 7441 is in use")])
    controller.conditions.set("nginx", [])  # recovered

Conditions that must be polled for come from `system/health/survey.py`. Conditions are not stored: after a restart of
the system process, each component must detect them again. Open alerts are stored, and stay open if the condition is
reported again within `alerts.after`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from itertools import islice

import msgspec
from msgspec.structs import replace

from headworks.model.merged_response import with_node_suffix
from headworks.names import app_of, on_node

FAULTS = "faults"  # a health group, and the prefix of some IDs: `faults:nginx`
CONDITIONS_MAX = 100  # per component
TEXT_CHARS_MAX = 1000


class Kind(StrEnum):
    """The class of a condition. docs/reference/conditions.md describes each."""

    UNIT = "unit"
    NODE = "node"
    STORE = "store"  # the node's own store is not writable
    CLUSTER_STORE = "cluster-store"
    TOPICS = "topics"
    TOPICS_WARNING = "topics-warning"
    FAULT = "fault"  # a component of the platform does not work
    INCIDENT = "incident"  # data was lost or repeated; lasts until an operator acknowledges it
    DAMAGE = "damage"
    MACHINE = "machine"
    HEALTH = "health"  # any other threshold of `hw health`
    DEPLOYMENT = "deployment"
    LIMIT = "limit"
    PROCESS = "process"  # it hangs or keeps crashing, although its state may look healthy
    STAGE = "stage"
    STAGE_WARNING = "stage-warning"
    RULE = "rule"  # the data violates an alert rule
    DEAD_LETTERS = "dead-letters"
    RETENTION = "retention"
    DISK = "disk"
    CLOCK = "clock"
    CERTIFICATE = "certificate"
    BACKUP = "backup"
    NOTIFICATION = "notification"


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
        listed = (condition for conditions in self._by_component.values() for condition in conditions)
        unique: dict[str, Condition] = {}
        for condition in sorted(listed, key=lambda item: (item.pending, not item.failed, item.kind == Kind.HEALTH)):
            unique.setdefault(condition.id, condition)
        return list(unique.values())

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
    return [(item.id, item.failed, item.final, item.pending, item.recurred_at) for item in conditions]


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
