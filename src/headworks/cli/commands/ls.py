"""`hw ls`: lists this user's platforms under the names that `--home` accepts."""

import os

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import format_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.boot import pid_of
from headworks.client.find_home import known_homes, name_of, shown_name
from headworks.config.reading.applied_from import applied_from

STATE_COLOURS = {"running": "green", "stopped": "dim"}


@declare(role=None, recorded=None)
@click.command()
@format_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List your platforms on this machine.

    Use `--home NAME` to select a platform from any directory.
    """
    platforms = []
    for home in known_homes():
        boot = pid_of(home)
        platforms.append(
            {
                "name": name_of(home),
                "platform": shown_name(home),  # the name in its configuration
                "state": "stopped" if boot is None else "running",
                "folder": applied_from(home).folder or None,  # the directory of its configuration
                "home": str(home),
                "boot_pid": boot,
            }
        )
    response: Answer = {"schema": "hw.ls/1", "platforms": platforms}
    cli.show(response, view, lambda data: [entry["name"] for entry in data["platforms"]])
    if cli.is_person and not platforms:
        cli.message("no platforms yet; create one with `hw init DIRECTORY` and start it with `hw up DIRECTORY`")


def view(response: Answer, display: Display) -> list[str]:
    """One line for each platform."""
    rows = []
    for platform in response["platforms"]:
        alias = "" if platform["platform"] == platform["name"] else f" (platform: {platform['platform']})"
        state, directory = platform["state"], platform["folder"] or ""
        missing = "" if not directory or os.path.isdir(directory) else " (missing)"
        rows.append([f"{platform['name']}{alias}", display.paint(state, STATE_COLOURS[state]), f"{directory}{missing}"])
    return columns(["PLATFORM", "STATE", "DIRECTORY"], rows, display) if rows else []
