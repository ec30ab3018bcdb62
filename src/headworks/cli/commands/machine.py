"""`hw machine`: detects and repairs configuration drift with pyinfra. It needs no platform."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.client import Answer
from headworks.exit_codes import Exit
from headworks.foundation.sizes import pluralize
from headworks.native.accounts import Account, account_named
from headworks.operations.machine.configuration import MachineDescription


def _users(_: click.Context, __: click.Parameter, names: tuple[str, ...]) -> list[Account]:
    users = []
    for name in names:
        try:
            users.append(account_named(name))
        except KeyError:
            raise click.BadParameter(f"unknown user {name!r}") from None
    return users


file_argument = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
trust_option = click.option(
    "--trust", metavar="USER", multiple=True, callback=_users, help="As root, also run files owned by USER. Repeatable."
)


@click.group()
def machine() -> None:
    """Detect and repair drift in the machine's configuration."""


@declare(role="admin", recorded=None, linux_feature="machine configuration")
@machine.command()
@file_argument
@trust_option
@output_options
@click.pass_obj
def check(cli: CliContext, file: Path, trust: list[Account]) -> None:
    """Compare this machine with a pyinfra deploy file.

    Lists the operations that would make a change, and exits with status 3 if there are any. The recipe `machine` runs
    this command on a schedule.
    """
    description = MachineDescription(file, trust)
    _report(cli, description, f"repair it with `sudo hw machine repair {shlex.quote(str(description.file))}`")


@declare(role="admin", recorded=None, linux_feature="machine configuration")
@machine.command()
@file_argument
@trust_option
@output_options
@click.pass_obj
def repair(cli: CliContext, file: Path, trust: list[Account]) -> None:
    """Apply a pyinfra deploy file to this machine.

    Usually needs sudo. Root refuses to run FILE if another user can modify anything in its directory. Afterwards the
    machine is checked again, and the command exits with status 3 if drift remains.
    """
    description = MachineDescription(file, trust)
    description.apply()
    _report(cli, description, "it persists after the repair, so check that these operations are idempotent")


def _report(cli: CliContext, description: MachineDescription, advice: str) -> None:
    operations, drift = description.check()
    result = {"schema": "hw.machine-drift/1", "file": str(description.file), "operations": operations, "drift": drift}
    cli.show(result, _view, lambda _: drift)
    if drift:
        cli.message(f"drift in {len(drift)} of {pluralize(operations, 'operation')}; {advice}", "yellow")
        raise click.exceptions.Exit(Exit.UNMET)


def _view(result: Answer, _: Display) -> Iterator[str]:
    yield from (f"drift: {name}" for name in result["drift"])
    if not result["drift"]:
        yield f"no drift in {pluralize(result['operations'], 'operation')}"
