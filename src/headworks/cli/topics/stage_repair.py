"""`hw stage repair`: shows the effect on each target."""

from collections.abc import Sequence
from datetime import tzinfo
from functools import partial

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display
from headworks.cli.topics.stage_recompute import recompute_view
from headworks.client import Answer
from headworks.foundation.sizes import pluralize
from headworks.model.stage.commands import RepairRelease
from headworks.operations.platform_zone import zone_of
lazy from headworks.operations.topics import stage_commands


@declare(role="admin", recorded="by_command")
@click.command()
@click.argument("name")
@click.option(
    "--release", type=click.IntRange(min=1), required=True, metavar="NUMBER", help="The release that was rolled back."
)
@click.option("--yes", is_flag=True, help="Change the targets instead of previewing the effect.")
@output_options
@click.pass_obj
def repair(cli: CliContext, name: str, release: int, *, yes: bool) -> None:
    """Correct the results of a release that was rolled back.

    Processes the records that an incident names again. Tables and archives after the stage get that range replaced, as
    with `hw stage recompute --force`. Other targets get its results again. In a cluster, any server can run this.
    """
    response = stage_commands.run(cli.client(), RepairRelease(name, release, yes), cli.message)
    cli.show(response, partial(_view, zone=zone_of(cli.client()).rules))
    cli.message(
        f"check the data, then run `hw stage ack {name}`" if yes else "nothing was changed; add --yes to repair"
    )


def _view(response: Answer, display: Display, zone: tzinfo | None) -> Sequence[str]:
    lines = recompute_view(response["recomputed"], display, zone) if response["recomputed"] else []
    for item in response["resent"]:
        target = item["target"]
        line = f"{'sent' if response['done'] else 'would send'} {pluralize(item['sent'], 'result')} to {target}"
        lines.append(line + (f", which already has the other {item['present']:,}" if item["present"] else ""))
        if item["rejected"]:
            lines.append(f"warning: {pluralize(item['rejected'], 'record')} failed for {target}")
        if item["lost"]:
            kept = f"; {target} may keep the results of release {response['release']} for them" * item["has_output"]
            records = pluralize(item["lost"], "record")
            lines.append(f"warning: cannot repair {records}, because the source has lost that part of the range{kept}")
        if item["replaced"] is not None:
            lines.append(
                f"they {'replaced' if response['done'] else 'would replace'} {pluralize(item['replaced'], 'row')}"
            )
        elif item["has_output"]:
            lines.append(f"not corrected: {target} and its readers keep the results of release {response['release']}")
    return [*lines, *(f"{target} was already repaired" for target in response["already_repaired"])]
