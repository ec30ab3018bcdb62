"""`hw events`, `requests`, `archive`: the event history, the requests of users, and archives of both."""

import re
import time
from collections.abc import Iterator, Sequence
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Any, cast

import click

from headworks.cli.context import CliContext, format_response, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, search_option, unit_name, which_node
from headworks.cli.text import Display, columns
from headworks.client import Client
from headworks.client.responses import Archives, Events, EventShape, Request, Requests
from headworks.errors import Error, Refused
from headworks.foundation.control_characters import strip_controls
from headworks.foundation.sizes import pluralize
from headworks.names import instance_of, number_of, on_node, short, short_names, spellings, split_node, unit_of
from headworks.operations.times import clock, instant
lazy from headworks.cli.broken_pipe import until_output_closes
lazy from headworks.cli.plan_output import settings_in
lazy from headworks.client.waiting import retry_unavailable
lazy from headworks.config.reading.suggestions import did_you_mean
lazy from headworks.host.output.files import was_unit
lazy from headworks.model.cluster.alert_copies import AlertCopies
lazy from headworks.model.event_kinds import HISTORY_KINDS

KIND_COLOURS = (
    ("Fail", "red"),
    ("Lost", "red"),
    ("Escalat", "red"),
    ("Missed", "red"),
    ("Ended", "yellow"),
    ("Ready", "green"),
)
CHANGES_MAX = 10_000  # the limit of the API
WAIT_S = 25.0
RETRY_DELAY_S = 2.0  # retry delay after a node failed to respond
STATUS_COLOURS = {"waiting": "yellow", "open": "yellow", "done": "green", "failed": "red"}


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@unit_name(required=False)
@click.option("-f", "--follow", is_flag=True, help="Follow new events.")
@click.option(
    "-n",
    "--limit",
    "--tail",
    default=30,
    show_default=True,
    type=click.IntRange(0, 100_000),
    help="Show the last N events.",
)
@click.option("--since", metavar="WHEN", help="Start at this time: `10m`, `2h30m`, `14:05` or `2026-05-01 08:00`.")
@click.option("--kind", "kinds", multiple=True, help="Only events of this kind, such as RunEnded. Repeatable.")
@click.option("--changes", is_flag=True, help="Show who changed what, including failed attempts.")
@click.option("--by", metavar="NAME", multiple=True, help="Only changes by this person or grant. Repeatable.")
@click.option(
    "--subject",
    metavar="PATTERN",
    multiple=True,
    help="Only changes of this unit, app, topic, secret, grant or setting. Repeatable.",
)
@click.option("--plan", is_flag=True, help="Show changes with all settings of their plans.")
@search_option
@which_node
@output_options
@click.pass_obj
def events(cli: CliContext, /, name: str | None, follow: bool, limit: int, since: str | None, **options: Any) -> None:
    """Show the event history.

    NAME is a unit, an instance or a request ID. --by, --subject and --plan imply --changes, where NAME is a subject.
    """
    kinds, of_changes = options["kinds"], any(options[key] for key in ("changes", "by", "subject", "plan"))
    of_changes = of_changes or "ChangeFailed" in kinds
    view = partial(change_lines, with_plans=options["plan"]) if of_changes else event_lines
    for kind in kinds:
        _check_kind(kind)
    client = cli.all_nodes()
    query: dict[str, Any] = {
        "about": None if of_changes else _resolve_subject(client, name),
        "kind": list(kinds) or None,
        "search": options["search"],
        "since": None if since is None else instant(since, time.time()),
    }
    if of_changes:
        query |= {"changes": 1, "by": list(options["by"])}
        query["subject"] = [*options["subject"], *([name] if name else [])]
    has_limit = click.get_current_context().get_parameter_source("limit") is not click.core.ParameterSource.DEFAULT
    if of_changes and since and not has_limit:
        limit = CHANGES_MAX
    response = client.events(limit=limit, **query)
    if (of_changes or since or options["search"]) and not has_limit and len(response["events"]) == limit:
        advice = "narrow the search" if limit == CHANGES_MAX else "use -n"
        cli.message(f"showing only the newest {limit:,} entries; {advice} to see older ones", "yellow")
    if response.get("more"):
        cli.message("only recent history was searched; older events may exist")
    if not follow:
        cli.show(response, view, lambda data: [str(event["seq"]) for event in data["events"]])
        return

    def show(response: Events) -> None:
        is_table = cli.form in ("table", "wide")
        print_lines(view(response, cli.display()) if is_table else format_response(response, "jsonl"))

    with until_output_closes():
        show(response)
        if "next_of" in response:
            for events in _follow_nodes(client, response, query):
                show(cast(Events, {"events": events}))
        while True:
            response = retry_unavailable(client, partial(client.events, after=response["next"], wait_s=WAIT_S, **query))
            show(response)


