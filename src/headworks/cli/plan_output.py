"""A configuration plan as JSON and as text."""

from __future__ import annotations

from typing import TYPE_CHECKING

from headworks.cli.replicated_services import (
    replica_lines,
)
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.foundation.sizes import pluralize
from headworks.names import short

if TYPE_CHECKING:
    from headworks.config import Plan

STEP_COLOURS = {
    "create": "green",
    "reload": "cyan",
    "run": "green",
    "restart": "yellow",
    "recreate": "magenta",
    "remove": "red",
    "change": "cyan",
    "release": "yellow",
    "none": "dim",
}


def plan_response(planned: Plan, replicas: list[Answer] | None = None) -> Answer:
    """`hw.plan/1`."""
    import msgspec

    changes, topics = msgspec.to_builtins(planned.changes), msgspec.to_builtins(planned.topics)
    fields = {"token": planned.token, "changed": planned.changed, "changes": changes, "topics": topics}
    if replicas:
        fields |= {"changed": True, "replicated": replicas}
    if planned.pools:
        fields["pools"] = msgspec.to_builtins(planned.pools)
    if planned.store is not None:
        fields["store"] = {"from": planned.store[0], "to": planned.store[1]}
    return {"schema": "hw.plan/1", **fields}


def plan_lines(planned: Plan, display: Display, replicas: list[Answer] | None = None) -> list[str]:
    """A plan as a table of changes and their reasons. Unchanged units are only counted."""
    rows = []
    for change in planned.changes:
        if change.step != "none":
            first, *rest = change.why or ("",)
            rest += ["applies without a restart"] if change.step == "reload" else []
            rows.append([display.paint(change.step, STEP_COLOURS[change.step]), short(change.unit), first])
            rows += [["", "", reason] for reason in rest]
    for topic in planned.topics:
        first, *rest = topic.why
        rows.append([display.paint(topic.step, STEP_COLOURS[topic.step]), f"topic {topic.topic}", first])
        rows += [["", "", reason] for reason in rest]
    rows += [
        [display.paint(pool.step, STEP_COLOURS[pool.step]), f"pool {pool.pool}", pool.why] for pool in planned.pools
    ]
    if planned.store is not None:
        moves = f"engines.store: {' → '.join(planned.store)}"
        rows.append([display.paint("change", STEP_COLOURS["change"]), "cluster store", moves])
    unchanged = sum(change.step == "none" for change in planned.changes)
    counted = [f"{pluralize(unchanged, 'unit')} unchanged"] if unchanged else []
    if replicas:
        return [*replica_lines(replicas), *(plan_lines(planned, display) if rows else counted)]
    if not rows:
        return ["only platform settings change" if planned.changed else ", ".join(["nothing to change", *counted])]
    return [*columns(["STEP", "UNIT", "REASON"], rows, display), *counted]
