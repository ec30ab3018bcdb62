"""`hw version`: prints the versions of Headworks and Python."""

import platform

import click

import headworks
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import format_options
from headworks.cli.text import Display
from headworks.client import Answer


@declare(role=None, recorded=None)
@click.command()
@format_options
@click.pass_obj
def version(cli: CliContext) -> None:
    """Print the version of this command."""
    info = {
        "schema": "hw.version/1",
        "version": headworks.__version__,
        "python": platform.python_version(),
        "system": platform.system(),  # noqa: TID251 (only displayed)
        "machine": platform.machine(),
    }
    cli.show(info, view, lambda data: [data["version"]])


def view(info: Answer, _: Display) -> list[str]:
    """`hw.version/1` in a line."""
    machine = f"{info['system']} {info['machine']}"
    return [f"headworks {info['version']} (Python {info['python']}, {machine})"]
