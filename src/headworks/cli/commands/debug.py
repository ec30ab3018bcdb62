"""`hw debug`: internal statistics and control of the system process."""

from collections.abc import Iterator
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import columns
from headworks.operations.system_process import change_system


@click.group()
def debug() -> None:
    """Inspect or restart the system process."""


@declare(role="admin", recorded=None)
@debug.command()
@output_options
@click.pass_obj
def state(cli: CliContext) -> None:
    """Show event loop, store and feed statistics."""
    cli.show(cli.client().statistics(), lambda response, display: columns(["NAME", "VALUE"], flat(response), display))


@declare(role="admin", recorded="by_command")
@debug.command()
@click.argument("action", type=click.Choice(["restart", "hold", "release"]))
@output_options
@click.pass_obj
def system(cli: CliContext, action: str) -> None:
    """Stop, start or restart the system process.

    Units keep running. `restart` waits until the new process responds. After updating the package, use `hw self-update
    --installed` instead.
    """
    response = {"schema": "hw.system/1", **change_system(cli.home, action)}
    cli.show(response, lambda data, display: columns(["NAME", "VALUE"], flat(data), display))


def flat(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Flatten nested dicts into (`a.b.c`, value) pairs."""
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from flat(inner, f"{path}.{name}" if path else name)
    else:
        yield path, f"{value:g}" if isinstance(value, float) else str(value)
