"""`hw logs`: the output of units, merged by timestamp.

Logs are read from the journals in the home, so the command also works while the platform is down. `cli/node_logs.py`
fetches those of other nodes. Lines are printed as `web.1 | text`, with a colour per instance; `--raw` prints only the
bytes that the program wrote.
"""

import re
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from typing import Any

import click

from headworks.cli.broken_pipe import until_output_closes
from headworks.cli.context import CliContext, format_response, print_lines
from headworks.cli.declaration import declare
from headworks.cli.node_logs import OtherNodes, remote_query
from headworks.cli.options import NO_UNIT, fitting, output_options, selection_options, unit_names, which_node
from headworks.cli.text import Display
from headworks.client import Client, name_of
from headworks.client.boot import pid_of
from headworks.client.find_home import not_running
from headworks.errors import Error, NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import json_text, strip_controls
from headworks.host.output.levels import LEVELS, line_pattern
from headworks.model.supervision.selection import Selector
from headworks.names import (
    EVERY,
    Names,
    instance_of,
    named_run,
    run_number,
    short,
    spellings,
    split_node,
    split_run,
    unit_of,
)
from headworks.operations.times import clock
lazy from headworks.client.node_output import AllFollower
lazy from headworks.foundation.redact import Redactor
lazy from headworks.host.output.files import instances
lazy from headworks.host.output.follower import Follower
lazy from headworks.host.output.lines import Line
lazy from headworks.host.output.reader import LogQuery, read_logs
lazy from headworks.host.output.written import wait_for_output
lazy from headworks.model.supervision.unit_list import search_units
lazy from headworks.operations.times import instant

NAME_COLOURS = ("cyan", "yellow", "green", "magenta", "blue")
TAIL = 100  # default number of lines, so that a whole day does not flood the terminal


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@unit_names
@selection_options
@click.option("-f", "--follow", is_flag=True, help="Follow new output.")
@click.option(
    "-n", "--tail", type=click.IntRange(min=0), help=f"Show the last N lines (default on a terminal: {TAIL})."
)
@click.option("--since", metavar="WHEN", help="Start at this time: `10m`, `14:05` or `2026-05-01 08:00`.")
@click.option("--until", metavar="WHEN", help="End at this time.")
@click.option("-g", "--grep", metavar="REGEX", help="Only lines that match.")
@click.option("--find", metavar="TEXT", help="Only lines that contain this text, ignoring case and accents.")
@click.option("--filter", "unit_terms", default="", metavar="TERMS", help="Only units whose names match.")
@click.option("--level", type=click.Choice(LEVELS), help="Only lines with this log level or higher.")
@click.option("--stderr", "only_stderr", is_flag=True, help="Only stderr.")
@click.option("-p", "--previous", is_flag=True, help="Show the previous run.")
@click.option("--time", "times", is_flag=True, help="Show timestamps.")
@click.option("--raw", is_flag=True, help="Print the raw bytes, without unit names or added colours.")
@which_node
@output_options
@click.pass_obj
def logs(cli: CliContext, /, names: tuple[str, ...], follow: bool, raw: bool, times: bool, **options: Any) -> None:
    """Show the logs of units.

    NAMES are units, instances or a single run (`web#12`). Without NAMES, the logs of all units are merged in
    chronological order.
    """
    if options["grep"] and options["find"]:
        raise click.UsageError("Use either --grep or --find.")
    unit_terms = options.pop("unit_terms")
    selector = Selector(options.pop("labels"), options.pop("app"))
    if cli.node is None and not follow and len(nodes := {split_node(name)[1] for name in names}) == 1:
        cli.node = nodes.pop() or None  # a single node gets more time to respond
    others = OtherNodes.of(cli, follow=follow)
    chosen = _instances(cli, names, selector, others)
    if chosen and not (chosen := search_units(unit_terms, chosen)):
        cli.message(NO_UNIT)
    if not chosen:
        return
    run = named_run(names, chosen)
    if run is not None and not follow:
        _check_run_exists(cli, run)
        if pid_of(cli.home, "system") is not None and "@" not in run:
            wait_for_output(cli.home, run)
    query = _build_query(run, options, all_of_it=not sys.stdout.isatty() and not follow, redact=cli.redactor())
    printer = Printer(cli, chosen, raw=raw, times=times)
    sources = _Sources(cli, others, chosen, is_all=not (names or unit_terms or any(selector)))
    if not follow:
        past_lines = sources.past(query, options)
        if cli.form in ("json", "yaml") and not raw:
            lines = [entry(line, None if others is None else others.here) for line in past_lines]
            node_fields = {} if others is None else {"node": others.here, "unreachable": others.missing}
            print_lines(format_response({"schema": "hw.logs/1", "lines": lines, **node_fields}, cli.form))
        else:
            printer.print(past_lines)
            if names and cli.is_person and not raw and not printer.has_printed:
                cli.message(_explain_empty(cli, chosen, options))
        if pid_of(cli.home, "system") is None:
            reason = "the platform is not running" if pid_of(cli.home) is None else "the system process is unavailable"
            cli.message(f"{reason}; reading logs from disk", "yellow")
            raise click.exceptions.Exit(Exit.UNREACHABLE)
        return
    if pid_of(cli.home, "system") is None:
        cli.message("the system process is unavailable; following logs on disk", "yellow")
    with sources.follower(query, options) as follower, until_output_closes():
        printer.print(follower.past())
        while True:
            follower.wait(1.0)
            printer.print(follower.lines())


