"""`hw console`: starts the web console and manages access to it.

The server is in `headworks/console/`.
"""

lazy from urllib.parse import quote

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options
from headworks.cli.text import Display, age, columns
from headworks.client import ANY_BYTES, Client
from headworks.client.responses import AccessList, GivenAccess

START_TIMEOUT_S = 60.0  # allows for a first start on a busy machine


@declare(role="viewer", recorded="by_api")
@click.group(invoke_without_command=True)
@click.option("--viewer", is_flag=True, help="Grant read-only access.")
@output_options
@click.pass_context
def console(context: click.Context, viewer: bool) -> None:
    """Open the web console.

    Starts the console if necessary and prints a single-use login link that expires after 10 minutes. To start the
    console with the platform, add `console: {}` to platform.yaml.
    """
    if context.invoked_subcommand is not None:
        return
    cli = context.find_object(CliContext) or CliContext()
    client = cli.client()
    response = login_link(client, "viewer" if viewer else "operator")
    cli.show(response, lambda data, _: [data["url"]], lambda data: [data["url"]])
    if cli.is_person:
        is_local = response["url"].startswith(("http://127.", "http://localhost", "http://[::1]"))
        advice = "; for remote access, forward the port with ssh -L" if is_local else ""
        cli.message(f"this single-use link expires in 10 minutes{advice}", "dim")


@declare(role="admin", recorded=None)
@console.command()
@output_options
@click.pass_obj
def tokens(cli: CliContext) -> None:
    """List tokens and open sessions."""
    response = cli.client().fetch(AccessList, "GET", "/v1/console/access")
    cli.show(response, _table, lambda data: [grant["name"] for grant in data["access"] if grant["kind"] == "token"])


def _table(response: AccessList, display: Display) -> list[str]:
    if not response["access"]:
        return ["no tokens and no sessions"]
    rows = [
        [grant["kind"], grant["name"], grant["role"], age(grant["since_at"], display)] for grant in response["access"]
    ]
    return columns(["KIND", "NAME", "ROLE", "AGE"], rows, display)


@declare(role="admin", recorded="by_api")
@console.command()
@click.argument("name")
@home_option
@click.pass_obj
def rm(cli: CliContext, name: str) -> None:
    """Revoke a token and end its sessions."""
    cli.client().call("DELETE", f"/v1/console/access/{quote(name, safe='', errors=ANY_BYTES)}")


@declare(role="admin", recorded="by_api")
@console.command()
@home_option
@click.pass_obj
def stop(cli: CliContext) -> None:
    """Stop a console started by `hw console`."""
    cli.client().call("DELETE", "/v1/console")


def login_link(client: Client, role: str) -> GivenAccess:
    """Start the console if necessary, and create a single-use link."""
    client.call("POST", "/v1/console", timeout_s=START_TIMEOUT_S)
    return client.fetch(GivenAccess, "POST", "/v1/console/access", {"role": role})
