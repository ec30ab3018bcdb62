"""`hw install-service`: installs a service that starts the platform at boot.

Read next: `operations/machine/systemd_service.py` and `operations/portable_service.py`.
"""

import sys
from pathlib import Path

import click

from headworks.cli.context import CliContext, print_lines
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.native import IS_LINUX
from headworks.native.terminals import is_terminal
lazy from headworks.native.services import describe
lazy from headworks.operations import portable_service
lazy from headworks.operations.machine import systemd_service


@declare(role="admin", recorded="by_command")
@click.command("install-service")
@click.option("--print", "only_print", is_flag=True, help="Print the service definition without installing it.")
@click.option("--remove", is_flag=True, help="Remove the service definition. The platform keeps running.")
@home_option
@click.pass_obj
def install_service(cli: CliContext, only_print: bool, remove: bool) -> None:
    """Install a service that starts the platform at boot.

    The service runs as the platform's owner. With systemd and launchd, root installs a system service, and other users
    a user service. Windows requires an administrator's terminal and the owner's password, which can also be piped to
    stdin, and refuses code that other accounts can modify.
    """
    if only_print and remove:
        raise click.UsageError("--print and --remove are mutually exclusive")
    cli.stays_root = True
    home = cli.home.absolute()
    if not IS_LINUX:
        _manage_portable_service(cli, home, only_print=only_print, remove=remove)
        return
    if remove:
        systemd_service.uninstall(cli.message, home)
    elif only_print:
        print_lines(systemd_service.unit_file_of(home).splitlines())
    else:
        systemd_service.install(cli.message, home)


def _manage_portable_service(cli: CliContext, home: Path, *, only_print: bool, remove: bool) -> None:
    if remove:
        portable_service.uninstall(cli.message, home)
    elif only_print:
        print_lines(describe(portable_service.definition_of(home)).splitlines())
    else:
        portable_service.install(cli.message, home, _ask_password)


def _ask_password(user: str) -> str:
    if is_terminal(0):
        return str(click.prompt(f"Password of {user}", hide_input=True, err=True))
    return sys.stdin.readline().rstrip("\r\n")
