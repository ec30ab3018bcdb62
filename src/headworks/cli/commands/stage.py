"""`hw stage`: preview a stage, replay its source, and acknowledge its incidents."""

from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display, columns
from headworks.cli.topics.stage_recompute import recompute
from headworks.cli.topics.stage_repair import repair
from headworks.client import Answer
from headworks.foundation.sizes import pluralize
from headworks.model.stage.commands import Acknowledge, ReplaySource
lazy from headworks.cli.topics.stage_preview import PreviewOptions, preview
lazy from headworks.operations.topics import stage_commands


@click.group()
def stage() -> None:
    """Preview, replay and recompute stages."""


stage.add_command(recompute)
stage.add_command(repair)


@declare(role="admin", recorded="by_api")
@stage.command()
@click.argument("name")
@output_options
@click.pass_obj
def ack(cli: CliContext, name: str) -> None:
    """Clear the incidents of a stage.

    Incidents, such as lost records, appear in `hw status` until they are acknowledged. Use NAME@NODE for another node.
    """
    response = stage_commands.run(cli.client(), Acknowledge(name), cli.message)
    cli.show(response, lambda data, _: [f"acknowledged {pluralize(len(data['incidents']), 'incident')} of {name}"])


@declare(role="admin", recorded=None, server_parameters=("edited", "compare", "save"))
@stage.command("try")
@click.argument("name")
@click.option(
    "-n",
    "--limit",
    type=click.IntRange(1, 100_000),
    default=10,
    show_default=True,
    help="Number of recent records to read.",
)
@click.option("--sql", help="Use this query instead of the configured one.")
@click.option("--edited", is_flag=True, help="Run the stage as the configuration files now declare it.")
@click.option("--file", type=click.Path(), help="Like --edited, with this platform.yaml or app.yaml.")
@click.option("--compare", is_flag=True, help="Show how the edited stage, or --sql, changes the results.")
@click.option("--save", metavar="NAME", help="Save the records and results as the pipeline test NAME.hwtest.yaml.")
@output_options
@click.pass_obj
def try_stage(cli: CliContext, /, name: str, **options: Any) -> None:
    """Preview the output of a stage.

    Transforms the newest source records without writing to the targets. Runs the applied stage by default, and warns
    if the file differs. A stage that reads a device or a database also works while the platform is not running.
    """
    preview(cli, name, PreviewOptions(**options))


@declare(role="admin", recorded="by_command")
@stage.command("replay")
@click.argument("name")
@click.option(
    "--from",
    "start",
    default="earliest",
    show_default=True,
    metavar="POSITION",
    help="earliest, latest, an offset or time in a topic, a value of a table's `by` column, or stored.",
)
@click.option("--target", metavar="ADDRESS", help="Move the position of this target only.")
@click.option("--partial-windows", is_flag=True, help="Start exactly there, even if that splits a window.")
@click.option("--yes", is_flag=True, help="Move the positions instead of showing them.")
@output_options
@click.pass_obj
def replay_stage(
    cli: CliContext, name: str, start: str, target: str | None, *, partial_windows: bool, yes: bool
) -> None:
    """Reprocess a stage's source from a given position.

    The stage is stopped while its position is reset. Records already delivered to its targets are not removed.
    A stage with a window restarts at the beginning of a window whose records are all retained.
    """
    response = stage_commands.run(cli.client(), ReplaySource(name, start, target, partial_windows, yes), cli.message)
    cli.show(response, _positions_table)
    if not yes:
        cli.message("nothing was changed; add --yes to move the positions")


def _positions_table(response: Answer, display: Display) -> list[str]:
    fields = ("target", "partition", "from", "to")
    rows = [["-" if move[field] is None else str(move[field]) for field in fields] for move in response["positions"]]
    return columns([field.upper() for field in fields], rows, display)
