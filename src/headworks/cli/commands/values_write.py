"""`hw values write`: writes one field of a device. Its exit status is the outcome."""

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import ValueCommand, output_options
from headworks.cli.text import Display
from headworks.client.responses import WriteResponse
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.names import on_node, split_node
lazy from headworks.model.signals.writes import value_text

EXIT_STATUSES = {"confirmed": Exit.OK, "refused": Exit.USAGE, "accepted": Exit.UNMET, "unknown": Exit.TIMEOUT}


@declare(role="controller", recorded="by_api")
@click.command("write", cls=ValueCommand)
@click.argument("device")
@click.argument("field")
@click.argument("value")
@click.option("--expect", metavar="VALUE", help="Write only if the device still has this value.")
@click.option("--note", default="", help="The reason, for the audit and the trends.")
@click.option("--stage", default="", help="The stage to use, if several can write the field.")
@output_options
@click.pass_obj
def write_field(
    cli: CliContext, device: str, field: str, value: str, *, expect: str | None, note: str, stage: str
) -> None:
    """Write VALUE to a writable FIELD of DEVICE, once.

    Write DEVICE@NODE for a device of another node. Exits with status 0 if the value was confirmed by reading it back,
    2 if the write was refused, 3 if the device accepted it without confirmation, and 124 if the outcome is unknown.
    """
    name, node = split_node(device)
    client = cli.client(node=node or cli.node)
    response = client.write(name, field, value, expect=expect, note=note, stage=stage)
    cli.show(response, _view)
    raise click.exceptions.Exit(EXIT_STATUSES[response["outcome"]])


def _view(write: WriteResponse, display: Display) -> list[str]:
    before = "" if write["before"] is None else f"{value_text(write['before'])} → "
    change = f"{on_node(write['device'], write['node'])} {write['field']} {before}{value_text(write['value'])}"
    outcome = display.paint(write["outcome"], "green" if write["outcome"] == "confirmed" else "red")
    reason = write["reason"] and f"({write['reason']})"
    return [f"{outcome}: {strip_controls(' '.join(filter(None, (change, write['unit'], reason))))}"]
