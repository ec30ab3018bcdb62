"""`hw session`, `sessions`: opens an interactive session, and lists the sessions of all users.

Each session is a separate process (`headworks/session/`). Read next: `cli/session_terminal.py`, its client.
"""

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options
from headworks.cli.text import Display, age, columns
from headworks.client.responses import Sessions
from headworks.errors import Refused
lazy from headworks.cli.session_terminal import run
lazy from headworks.foundation.durations import duration


def _duration(_: click.Context, __: click.Parameter, text: str | None) -> float | None:
    try:
        return None if text is None else duration(text)
    except ValueError as error:
        raise Refused(f"cannot use this duration: {error}") from None


@declare(role="admin", recorded="by_api", linux_feature="sessions", reads_stdin=True)
@click.command()
@click.option("-c", "--command", "lines", metavar="LINE", multiple=True, help="Run this command. Repeatable.")
@click.option(
    "--for",
    "for_s",
    metavar="DURATION",
    callback=_duration,
    help="Keep the session open this long afterwards, so that timers and triggers can fire.",
)
@home_option
@click.pass_obj
def session(cli: CliContext, lines: tuple[str, ...], for_s: float | None) -> int:
    """Open an interactive shell with timers and triggers.

    Enter any command without the `hw` prefix, a timer such as `every 5s: ps`, or a trigger such as `on web failed: why
    web`. Enter `help` for the syntax. Timers and triggers end with the session. If stdin is a pipe, each line is run as
    a command.
    """
    return run(cli, lines, for_s)


@declare(role="admin", recorded=None, linux_feature="sessions")
@click.command()
@click.option("-a", "--all", "ended_too", is_flag=True, help="Include closed sessions.")
@output_options
@click.pass_obj
def sessions(cli: CliContext, ended_too: bool) -> None:
    """List interactive sessions."""
    response = cli.client().fetch(Sessions, "GET", "/v1/sessions", all=1 if ended_too else None)
    cli.show(response, session_table, lambda data: [entry["id"] for entry in data["sessions"]])


def session_table(response: Sessions, display: Display) -> list[str]:
    """`hw.sessions/1` as a table."""
    if not response["sessions"]:
        return ["no sessions"]
    rows = [
        [
            row["id"], row["by"], row["terminal"] or "-", age(row["since_at"], display), str(row["pid"] or "over"),
            str(row["timers"]), str(row["triggers"]),
        ]
        for row in response["sessions"]
    ]  # fmt: skip
    return columns(["ID", "BY", "TERMINAL", "SINCE", "PID", "TIMERS", "TRIGGERS"], rows, display)
