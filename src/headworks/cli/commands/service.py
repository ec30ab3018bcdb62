"""`hw service`: manages the services that recipes provide."""

import os
from pathlib import Path

import click
lazy import yaml

from headworks.cli.commands.configuration import applied, layers
from headworks.cli.commands.service_databases import clone_database, export_database, import_database
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options
from headworks.cli.replicated_services import find_replicated, remove_replicated, upgrade_replicated
from headworks.cli.service_lookup import find_service, unknown_service
from headworks.cli.text import Display, age, columns
from headworks.client import Answer
from headworks.client.responses import ReplicatedServices, ServiceList, ServiceShape, Units
from headworks.errors import NotFound, Refused, Unavailable
from headworks.foundation.sizes import size
from headworks.names import short
lazy from headworks.cli.commands.exec_command import exec_in_unit
lazy from headworks.cli.replicated_services import recover_replicated
lazy from headworks.config import Checks, load
lazy from headworks.config.recipes.architecture import SUBDIRS
lazy from headworks.config.recipes.programs import check_packages
lazy from headworks.config.recipes.recipe import RECIPE_FILE, SHIPPED
lazy from headworks.config.recipes.service_keys import VERSION
lazy from headworks.host.data_directories import DataDirectory
lazy from headworks.host.service_data import upgrade_file
lazy from headworks.host.volumes.local import LocalVolume
lazy from headworks.model.supervision.volumes import DATA_SUFFIX, VolumeSpec
lazy from headworks.operations.proxy_setup import NGINX_PACKAGES, uses_proxy
lazy from headworks.operations.services import conda, maven, removal, replicated
lazy from headworks.operations.services.packages import scratch_in
lazy from headworks.operations.services.removal import data_paths
lazy from headworks.operations.services.upgrade import upgrade_service


@click.group()
def service() -> None:
    """Manage databases and other services from recipes."""


