"""`hw access connect` and `disconnect`: saved names for the addresses of remote platforms."""

import re
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import format_options
from headworks.cli.remote.address import SAVED_NAME, address_of, client_path, parse_address
from headworks.cli.text import columns
from headworks.client.find_home import home_of
from headworks.errors import NotFound, Refused
from headworks.foundation import files


@declare(role=None, recorded=None)
@click.command()
@click.argument("name", required=False)
@click.argument("address", required=False)
@format_options
@click.pass_obj
def connect(cli: CliContext, name: str | None, address: str | None) -> None:
    """Save a name for a remote platform, or list the saved names.

    ADDRESS is `ssh://[USER@]HOST[:PORT][/HOME]`. Afterwards, `hw --home NAME` runs commands there.
    """
    directory = Path(client_path("names"))
    if name is not None:
        if address is None or not re.fullmatch(SAVED_NAME, name):
            raise click.UsageError("specify a name and an address, as in `hw access connect plant ssh://HOST`")
        parse_address(address)
        if home_of(name).exists():
            raise Refused(f"cannot save the name {name}: a local platform has it", hint="choose another name")
        directory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        directory.mkdir(exist_ok=True)
        files.replace(directory / name, f"{address}\n".encode(), durable=True)
    rows = [[path.name, address_of(path.name)] for path in sorted(directory.glob(name or "*"))]
    cli.show(
        {"schema": "hw.remotes/1", "remotes": [{"name": row[0], "address": row[1]} for row in rows]},
        lambda _, display: columns(["NAME", "ADDRESS"], rows, display) if rows else ["no saved names"],
        lambda _: [row[0] for row in rows],
    )


@declare(role=None, recorded=None)
@click.command()
@click.argument("name")
def disconnect(name: str) -> None:
    """Remove the saved name of a remote platform."""
    if not re.fullmatch(SAVED_NAME, name) or not address_of(name):
        raise NotFound(f"cannot find the saved name {name}", hint="run `hw access connect` to list them")
    files.remove_durably(Path(client_path("names", name)))
