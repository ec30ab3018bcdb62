"""`hw install-service`: installs a systemd service that starts the platform at boot.

Read next: `operations/machine/systemd_service.py`.
"""

from __future__ import annotations

import click

from headworks.cli.context import CliContext, print_lines
from headworks.cli.options import home_option
from headworks.operations.machine.systemd_service import (
    install,
    uninstall,
    unit_file_of,
)


@click.command("install-service")
@click.option("--print", "only_print", is_flag=True, help="Print the unit file without installing it.")
@click.option("--remove", is_flag=True, help="Remove the unit file. The platform keeps running.")
@home_option
@click.pass_obj
def install_service(cli: CliContext, only_print: bool, remove: bool) -> None:
    """Install a systemd service that starts the platform at boot.

    Installs a system service when run as root, and a user service otherwise. The service runs as the platform's owner.
    """
    if only_print and remove:
        raise click.UsageError("--print and --remove are mutually exclusive")
    cli.stays_root = True
    home = cli.home.absolute()
    if remove:
        uninstall(cli.message, home)
    elif only_print:
        print_lines(unit_file_of(home).splitlines())
    else:
        install(cli.message, home)
