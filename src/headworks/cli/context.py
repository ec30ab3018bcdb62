"""The context of one `hw` invocation: the selected platform and the output format.

Results go to stdout, everything else to stderr. A result is the JSON that the API returned, and every other format is a
view of it, so a table never shows anything that a program could not get.
"""

import os
import sys
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cached_property
from pathlib import Path
from typing import IO, Any, Protocol
lazy from contextlib import AbstractContextManager
lazy from zoneinfo import ZoneInfo

import click

from headworks.cli.recorded_commands import CommandRecord
from headworks.cli.text import Display, wrap_line
from headworks.client import OUTAGE_TIMEOUT_S, Client
from headworks.client.find_home import find_home, label
from headworks.client.responses import Unreachable
from headworks.client.waiting import trouble_of
from headworks.errors import Error, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import json_text, one_line, terminal_line
from headworks.home import Layout, saved_zone
from headworks.host.accounts import become, closed_code, user_of
from headworks.names import EVERY
from headworks.native.accounts import effective_uid
lazy from headworks.config import Loaded, Plan
lazy from headworks.config.yaml_writing import yaml_lines
lazy from headworks.foundation.redact import Redactor
lazy from headworks.host.platform_service import keep_right_to_start

# Responses that `-o jsonl` prints as a single line, even if they contain lists.
SINGLE_OBJECT_SCHEMAS = ("hw.request/1", "hw.error/1", "hw.validate/1", "hw.status/1", "hw.version/1")
REASONS_MAX, NAMES_SHOWN_MAX = 3, 10  # limits for reporting unreachable nodes
type View[Shape] = Callable[[Shape, Display], Iterable[str]]


class SentConfig(Protocol):
    """A configuration from another machine; see `remote/working_copy.py`."""

    author: str
    steps: dict[str, str]
    at_risk: list[str]
    obstacle: Error | None
    typed: tuple[str | None, tuple[str, ...]]

    def load(self) -> Loaded: ...

    def with_token(self, planned: Plan) -> Plan: ...

    def installed(self) -> AbstractContextManager[Loaded]: ...


class CliContext:
    """One invocation of `hw`. Commands receive it through `@click.pass_obj`."""

    def __init__(self) -> None:
        self.arguments: list[str] | None = None  # set if this process was started for a local command
        self.is_terminated = False  # it has received SIGTERM
        self.home_given: str | None = None
        self.node: str | None = None  # from `--node`; None selects all nodes
        self.form = "table"
        self.has_answered = False
        self._homes: dict[str | None, Path] = {}  # keyed by `home_given`
        self.stays_root = False  # for commands that change the machine, not only the home
        self.may_start = False  # for commands that start the platform: only root can start a system service
        self.switched_user = ""  # the user that root has switched to
        self.record = CommandRecord()
        self.move = False  # whether this directory may take over another directory's platform
        self.overwrite = False  # whether a remote change may discard one that its checkout lacks
        self.is_remote = False  # the command came over SSH
        self.is_restricted = False  # a remote caller other than an administrator, who must not bypass the API
        self.working_copy: SentConfig | None = None  # the configuration that a remote caller has sent

    def redactor(self) -> Redactor | None:
        """The secrets to hide from a restricted caller."""
        return None

    @property
    def home(self) -> Path:
        """The home of the selected platform.

        It is cached for the invocation: `hw down` may select the only running platform, and afterwards none is running.
        Root switches to the platform's user here, because that user needs access to the files written in the home.
        """
        if self.home_given not in self._homes:
            self._homes[self.home_given] = home = find_home(self.home_given)
            user = user_of(home) if effective_uid() == 0 and not self.stays_root else None
            if user is not None and not closed_code(user):
                if self.may_start:
                    keep_right_to_start(home)
                become(user)
                self.switched_user = user.pw_name
        self.record.begin(self._homes[self.home_given])
        return self._homes[self.home_given]

    @property
    def platform(self) -> str:
        """The display name of the selected platform."""
        return label(self.home)

    @cached_property
    def zone(self) -> ZoneInfo | None:
        """The zone in which times are read and printed: the platform's, unless `TZ` is set. None is the local one."""
        if os.environ.get("TZ"):
            return None
        try:
            return saved_zone(self._homes.get(self.home_given) or find_home(self.home_given))
        except Error:  # some commands need no platform
            return None

    def client(self, **options: Any) -> Client:
        """An API client that waits while the system process is being replaced."""

        def waiting(reason: Unavailable) -> None:
            self.message(f"{reason.message}; waiting", "yellow")

        return Client(self.home, away_s=OUTAGE_TIMEOUT_S, tell=waiting, **options)

    def all_nodes(self) -> Client:
        """A client for read-only commands, which queries all nodes or the one given by `--node`."""
        has_several = (self.home / Layout.NODE_IDENTITY).exists()
        return self.client(node=self.node or (EVERY if has_several else None))

    def display(self, stream: IO[str] | None = None) -> Display:
        """Width and colours of `stream`, by default of stdout."""
        stream = stream or sys.stdout
        colour = wants_colour(stream)
        return Display(time.time(), terminal_width(stream), colour, self.form == "wide")

    @property
    def is_program(self) -> bool:
        """Whether the output format is machine-readable."""
        return self.form in ("json", "jsonl", "yaml")

    @property
    def is_person(self) -> bool:
        """Whether the output format is human-readable text."""
        return self.form in ("table", "wide")

    def show[Shape: Mapping[str, Any]](
        self, response: Shape, view: View[Shape], names: Callable[[Shape], Iterable[str]] | None = None
    ) -> None:
        """Print a response in the requested format. Exits with status 69 if it is stale."""
        if self.form == "name" and names is not None:
            lines: Iterable[str] = names(response)
        elif self.form in ("table", "wide", "name"):
            display = self.display()
            lines = [part for line in view(response, display) for part in wrap_line(line, display.width)]
        else:
            lines = format_response(response, self.form, pretty=sys.stdout.isatty())
        self.has_answered = True
        print_lines(lines)
        self.finish(response)

    def finish(self, response: Mapping[str, Any]) -> None:
        """Warn on stderr if the platform cannot persist its state. Exits with status 69 if the response is stale."""
        if missing := response.get("unreachable"):
            sys.stdout.flush()
            self.message(missing_nodes(missing), "yellow")
        if problem := trouble_of(response):
            sys.stdout.flush()
            self.message(f"{cannot_write(problem)}; run `hw doctor` for details", "red")
        if "stale" in response:
            sys.stdout.flush()
            self.message(
                f"stale: showing the last known state because the system process is unavailable ({response['stale']})",
                "yellow",
            )
            raise click.exceptions.Exit(Exit.UNREACHABLE)

    def message(self, text: str, colour: str = "") -> None:
        """Print progress or a warning, as a line on stderr."""
        sanitize, display = terminal_line if is_terminal(sys.stderr) else str, self.display(sys.stderr)
        lines = [part for line in text.split("\n") for part in wrap_line(sanitize(line), display.width)]
        print(display.paint("\n".join(lines), colour), file=sys.stderr, flush=True)


