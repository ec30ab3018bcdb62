"""Filters, counts and sorts lists of units, for `GET /v1/units` and for the console. Pure.

Both use these functions, so a page shows the same result as `curl`. The system process reads the units from its state.
The console caches them for all open pages (`console/changes.py`), so that pages need not poll the platform.
"""

from collections.abc import Callable, Iterable
from functools import cached_property
from typing import Any, Literal

from msgspec import UNSET, Struct, UnsetType
from msgspec.structs import replace

from headworks.errors import Refused
from headworks.model.search import Search, searchable
from headworks.model.supervision.resource_limits import CgroupUsage, ResourceLimits
from headworks.names import on_node, short, short_names


class ExitShape(Struct, frozen=True):
    """How a run ended; `signal` is a name like KILL."""

    code: int | None
    signal: str | None
    oom: bool
    known: bool


class UnitShape(Struct, frozen=True):
    """One instance of a unit."""

    app: str
    name: str
    instance: int | None
    kind: Literal["service", "task"]
    wanted: Literal["up", "down", "held"]
    found: str
    run: str | None
    pid: int | None
    ready: bool
    restarts: int
    started_at: float | None
    version: str
    exit: ExitShape | None
    reason: str
    since_at: float
    again_at: float | None = None
    cpu_percent: float | None = None
    rss_bytes: int | None = None
    ok: bool = True  # the actual state matches the desired state
    update: Literal["", "pending", "stopped"] = ""  # set while it runs with the previous configuration
    update_reason: str = ""
    on_start: bool = False  # it starts with the platform, by itself or `after` other units that do
    description: str = ""
    late: str = ""  # the deadline that a task missed, and why
    hangs: str = ""  # why a task counts as hung: its active run blocks its schedule
    backlog: str = ""  # of a stage: how many records wait for which target, and why
    bypass: bool = False  # a stage with `bypass: true`
    failures: int = 0  # consecutive exits of a service that should run, since it was last stable
    deploying: bool = False  # not `ok` only because a deployment is replacing it
    limits: ResourceLimits | UnsetType = UNSET
    cgroup: CgroupUsage | UnsetType = UNSET  # of the current run
    oom_kills: int | UnsetType = UNSET  # absent until the first one
    node: str | UnsetType = UNSET  # in merged responses
    here: bool | UnsetType = UNSET  # whether `node` is the responding node

    @property
    def has_problem(self) -> bool:
        """Whether the instance needs attention. The console lists the units of an offline edge node as `offline`."""
        return not (self.ok or self.deploying or self.found == "offline")

    @property
    def full_name(self) -> str:
        """The instance's full name: `main/web.2`, or `main/web.2@edge-1` on another node."""
        name = full_name(self.app, self.name, self.instance)
        return on_node(name, self.node) if self.here is False and self.node else name


def full_name(app: str, name: str, instance: int | None) -> str:
    """`main/web.2`, or `main/web` for a unit without `instances:`."""
    return f"{app}/{name}" + ("" if instance is None else f".{instance}")


TEXTS = ("reason", "update_reason", "description", "late", "hangs")  # free text from users and programs


def with_texts(unit: UnitShape, change: Callable[[str], str]) -> UnitShape:
    """Apply `change` to a unit's free-text fields, which may contain secrets."""
    texts = {name: text for name in TEXTS if (text := getattr(unit, name))}
    changed = {name: change(text) for name, text in texts.items()}
    return unit if changed == texts else replace(unit, **changed)


# The values of `show`. A unit may match several.
KINDS: dict[str, Callable[[UnitShape], Any]] = {
    "all": lambda unit: True,
    "problems": lambda unit: unit.has_problem,
    "ok": lambda unit: unit.ok,
    "running": lambda unit: unit.pid,
    "services": lambda unit: unit.kind == "service",
    "tasks": lambda unit: unit.kind == "task",
    "restarted": lambda unit: unit.restarts,
    "held": lambda unit: unit.wanted == "held",
    "waiting": lambda unit: unit.has_problem and unit.found in ("waiting", "skipped"),
}

