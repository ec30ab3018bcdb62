"""`hw next`, `pause`, `resume`, `cancel`, `backfill`: previewing and controlling scheduled runs."""

import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from headworks.cli.commands.units import nothing_selected, print_result, select, submit_request
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import (
    other_node,
    output_options,
    selection_options,
    timeout,
    unit_name,
    unit_names,
    which_node,
)
from headworks.cli.progress import until_closed
from headworks.cli.text import Display, columns
from headworks.client import Client
from headworks.client.responses import Next
from headworks.errors import Error, NotFound, Refused
from headworks.foundation.durations import span
from headworks.model.supervision.selection import Selector
from headworks.names import short, unit_of
from headworks.operations.times import ahead, clock, end, instant, is_time, last_moment
lazy from headworks.cli.commands.configuration import applied
lazy from headworks.operations.local_zone import local_zone
lazy from headworks.operations.machine_hints import other_zones

FIRINGS, UNITS_MAX = 10, 1000


def _submit(cli: CliContext, verb: str, selection: Mapping[str, Any], timeout_s: float | None, **args: Any) -> None:
    names, selector, everything = (
        selection["names"],
        Selector(selection["labels"], selection["app"]),
        selection.get("everything"),
    )
    if everything and (names or any(selector)):
        raise Refused(
            f"cannot {verb}: --all cannot be combined with a selection of units",
            hint=f"use either `hw {verb} --all` or unit names",
        )
    if not names and not any(selector) and not everything:
        more = f" or `hw {verb} --all`" if "everything" in selection else ""
        raise Refused(f"cannot {verb}: no units specified", hint=f"use `hw {verb} NAME`{more}")
    if everything:
        args["everything"] = True
    client = cli.client(node=cli.node)
    if any(selector) and cli.node is None:
        names = select(verb, client, names, selector)
    elif any(selector):
        args |= {"labels": list(selector.labels), "app": selector.app}
    try:
        request = submit_request(cli, client, verb, names, **args)
    except NotFound as error:
        if not everything or error.code != "nothing_selected":
            raise
        request = nothing_selected(verb)
    else:
        request = until_closed(cli, client, request, timeout_s=timeout_s)
    print_result(cli, request)


@declare(role="operator", in_app=True, recorded="by_api")
@click.command()
@unit_names
@selection_options
@other_node
@click.option(
    "--all", "everything", is_flag=True, help="Pause all schedules and triggers, including those added later."
)
@click.option(
    "--until",
    metavar="WHEN",
    help="Resume at this time: `2h`, `14:05` or `2026-12-24 18:00` (default: wait for `hw resume`).",
)
@click.option("--reason", default="", help="Reason shown in the console, up to 200 characters.")
@timeout
@output_options
@click.pass_obj
def pause(cli: CliContext, /, until: str | None, reason: str, timeout_s: float | None, **selection: Any) -> None:
    """Pause schedules and triggers.

    Active runs continue, and `hw run` still works. Runs scheduled during the pause are skipped. Triggers for records,
    files, changes and other units are deferred until the pause ends.
    """
    now = time.time()
    until_at = None if until is None else ahead(until, now)
    args = {"until": until_at, "reason": reason}
    _submit(cli, "pause", selection, timeout_s, **{name: value for name, value in args.items() if value})
    if until_at is not None:
        cli.message(f"until {clock(until_at, now=now)}")


@declare(role="operator", in_app=True, recorded="by_api")
@click.command()
@unit_names
@selection_options
@other_node
@click.option("--all", "everything", is_flag=True, help="Resume all paused schedules and triggers.")
@timeout
@output_options
@click.pass_obj
def resume(cli: CliContext, /, timeout_s: float | None, **selection: Any) -> None:
    """Resume paused schedules and triggers."""
    _submit(cli, "resume", selection, timeout_s)


@declare(role="operator", in_app=True, recorded="by_api")
@click.command()
@unit_names
@selection_options
@other_node
@timeout
@output_options
@click.pass_obj
def cancel(cli: CliContext, /, timeout_s: float | None, **selection: Any) -> None:
    """Cancel pending runs.

    Cancels runs requested with `hw run --at` or `hw backfill`, and runs queued behind an active run. Active runs
    continue.
    """
    _submit(cli, "cancel", selection, timeout_s)


