"""`hw plugin`: manages a platform's plugin packages. The platform need not be running.

Read next: `operations/plugin_packages.py`.
"""

from contextlib import suppress

import click

from headworks import plugins
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.errors import Error, NotFound
from headworks.home import Layout
from headworks.operations.plugin_packages import (
    DIGEST_DIGITS,
    add_package,
    remove_package,
    report_rejected_stages,
    restart_waiting,
)


@click.group()
def plugin() -> None:
    """Install, list and remove plugins for stages."""


@declare(role="admin", recorded=None)
@plugin.command("ls")
@output_options
@click.pass_obj
def list_plugins(cli: CliContext) -> None:
    """List plugins with their versions and digests."""
    _print_plugins(cli, plugins.installed(cli.home))


@declare(role="admin", recorded="by_command", linux_feature="plugins", package_parameter="package")
@plugin.command("add")
@click.argument("package")
@output_options
@click.pass_obj
def add_plugin(cli: CliContext, package: str) -> None:
    """Install or update a plugin package.

    PACKAGE is a wheel, a directory or NAME==VERSION, as for pip. Running stages use the new version for their next
    records; stages waiting for the plugin start immediately.
    """
    added = add_package(cli.home.absolute(), package)
    _print_plugins(cli, added)
    with suppress(Error):  # the package is installed, and the stages retry on their own
        restart_waiting(cli.message, cli.client().at_once(), {entry.name for entry in added})
        report_rejected_stages(cli.message, cli.client().at_once(), added)


@declare(role="admin", recorded="by_command")
@plugin.command("rm")
@click.argument("name", metavar="PLUGIN|PACKAGE")
@output_options
@click.pass_obj
def remove_plugin(cli: CliContext, name: str) -> None:
    """Remove a package and all its plugins.

    Stages that use its transforms report an error and stop consuming records. Its drivers keep polling until their
    stages restart. Other units keep running.
    """
    installed, directory = plugins.installed(cli.home), cli.home / Layout.PLUGINS / plugins.package_name(name)
    if "/" in name or not name or not directory.is_dir():
        try:
            directory = plugins.find(cli.home, name).folder
        except NotFound as error:
            error.hint = "list the installed plugins with `hw plugin ls`"
            raise
    response = plugins_response([entry for entry in installed if entry.folder == directory])
    remove_package(directory)
    cli.show(response, lambda data, _: [f"removed {directory.name}: {', '.join(_names(data)) or 'no plugins'}"], _names)


def plugins_response(installed: list[plugins.InstalledPlugin]) -> Answer:
    """The plugins as `hw.plugins/1`."""
    shown = [
        {**entry._asdict(), "folder": str(entry.folder), "digest": plugins.digest_of(entry)} for entry in installed
    ]
    return {"schema": "hw.plugins/1", "plugins": shown}


def _names(response: Answer) -> list[str]:
    return [entry["name"] for entry in response["plugins"]]


def _print_plugins(cli: CliContext, installed: list[plugins.InstalledPlugin]) -> None:
    cli.show(plugins_response(installed), plugin_table, _names)


def plugin_table(response: Answer, display: Display) -> list[str]:
    """`hw.plugins/1` as a table."""
    rows = [
        [entry["name"], entry["package"], entry["version"], entry["digest"][:DIGEST_DIGITS]]
        for entry in response["plugins"]
    ]
    return columns(["PLUGIN", "PACKAGE", "VERSION", "DIGEST"], rows, display) if rows else ["no plugins"]
