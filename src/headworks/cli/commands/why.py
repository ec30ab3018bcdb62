"""`hw why`: explains a unit's state, nearest cause first, and suggests a fix."""

from collections.abc import Iterator
from typing import cast

import click

from headworks.cli.commands.history import event_line
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, unit_name, which_node
from headworks.cli.text import Display, age, cut, wrap_line
from headworks.client import Client
from headworks.client.responses import Apps, Condition, Why
from headworks.errors import NotFound
from headworks.foundation.control_characters import strip_controls
from headworks.names import EVERY, short, short_names, spellings, split_node, unit_of
from headworks.operations.drift import missed_files, missing_directory_warnings

CONDITIONS_MAX = 10
EVENTS = 5  # more would push the reason off the screen; `hw events NAME` has the rest


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@unit_name()
@which_node
@output_options
@click.pass_obj
def why(cli: CliContext, name: str) -> None:
    """Explain the state of a unit.

    Shows the immediate cause first, followed by the platform's next action and suggested fixes.
    """
    client = cli.all_nodes()
    try:
        instances = client.resolve(name)
    except NotFound:
        if not (missing := _unplaced_instances(client, name)):
            raise
        instance, reasons = next(iter(missing.items()))
        explanation = {"instance": instance, "wanted": "up", "found": "waiting", "because": reasons}
        cli.show(cast(Why, {"schema": "hw.why/1", **explanation}), view, lambda data: [data["instance"]])
        return
    unit = unit_of(instances[0])
    is_whole_unit = len(instances) > 1 and not any(
        "@" in candidate for candidate in instances
    )  # the API picks one that fails
    response = client.why(unit if is_whole_unit else instances[0])
    cli.show(response, view, lambda data: [data["instance"]])
    for line in (
        (*missing_directory_warnings(client.home, unit), *missed_files(client.home, unit)) if "@" not in unit else ()
    ):
        cli.message(line, "yellow")
    if len(instances) > 1:
        other = instances[0] if is_whole_unit and response["instance"] != instances[0] else instances[1]
        cli.message(f"showing one of {len(instances)} instances; for another, run `hw why {short(other)}`", "dim")


def _unplaced_instances(client: Client, name: str) -> dict[str, list[str]]:
    """The matching instances that no node runs, with the reasons. Only cluster apps have any."""
    apps = client.fetch(Apps, "GET", "/v1/apps")["apps"]
    (local_name, wanted_node), matches = split_node(name), dict[str, list[str]]()
    for app in apps:
        unplaced = {key: reason for key, reason in app["reasons"].items() if key not in app["instances"]}
        errors = {node: actual["error"] for node, actual in app["nodes"].items() if actual["error"]}
        for key, reason in (unplaced | app["missing"]).items():
            instance, node = split_node(f"{app['name']}/{key}")
            if local_name in spellings(instance) and wanted_node in ("", EVERY, node):
                matches[f"{app['name']}/{key}"] = [
                    f"missing on {node}: {reason}" if node else f"not placed on any node: {reason}",
                    *(f"{other} cannot take over: {error}" for other, error in errors.items() if other != node),
                ]
    return matches


def _conditions(response: Why) -> list[Condition]:
    """The conditions that the explanation does not already cover."""
    return [
        condition
        for condition in response.get("conditions", ())
        if condition["kind"] != "unit"
        and condition["id"] != "store:shared"
        and condition["text"] != response.get("topics_trouble")
    ][:CONDITIONS_MAX]


def _record_counts(response: Why) -> Iterator[str]:
    """One sum for each target of a stage that has received records."""
    by_target = response.get("records") or {}
    for target, counts in by_target.items():
        if not counts["received"]:
            continue
        incomplete = f" ({counts['delivered_unmatched']:,} without a lookup row)" * bool(counts["delivered_unmatched"])
        others = {
            "filtered": counts["filtered"],
            "unmatched in a lookup": counts["unmatched"],
            "late": counts["late"],
            "expired": counts.get("expired", 0),
            "dead-lettered": counts["dead"],
            "in open windows": counts["pending"],
        }
        terms = [f"{counts['delivered']:,} delivered{incomplete}"]
        terms += [f"{count:,} {outcome}" for outcome, count in others.items() if count]
        prefix = f"{strip_controls(target)}: " if len(by_target) > 1 else ""
        yield f"{prefix}{counts['received']:,} received = {' + '.join(terms)}"


def view(response: Why, display: Display) -> list[str]:
    """`hw.why/1` as text."""
    desired = response.get("wanted") or "?"
    since = f" for {age(response['since_at'], display)}" if response.get("since_at") else ""
    name, state = display.paint(short(response["instance"]), "bold"), display.state(response["found"])
    lines = [f"{name}: {state}{since} (desired: {desired})"]
    if response.get("description"):
        lines.append(cut(f"  {strip_controls(response['description'])}", display.width))
    prefix = f"{response['instance']} is {response['found']}: "  # already in the first line
    for index, reason in enumerate(cause.removeprefix(prefix) for cause in response.get("because") or []):
        label = "" if index else "because"
        lines += wrap_line(f"  {label:<7} {short_names(strip_controls(reason))}", display.width, hang=10)
    if response.get("output"):
        lines += ["", f"  recent output of {short(response['output_of'])}"]
        lines += [
            cut(f"    {display.paint(strip_controls(line), 'red')}", display.width) for line in response["output"]
        ]
        lines += [""]
    for label, _, guarantee in (line.partition(" ") for line in response.get("delivery") or ()):
        lines += wrap_line(f"  {label:<7} {strip_controls(guarantee)}", display.width, hang=10)
    for counts in _record_counts(response):
        lines += wrap_line(f"  records {counts}", display.width, hang=10)
    if response.get("topics_trouble"):
        lines += wrap_line(f"  topics  {strip_controls(response['topics_trouble'])}", display.width, hang=10)
    if response.get("shared_store"):
        lines += wrap_line(f"  store   {strip_controls(response['shared_store'])}", display.width, hang=10)
    for condition in _conditions(response):
        label = "fault" if condition["failed"] else "warning"
        lines += wrap_line(f"  {label:<7} {short_names(strip_controls(condition['text']))}", display.width, hang=10)
        if condition["fix"]:
            lines += wrap_line(f"  fix     {strip_controls(condition['fix'])}", display.width, hang=10)
    if response.get("next"):
        lines.append(f"  next    {response['next']}")
    if command := response.get("try"):
        lines.append(f"  try     {display.paint(short_names(command), 'cyan')}")
    if (alert := response.get("alert")) and alert["taken_by"]:
        note = f": {strip_controls(alert['note'])}" if alert["note"] else ""
        lines += wrap_line(f"  acknowledged by {alert['taken_by']}{note}", display.width, hang=10)
    events = (response.get("events") or [])[-EVENTS:]
    return [
        *lines,
        *(["", "  recent events"] if events else []),
        *(cut(f"  {event_line(event, display)}", display.width) for event in events),
    ]
