"""`hw service export`, `import` and `clone`: the database of one app on a provisioned service."""

import sys
from collections.abc import Callable
from pathlib import Path
from typing import IO

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option
from headworks.cli.service_lookup import find_service
from headworks.client import name_of
from headworks.client.responses import Units
from headworks.errors import Error, Refused
from headworks.foundation import files
from headworks.model.limits import NAME
from headworks.names import short
lazy from headworks.cli.progress import until_closed
lazy from headworks.model.recipes.bindings import clients_of
lazy from headworks.operations.backup.writing import stored_state
lazy from headworks.operations.services.databases import Databases
lazy from headworks.operations.services.removal import exclusive_change

replace_option = click.option("--replace", is_flag=True, help="Replace a database that already has tables.")


def _app(_context: click.Context, _parameter: click.Parameter, name: str) -> str:
    if not NAME.fullmatch(name):
        raise click.BadParameter("expected the name of an app, or `main` for platform.yaml")
    return name


@declare(role="admin", recorded=None, linux_feature="recipes", writes_stdout=True)
@click.command("export")
@click.argument("name")
@click.argument("app", callback=_app)
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--overwrite", is_flag=True, help="Replace FILE if it exists.")
@home_option
@click.pass_obj
def export_database(cli: CliContext, name: str, app: str, file: str, overwrite: bool) -> None:
    """Write an app's database to a file.

    The dump is consistent, and the app keeps running. FILE may be `-` for stdout.
    """
    databases = _databases(cli, name)
    if file == "-":
        databases.export(app, sys.stdout.buffer)
        return
    if Path(file).exists() and not overwrite:
        raise Refused(f"cannot write {file}: it already exists", hint="pass --overwrite to replace it")
    with files.creating(Path(file), overwrite=overwrite, mode=0o600) as output:
        databases.export(app, output)
    cli.message(f"exported the database of {app} to {file}")


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@click.command("import")
@click.argument("name")
@click.argument("app", callback=_app)
@click.argument("file", type=click.File("rb"))
@replace_option
@home_option
@click.pass_obj
def import_database(cli: CliContext, name: str, app: str, file: IO[bytes], replace: bool) -> None:
    """Load a dump as an app's database.

    The app owns the result, and need not be deployed yet. A dump that fails to load changes nothing. Otherwise the
    running services that use the database are restarted. FILE may be `-` for stdin.
    """
    _change(cli, name, app, lambda databases: databases.load(app, file, replace=replace), replace=replace)


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@click.command("clone")
@click.argument("name")
@click.argument("source", callback=_app)
@click.argument("target", callback=_app)
@replace_option
@home_option
@click.pass_obj
def clone_database(cli: CliContext, name: str, source: str, target: str, replace: bool) -> None:
    """Copy one app's database to another app.

    This works like an export of SOURCE followed by an import into TARGET.
    """
    _change(cli, name, target, lambda databases: databases.clone(source, target, replace=replace), replace=replace)


def _databases(cli: CliContext, name: str) -> Databases:
    home, unit = cli.home.absolute(), find_service(cli, name)[1]
    return Databases(home, stored_state(home), unit.full_name)


def _change(cli: CliContext, name: str, app: str, load: Callable[[Databases], None], *, replace: bool) -> None:
    databases = _databases(cli, name)
    with exclusive_change(cli.home):
        has_data = databases.namespace(app) in databases.with_data()
        if has_data and not replace:
            raise Refused(f"{app} already has data on {databases.name}", hint="pass --replace to replace it")
        load(databases)
    cli.message(f"{'replaced' if has_data else 'loaded'} the database of {app} on {databases.name}")
    _restart_clients(cli, name, app)


def _restart_clients(cli: CliContext, name: str, app: str) -> None:
    """Their connections were closed, and their caches describe the old data."""
    (platform, service), client = find_service(cli, name), cli.client()
    units = {item.unit for item in clients_of(platform.units, service.full_name) if item.namespace == app}
    running = [
        name_of(row)
        for row in cli.all_nodes().fetch(Units, "GET", "/v1/units")["units"]
        if row["kind"] == "service" and row["wanted"] == "up"
        if units & {f"{row['app']}/{row['name']}{suffix}" for suffix in ("", f".{row.get('node')}")}
    ]
    if not units:
        cli.message(f"no unit is bound to the database of {app} yet", "yellow")
    if running:
        names = ", ".join(map(short, running))
        cli.message(f"warning: the new database lacks anything that {names} wrote while it was loading", "yellow")
        request = until_closed(cli, client, client.ask("restart", running), timeout_s=None)
        if request["status"] != "done":
            hint = f"the new data is in place; run `hw why {short(running[0])}`"
            raise Error(f"cannot restart the services of {app}: {request['result']}", hint=hint)
        cli.message(f"restarted {names}")