class _Sources:
    """The local and remote sources of the selected logs. `is_all` selects all units, including later ones."""

    def __init__(self, cli: CliContext, others: OtherNodes | None, chosen: Sequence[str], *, is_all: bool) -> None:
        self._home, self._others, self._is_all = cli.home, others, is_all
        self._local_names = [name for name in chosen if "@" not in name]
        self._remote_names = [name for name in chosen if "@" in name]
        self._includes_local = bool(self._local_names) or (
            is_all and (others is None or cli.node in (None, EVERY, others.here))
        )

    def past(self, query: LogQuery, choice: dict[str, Any]) -> Iterator[Line]:
        """The lines logged so far."""
        local = read_logs(self._home, self._local_names, query) if self._local_names else iter(())
        if self._others is None or not (self._remote_names or self._is_all):
            return local
        return self._others.past(
            local, self._requested_remote_names, remote_query(query, choice["grep"], choice["level"], choice["find"])
        )

    def follower(self, query: LogQuery, choice: dict[str, Any]) -> Follower | AllFollower:
        """A follower for the selected logs."""
        local = Follower(self._home, [] if self._is_all else self._local_names, query) if self._includes_local else None
        if self._others is None or not (self._remote_names or self._is_all):
            assert local is not None
            return local
        return self._others.follower(
            local, self._requested_remote_names, remote_query(query, choice["grep"], choice["level"], choice["find"])
        )

    @property
    def _requested_remote_names(self) -> list[str]:
        return [] if self._is_all else self._remote_names


def _explain_empty(cli: CliContext, chosen: list[str], options: dict[str, Any]) -> str:
    """The message to print when there are no lines."""
    if options["tail"] == 0 or any(value for name, value in options.items() if name != "tail"):
        return "no matching lines"
    names = ", ".join(map(short, chosen))
    with suppress(Error):
        client = cli.all_nodes().at_once()
        response = client.units()
        units = {name_of(unit): unit for unit in response["units"]}
        if not any(name in units for name in chosen):
            is_complete = "stale" not in response and not response.get("unreachable")
            return f"no output from {names}{', which was removed from the platform' if is_complete else ''}"
        if not any(units[name]["started_at"] or units[name]["exit"] for name in chosen if name in units):
            return f"{names} {'has' if len(chosen) == 1 else 'have'} not run yet"
        if len({unit_of(name) for name in chosen}) == 1:
            unit = short(unit_of(chosen[0]))
            runs = [instance["last"] for instance in client.unit(unit_of(chosen[0]))["instances"] if instance["last"]]
            if runs and all(run.get("skipped") for run in runs):
                return f"no output from {names}: it was skipped (`skip: true`); use `hw run {unit}` to run it"
    advice = "if it runs a program, check whether that writes its own log file or redirects output with `>`"
    return f"no output from {names}; {advice}"


def _instances(
    cli: CliContext, names: tuple[str, ...], selector: Selector, others: OtherNodes | None = None
) -> list[str]:
    """The selected instances that have logs."""
    local_node = "" if others is None else others.here
    with_logs = instances(cli.home) if others is None or cli.node in (None, EVERY, local_node) else []
    if not with_logs and pid_of(cli.home) is None:
        error = not_running(cli.home)
        raise NotFound(error.message, hint=error.hint)
    client = cli.all_nodes()
    with_logs += [] if others is None else others.instances
    if cli.is_restricted and selector.app:  # an error must not suggest the units of other apps
        with_logs = fitting(client, Selector((), selector.app), with_logs)
    chosen = _resolve(client, names, with_logs, local_node) if names else with_logs
    if len(names) == 1 and "#" in names[0]:  # each node numbers its own runs
        chosen = [name for name in chosen if not split_node(name)[1]] or chosen
    if chosen and not (chosen := fitting(client, selector, chosen)):
        cli.message(NO_UNIT)
    written = set(with_logs)
    if missing := set(chosen) - written:
        _explain_missing(cli, missing)
    return [name for name in chosen if name in written]


def _resolve(client: Client, words: Sequence[str], with_logs: Sequence[str], local_node: str) -> list[str]:
    """Resolve names to instances. Exact names with logs need no running platform; it resolves the other words."""
    exact = {spelling for name in with_logs for spelling in spellings(split_node(name)[0])}
    with_output, resolved = Names(with_logs, here=local_node), list[str]()
    for word in words:
        known = with_output
        if instance_of(split_node(word)[0]) not in exact:
            with suppress(NotFound, Unavailable):
                unit = split_node(unit_of(client.at_once().resolve(word)[0]))[0]
                known = Names([name for name in with_logs if split_node(unit_of(name))[0] == unit], here=local_node)
        try:
            resolved += known.resolve(word)
        except NotFound:
            resolved += client.resolve(word)  # it may exist without ever having run
    return list(dict.fromkeys(resolved))