# Every other state is worse than these.
_SEVERITY = {"starting": 1, "stopping": 1, "waiting": 1, "skipped": 1, "ready": 2, "done": 2, "reloading": 2}
_SEVERITY["inactive"] = _SEVERITY["offline"] = 3


def severity(actual: str) -> int:
    """A sort key that puts worse states first."""
    return _SEVERITY.get(actual, 0)


# The values of `sort`. Ties are ordered by name.
ORDERS: dict[str, Callable[[UnitShape], Any]] = {
    "name": lambda unit: (f"{unit.app}/{unit.name}", unit.instance or 0),
    "state": lambda unit: (unit.ok, severity(unit.found)),
    "since": lambda unit: -unit.since_at,
    "restarts": lambda unit: unit.restarts,
    "cpu": lambda unit: -1.0 if unit.cpu_percent is None else unit.cpu_percent,
    "memory": lambda unit: unit.rss_bytes or 0,
}


class UnitQuery(Struct, frozen=True):
    """Selects and orders units.

    `filter` has search terms for the name, state, reason or description. A leading `-` reverses `sort`.
    """

    filter: str = ""
    show: str = "all"
    sort: str = "name"

    def check(self) -> None:
        """Raise Refused for an unknown value of `show` or `sort`, or too long a filter."""
        unit_search(self.filter)
        if self.show not in KINDS:
            raise Refused(f"cannot use show={self.show[:100]!r}", hint=f"use one of {', '.join(KINDS)}")
        if self.sort.removeprefix("-") not in ORDERS:
            raise Refused(
                f"cannot use sort={self.sort[:100]!r}",
                hint=f"use one of {', '.join(ORDERS)}; prefix it with - to reverse the order",
            )


def unit_search(text: str) -> Search:
    """A search of the displayed names of units, which omit the app `main`."""
    return Search(short_names(text.strip()))


def search_units(text: str, names: Iterable[str]) -> list[str]:
    """The units or instances whose displayed names match."""
    search = unit_search(text)
    return [name for name in names if search.finds(short(name))]


class ListedUnit:
    """A unit with precomputed fields for filtering."""

    def __init__(self, unit: UnitShape) -> None:
        self.unit = unit
        self.name = unit.full_name
        self.kinds = [name for name, matches in KINDS.items() if matches(unit)]

    @cached_property
    def text(self) -> str:
        """The line that filters search."""
        unit = self.unit
        parts = (
            self.name,
            unit.found,
            unit.wanted == "held" and "held",
            unit.late and f"late: {unit.late}",
            unit.hangs and f"hung: {unit.hangs}",
            unit.found not in ("ready", "done") and unit.reason,
            unit.update and f"update {unit.update}: {unit.update_reason}",
            unit.description,
        )
        return searchable([short_names(" ".join(part for part in parts if part))])


def count(units: Iterable[ListedUnit]) -> dict[str, int]:
    """Count the units of each kind."""
    counts = dict.fromkeys(KINDS, 0)
    for entry in units:
        for kind in entry.kinds:
            counts[kind] += 1
    return counts


def select[Listed: ListedUnit](
    units: Iterable[Listed], query: UnitQuery, ranks: dict[str, Any] | None = None
) -> tuple[list[Listed], dict[str, int]]:
    """Return the matching units in order, and the counts by kind of those that pass the text filter.

    `ranks` caches each unit's sort key. Reusing it keeps the order stable while values change.
    """
    search = unit_search(query.filter)
    matching = [entry for entry in units if search.matches(entry.text)] if search else list(units)
    shown = [entry for entry in matching if query.show in entry.kinds]
    shown.sort(key=lambda entry: ORDERS["name"](entry.unit))
    ranks, rank = {} if ranks is None else ranks, ORDERS[query.sort.removeprefix("-")]
    for entry in shown:
        if entry.name not in ranks:
            ranks[entry.name] = rank(entry.unit)
    shown.sort(key=lambda entry: ranks[entry.name], reverse=query.sort.startswith("-"))
    return shown, count(matching)
