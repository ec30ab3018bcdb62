"""Refuses the commands that declare a `linux_feature`. On other systems, they work only with `--home ssh://…`."""

from functools import partial
from typing import Any

import click

from headworks.cli.declaration import declaration_of
from headworks.errors import Refused
from headworks.portability import linux_only


def disable_linux_commands(command: click.Command) -> None:
    """Replace the callbacks of such commands, so that their help remains available."""
    if isinstance(command, click.Group):
        for subcommand in command.commands.values():
            disable_linux_commands(subcommand)
    if feature := declaration_of(command).linux_feature:
        command.callback = partial(_refuse, feature)


def _refuse(feature: str, /, **_: Any) -> None:
    if click.get_current_context().invoked_subcommand is None:
        hint = "to run this command on a Linux server, add --home ssh://SERVER"
        raise Refused(linux_only(feature), hint=hint, code="needs_linux")
