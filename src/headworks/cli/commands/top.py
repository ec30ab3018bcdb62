"""`hw top`: the live view, which `hw up` also shows. It is implemented in `cli/top/`.

In `hw up`, Ctrl-C asks whether to detach or stop. A second Ctrl-C, or losing the terminal, leaves the platform running.
Without a terminal, `hw up` prints a line for each state change.
"""

# ruff: noqa: TID251 (needs Linux)

import os
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any
lazy import termios
lazy import tty
lazy from types import FrameType

import click

from headworks.cli.context import CliContext, cannot_write
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.cli.progress import Progress
from headworks.cli.text import wrap_line
from headworks.client import Client
from headworks.client.find_home import command
from headworks.client.responses import Units
from headworks.client.waiting import trouble_of
from headworks.errors import Error, Refused
from headworks.exit_codes import Exit
from headworks.native import IS_LINUX
lazy from headworks.cli.commands.down import stop_platform
lazy from headworks.cli.replicated_services import check_shutdown
lazy from headworks.cli.top.live_view import watch
lazy from headworks.cli.top.screen import can_draw

POLL_INTERVAL_S = 1.0
QUESTION = "\n  d, Ctrl-C  detach and keep running   s  stop everything   other keys  back\n"
ALTERNATIVES_HINT = "use `hw ps` or `hw events -f` instead"


@declare(role="admin", recorded="by_api", linux_feature="the live view", reads_stdin=True)
@click.command()
@home_option
@click.pass_obj
def top(cli: CliContext) -> None:
    """Monitor the platform in a live terminal view.

    Problems are listed first, with causes and suggested fixes. Select a unit to view its logs or to start, stop or
    restart it. Press `?` for keyboard shortcuts.
    """
    if not _is_drawable():
        is_terminal = sys.stdin.isatty() and sys.stdout.isatty()
        reason = (
            f"TERM={os.environ.get('TERM', '')} does not support cursor movement" if is_terminal else "not a terminal"
        )
        raise Refused(f"cannot draw a live view: {reason}", hint=ALTERNATIVES_HINT)
    client = cli.all_nodes().at_once()
    try:
        watch(cli, client, client.units(), "q quit")
    except KeyboardInterrupt:
        pass


def _is_drawable() -> bool:
    """Whether stdin and stdout are a terminal that supports cursor movement."""
    return sys.stdout.isatty() and sys.stdin.isatty() and can_draw(os.environ)


def stay(cli: CliContext, client: Client, notice: str = "") -> None:
    """Show the platform until the user detaches or stops it: the foreground mode of `hw up`."""
    if not (IS_LINUX and _is_drawable()):
        _print_changes(cli, client)
        return
    while (units := client.units_or_none()) is not None:
        try:
            watch(cli, client, units, "q detach or stop", notice)
            return
        except KeyboardInterrupt:
            pass
        try:
            cli.message(QUESTION)
            key = _key()
        except KeyboardInterrupt:
            key = "d"
        _erase_question(cli)
        if key in ("d", "s", "\x03"):  # a Ctrl-C typed while the view had the terminal arrives as a character
            break
    else:
        cli.message(f"{cli.platform} was stopped")
        return
    if key == "s":
        check_shutdown(cli)
        stop_platform(cli)
    else:
        print_detached(cli)


def _erase_question(cli: CliContext) -> None:
    """Erase the prompt, so that repeated prompts do not accumulate on the screen."""
    if sys.stderr.isatty():
        width = cli.display(sys.stderr).width
        lines = sum(len(wrap_line(line, width)) for line in QUESTION.split("\n"))
        print(f"\r\x1b[{lines}A\x1b[J", end="", file=sys.stderr, flush=True)


def _key() -> str:
    """Read one key without waiting for Enter. Unlike click.getchar, this keeps type-ahead."""
    with _single_keys():
        return os.read(sys.stdin.fileno(), 1).decode("ascii", "replace").lower()


@contextmanager
def _single_keys() -> Iterator[None]:
    """Put the terminal in cbreak mode: no line buffering or echo, but Ctrl-C still raises SIGINT."""
    terminal = sys.stdin.fileno()
    before = termios.tcgetattr(terminal)
    try:
        tty.setcbreak(terminal, termios.TCSADRAIN)
        yield
    finally:
        termios.tcsetattr(terminal, termios.TCSADRAIN, before)


def print_detached(cli: CliContext) -> None:
    """Tell the user that the platform keeps running."""
    hw = command(cli.home)
    cli.message(f"{cli.platform} keeps running; inspect it with `{hw} ps` or `{hw} logs -f`, stop it with `{hw} down`")


def _print_changes(cli: CliContext, client: Client) -> None:
    """Print a line for each state change until a signal ends this command. The platform keeps running."""
    cli.message("reporting changes until interrupted; use `hw up -d` to return immediately")
    progress, last_problem = Progress(cli, (), at_once=True), ""
    received = _record_signals(signal.SIGINT, signal.SIGTERM)
    try:
        while not received:
            try:
                response = client.fetch(Units, "GET", "/v1/units")
                progress.update(response["units"])
                if (problem := trouble_of(response)) != last_problem:
                    cli.message(
                        cannot_write(problem) if problem else "state can be persisted again", "red" if problem else ""
                    )
                last_problem = problem
            except Error as error:
                if client.units_or_none() is None:
                    cli.message(f"{cli.platform} was stopped")
                    return
                cli.message(error.message)
            time.sleep(POLL_INTERVAL_S)
    except KeyboardInterrupt, SystemExit:
        pass
    print_detached(cli)
    raise click.exceptions.Exit(Exit.TERMINATED if signal.SIGTERM in received else Exit.INTERRUPTED)


def _record_signals(*numbers: signal.Signals) -> list[int]:
    """Return a list that collects these signals from now on.

    The existing handlers still raise, but Python discards an exception raised during a finalizer, for example at the
    end of an import.
    """
    received: list[int] = []
    for number in numbers:
        before = signal.getsignal(number)
        if callable(before):  # otherwise it is ignored, as in a shell's background job

            def record(
                number: int, frame: FrameType | None, before: Callable[[int, FrameType | None], Any] = before
            ) -> None:
                received.append(number)
                before(number, frame)

            signal.signal(number, record)
    return received
