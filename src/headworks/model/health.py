"""Health: how well each part of a platform and its machine works. Health only reports: nothing is decided by it.

Parts form a tree: the platform, its groups such as `storage`, the parts of a group, and their own parts. Each has one
of four states, a reason in a sentence, and values whose names end with their unit. A part with parts below it has the
worst of their states.

What is read from the machine: `readings.py`. Who judges it: `core/health/`. Who puts all together: `system/health/`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum

import msgspec

from headworks.model.merged_response import MergedResponse, on_the_node
from headworks.names import on_node

SEPARATOR = ":"  # between the names in an id: `storage:/var:space`


class HealthState(StrEnum):
    """How well something works, from the best to the worst."""

    OK = "ok"
    UNKNOWN = "unknown"  # it cannot be found out now
    DEGRADED = "degraded"  # it works, but needs attention
    FAILED = "failed"  # it does not work, or will not for long


SEVERITY = {state: number for number, state in enumerate(HealthState)}


class HealthPart(msgspec.Struct, frozen=True):
    """One part. `id`: the names from its group down to it, which is unique."""

    name: str
    id: str
    state: HealthState
    reason: str
    since_at: float | None = None  # when it came into this state
    values: dict[str, float] = {}  # the unit is the end of the name: `_ratio`, `_bytes`, `_seconds`, `_per_second`
    try_: str = msgspec.field(default="", name="try")  # a command that says more or helps
    counts: dict[str, int] = {}  # the parts directly below it, by state, with those that are left out
    parts: list[HealthPart] = []  # the worst first
    more: int = 0  # parts that are left out
    counted: bool = True  # false: this machine cannot measure it, so the state of its group does not depend on it
    node: str | msgspec.UnsetType = msgspec.UNSET  # of a group, in answers of several nodes
    transient: bool = False  # degraded, but too briefly to be a fault: no event, no alert and no exit code tells of it

    @property
    def lasting_state(self) -> HealthState:
        """The state without what may pass."""
        return HealthState.OK if self.transient else self.state

    def on(self, node: str) -> HealthPart:
        """The same with the name of its node in all ids, such as `storage@edge-1`, and in the names of units."""
        try_ = on_node(self.try_, node) if self.try_.startswith("hw why ") and "@" not in self.try_ else self.try_
        parts = [one.on(node) for one in self.parts]
        return msgspec.structs.replace(self, id=on_node(self.id, node), try_=try_, parts=parts)


def part(
    above: str, name: str, state: HealthState, reason: str, /, *, counted: bool = True, **values: float | None
) -> HealthPart:
    """A part without parts below it. `above`: the id of the part that it belongs to. Values that are None are left
    out.
    """
    known = {key: round(value, 6) for key, value in values.items() if value is not None}
    return HealthPart(name, f"{above}{SEPARATOR}{name}", state, reason, values=known, counted=counted)


def group(above: str, name: str, parts: Iterable[HealthPart], fine: str, /, **values: float) -> HealthPart:
    """A part that is as well as the worst of its parts. `fine`: its reason when nothing is wrong."""
    below = worst_first(parts)
    measured = [one for one in below if one.counted]
    worst = next(iter(measured or below), None)
    state = worst.state if worst is not None else HealthState.OK
    wrong = sum(one.state is not HealthState.OK for one in measured)
    reason = fine if worst is None or state is HealthState.OK else worst.reason
    if wrong > 1:
        reason += f"; and {wrong - 1} more problem{'s' if wrong > 2 else ''}"
    id = f"{above}{SEPARATOR}{name}" if above else name
    counts = dict(Counter(one.state.value for one in below))
    is_counted = bool(measured or not below)
    is_transient = wrong > 0 and all(one.lasting_state is HealthState.OK for one in measured)
    return HealthPart(
        name, id, state, reason, values=values, counts=counts, parts=below, counted=is_counted, transient=is_transient
    )


def worst_first(parts: Iterable[HealthPart]) -> list[HealthPart]:
    """The worst first, else in their order. Parts that cannot be measured here are last."""
    return sorted(parts, key=lambda one: (-SEVERITY[one.state] if one.counted else 1, one.transient))


def all_parts(parts: Sequence[HealthPart]) -> Iterable[HealthPart]:
    """These, and all below them."""
    for one in parts:
        yield one
        yield from all_parts(one.parts)


class HealthReport(MergedResponse, frozen=True):
    """Answer of GET /v1/health. `parts`: the groups. Of units only those with a problem are there, unless asked for."""

    platform: str | None
    at: float
    state: HealthState
    reason: str
    since_at: float | None = None
    enabled: bool = True  # false: `health: off` in platform.yaml; then nothing is known
    counts: dict[str, int] = msgspec.field(default_factory=dict)  # groups by state
    parts: list[HealthPart] = msgspec.field(default_factory=list)
    schema: str = "hw.health/1"

    @classmethod
    def joined(cls, answers: Mapping[str, HealthReport], here: str, query: Mapping[str, str]) -> HealthReport:
        """See `MergedResponse`. A platform is as well as the worst of those nodes that measure something."""
        measured = {node: one for node, one in answers.items() if one.enabled} or answers
        worst = max(measured, key=lambda node: SEVERITY[measured[node].state])
        counts = Counter[str]()
        for one in measured.values():
            counts.update(one.counts)
        groups = [
            msgspec.structs.replace(part, node=node)
            if node == here
            else msgspec.structs.replace(part.on(node), name=on_node(part.name, node), node=node)
            for node, one in measured.items()
            for part in one.parts
        ]
        return msgspec.structs.replace(
            measured[worst],
            platform=next(iter(answers.values())).platform,
            reason=on_the_node(measured[worst].reason, worst, here),
            counts=dict(counts),
            parts=worst_first(groups),
        )


MACHINE = ("compute", "storage", "network")


def with_since(parts: Iterable[HealthPart], previous: Mapping[str, HealthPart], at: float) -> list[HealthPart]:
    """The parts with the time since when each has its state. `previous`: what was known before, by id."""
    found = []
    for one in parts:
        old = previous.get(one.id)
        since_at = (old.since_at if old is not None and old.state is one.state else None) or one.since_at or at
        found.append(
            msgspec.structs.replace(one, since_at=round(since_at, 3), parts=with_since(one.parts, previous, at))
        )
    return found
