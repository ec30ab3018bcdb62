"""Faults: platform problems that the state of no unit reveals, such as an nginx that cannot start.

A fault appears in `hw status` (exit status 3), `hw why`, `hw health` and the console, and raises an alert if it lasts.
Components of the system process report their faults to the registry of the controller:

    controller.conditions.set("nginx", [Condition("nginx", "nginx cannot start: port 7441 is in use")])
    controller.conditions.set("nginx", [])  # recovered

Faults are not stored: after a restart of the system process, each component must detect its faults again. Open alerts
are stored, and stay open if the fault is reported again within `alerts.after`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from enum import StrEnum
from itertools import islice

import msgspec
from msgspec.structs import replace

from headworks.model.merged_response import on_the_node
from headworks.names import app_of

FAULTS = "faults"  # the health group, and the prefix of alert subjects: `faults:nginx`
FAULTS_MAX = 100  # per component
TEXT_CHARS_MAX = 1000


class Kind(StrEnum):
    """The class of a condition."""

    FAULT = "fault"  # a component of the platform does not work
    INCIDENT = "incident"  # data was lost or repeated; lasts until an operator acknowledges it
    DEPLOYMENT = "deployment"
    LIMIT = "limit"
    STALE = "stale"
    STAGE = "stage"
    CLOCK = "clock"
    RETENTION = "retention"
    DISK = "disk"


class Condition(msgspec.Struct, frozen=True):
    """One cause. `text` and `fix` are shown to every user of the console, so they must not contain secrets."""

    id: str  # unique, and stable while the fault lasts: `nginx`, `rebuild:shop`
    text: str  # one sentence that names its subject, without a final period
    fix: str = ""  # advice for the operator
    command: str = "hw doctor"  # prints details, or repairs the fault
    affects: tuple[str, ...] = ()  # apps or units (`shop`, `shop/web`) whose `hw why` shows the fault; empty: all
    final: bool = False  # needs an operator, so the alert waits for `alerts.failed_after` instead of `alerts.after`
    cluster_wide: bool = False  # every node reports the same fault
    kind: Kind = Kind.FAULT

    @property
    def alert_only(self) -> bool:
        """Whether `hw status` still exits with status 0."""
        return self.kind not in (Kind.FAULT, Kind.INCIDENT)

    def concerns(self, unit: str) -> bool:
        """Whether the fault is relevant to a unit, given by its full name."""
        return not self.affects or unit in self.affects or app_of(unit) in self.affects


class ConditionRegistry:
    """Faults by reporting component. Use it only from the event loop's thread."""

    def __init__(self) -> None:
        self.on_change: list[Callable[[], None]] = []
        self._by_component: dict[str, list[Condition]] = {}

    def set(self, component: str, faults: Iterable[Condition]) -> None:
        """Replace all faults of a component. Repeating a call has no effect."""
        current = [replace(fault, text=_one_line(fault.text)) for fault in islice(faults, FAULTS_MAX)]
        if current != self._by_component.get(component, []):
            self._by_component[component] = current
            for listener in self.on_change:
                listener()

    def alerting(self) -> list[Condition]:
        """All faults, including those that only raise an alert."""
        return [fault for faults in self._by_component.values() for fault in faults]

    def active(self) -> list[Condition]:
        """The faults that make the platform unhealthy."""
        return [fault for fault in self.alerting() if not fault.alert_only]


def _one_line(text: str) -> str:
    """Condition texts quote logs, which may be long and need not be valid UTF-8."""
    line = " ".join(text.split()).encode(errors="backslashreplace").decode()
    return line if len(line) <= TEXT_CHARS_MAX else f"{line[: TEXT_CHARS_MAX - 1]}…"


def merge_faults(by_node: Mapping[str, Iterable[Condition]], here: str) -> list[Condition]:
    """Combine the faults of several nodes. Cluster-wide faults are listed once; remote ones name their node."""
    merged: dict[tuple[str, str], Condition] = {}
    for node, faults in by_node.items():
        for fault in faults:
            if fault.cluster_wide:
                merged.setdefault(("", fault.id), fault)
            else:
                merged[node, fault.id] = replace(fault, text=on_the_node(fault.text, node, here))
    return list(merged.values())
