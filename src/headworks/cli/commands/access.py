"""`hw access`: grants, lists and revokes access to the platform."""

from datetime import datetime
from typing import BinaryIO
from urllib.parse import quote

import click

from headworks.cli.commands.console import START_TIMEOUT_S
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.remote.saved_commands import connect, disconnect
from headworks.cli.text import Display, age, columns
from headworks.client import ANY_BYTES, CHANGE_S
from headworks.client.find_home import is_running
from headworks.client.responses import GivenAccess, GrantList
from headworks.errors import Unavailable
from headworks.foundation.durations import duration
from headworks.home import Layout
from headworks.operations.times import default_zone
from headworks.roles import INCLUDED_ROLES
lazy from headworks.host.authorized_keys import KEY_CHARS_MAX, parse_public_key
lazy from headworks.operations.stopped_grants import stored_grants


@click.group()
def access() -> None:
    """Grant and revoke access for people and programs."""


access.add_command(connect)
access.add_command(disconnect)


def _lifetime(_: click.Context, __: click.Parameter, text: str) -> float | None:
    if text == "never":
        return None
    try:
        seconds = duration(text)
    except ValueError:
        seconds = 0.0
    if seconds <= 0:
        raise click.BadParameter("use a duration such as 12h or 90d, or `never`")
    return seconds


@declare(role="admin", recorded="by_api")
@access.command()
@click.argument("name")
@click.option("--role", type=click.Choice(list(INCLUDED_ROLES)), required=True, help="The role to grant.")
@click.option("--app", metavar="APP", help="Limit the grant to this app. Required for a deployer.")
@click.option("--key", "keys", type=click.File("rb"), multiple=True, help="An SSH public key. Repeatable.")
@click.option("--token", is_flag=True, help="Create a token for the console and its API, and print it once.")
@click.option(
    "--expires", metavar="DURATION", default="never", callback=_lifetime, help="Lifetime, such as 90d. Default: never."
)
@output_options
@click.pass_obj
def add(
    cli: CliContext,
    *,
    name: str,
    role: str,
    app: str | None,
    keys: tuple[BinaryIO, ...],
    token: bool,
    expires: float | None,
) -> None:
    """Grant a role to a person or program.

    A key can run the role's hw commands over SSH, but gets no shell. For a login in a browser, follow with `hw access
    link NAME`. Changes made with the grant are recorded under NAME.
    """
    public_keys = [parse_public_key(file.read(KEY_CHARS_MAX + 1).decode(errors="replace")) for file in keys]
    body = {"name": name, "role": role, "app": app, "expires_s": expires, "keys": public_keys, "token": token}
    response = cli.client().fetch(GrantList, "POST", "/v1/access", body, timeout_s=CHANGE_S)
    if token:
        cli.show(response, lambda data, _: [data["token"]], lambda data: [data["token"]])
    else:
        cli.show(response, _table, _names)
    if not token and not keys:
        cli.message(f"create a login link with `hw access link {name}`", "dim")
    _warn(cli, response)


@declare(role="admin", recorded=None)
@access.command()
@output_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List grants with their keys, tokens, links and sessions."""
    response = _request(cli, "GET", "/v1/access")
    cli.show(response, _table, _names)
    _warn(cli, response)


@declare(role="admin", recorded="by_api")
@access.command()
@click.argument("name")
@output_options
@click.pass_obj
def rm(cli: CliContext, name: str) -> None:
    """Revoke a grant, or one key, token or session.

    NAME is a name or an ID from `hw access ls`. Open sessions and commands end immediately. The command fails if a
    server has not confirmed the revocation; that server receives it when it reconnects.
    """
    response = _request(cli, "POST", f"{_path(name)}/revoke", revoke=name)
    if servers := [server["node"] for server in response["unconfirmed"]]:
        _warn(cli, response)
        hint = "it is in effect on all other servers, and is retried automatically; check with `hw access ls`"
        if not is_running(cli.home):
            hint = "it is in effect only on this server; start the platform, or repeat the command on another server"
        raise Unavailable(
            f"cannot confirm the revocation on {', '.join(servers)}, which may still accept {name}",
            hint=hint,
            code="unconfirmed",
        )
    cli.show(response, lambda *_: [f"revoked {name}"], lambda _: [name])


@declare(role="admin", recorded="by_api")
@access.command()
@click.argument("name")
@output_options
@click.pass_obj
def link(cli: CliContext, name: str) -> None:
    """Print a console login link for a grant.

    The link is single-use and expires after 10 minutes.
    """
    client = cli.client()
    client.call("POST", "/v1/console", timeout_s=START_TIMEOUT_S)
    response = client.fetch(GivenAccess, "POST", f"{_path(name)}/link")
    cli.show(response, lambda data, _: [data["url"]], lambda data: [data["url"]])


@declare(role="admin", recorded="by_api")
@access.command()
@output_options
@click.pass_obj
def resume(cli: CliContext) -> None:
    """Accept the grants that were restored from a backup.

    First remove those that were revoked after the backup was made.
    """
    response = _request(cli, "POST", "/v1/access/resume", resume=True)
    cli.show(response, _table, _names)
    _warn(cli, response)


def _request(cli: CliContext, method: str, path: str, *, revoke: str | None = None, resume: bool = False) -> GrantList:
    """Send a request, or use the files if the platform is stopped."""
    try:
        return cli.client().fetch(GrantList, method, path, timeout_s=CHANGE_S)
    except Unavailable:
        if is_running(cli.home) or not (cli.home / Layout.RUNTIME).is_dir():
            raise
    return stored_grants(cli.home, revoke=revoke, resume=resume)


def _path(name: str) -> str:
    return f"/v1/access/{quote(name, safe='', errors=ANY_BYTES)}"


def _warn(cli: CliContext, response: GrantList) -> None:
    for server in response["unconfirmed"]:
        cli.message(f"{server['node']} has not confirmed the latest change: {server['reason']}", "yellow")


def _names(response: GrantList) -> list[str]:
    return list(dict.fromkeys(grant["name"] for grant in response["grants"]))


def _table(response: GrantList, display: Display) -> list[str]:
    rows = []
    for grant in response["grants"]:
        holder = [grant["name"], grant["role"], grant["app"] or "-"]
        status = "suspended" if grant["suspended"] else ""
        for credential in grant["credentials"]:
            holder_device = credential["fingerprint"] or credential["browser"]
            note = status or (holder_device if credential["here"] else "on another server")
            used = age(credential["used_at"], display) if credential["used_at"] else "-"
            times = age(credential["since_at"], display), used, _expiry(credential["until_at"])
            rows.append([*holder, credential["kind"], credential["id"], *times, note])
        if not grant["credentials"]:
            rows.append([*holder, "-", "-", age(grant["since_at"], display), "-", _expiry(grant["until_at"]), status])
    if not rows:
        return ["no grants; create one with `hw access add`"]
    return columns(["NAME", "ROLE", "APP", "KIND", "ID", "AGE", "USED", "EXPIRES", "NOTE"], rows, display)


def _expiry(until_at: float) -> str:
    return f"{datetime.fromtimestamp(until_at, default_zone()):%Y-%m-%d %H:%M}" if until_at else "never"