def _follow_nodes(client: Client, answer: Events, query: dict[str, Any]) -> Iterator[list[EventShape]]:
    """Yield new events from several nodes as they arrive.

    Each node has its own sequence numbers, so each is polled by its own thread. Unreachable nodes are retried.
    """
    batches, copies = SimpleQueue[list[EventShape]](), AlertCopies()

    def without_copies(events: list[EventShape]) -> list[EventShape]:
        return [
            event
            for event in events
            if not copies.is_copy(event.get("node", ""), event["kind"], event["about"], event["at"], event["data"])
        ]

    def follow(node: str, after: int | None) -> None:
        while True:
            try:
                if after is None:
                    after = client.events(limit=0, node=node)["next"]
                response = client.events(after=after, wait_s=WAIT_S, **{**query, "node": node})
                after = response["next"]
                if response["events"]:
                    batches.put(response["events"])
            except Error:
                time.sleep(RETRY_DELAY_S)

    unreachable = {entry["node"]: None for entry in answer["unreachable"]}
    for node, after in {**unreachable, **answer["next_of"]}.items():
        Thread(target=follow, args=(node, after), daemon=True).start()
    without_copies(answer["events"])  # copies of these may still arrive
    while True:
        if events := without_copies(batches.get()):
            yield events


def _check_kind(kind: str) -> None:
    if kind not in HISTORY_KINDS:
        raise Refused(f"cannot filter events: unknown kind {kind}", hint=did_you_mean(kind, HISTORY_KINDS))


def _resolve_subject(client: Client, name: str | None) -> str | None:
    """Resolve NAME to an event filter: an instance, a unit with all its instances, or a request ID."""
    if name is None or re.fullmatch(r"[0-9a-f]{12}|platform", name):
        return name
    if was_unit(client.home, unit_of(name)) and not any(
        unit_of(name) in spellings(split_node(instance)[0]) for instance in client.names()
    ):
        return instance_of(name)  # a removed unit keeps its events
    subject, node = client.resolve(name)[0], split_node(name)[1]
    subject = subject if number_of(name) is not None else unit_of(subject)
    return on_node(split_node(subject)[0], node) if node else subject


def event_lines(response: Events, display: Display) -> list[str]:
    """`hw.events/1`, one line each."""
    return [event_line(event, display) for event in response["events"]]


def change_lines(response: Events, display: Display, *, with_plans: bool) -> list[str]:
    """The change history. Without `with_plans`, only the risks of a plan are listed."""
    return [line for event in response["events"] for line in _change_lines(event, display, with_plans=with_plans)]


def _change_lines(event: EventShape, display: Display, *, with_plans: bool) -> Iterator[str]:
    change = event["data"]
    plan, git, omitted = settings_in(change.get("plan", ())), change.get("git", {}), change.get("omitted", 0)
    notes = [pluralize(len(plan) + omitted, "setting")] if plan else []
    if any(setting.is_missing_plan for setting in plan):
        notes = ["plan unavailable"]
    notes += [f"commit {git['commit'][:10]}{' with uncommitted changes' if git['dirty'] else ''}"] if git else []
    notes += [f"on {event['node']}"] if "node" in event else []
    text = event["text"] + (f" ({', '.join(notes)})" if notes else "")
    text += f": {change['error']}" if "error" in change else ""
    outcome = change["outcome"] if event["kind"] == "Changed" else display.paint(change["outcome"].upper(), "red")
    at = display.paint(clock(event["at"], now=display.now), "dim")
    yield f"{at}  {strip_controls(change['by'])}  {outcome}  {strip_controls(text)}"
    for setting in plan:
        if setting.risk:
            yield display.paint(f"  ! {setting} ({setting.warning})", "red")
        elif with_plans:
            yield f"    {setting}"
    if with_plans and omitted:
        yield f"    and {omitted} more, which were not recorded"
    for field, label in (("files", "uncommitted"), ("changed_files", "changed files")):
        if with_plans and git.get(field):
            yield f"    {label}: {', '.join(git[field])}"


