"""The health tree of a platform and its machine. Health is only reported; no decision depends on it.

The root is the platform, followed by groups such as `storage`, and their parts. Each part has one of four states, a
one-sentence reason, and values whose names end with their unit. A parent has the worst state of its children.

Read next: `machine_readings.py` for the measurements, `core/health/` for their evaluation, `system/health/` for the
wiring.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum

import msgspec

from headworks.model.cluster.merged_response import MergedResponse, with_node_suffix
from headworks.names import on_node

SEPARATOR = ":"  # between the names in an id: `storage:/var:space`


class HealthState(StrEnum):
    """The state of a part, from best to worst."""

    OK = "ok"
    UNKNOWN = "unknown"  # cannot be determined at present
    DEGRADED = "degraded"  # it works, but needs attention
    FAILED = "failed"  # it does not work, or is about to fail


SEVERITY = {state: number for number, state in enumerate(HealthState)}


class HealthPart(msgspec.Struct, frozen=True):
    """A node of the health tree. `id` is its unique path, starting at its group."""

    name: str
    id: str
    state: HealthState
    reason: str
    since_at: float | None = None  # when it entered this state
    values: dict[str, float] = {}  # the unit is the end of the name: `_ratio`, `_bytes`, `_seconds`, `_per_second`
    try_: str = msgspec.field(default="", name="try")  # a command that prints details or repairs it
    counts: dict[str, int] = {}  # direct children by state, including omitted ones
    parts: list[HealthPart] = []  # the worst first
    more: int = 0  # the number of omitted children
    counted: bool = True  # False: not measurable on this machine, so it does not affect its group
    node: str | msgspec.UnsetType = msgspec.UNSET  # of a group, in merged responses
    transient: bool = False  # degraded too briefly to cause an event, an alert or a nonzero exit status

    @property
    def lasting_state(self) -> HealthState:
        """The state, ignoring transient problems."""
        return HealthState.OK if self.transient else self.state

    def on(self, node: str) -> HealthPart:
        """Qualify all IDs and unit names with a node, as in `storage@edge-1`."""
        try_ = on_node(self.try_, node) if self.try_.startswith("hw why ") and "@" not in self.try_ else self.try_
        parts = [child.on(node) for child in self.parts]
        return msgspec.structs.replace(self, id=on_node(self.id, node), try_=try_, parts=parts)


def part(
    above: str, name: str, state: HealthState, reason: str, /, *, counted: bool = True, **values: float | None
) -> HealthPart:
    """Create a leaf below the part with the ID `above`. Values that are None are omitted."""
    rounded = {key: round(value, 6) for key, value in values.items() if value is not None}
    return HealthPart(name, f"{above}{SEPARATOR}{name}", state, reason, values=rounded, counted=counted)


def group(above: str, name: str, parts: Iterable[HealthPart], ok_reason: str, /, **values: float) -> HealthPart:
    """Create a part with the worst state of its children. `ok_reason` is its reason if all are healthy."""
    children = worst_first(parts)
    measured = [child for child in children if child.counted]
    worst = next(iter(measured or children), None)
    state = worst.state if worst is not None else HealthState.OK
    problems = sum(child.state is not HealthState.OK for child in measured)
    reason = ok_reason if worst is None or state is HealthState.OK else worst.reason
    if problems > 1:
        reason += f"; and {problems - 1} more problem{'s' if problems > 2 else ''}"
    id = f"{above}{SEPARATOR}{name}" if above else name
    counts = dict(Counter(child.state.value for child in children))
    is_counted = bool(measured or not children)
    is_transient = problems > 0 and all(child.lasting_state is HealthState.OK for child in measured)
    return HealthPart(
        name,
        id,
        state,
        reason,
        values=values,
        counts=counts,
        parts=children,
        counted=is_counted,
        transient=is_transient,
    )


def worst_first(parts: Iterable[HealthPart]) -> list[HealthPart]:
    """Sort stably by severity, with unmeasurable parts last."""
    return sorted(parts, key=lambda part: (-SEVERITY[part.state] if part.counted else 1, part.transient))


def all_parts(parts: Sequence[HealthPart]) -> Iterable[HealthPart]:
    """Yield these parts and all their descendants."""
    for part in parts:
        yield part
        yield from all_parts(part.parts)


class HealthReport(MergedResponse, frozen=True):
    """Response of GET /v1/health. `parts` holds the groups. By default, healthy units are omitted."""

    platform: str | None
    at: float
    state: HealthState
    reason: str
    since_at: float | None = None
    enabled: bool = True  # False with `health: off` in platform.yaml, which measures nothing
    counts: dict[str, int] = msgspec.field(default_factory=dict)  # groups by state
    parts: list[HealthPart] = msgspec.field(default_factory=list)
    schema: str = "hw.health/1"

    @classmethod
    def joined(cls, answers: Mapping[str, HealthReport], here: str, query: Mapping[str, str]) -> HealthReport:
        """The platform has the worst state among the nodes that have health enabled."""
        measured = {node: report for node, report in answers.items() if report.enabled} or answers
        worst = max(measured, key=lambda node: SEVERITY[measured[node].state])
        counts = Counter[str]()
        for report in measured.values():
            counts.update(report.counts)
        groups = [
            msgspec.structs.replace(part, node=node)
            if node == here
            else msgspec.structs.replace(part.on(node), name=on_node(part.name, node), node=node)
            for node, report in measured.items()
            for part in report.parts
        ]
        return msgspec.structs.replace(
            measured[worst],
            platform=next(iter(answers.values())).platform,
            reason=with_node_suffix(measured[worst].reason, worst, here),
            counts=dict(counts),
            parts=worst_first(groups),
        )


MACHINE = ("compute", "storage", "network")


def with_since(parts: Iterable[HealthPart], previous: Mapping[str, HealthPart], at: float) -> list[HealthPart]:
    """Set `since_at` on each part, keeping the time from `previous` (by ID) if its state is unchanged."""
    stamped = []
    for part in parts:
        old = previous.get(part.id)
        since_at = (old.since_at if old is not None and old.state is part.state else None) or part.since_at or at
        stamped.append(
            msgspec.structs.replace(part, since_at=round(since_at, 3), parts=with_since(part.parts, previous, at))
        )
    return stamped
