"""The pointer to the console that `hw up` shows for a platform with dashboards."""

import sys
from contextlib import suppress

from headworks.cli.commands.console import login_link
from headworks.client import Client
from headworks.client.find_home import command
from headworks.errors import Error
from headworks.model.specs import PlatformSpec


def console_offer(client: Client, spec: PlatformSpec) -> str:
    """A login link is a credential, so it appears only on a terminal."""
    if spec.console is not None and sys.stdin.isatty() and sys.stderr.isatty():
        with suppress(Error):  # `hw console` explains it
            return f"console login, valid once (`hw console` prints another): {login_link(client, 'operator')['url']}"
    return f"run `{command(client.home)} console` to open the dashboards"