def unreachable_servers(response: Mapping[str, Any]) -> list[Unreachable]:
    """The nodes whose absence from a response is a failure. Edge nodes are expected to be offline at times."""
    return [node for node in response.get("unreachable") or () if not node.get("edge")]


def missing_nodes(unreachable: Sequence[Unreachable]) -> str:
    """Describe the nodes that are missing from a response."""
    if len(unreachable) <= REASONS_MAX:
        return "\n".join(node["reason"] for node in unreachable)
    name_list = ", ".join(node["node"] for node in unreachable[:NAMES_SHOWN_MAX])
    more = f" and {len(unreachable) - NAMES_SHOWN_MAX} more" if len(unreachable) > NAMES_SHOWN_MAX else ""
    return f"{len(unreachable)} nodes are not responding: {name_list}{more}; see `hw node ls`"


def cannot_write(problem: str) -> str:
    """The warning for a platform that cannot persist its state."""
    return (
        f"CANNOT PERSIST STATE: {problem}. Until this is fixed, no units are started, stopped or restarted, and the "
        "states shown may be stale"
    )


def format_response(response: Mapping[str, Any], form: str, *, pretty: bool = False) -> list[str]:
    """Serialize a response. `jsonl` yields one line for each entry of the response's list."""
    if form == "yaml":
        return yaml_lines(response)
    if form == "jsonl":
        lists = (
            []
            if response.get("schema") in SINGLE_OBJECT_SCHEMAS
            else [value for value in response.values() if isinstance(value, list)]
        )
        entries = next(iter(lists), [response])
        return [json_text(entry) for entry in entries]
    return json_text(response, indent=2 if pretty else None).split("\n")


def print_lines(lines: Iterable[str]) -> None:
    """Write lines to stdout as UTF-8, regardless of the locale.

    Much of the text comes from other programs, so newlines within a value are escaped, and colours are the only control
    sequences that reach a terminal.
    """
    sanitize = terminal_line if is_terminal(sys.stdout) else str
    text = "".join(f"{sanitize(one_line(line))}\n" for line in lines)
    sys.stdout.flush()
    sys.stdout.buffer.write(text.encode("utf-8", "surrogateescape"))
    sys.stdout.buffer.flush()


def wants_colour(stream: IO[str]) -> bool:
    """Whether the stream is a terminal, and neither NO_COLOR nor TERM=dumb is set."""
    return is_terminal(stream) and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def is_terminal(stream: IO[str]) -> bool:
    """Whether the stream reaches a terminal. In a session, the front end owns the terminal and passes its width."""
    return stream.isatty() or "HEADWORKS_COLUMNS" in os.environ


def terminal_width(stream: IO[str]) -> int | None:
    """The width of the terminal in columns, or None if the stream is not a terminal."""
    if not stream.isatty():
        columns = os.environ.get("HEADWORKS_COLUMNS", "")
        return int(columns) if columns.isdecimal() and int(columns) else None
    try:
        return os.get_terminal_size(stream.fileno()).columns or 80
    except OSError:
        return 80
