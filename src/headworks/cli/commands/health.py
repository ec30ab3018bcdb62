"""`hw health`: the health of the platform and its machine, worst first, now or at a time in the last day."""

import time
from collections.abc import Iterator
from datetime import datetime, timedelta

import click

from headworks.cli.context import CliContext, unreachable_servers
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, which_node
from headworks.cli.text import Display, age, wrap_line
from headworks.client.responses import HealthPart, HealthReport
from headworks.errors import Refused
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.sizes import pluralize
from headworks.names import short, short_names, split_node
from headworks.operations.times import clock, default_zone, instant, is_time

PROBLEMS_MAX = 10  # per group


@declare(role="viewer", recorded=None)
@click.command()
@click.argument("part", required=False)
@click.option(
    "--at", metavar="WHEN", help="Show a time within the last day: `14:05`, `10m` (ago) or `2026-05-01 08:00`."
)
@which_node
@output_options
@click.pass_obj
def health(cli: CliContext, part: str | None, at: str | None) -> None:
    """Show the health of the platform and its machine.

    Components are sorted by severity. With PART, such as `storage`, shows the details of that component. Exits with
    status 0 if all components are healthy, and with 3 otherwise or if a node does not respond.
    """
    if part and split_node(part)[1]:
        part, cli.node = split_node(part)
    response = cli.all_nodes().health(part=part, at=None if at is None else past(at, time.time()))
    cli.show(response, part_view if part else view, lambda data: [entry["id"] for entry in data["parts"]])
    if (response["enabled"] and not is_healthy(response, whole=not part)) or unreachable_servers(response):
        raise click.exceptions.Exit(Exit.UNMET)


def is_healthy(response: HealthReport, *, whole: bool = True) -> bool:
    """Whether the platform, or the requested part, is healthy. Transient problems are ignored."""
    parts = [part for part in response["parts"] if part["counted"] or not whole]
    return all(part["state"] == "ok" or part.get("transient") for part in parts)


def past(text: str, now: float) -> float:
    """Parse a past instant. A time of day means its last occurrence: in the morning, `23:50` is yesterday."""
    at = instant(text, now)
    if at > now and is_time(text):
        at = (datetime.fromtimestamp(at, default_zone()) - timedelta(days=1)).timestamp()
    if at > now:
        raise Refused(f"cannot show {text!r}: the time is in the future", hint="use `10m` for ten minutes ago")
    return at


def view(response: HealthReport, display: Display) -> list[str]:
    """`hw.health/1` as a line per group, followed by its problems. Healthy groups of other nodes are omitted."""
    lines = [headline(response, display)]
    groups = [
        group for group in response["parts"] if group.get("node") == response.get("node") or group["state"] != "ok"
    ]
    healthy_nodes = {group.get("node", "") for group in response["parts"]} - {group.get("node", "") for group in groups}
    width = max((len(group["name"]) for group in groups), default=0)
    for group in groups:
        faults = list(problems(group))
        state = display.state(group["state"]) + " " * (9 - len(group["state"]))
        text = f"{pluralize(len(faults), 'problem')}:" if faults else strip_controls(group["reason"])
        lines += wrap_line(f"  {state} {group['name'].ljust(width)}  {text}", display.width, hang=width + 14)
        for problem in faults[:PROBLEMS_MAX]:
            lines += wrap_line(
                f"    {display.paint('✗', 'red')} {reason_text(problem, display)}", display.width, hang=6
            )
        if len(faults) > PROBLEMS_MAX:
            lines.append(f"    … and {len(faults) - PROBLEMS_MAX} more: hw health {group['name']}")
    if healthy_nodes:
        lines += wrap_line(f"  {display.state('ok')}        {', '.join(sorted(healthy_nodes))}", display.width, hang=12)
    suggestions = list(
        dict.fromkeys(problem["try"] for group in response["parts"] for problem in problems(group) if problem["try"])
    )
    return [*lines, *(["", f"  try     {display.paint(suggestions[0], 'cyan')}"] if suggestions else [])]


def headline(response: HealthReport, display: Display) -> str:
    """The platform, its state, and the time of an old report."""
    name = display.paint(response["platform"] or "unconfigured platform", "bold")
    if not response["enabled"]:
        return f"{name}  {response['reason']}"
    since = (
        f" for {age(response['since_at'], display)}"
        if response["since_at"] and display.now - response["at"] < 60
        else ""
    )
    when = "" if display.now - response["at"] < 60 else f"at {clock(response['at'], now=display.now)}: "
    return f"{name}  {when}{display.state(response['state'])}{since}"


def reason_text(part: HealthPart, display: Display) -> str:
    """A problem's reason and start time."""
    since = f" (since {clock(part['since_at'], now=display.now)})" if part["since_at"] else ""
    return f"{short_names(strip_controls(part['reason']))}{display.paint(since, 'dim')}"


def problems(part: HealthPart) -> Iterator[HealthPart]:
    """Yield the unhealthy leaves under a part."""
    for child in part["parts"]:
        if child["state"] != "ok" and child["counted"] and not child.get("transient"):
            yield from problems(child) if child["parts"] else [child]


def part_view(response: HealthReport, display: Display) -> list[str]:
    """One part and its descendants."""
    lines = [headline(response, display)]

    def add_part(part: HealthPart, depth: int) -> None:
        state = display.state(part["state"]) + " " * (9 - len(part["state"]))
        start = f"  {state} {'  ' * depth}{short(part['name'])}: "
        text = short_names(strip_controls(part["reason"])).removeprefix(f"{short(part['name'])}: ")
        lines.extend(wrap_line(f"{start}{text}", display.width, hang=14 + 2 * depth))
        for child in part["parts"]:
            add_part(child, depth + 1)
        if part["more"]:
            lines.append(f"{' ' * (14 + 2 * depth)}and {part['more']} more that are ok")

    for root in response["parts"]:
        add_part(root, 0)
    return lines
