"""Decides from a command's declaration whether a grant may run it over SSH, and whether it needs stdin. Pure."""

from collections.abc import Mapping
from typing import Any

from headworks.cli.declaration import Declaration
from headworks.errors import Denied, Refused
from headworks.roles import includes, outside_app


def check_command(command: str, declaration: Declaration, role: str, app: str) -> None:
    """Raise Denied or Refused unless a grant may run the command."""
    if not declaration.roles:
        raise Refused(f"cannot run `hw {command}` over SSH", hint="log in to the server and run it there")
    if not any(includes(role, needed) for needed in declaration.roles):
        needs = " or ".join(declaration.roles)
        raise Denied(f"cannot run `hw {command}`: it needs the role {needs}, and your grant has the role {role}")
    if app and not declaration.in_app:
        raise outside_app(f"run `hw {command}`", app)


def reads_stdin(command: str, declaration: Declaration, parameters: Mapping[str, Any]) -> bool:
    """Whether the client has to forward its stdin."""
    if command == "up":
        return not (parameters["detach"] or parameters["wait"])
    if command == "topic produce" and not parameters["values"] and not parameters["csv_file"]:
        return True
    has_dash = any(value in ("-", ("-",)) for value in parameters.values())
    return declaration.reads_stdin or (has_dash and not declaration.writes_stdout)