@declare(role="admin", recorded="by_api")
@click.command()
@unit_name()
@click.argument("first", metavar="FROM")
@click.argument("last", metavar="[TO]", required=False)
@click.option("-d", "--detach", is_flag=True, help="Return without waiting for the result.")
@timeout
@output_options
@click.pass_obj
def backfill(cli: CliContext, name: str, first: str, last: str | None, detach: bool, timeout_s: float | None) -> None:
    """Run a scheduled task for a past time range.

    Runs the task sequentially, once for each scheduled time from FROM to TO inclusive. TO defaults to now. Each run
    receives its scheduled time as HEADWORKS_NOMINAL_AT, ${run_date} and ${run_time}. Times are in the platform's zone:
    `2026-12-01`, `2026-12-01 06:00`, or `3d` for three days ago.
    """
    if last is not None and last.isdecimal() and len(last) <= 2:  # `2026-12-20 21`
        raise Refused(
            f"cannot parse {last!r} as an end time", hint="use a date such as 2026-12-21 or a time such as 21:00"
        )
    now = time.time()
    args = {"first": instant(first, now), "last": now if last is None else last_moment(last, now)}
    client = cli.client()
    request = submit_request(cli, client, "backfill", [name], **args)
    if not detach:
        request = until_closed(cli, client, request, timeout_s=timeout_s)
    print_result(cli, request)


@declare(role="viewer", recorded=None)
@click.command()
@unit_name(required=False)
@which_node
@click.option("-n", "--count", type=click.IntRange(1, 10_000), help=f"Show the next N runs (default: {FIRINGS}).")
@click.option(
    "--since", metavar="WHEN", help="Start at this past or future time: `2026-12-24`, `14:05` or `10m` (ago)."
)
@click.option(
    "--until", metavar="WHEN", help="End at this time: `2026-12-31`, `14:05` (next occurrence) or `2h` (from now)."
)
@click.option("--only-real", is_flag=True, help="Omit runs that will be skipped.")
@output_options
@click.pass_obj
def next(cli: CliContext, /, name: str | None, count: int | None, **options: Any) -> None:
    """Show upcoming scheduled runs.

    Shows one line per unit, or every run if you give NAME, a count, a time or `--json`. Runs that a calendar, blackout
    or pause will skip are shown with the reason.
    """
    client, now = cli.all_nodes(), time.time()
    since = None if options["since"] is None else instant(options["since"], now)
    until = None if options["until"] is None else end(options["until"], now if since is None else since, now)
    unit = unit_of(client.resolve(name)[0]) if name else None
    suppressed = None if options["only_real"] else 1
    if cli.is_person and name is None and count is None and since is None and until is None:
        shown = client.next(count=UNITS_MAX, suppressed=suppressed, each=1)
    else:
        shown = client.next(unit, count or FIRINGS, since=since, until=until, suppressed=suppressed)
    if until is not None and is_time(options["until"]) and clock(until, now=now) == clock(until):  # not today
        cli.message(f"until {clock(until)}")
    cli.show(shown, firing_table, lambda shown: [firing["unit"] for firing in shown["firings"]])
    if cli.is_person and sys.stdout.isatty():
        _print_zones(cli, client)


def _print_zones(cli: CliContext, client: Client) -> None:
    """Point out schedules in other time zones than that of the table."""
    with suppress(Error):
        spec = applied(client.at_once())
        shown_zone = cli.zone.key if cli.zone else local_zone()
        others = other_zones(spec.units.values() if spec is not None else (), shown_zone)
        if others:
            cli.message(f"times are shown in {shown_zone}; schedules use {', '.join(others[:3])}", "dim")


def firing_table(response: Next, display: Display) -> list[str]:
    """`hw.next/1` as a table."""
    if not response["firings"]:
        return ["no scheduled runs in this period; `hw why NAME` shows a unit's triggers"]
    rows = []
    for firing in response["firings"]:
        delay_s = firing["at"] - display.now
        skip_reason = f"skipped: {firing['suppressed']}" if firing.get("suppressed") else ""
        row = [
            clock(firing["at"], now=display.now),
            span(delay_s) if delay_s >= 0 else f"{span(-delay_s)} ago",
            short(firing["unit"]),
            "; ".join(filter(None, [firing["trigger"], skip_reason, firing.get("note")])),
        ]
        rows.append([display.paint(cell, "dim") for cell in row] if skip_reason else row)
    return columns(["AT", "IN", "UNIT", "TRIGGER"], rows, display)