@declare(role="viewer", recorded=None, linux_feature="recipes")
@service.command()
@output_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List services, and data that no unit uses."""
    response = cli.all_nodes().fetch(ServiceList, "GET", "/v1/services")
    cli.show(response, _table, lambda _: [row["name"] for row in response["services"]])


def _table(response: ServiceList, display: Display) -> list[str]:
    rows, notes = [], []
    for row in response["services"]:
        name = f"{row['name']}@{row['node']}" if row.get("node") else row["name"]
        port = row["ports"].get("port") or ",".join(map(str, row["ports"].values()))
        cells = [name, row["recipe"], row["version"], row["state"], str(port), size(row["size_bytes"])]
        saved_at = row["last_backup_at"]
        cells += [f"{age(saved_at, display)} ago" if saved_at else "", ", ".join(map(short, row["bindings"]))]
        rows.append([cell or "-" for cell in cells])
        notes += [display.paint(warning, "yellow") for warning in row["warnings"]]
        notes += [f"old data of {name}: {path}" for path in row["old_data"]]
    if not rows:
        return ["no services; declare one in platform.yaml, such as `db: {use: postgresql}`"]
    header = ["SERVICE", "RECIPE", "VERSION", "STATE", "PORT", "SIZE", "BACKUP", "BINDINGS"]
    return [*columns(header, rows, display), *notes]


@declare(role="admin", recorded="by_command", linux_feature="recipes", reads_stdin=True)
@service.command("exec", context_settings={"allow_interspersed_args": False})
@click.argument("name")
@click.argument("command", nargs=-1, required=True)
@home_option
@click.pass_obj
def exec_program(cli: CliContext, name: str, command: tuple[str, ...]) -> None:
    """Run a program with a service's credentials.

    For example, `hw service exec db psql` connects as the administrator. All arguments after NAME belong to the
    program, which runs in the current directory. Otherwise this works like `hw exec`.
    """
    if not (command := command[1:] if command[0] == "--" else command):
        raise click.UsageError("Missing argument 'COMMAND...'.")
    exec_in_unit(cli, find_service(cli, name)[1].full_name, command, keeps_directory=True)


for database_command in (export_database, import_database, clone_database):
    service.add_command(database_command)


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@service.command()
@click.argument("name")
@click.argument("version", default="")
@click.option("--abort", is_flag=True, help="Roll back an unfinished upgrade.")
@output_options
@click.pass_obj
def upgrade(cli: CliContext, name: str, version: str, abort: bool) -> None:
    """Upgrade a service's programs and recipe.

    Without VERSION, the service gets its declared `version`, or keeps its major version. For another major
    version, bound units are stopped while the data is moved to a new directory; the old one is kept. A failed upgrade
    is rolled back. After an interruption, run the command again.
    """
    if version and not VERSION.fullmatch(version):
        raise Refused(f"cannot upgrade {name}: {version!r} is not a version", hint="use a number such as 18 or 18.2")
    if (definition := find_replicated(cli, short(name))) is not None:
        if abort:
            raise Refused(f"cannot abort an upgrade of {name}: its members finish it by themselves")
        cli.show(upgrade_replicated(cli, definition, version), _upgrade_lines)
        return
    platform, unit = find_service(cli, name)
    result = upgrade_service(cli.client(), platform, unit, version, cli.message, abort=abort)
    cli.show(result, (lambda *_: [f"{name} runs its old version with its data"]) if abort else _upgrade_lines)


def _upgrade_lines(result: Answer, display: Display) -> list[str]:
    name = result["service"]
    if not result["changed"]:
        return [f"{name} is up to date"]
    versions = f" from {result['from'] or 'an unknown version'} to {result['to']}"
    kept = f"the old data is in {result['old_data']}; delete it with `hw service rm {name} --old`"
    return [
        f"upgraded {name}{versions if result['from'] != result['to'] else ''}",
        *([kept] if result["old_data"] else []),
    ]


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@service.command("replace")
@click.argument("name")
@click.argument("node")
@click.argument("new_node", default="")
@output_options
@click.pass_obj
def replace_member(cli: CliContext, name: str, node: str, new_node: str) -> None:
    """Replace a member of a replicated service.

    The new member starts empty on NEW_NODE, by default on the same node, and copies the data from the other members.
    Any data of the old member is set aside.
    """
    if (definition := find_replicated(cli, name := short(name))) is None:
        raise NotFound(f"cannot find the replicated service {name!r}", hint="list services with `hw service ls`")
    client = cli.client()
    nodes = ", ".join(
        item.node for item in replicated.replace_member(client, definition, node, new_node or node).members
    )
    if new_node not in ("", node):
        cli.message(f"set `nodes: [{nodes}]` in every platform.yaml that declares {name}", "yellow")
    replicated.wait(client, name, cli.message)
    cli.show(client.fetch(ReplicatedServices, "GET", f"/v1/replicated/{name}"), lambda *_: [f"{name} runs on {nodes}"])


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@service.command()
@click.argument("name")
@click.argument("node", default="")
@click.option("--empty", is_flag=True, help="Start without any data, by default on this node.")
@click.option("--yes", is_flag=True, help="Accept the loss. Without this option, the command only describes it.")
@output_options
@click.pass_obj
def recover(cli: CliContext, name: str, node: str, empty: bool, yes: bool) -> None:
    """Restart a replicated service that has lost its quorum for good.

    The surviving or restored member on NODE becomes the only one. Add members afterwards with `hw apply`.
    """
    if (definition := find_replicated(cli, name := short(name))) is None:
        raise NotFound(f"cannot find the replicated service {name!r}", hint="list services with `hw service ls`")
    node = recover_replicated(cli, definition, node, empty=empty, confirmed=yes)
    text = f"{name} runs on {node} alone; to add members, list {node} and them in `nodes:`, and run `hw apply`"
    cli.show(cli.client().fetch(ReplicatedServices, "GET", f"/v1/replicated/{name}"), lambda *_: [text])


@declare(role="admin", recorded="by_command", linux_feature="recipes")
@service.command()
@click.argument("name")
@click.option("--old", is_flag=True, help="Delete only the data that upgrades have set aside.")
@click.option("--yes", is_flag=True, help="Confirm the deletion. Without this option, nothing is deleted.")
@home_option
@click.pass_obj
def rm(cli: CliContext, name: str, old: bool, yes: bool) -> None:
    """Delete the data of a service.

    First remove the service and its bindings from the configuration, and apply it. A replicated service is stopped
    and deleted on all nodes.
    """
    rows = {row["name"]: row for row in cli.client().fetch(ServiceList, "GET", "/v1/services")["services"]}
    definition = find_replicated(cli, name := short(name))
    if definition is not None and not old:
        remove_replicated(cli, definition, confirmed=yes)
        return
    if name not in rows:
        raise unknown_service(name)
    with removal.exclusive_change(cli.home):
        paths = _old_data(cli, rows[name]) if old else _unused_data(cli, rows[name])
        if not yes:
            targets = ", ".join(map(str, paths)) or f"the pinned settings of {name}"
            raise Refused(f"this would permanently delete {targets}", hint="confirm with --yes")
        for path in paths:
            removal.delete(path, cli.home)
            cli.message(f"deleted {path}")
        if not old:
            volume = LocalVolume(cli.home, VolumeSpec(f"main/{name}{DATA_SUFFIX}"))
            is_sized = volume.has_left_home()
            volume.remove()
            removal.forget(cli.home, name)
            cli.message(f"removed {name}")
            if is_sized:
                cli.message(f"its empty volume is still allocated; run `sudo hw volume rm {volume.name} --yes`")


def _old_data(cli: CliContext, row: ServiceShape) -> list[Path]:
    name = row["name"]
    if upgrade_file(cli.home, name).exists():
        message = f"cannot delete the old data of {name}: its upgrade is unfinished"
        raise Refused(message, hint=f"run `hw service upgrade {name}`")
    if not row["old_data"]:
        raise NotFound(f"cannot find old data of {name}", hint="see `hw service ls`")
    return list(map(Path, row["old_data"]))


def _unused_data(cli: CliContext, row: ServiceShape) -> list[Path]:
    name, client = row["name"], cli.client()
    if row["state"] != "unused":
        cause = f"bound to {', '.join(map(short, row['bindings']))}" if row["bindings"] else "still declared"
        hint = "remove the service and its bindings from the configuration, and run `hw apply`"
        raise Refused(f"cannot remove {name}: it is {cause}", hint=hint)
    if any((unit["app"], unit["name"]) == ("main", name) for unit in client.fetch(Units, "GET", "/v1/units")["units"]):
        raise Refused(f"cannot remove {name}: it is still stopping", hint="try again when `hw ps` no longer lists it")
    paths, platform = data_paths(cli.home, name), applied(client, everything=True)
    for unit in platform.units.values() if platform else ():
        if unit.data and any(map(DataDirectory(cli.home, unit).path.resolve().is_relative_to, paths)):
            message = f"cannot remove {name}: {short(unit.full_name)} uses its data through a link"
            raise Refused(message, hint="move the directory instead of linking to it")
    return paths


@declare(role=None, recorded=None, linux_feature="recipes")
@service.command()
@click.argument("directory", type=click.Path(file_okay=False, path_type=Path))
@click.argument("packages", nargs=-1, metavar="[PACKAGE[=VERSION]]...")
@click.option(
    "--arch", type=click.Choice(["x86_64", "aarch64"]), help="The target architecture. Default: this machine's."
)
@click.option("--recipe", "recipes", multiple=True, metavar="NAME", help="Fetch for this shipped recipe. Repeatable.")
@click.pass_obj
def fetch(
    cli: CliContext, directory: Path, packages: tuple[str, ...], arch: str | None, recipes: tuple[str, ...]
) -> None:
    """Download programs for machines without internet.

    Adds the conda packages for the nearest platform.yaml, or the given ones, to DIRECTORY. Copy it to the other
    machine, and set HEADWORKS_PACKAGES to its path there.
    """
    check_packages(packages)
    environments, jars = _recipe_packages(recipes) if recipes or packages else _declared_packages()
    environments += [packages] if packages else []
    source, subdir = conda.configured_source(), SUBDIRS[arch] if arch else conda.native_subdir()
    directory = directory.absolute()
    directory.mkdir(parents=True, exist_ok=True)
    with scratch_in(directory, cli.message) as scratch:
        maven.export(maven.configured_source(), jars, directory, cli.message)
        channel = conda.CondaChannel(source, scratch, cli.message)
        for environment in environments:
            try:
                channel.export(environment, subdir, directory)
            except Unavailable as error:
                message = f"cannot fetch {' '.join(environment)} from {source}: {error.message}"
                raise Unavailable(message, hint="complete files are kept for the next attempt") from None
            cli.message(f"fetched {' '.join(environment)} for {subdir}")
    cli.message(f"copy {directory} to the other machine, and set {conda.SOURCE_VARIABLE} to its path")


def _recipe_packages(names: tuple[str, ...]) -> tuple[list[tuple[str, ...]], list[str]]:
    shipped = {path.parent.name: path for path in sorted(SHIPPED.glob(f"*/{RECIPE_FILE}"))}
    if unknown := [name for name in names if name not in shipped]:
        raise NotFound(f"cannot find the recipe {unknown[0]!r}", hint=f"available: {', '.join(shipped)}")
    sources = [yaml.safe_load(shipped[name].read_text()).get("programs", {}) for name in names]
    environments = [tuple(source["conda"].split()) for source in sources if "conda" in source]
    return environments, [jar for source in sources for jar in source.get("jars", ())]


def _declared_packages() -> tuple[list[tuple[str, ...]], list[str]]:
    loaded = load(layers(None, ()), checks=Checks(environment=dict(os.environ), packages_only=True))
    environments = {pin.programs.packages for _, pin in loaded.provisioning.services.values()} - {()}
    if uses_proxy(loaded.spec.units.values()):
        environments.add(NGINX_PACKAGES)
    jars = [jar for _, pin in loaded.provisioning.services.values() for jar in pin.programs.jars]
    if not environments and not jars:
        raise Refused("cannot fetch: no declared service has conda packages", hint="name one, such as postgresql=18")
    return sorted(environments), jars
