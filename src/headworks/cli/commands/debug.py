"""`hw debug`: internal statistics and control of the system process."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.options import answer_options
from headworks.cli.text import columns
from headworks.client import Answer
from headworks.client.boot import connect_to_boot
from headworks.host.boot_client_blocking import BootConnection

REPLACED_S = 60.0
LOOK_S = 0.02


@click.group()
def debug() -> None:
    """Inspect or restart the system process."""


@debug.command()
@answer_options
@click.pass_obj
def state(cli: CliContext) -> None:
    """Show event loop, store and feed statistics."""
    cli.show(cli.client().statistics(), lambda answer, display: columns(["NAME", "VALUE"], flat(answer), display))


@debug.command()
@click.argument("action", type=click.Choice(["restart", "hold", "release"]))
@answer_options
@click.pass_obj
def system(cli: CliContext, action: str) -> None:
    """Stop, start or restart the system process.

    Units keep running. `restart` waits until the new process responds. After updating the package, use `hw self-update
    --installed` instead.
    """
    answer = {"schema": "hw.system/1", **change_system(cli, action)}
    cli.show(answer, lambda shown, display: columns(["NAME", "VALUE"], flat(shown), display))


def change_system(cli: CliContext, action: str) -> Answer:
    """Ask boot to apply an action to the system process, and return the resulting status."""
    with connect_to_boot(cli.home) as boot:
        old = boot.call("hello")["system"]
        status: Answer = boot.call("system", action="stop" if action == "hold" else action)["system"]
        return _wait_for_replacement(boot, old) if action == "restart" else status


def _wait_for_replacement(boot: BootConnection, old: Answer) -> Answer:
    """Return the system process's status once its replacement is up or has failed to start."""
    deadline = time.monotonic() + REPLACED_S
    while True:
        status: Answer = boot.call("hello")["system"]
        is_new = status["state"] == "up" and status["pid"] != old["pid"]
        has_failed = status["state"] == "waiting" and status["restarts"] > old["restarts"] + 1
        if is_new or has_failed or status["state"] == "held" or time.monotonic() > deadline:
            return status
        time.sleep(LOOK_S)


def flat(value: Any, path: str = "") -> Iterator[tuple[str, str]]:
    """Flatten nested dicts into (`a.b.c`, value) pairs."""
    if isinstance(value, dict) and value:
        for name, inner in value.items():
            yield from flat(inner, f"{path}.{name}" if path else name)
    else:
        yield path, f"{value:g}" if isinstance(value, float) else str(value)