def event_line(event: EventShape, display: Display) -> str:
    """An event as one line, with the date unless it is from today."""
    colour = next((colour for part, colour in KIND_COLOURS if part in event["kind"]), "")
    at, kind = display.paint(clock(event["at"], now=display.now), "dim"), display.paint(event["kind"], colour)
    subject, text = short(event["about"]), short_names(strip_controls(event.get("text") or ""))
    starts_with_run = instance_of(text.partition(" ")[0]) == subject  # `api.2#7@edge-1` is a run of `api.2@edge-1`
    has_subject = starts_with_run or re.match(
        rf"{re.escape(subject)}(?![\w-])", text
    )  # the text already starts with the name
    return f"{at}  {kind}  {text if has_subject else ': '.join(filter(None, [subject, text]))}"


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@click.argument("id", required=False)
@click.option("--open", "only_open", is_flag=True, help="Only open requests.")
@click.option("-a", "--all", "old_too", is_flag=True, help="Include old requests that have not been rotated out.")
@click.option(
    "-s", "--sessions", "of_sessions", is_flag=True, help="Include commands entered or scheduled in sessions."
)
@click.option(
    "--tree", is_flag=True, help="Show which request caused which; with ID, only its ancestors and descendants."
)
@which_node
@output_options
@click.pass_obj
def requests(cli: CliContext, id: str | None, only_open: bool, old_too: bool, of_sessions: bool, tree: bool) -> None:
    """List change requests and their results.

    With ID, shows only that request.
    """
    client = cli.client() if of_sessions or tree else cli.all_nodes()
    if id and not tree:
        matches = [client.request(id)]
    else:
        response = client.requests(only_open=only_open, old_too=old_too or tree, of_sessions=of_sessions or tree)
        matches = relatives(response["requests"], client.request(id)) if id else response["requests"]
    listing: Requests = {"schema": "hw.requests/1", "requests": matches}
    cli.show(
        listing,
        request_tree if tree else request_table,
        lambda data: [request["id"] for request in data["requests"]],
    )


def relatives(requests: Sequence[Request], chosen: Request) -> list[Request]:
    """A request with its ancestors and descendants."""
    return [
        other
        for other in requests
        if other["id"] in (chosen["id"], *chosen["ancestors"]) or chosen["id"] in other["ancestors"]
    ]


def request_table(response: Requests, display: Display) -> list[str]:
    """`hw.requests/1` as a table."""
    return _rows([(0, request) for request in response["requests"]], display)


def request_tree(response: Requests, display: Display) -> list[str]:
    """`hw.requests/1` as a table, with each request nested under its parent."""
    children: dict[str | None, list[Request]] = {}
    known = {request["id"] for request in response["requests"]}
    for request in response["requests"]:
        children.setdefault(request["parent"] if request["parent"] in known else None, []).append(request)

    def descendants(id: str | None, depth: int) -> Iterator[tuple[int, Request]]:
        for request in children.get(id, ()):
            yield depth, request
            yield from descendants(request["id"], depth + 1)

    return _rows(list(descendants(None, 0)), display)


def _rows(requests: Sequence[tuple[int, Request]], display: Display) -> list[str]:
    if not requests:
        return ["no requests"]
    rows = [_request_row(depth, request, display) for depth, request in requests]
    return columns(["ID", "AT", "BY", "VERB", "STATUS", "DETAILS"], rows, display)


def _request_row(depth: int, request: Request, display: Display) -> list[str]:
    id = f"{'  ' * (depth - 1)}└ {request['id']}" if depth else request["id"]
    status = display.paint(request["status"], STATUS_COLOURS.get(request["status"], ""))
    return [
        id,
        clock(request["at"], now=display.now),
        request["by"],
        request["verb"],
        status,
        _outcome(request, display),
    ]


def _outcome(request: Request, display: Display) -> str:
    """The targets, times and result; for a session command, the command and, if it failed, its last line of output."""
    result = request.get("result") or ""
    if request["verb"] != "do":
        args = request.get("args") or {}
        when = [f"{word} {clock(args[word], now=display.now)}" for word in ("at", "until") if args.get(word)]
        return ": ".join(filter(None, [" ".join([*map(short, request["targets"]), *when]), result]))
    output = [line for line in result.splitlines() if line[:1].strip()]  # skips the indented hint below an error
    last = output[-1] if output and request["status"] == "failed" else ""
    return f"{request['args']['line']} → {last}" if last else str(request["args"]["line"])


@declare(role="admin", recorded="by_api")
@click.command("rotate-events")
@click.option("--list", "only_list", is_flag=True, help="List the rotated logs.")
@click.option("--restore", metavar="NAME", help="Restore this rotated log.")
@output_options
@click.pass_obj
def rotate_events(cli: CliContext, only_list: bool, restore: str | None) -> None:
    """Rotate the log of events and requests, or restore an old one.

    Moves all events and completed requests to `runtime/backup` in the platform's home, where you can copy or delete
    them.
    """
    body = {} if restore is None else {"restore": restore}
    response = cli.client().fetch(Archives, "GET" if only_list else "POST", "/v1/archives", None if only_list else body)
    if response["done"] is not None:
        cli.message(f"restored {response['done']}" if restore else f"rotated as {response['done']}")
    cli.show(response, archive_table, lambda data: data["archives"])


def archive_table(response: Archives, display: Display) -> list[str]:
    """`hw.archives/1` as a table. Archive names are milliseconds since the epoch."""
    if not response["archives"]:
        return ["no rotated logs"]
    return columns(
        ["NAME", "FROM"], [[name, clock(int(name) / 1000, now=display.now)] for name in response["archives"]], display
    )
