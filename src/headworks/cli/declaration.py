"""Declares at a command's definition who may run it over SSH, how its changes are recorded, and whether it needs Linux.

    @declare(role="viewer", in_app=True, recorded=None)
    @click.command()
    def ps(...) -> None:

The API checks every request again. But commands also read the home, the broker and the boot process directly, so before
opening one to another role, check what it reads and which of its options name files.

Read next: `remote/policy.py`, `recorded_commands.py` and `linux_commands.py`, which act on the declarations.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Literal, NamedTuple

import click

lazy from headworks.roles import Role

# With "by_api", the endpoints record the changes, and the command calls `record_change` for any others.
Recorder = Literal["by_api", "by_command"]
_ATTRIBUTE = "headworks_declaration"  # on the command, so that aliases and guarded copies keep it


class Declaration(NamedTuple):
    """The properties of one command. Parameters have their names in click."""

    roles: tuple[Role, ...]  # over SSH, any of these suffices; if empty, even an administrator is refused
    recorded: Recorder | None  # None if it does not change the platform
    in_app: bool = False  # it can be limited to one app
    linux_feature: str = ""  # on other systems, it is refused with the name of this feature
    admin_parameters: tuple[str, ...] = ()  # need the role admin
    server_parameters: tuple[str, ...] = ()  # are refused over SSH
    package_parameter: str = ""  # a name or a path; a path is refused over SSH
    sent_paths: tuple[str, ...] = ()  # are sent from the client, like every `click.File`; other paths are refused
    reads_stdin: bool = False  # even without a `-` among its arguments
    writes_stdout: bool = False  # `-` means stdout
    is_privileged: bool = False  # it reads the configuration or starts the broker, which the API reserves for admins


UNDECLARED = Declaration(roles=(), recorded="by_command")


def declare[Command: click.Command](
    *, role: Role | tuple[Role, ...] | None, recorded: Recorder | None, **properties: Any
) -> Callable[[Command], Command]:
    """Attach a `Declaration` to a command. With `role=None`, it cannot run over SSH."""
    roles = (role,) if isinstance(role, str) else role or ()
    declaration = Declaration(roles, recorded, **properties)

    def attach(command: Command) -> Command:
        setattr(command, _ATTRIBUTE, declaration)
        return command

    return attach


def declaration_of(command: click.Command) -> Declaration:
    """The declaration of a command. Without one, it is refused over SSH and always recorded."""
    return getattr(command, _ATTRIBUTE, UNDECLARED)
