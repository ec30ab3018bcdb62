"""The unit list of the live view. Pure.

Problems come first, each cause once, as `GET /v1/problems` reports them; the other units follow, grouped by app. Any
other sort order gives a flat list.

Read next: `picture.py` (renders the rows).
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from headworks.cli.commands.ps import info
from headworks.cli.text import Display
from headworks.cli.top.changes import keeps_failing
from headworks.cli.top.model import Choice, PlatformState, Row
from headworks.client.responses import Problem, UnitShape
from headworks.foundation.control_characters import one_line
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.model.search import SEARCH_CHARS_MAX, Search
from headworks.names import app_of, number_of, short, short_names, unit_of

TROUBLED = ("failed", "retrying", "backoff", "unknown", "degraded", "skipped")  # the worst first
WAITING_MAX = 3  # waiting units that are listed by name

# The sort keys, by their name in the header.
ORDERS: dict[str, Callable[[UnitShape], Any]] = {
    "problems": lambda unit: 0,
    "cpu": lambda unit: -(unit.get("cpu_percent") or 0.0),
    "memory": lambda unit: -(unit.get("rss_bytes") or 0),
    "restarts": lambda unit: -(unit.get("restarts") or 0),
    "for": lambda unit: -(unit.get("since_at") or 0.0),
    "name": lambda unit: 0,
}


def listing(platform: PlatformState, choice: Choice, now: float) -> list[Row]:
    """The rows of the list."""
    names = [name for name in platform.units if fits(platform, name, choice.filter, now)]
    names.sort(key=lambda name: (unit_of(name), number_of(name) or 0))
    if choice.order != "problems":
        return [Row(name) for name in sorted(names, key=lambda name: ORDERS[choice.order](platform.units[name]))]
    problems = list(_problems(platform, set(names)))
    named = {row.name for row in problems}
    others = [name for name in names if name not in named]
    return [*problems, *_group_by_app(platform.units, others, has_headings=bool(problems))]


def fits(platform: PlatformState, name: str, words: str, now: float) -> bool:
    """Whether each word occurs in the name, state, reason or description of an instance."""
    if not words.strip():
        return True
    unit = platform.units[name]
    parts = (name, unit["found"], unit.get("kind"), about(platform, name, Display(now)), unit.get("description"))
    return Search(words[:SEARCH_CHARS_MAX]).finds(*filter(None, parts))


def _problems(platform: PlatformState, shown: set[str]) -> Iterator[Row]:
    """The rows of each problem: its cause, what happens next, and a suggested command."""
    for problem in platform.problems.get("platform", ()):
        advice = problem["fix"] or f"try {problem['try']}"
        yield Row("", f"{short_names(problem['text'])}; {advice}", "red")
    for problem in platform.problems.get("problems", ()):
        unit = platform.units.get(problem["instance"])
        if problem["instance"] not in shown or unit is None:
            continue
        if unit.get("ok", True) and not problem["waiting_count"] and not keeps_failing(platform, problem):
            continue  # it has recovered
        yield Row(problem["instance"], reason(problem))
        yield Row("", f"    {_advice(problem)}", "cyan")


def reason(problem: Problem) -> str:
    """The immediate cause of a problem, as in `hw why`, followed by the program's last line of output."""
    prefix = f"{problem['instance']} is {problem['found']}: "
    text = short_names(problem["because"][0].removeprefix(prefix)) if problem["because"] else ""
    last = next((line.strip() for line in reversed(problem.get("output", ())) if line.strip()), "")
    if last and last not in text and problem["found"] in ("failed", "backoff", "retrying"):
        text += f": {last}"
    omit_count = problem["failures"] < 2 or "in a row" in text
    return text if omit_count else f"failed {problem['failures']} times in a row: {text}"


def _advice(problem: Problem) -> str:
    """The suggested command, the units that are waiting, and what happens next."""
    parts = [f"try: {short_names(problem['try'])}"] if problem["try"] else []
    if problem["waiting_count"]:
        names = [short(waiter["instance"]) for waiter in problem["waiting"][:WAITING_MAX]]
        omitted = problem["waiting_count"] - len(names)
        wait = "waits" if problem["waiting_count"] == 1 else "wait"
        parts.append(f"{', '.join(names)}{f' and {omitted} more' if omitted else ''} {wait} for it")
    if problem["instances"] > 1:
        parts.append(f"also affects {pluralize(problem['instances'] - 1, 'other instance')}")
    if problem["again_at"] is None:
        parts.append(f"next: {short_names(problem['next'])}")
    return " · ".join(parts)


def _group_by_app(units: Mapping[str, UnitShape], names: Iterable[str], *, has_headings: bool) -> Iterator[Row]:
    apps: dict[str, list[str]] = {}
    for name in names:
        apps.setdefault(app_of(name), []).append(name)
    for app, members in apps.items():
        if has_headings or len(apps) > 1:
            unhealthy = sum(not units[name].get("ok", True) for name in members)
            yield Row(
                "", f"{app}: {pluralize(len(members), 'unit')}{f', {unhealthy} unhealthy' if unhealthy else ''}", "bold"
            )
        yield from (Row(name) for name in sorted(members, key=lambda name: _severity(units[name])))


def _severity(unit: UnitShape) -> int:
    """Units that need attention come first."""
    state = "degraded" if unit.get("hangs") else unit["found"]
    if state in TROUBLED:
        return TROUBLED.index(state)
    return len(TROUBLED) + bool(unit.get("ok", True))


def about(platform: PlatformState, name: str, display: Display) -> str:
    """The details beside a state, as in `hw ps`, and the unit's next scheduled start."""
    unit = platform.units[name]
    parts = [info(unit, display)]
    if any(unit_of(name) in pause["units"] for pause in platform.pauses):
        parts.insert(0, "schedule paused")
    elif (at := platform.starts.get(unit_of(name))) is not None and not unit["pid"] and unit.get("ok", True):
        parts.insert(0, f"next in {span(max(0.0, at - display.now))}")
    return one_line(short_names("; ".join(filter(None, parts))))
