"""Waits for a request to complete, and shows its progress.

The platform records a request before acting on it, so if the system process crashes, its successor resumes the request
and the command keeps waiting. On a terminal, progress is one line that is updated in place; elsewhere, each state
change is printed on its own line.
"""

import re
import sys
import time
from collections.abc import Iterable, Sequence
from functools import partial

import click

from headworks.cli.context import CliContext
from headworks.cli.text import cut
from headworks.client import Client, name_of
from headworks.client.responses import Request, UnitShape, Why
from headworks.client.waiting import check_writable, retry_unavailable
from headworks.errors import Error
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import one_line
from headworks.foundation.durations import span
from headworks.names import instance_of, short
from headworks.operations.listener import LINE_CHARS_MAX, Listener, print_output_of, state_phrase

REQUEST = "hw.request/1"  # one request, as `hw.requests/1` lists many
SETTLED = ("ready", "done", "inactive")
PENDING_MAX = 10  # instances whose reason is printed
POLL_S, POLL_S_MAX = 0.5, 10.0
PAUSE_FACTOR = 4  # the pause between polls, as a multiple of the response time
SHOW_AFTER_S = 1.0  # faster requests show no progress
EXPLAIN_AFTER_S = 3.0  # an instance that waits longer has its reason printed


class Progress:
    """Reports the state changes of some instances."""

    def __init__(self, cli: CliContext, names: Iterable[str], *, at_once: bool = False) -> None:
        self._cli = cli
        self._names = set(names)
        self._seen: dict[str, str] = {}
        self._explained: set[str] = set()  # instances whose reason for waiting has been printed
        self._began = time.monotonic() - (SHOW_AFTER_S if at_once else 0)
        self._display = cli.display(sys.stderr)
        self._shown = False

    def update(self, units: Iterable[UnitShape]) -> None:
        """Report the changes since the last call."""
        chosen = {name_of(unit): unit for unit in units if not self._names or name_of(unit) in self._names}
        states = {name: unit["found"] for name, unit in chosen.items()}
        if self._display.width is not None:
            self._redraw_line(states)
        elif self._seen or time.monotonic() - self._began >= SHOW_AFTER_S:
            for name, state in states.items():
                if self._seen.get(name) != state:
                    self._cli.message(f"{short(name)}: {state}")
                elif (
                    state == "waiting"
                    and name not in self._explained
                    and time.monotonic() - self._began >= EXPLAIN_AFTER_S
                ):
                    self._cli.message(f"{short(name)} is waiting: {chosen[name]['reason']}")
                    self._explained.add(name)
        self._seen = states

    def _redraw_line(self, states: dict[str, str]) -> None:
        passed = time.monotonic() - self._began
        if passed < SHOW_AFTER_S:
            return
        moving = [
            f"{short(name)} {self._display.state(state)}" for name, state in states.items() if state not in SETTLED
        ]
        settled = len(states) - len(moving)
        line = f"{settled} of {len(states)} settled, {span(passed)}  " + ", ".join(moving)
        sys.stderr.write(f"\r\x1b[K{cut(line, (self._display.width or 80) - 1)}")
        sys.stderr.flush()
        self._shown = True

    def moving(self) -> list[str]:
        """The instances that had not settled at the last update."""
        return [name for name, state in self._seen.items() if state not in SETTLED]

    def clear(self) -> None:
        """Erase the progress line."""
        if self._shown:
            sys.stderr.write("\r\x1b[K")
            sys.stderr.flush()


def print_pending(cli: CliContext, client: Client, names: Sequence[str]) -> None:
    """After a timeout, print why each of these instances is still pending."""
    for name in names[:PENDING_MAX]:
        try:
            cli.message(f"  {pending(client.why(name))}")
        except Error:  # it was removed, or the platform is unavailable
            cli.message(f"  {short(name)}")
    if len(names) > PENDING_MAX:
        cli.message(f"  … and {len(names) - PENDING_MAX} more")


def pending(why: Why) -> str:
    """Format `web is starting: not ready yet: …` from the run's own status or else the state's reason. Pure."""
    first, *more = why["because"]
    run = re.compile(re.escape(why["instance"]) + r"#\d+ (?:reports|says): (.*)", re.DOTALL)
    reported = next((match[1] for line in more if (match := run.match(line))), "")
    reason = first.partition(": ")[2].removeprefix(f"{why['found']}: ")
    return f"{short(why['instance'])} {state_phrase(why['found'])}: {one_line(reported) or short(one_line(reason))}"


def print_last_output(cli: CliContext, client: Client, names: Sequence[str]) -> None:
    """Print the final output of the last run of each instance."""
    for name in names[:PENDING_MAX]:
        try:
            (last,) = [
                instance["last"] for instance in client.unit(name)["instances"] if name_of(instance["unit"]) == name
            ]
            if last is None:  # any output predates its removal from the configuration
                continue
            print_output_of(Listener(cli.message), client, last["id"])
        except Error, ValueError:  # it was removed or has no output, or the platform is unavailable
            continue


def print_output_of_cause(cli: CliContext, client: Client, name: str) -> None:
    """The last output of the run that keeps this unit from starting, if one failed."""
    try:
        why = client.why(name)
    except Error:  # it was removed, or the platform is unavailable
        return
    if why.get("output") and instance_of(why["output_of"]) != why["instance"]:
        cli.message(f"recent output of {short(why['output_of'])}:")
        for text in why["output"]:
            cli.message(f"  {one_line(text[:LINE_CHARS_MAX])}")


def poll_delay_s(asked_at: float, least_s: float) -> float:
    """The delay before polling all units again. Listing thousands of them is expensive for the system process."""
    return min(max(least_s, PAUSE_FACTOR * (time.monotonic() - asked_at)), POLL_S_MAX)


def until_closed(cli: CliContext, client: Client, request: Request, *, timeout_s: float | None) -> Request:
    """Wait for a request to complete, and return it.

    After `timeout_s`, exits with status 124; machine-readable formats print the open request first.
    """
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    progress, poll_s = Progress(cli, request.get("targets") or ()), POLL_S
    client = client.with_nodes_of(request.get("targets") or ())
    try:
        while request["status"] == "open":
            wait_s = poll_s if deadline is None else min(poll_s, deadline - time.monotonic())
            if wait_s <= 0:
                if cli.is_program:
                    cli.show({"schema": REQUEST, **request}, lambda *_: ())
                cli.message(f"timed out after {timeout_s:g} s; the request continues, see `hw requests`")
                print_pending(cli, client.at_once(), progress.moving())
                raise click.exceptions.Exit(Exit.TIMEOUT)
            request = retry_unavailable(client, partial(client.request, request["id"], wait_s=wait_s))
            if request["status"] == "open":
                asked_at = time.monotonic()
                units = client.units()
                poll_s = poll_delay_s(asked_at, POLL_S)
                check_writable(
                    units, f"free disk space; request {request['id']} is recorded and then resumes automatically"
                )
                if "stale" not in units:  # a stale response means that the system process is too busy to report
                    progress.update(units["units"])
    finally:
        progress.clear()
    return request
