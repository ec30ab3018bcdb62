"""`hw ps`: one line per instance, with its desired and actual state."""

from collections.abc import Iterable, Sequence
from contextlib import suppress

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import (
    NO_UNIT,
    fitting,
    output_options,
    search_option,
    selection_options,
    unit_names,
    which_node,
)
from headworks.cli.text import Display, age, columns, times
from headworks.client import Client, name_of
from headworks.client.responses import ExitShape, Units, UnitShape
from headworks.errors import Error
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize, size
from headworks.model.supervision.selection import Selector
from headworks.names import resolve_all, short, unit_of
from headworks.operations.times import clock

OPTIONAL_COLUMNS = ("CPU", "MEMORY", "RESTARTS", "PID")  # columns dropped to make room for INFO
STARTS_MAX = 1000  # with more instances, next starts are not fetched
NEVER = "never started"  # not informative for a task that waits for its schedule


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@unit_names
@selection_options
@search_option
@which_node
@output_options
@click.pass_obj
def ps(cli: CliContext, names: tuple[str, ...], labels: tuple[str, ...], app: str | None, search: str | None) -> None:
    """List units with their desired and actual state.

    NAMES are units, instances or unique prefixes; the default is all units. Units on other nodes are written as
    `web@edge-1`.
    """
    client = cli.all_nodes()
    response = client.units()
    if names or labels or app or search:
        known = [name_of(unit) for unit in response["units"]]
        kept = fitting(
            client, Selector(labels, app), resolve_all(names, known, here=response.get("node", "")) if names else known
        )
        if search:
            found = set(client.fetch(Units, "GET", "/v1/units", filter=search, names=1)["names"])
            kept = [name for name in kept if name in found]
        response["units"] = [unit for unit in response["units"] if name_of(unit) in kept]
        if known and not kept:
            cli.message(NO_UNIT)
            cli.show(response, lambda *_: (), lambda _: ())
            return
    if cli.is_person and "stale" not in response:
        _add_next_starts(client, response["units"])
    cli.show(response, view, lambda data: [name_of(unit) for unit in data["units"]])


def _add_next_starts(client: Client, units: Sequence[UnitShape]) -> None:
    """Add each unit's next scheduled start, which is the most useful fact about an idle task."""
    if len(units) > STARTS_MAX:
        return
    with suppress(Error):
        next_starts = {firing["unit"]: firing["at"] for firing in client.next(count=STARTS_MAX, each=1)["firings"]}
        for unit in units:
            unit["next_at"] = next_starts.get(unit_of(name_of(unit)))


def view(response: Units, display: Display) -> list[str]:
    """`hw.ps/1` as a table."""
    units = response["units"]
    if not units:
        return ["no units yet; run `hw up DIRECTORY` to apply a configuration"]
    head = ["NAME", "STATE", "FOR", "RESTARTS", "PID", "CPU", "MEMORY", "INFO"]
    if display.wide:
        head[1:1] = ["KIND", "DESIRED"]
        head[-1:-1] = ["RUN", "VERSION", "STARTED"]
    lines = columns(head, [_row(unit, display) for unit in units], display, OPTIONAL_COLUMNS)
    return lines if display.width is None else [*lines, "", summary(units, display)]


def _row(unit: UnitShape, display: Display) -> list[str]:
    cpu = unit.get("cpu_percent")
    row = [
        short(name_of(unit)),
        display.state(unit["found"]),
        age(unit.get("since_at") or unit.get("started_at"), display),
        times(unit.get("restarts")),
        str(unit.get("pid") or "-"),
        "-" if cpu is None else f"{cpu:.1f}%",
        size(unit.get("rss_bytes") or None),
        info(unit, display),
    ]
    if display.wide:
        row[1:1] = [unit.get("kind") or "-", unit.get("wanted") or "?"]
        row[-1:-1] = [unit.get("run") or "-", unit.get("version") or "-", clock(unit.get("started_at"))]
    return row


def info(unit: UnitShape, display: Display) -> str:
    """The INFO column: why the instance is down, its last exit and next start, or its description if it is healthy."""
    parts = ["bypassed"] if unit.get("bypass") else []
    reason = unit.get("reason") if unit["found"] not in ("ready", "done") else ""
    next_at = None if unit.get("pid") or unit["found"] not in ("inactive", "done") else unit.get("next_at")
    if next_at and reason == NEVER:
        reason = ""
    if unit.get("wanted") == "held" and not (reason or "").startswith("held"):
        parts.append("held")
    if unit.get("late"):
        parts.append(f"late: {unit['late']}")
    if unit.get("hangs"):
        parts.append(f"hung: {unit['hangs']}")
    if reason:
        parts.append(reason)
    elif unit["found"] not in ("ready", "starting") and (last_exit := unit.get("exit")):
        parts.append(ending(last_exit))
    if unit.get("update"):
        parts.append(f"update {unit['update']}: {short(unit['update_reason']) or 'next in line'}")
    if again_at := unit.get("again_at"):
        parts.append(f"retry in {span(max(0.0, again_at - display.now))}")
    if next_at:
        parts.append(f"next in {span(max(0.0, next_at - display.now))}")
    if unit.get("backlog"):
        parts.append(unit["backlog"])
    if unit.get("description") and unit.get("ok"):
        parts.append(unit["description"])
    return "; ".join(" ".join(part.split()) for part in parts)


def ending(exit: ExitShape) -> str:
    """A short description of how a run ended."""
    if not exit.get("known", True):
        return "exit status unknown"
    if exit.get("signal"):
        return f"killed by {exit['signal']}" + (", out of memory" if exit.get("oom") else "")
    return f"exit {exit.get('code')}"


def summary(units: Iterable[UnitShape], display: Display) -> str:
    """Instance counts by state, such as `3 ready, 1 backoff`."""
    counts: dict[str, int] = {}
    for unit in units:
        counts[unit["found"]] = counts.get(unit["found"], 0) + 1
    return f"{pluralize(sum(counts.values()), 'instance')}: " + ", ".join(
        f"{count} {display.state(word)}" for word, count in counts.items()
    )