def _explain_missing(cli: CliContext, missing: set[str]) -> None:
    """Explain why these instances have no log directory."""
    running: set[str] = set()
    with suppress(Error):
        running = {name_of(unit) for unit in cli.client().at_once().units()["units"] if unit["pid"]}
        running -= set(instances(cli.home))  # these have only just started
    for name in sorted(missing):
        if name in running:
            cli.message(f"the logs of {short(name)} were deleted; run `hw restart {short(name)}` to resume logging")
        else:
            cli.message(f"{short(name)} has not run yet")


def _check_run_exists(cli: CliContext, run: str) -> None:
    """Raise NotFound for a run that never existed, to distinguish it from a run without output."""
    name, number = split_run(run)
    try:
        known = [
            instance for instance in cli.client().at_once().unit(name)["instances"] if name_of(instance["unit"]) == name
        ]
    except Error:
        return  # only the log files are available
    runs = [run["id"] for instance in known for run in (instance["run"], instance["last"]) if run]
    newest = max(map(run_number, runs), default=0)
    if not number.isdecimal() or not 0 < int(number) <= newest:
        hint = f"for the latest run, use `hw logs '{short(name)}#{newest}'`" if newest else "the unit has not run yet"
        raise NotFound(f"cannot find the run {short(run)}", hint=hint)


def entry(line: Line, local_node: str | None = None) -> dict[str, object]:
    """A line in the format of `hw.logs/1`. `local_node` is the name of this node, if it is in a cluster."""
    text = line.data.decode("utf-8", "replace")
    node_fields = {} if local_node is None else {"node": split_node(line.run)[1] or local_node}
    return {
        "run": line.run,
        "stream": line.stream,
        "at": line.at,
        "text": text,
        "offset": line.offset,
        "dropped": line.dropped,
        **node_fields,
    }


def _build_query(
    run: str | None, options: dict[str, Any], *, all_of_it: bool, redact: Redactor | None = None
) -> LogQuery:
    """Build the query from the command's options."""
    since, until, tail, grep, level = (options[name] for name in ("since", "until", "tail", "grep", "level"))
    try:
        pattern = line_pattern(grep, options["find"], level)
    except re.error as error:
        raise Refused(
            f"cannot parse {grep!r} as a regular expression: {error}",
            hint="escape special characters with a backslash to match them literally",
        ) from None
    now = time.time()
    unlimited = all_of_it or since or options["previous"] or run
    return LogQuery(
        since=instant(str(since), now) if since else None,
        until=instant(str(until), now) if until else None,
        tail=int(str(tail)) if tail is not None else None if unlimited else TAIL,
        grep=pattern,
        stream="stderr" if options["only_stderr"] else None,
        run=run,
        previous=bool(options["previous"]),
        unread=True,
        redact=redact,
    )


class Printer:
    """Prints log lines in the selected output format."""

    def __init__(
        self, cli: CliContext, names: Iterable[str], *, raw: bool = False, times: bool = False, to_stderr: bool = False
    ) -> None:
        """With `to_stderr`, print readable lines to stderr, leaving stdout for the command's result."""
        self._stream = sys.stderr if to_stderr else sys.stdout
        self._display = cli.display(self._stream)
        self._form = "raw" if raw else "table" if to_stderr else cli.form
        self._times = times
        self._width = max((len(short(name)) for name in names), default=0)
        self._continued: set[tuple[str, str]] = set()  # runs and streams whose last line continues
        self.has_printed = False

    def print(self, lines: Iterable[Line]) -> None:
        """Write the lines and flush."""
        remaining = iter(lines)
        for first in remaining:
            self.has_printed = True
            self._stream.buffer.writelines(
                map(_raw if self._form == "raw" else self._format_line, chain((first,), remaining))
            )
        self._stream.buffer.flush()

    def _format_line(self, line: Line) -> bytes:
        if self._form not in ("table", "wide", "name"):
            return json_text(entry(line)).encode() + b"\n"
        return self._pretty(line)

    def _pretty(self, line: Line) -> bytes:
        key = (line.run, line.stream)
        prefix = b"" if key in self._continued else prefix_of(line.instance, self._width, self._display).encode()
        if self._times and prefix:
            prefix = self._display.paint(clock(line.at), "dim").encode() + b" " + prefix
        (self._continued.add if line.continued else self._continued.discard)(key)
        data = line.data
        if self._display.width is not None:
            data = strip_controls(data.decode("utf-8", "replace")).encode()
            if line.dropped:
                data = self._display.paint(data.decode(), "red").encode()
            if b"\x1b" in data:
                data += b"\x1b[0m"
        return prefix + data + (b"" if line.continued else b"\n")


def _raw(line: Line) -> bytes:
    return line.data if line.continued else line.data + b"\n"


@lru_cache(maxsize=4096)
def prefix_of(instance: str, width: int, display: Display) -> str:
    """The prefix `web.1 | `, in a colour that is stable for the instance."""
    colour = NAME_COLOURS[sum(instance.encode()) % len(NAME_COLOURS)]
    return display.paint(f"{short(instance):<{width}} |", colour) + " "
