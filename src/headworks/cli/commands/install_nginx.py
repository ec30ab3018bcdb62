"""`hw install-nginx`: makes this node reachable through port 443 alone. See `operations/machine/nginx_service.py`."""

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.operations.machine.nginx_service import (
    NO_SSH,
    install,
)


@declare(role="admin", recorded="by_command", linux_feature="the proxy")
@click.command("install-nginx")
@click.option(f"--ssh/{NO_SSH}", default=None, help="Also forward SSH (default: if sshd is installed).")
@home_option
@click.pass_obj
def install_nginx(cli: CliContext, ssh: bool | None) -> None:
    """Route this node's traffic through port 443 with nginx.

    nginx forwards connections from other nodes to the platform, and SSH connections to sshd. Requires root, systemd and
    nginx with the `stream` module. The command is idempotent. --ssh also exempts nginx from sshd's per-address
    penalties, which would block all clients at once.
    """
    cli.stays_root = True
    install(cli.message, cli.client(), ssh=ssh)
