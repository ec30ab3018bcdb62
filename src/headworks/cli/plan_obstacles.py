"""Reports a plan that cannot be applied. Its obstacle is the error with which applying it would fail."""

import click
lazy import msgspec

from headworks.cli.context import CliContext
from headworks.client import CHANGE_S, Client
from headworks.client.grant import as_platform
from headworks.errors import Error, from_dict
lazy from headworks.model.changes import SettingChange
lazy from headworks.model.specs import PlatformSpec


def check_config(client: Client, spec: PlatformSpec) -> tuple[Error | None, list[SettingChange]]:
    """Ask the system process whether it would accept a configuration, and which settings delete stored data."""
    with as_platform():  # a planner may not apply configurations
        response = client.call("POST", "/v1/config/check", msgspec.to_builtins(spec), timeout_s=CHANGE_S)
    obstacle = from_dict(response["obstacle"]) if response["obstacle"] else None
    return obstacle, msgspec.convert(response.get("deletions", []), list[SettingChange])


def reason_of(obstacle: Error) -> str:
    """The cause and the remedy, without the leading "cannot …:"."""
    cause = obstacle.message.partition(": ")[2] or obstacle.message
    return f"{cause}; {obstacle.hint}" if obstacle.hint else cause


def obstacle_line(obstacle: Error) -> str:
    """The last line of the plan."""
    return f"this plan cannot be applied, because {reason_of(obstacle)}"


def conclude(cli: CliContext, obstacle: Error | None) -> None:
    """After the plan is printed, exit with the status of its obstacle."""
    if obstacle is None:
        return
    if not cli.is_person:
        cli.message(obstacle_line(obstacle), "red")
    raise click.exceptions.Exit(obstacle.exit_code)
