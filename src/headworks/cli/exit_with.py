"""`hw up --exit-with`: the platform lives as long as this command, which ends with a unit and with its exit code.

For containers and continuous integration. The end of a unit is read from the history, so a service that is restarted at
once is noticed, too. Whatever ends the waiting, also a signal or an error, stops the platform in order.

Who calls this: `commands/up.py`.
"""

from __future__ import annotations

import math
import signal
import time
from collections.abc import Collection, Iterable
from functools import partial
from typing import NamedTuple, NoReturn

import click

from headworks.cli.commands.down import stop_platform
from headworks.cli.commands.logs import Printer
from headworks.cli.context import CliContext
from headworks.cli.exit_codes import Exit
from headworks.cli.progress import retry_while_away
from headworks.client import Answer, Client, name_of
from headworks.host.output.files import instances
from headworks.host.output.reader import Follower, LogQuery, read_logs
from headworks.names import short, short_names

LOOK_S, UNITS_S = 0.2, 2.0  # how often the history is asked, and how often the states of all units
ENDS = ("RunEnded", "RunFailed")  # not RunStopped: `hw restart` ends nothing
EVENTS_MAX, LAST_LINES_MAX = 10_000, 10_000
KILLED = 128  # plus the number of the signal, as in a shell


class ExitWith(NamedTuple):
    """What ends the platform: these units, or any service. Ends before `since` are those of an earlier start."""

    names: tuple[str, ...]
    any_service: bool
    since: float
    timeout_s: float | None


def run_until_end(cli: CliContext, client: Client, wanted: ExitWith) -> NoReturn:
    """Show the output of all units until one of the wanted ones has ended; then stop everything."""
    with Follower(cli.home, (), LogQuery(since=wanted.since)) as follower:
        try:
            printer = Printer(cli, client.resolve(), raw=False, times=False)
            code = _wait(cli, client, wanted, follower, printer)
        finally:
            stop_platform(cli)
        printer.print(follower.rest())
    last = read_logs(cli.home, instances(cli.home), LogQuery(since=wanted.since, tail=LAST_LINES_MAX, unread=True))
    printer.print(line for line in last if line.offset < 0)  # the system process has ended before it read them
    raise click.exceptions.Exit(code)


def _wait(cli: CliContext, client: Client, wanted: ExitWith, follower: Follower, printer: Printer) -> int:
    """The exit code of this command."""
    named, seen = set(client.resolve(*wanted.names) if wanted.names else ()), set[str]()
    deadline, units_at = time.monotonic() + (math.inf if wanted.timeout_s is None else wanted.timeout_s), 0.0
    position: dict[str, float] = {"since": wanted.since}
    printer.print(follower.past())
    while time.monotonic() < deadline:
        if time.monotonic() >= units_at:
            if (answer := retry_while_away(client, client.units_or_none)) is None:
                cli.message(f"{cli.platform} was stopped before the unit had ended", "red")
                return Exit.FAILED
            if told := never_starts(answer["units"], named):
                cli.message(told, "red")
                return Exit.FAILED
            seen.update(one["run"] for one in answer["units"] if one["pid"])
            units_at = time.monotonic() + UNITS_S
        found = retry_while_away(client, partial(client.events, kind=ENDS, limit=EVENTS_MAX, **position))
        position = {"after": found["next"]}
        printer.print(follower.lines())
        for event in found["events"]:
            data = event["data"]
            is_wanted = event["about"] in named or (wanted.any_service and data.get("kind") == "service")
            is_ours = data["known"] or data["run"] in seen  # else it was lost when the machine went down
            if is_wanted and is_ours and not data.get("retried"):
                cli.message(f"{short_names(event['text'])}; stopping everything")
                return exit_code(event)
        time.sleep(LOOK_S)
    cli.message(f"no end after {wanted.timeout_s:g} s; stopping everything", "red")
    return Exit.TIMEOUT


def exit_code(event: Answer) -> int:
    """That of the run whose end this event tells; never 0 for one that has failed. Pure."""
    code, name = event["data"]["code"], event["data"]["signal"]
    if name and (number := getattr(signal, f"SIG{name}", 0)):
        return KILLED + int(number)
    return int(code or (Exit.FAILED if event["kind"] == "RunFailed" else Exit.OK))


def never_starts(units: Iterable[Answer], named: Collection[str]) -> str:
    """Why waiting for these instances is in vain: they all wait, and something has failed for good. Pure."""
    by_name = {name_of(one): one for one in units}
    awaited = [by_name[name] for name in named if name in by_name]
    failed = [name for name, one in by_name.items() if one["found"] == "failed"]
    if not awaited or any(one["found"] not in ("waiting", "skipped") for one in awaited):
        return ""
    first = awaited[0]
    if first["found"] == "skipped" or any(short(name) in first["reason"] for name in failed):
        return f"{short(name_of(first))} cannot start: {short_names(first['reason'])}"
    return ""
