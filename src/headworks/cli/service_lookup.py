"""Finds the provisioned service that a command names."""

from headworks.cli.commands.configuration import applied
from headworks.cli.context import CliContext
from headworks.errors import NotFound
from headworks.names import short
lazy from headworks.model.specs import PlatformSpec, UnitSpec


def find_service(cli: CliContext, name: str) -> tuple[PlatformSpec, UnitSpec]:
    """The applied platform, and the main unit of a service on this node."""
    platform = applied(cli.client(), everything=True)
    unit = platform.units.get(f"main/{short(name)}") if platform else None
    if unit is None or unit.provides is None or unit.here == ():
        raise unknown_service(name)
    return platform, unit


def unknown_service(name: str) -> NotFound:
    """The error for a name that is not a service."""
    return NotFound(f"cannot find the service {name!r} on this node", hint="list services with `hw service ls`")
