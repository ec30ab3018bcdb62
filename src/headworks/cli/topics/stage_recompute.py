"""`hw stage recompute`: parses the range, and shows the effect on each target."""

import time
from datetime import tzinfo
from functools import partial

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.errors import Refused
from headworks.foundation.sizes import pluralize
from headworks.model.stage.commands import RecomputeRange
from headworks.operations.platform_zone import PlatformZone, zone_of
from headworks.operations.times import clock
lazy from headworks.connector_api.registry import shown_address
lazy from headworks.operations.recompute import procedure
lazy from headworks.operations.topics import stage_commands


@declare(role="admin", recorded="by_command")
@click.command()
@click.argument("name", required=False)
@click.option("--from", "start", metavar="TIME", help="Start of the range, such as 3d, 2026-05-01 or earliest.")
@click.option("--until", "end", metavar="TIME", help="Exclusive end. Default: as far as the live stages have finished.")
@click.option("--target", "targets", metavar="ADDRESS", multiple=True, help="Correct only this target. Repeatable.")
@click.option("--archive", is_flag=True, help="Read the source topic's archive even where the topic is complete.")
@click.option("--force", is_flag=True, help="Accept the effects that the preview lists as needing it.")
@click.option("--yes", is_flag=True, help="Replace the rows instead of previewing the effect.")
@click.option("--resume", is_flag=True, help="Finish an interrupted recompute.")
@click.option("--abort", is_flag=True, help="Give up an interrupted recompute.")
@output_options
@click.pass_obj
def recompute(
    cli: CliContext,
    name: str | None,
    *,
    start: str | None,
    end: str | None,
    targets: tuple[str, ...],
    archive: bool,
    force: bool,
    yes: bool,
    resume: bool,
    abort: bool,
) -> None:
    """Correct past results in tables and archives.

    Runs a time range through the applied stage and all stages after it, and replaces that range in their tables and
    archives. The live stages keep running. Topics stay unchanged, and no alarm or message is sent again.
    """
    if (resume or abort) and (name or start or end or targets or archive or resume == abort):
        raise click.UsageError("use either --resume or --abort, without a stage or a range")
    zone = zone_of(cli.client())
    view = partial(recompute_view, zone=zone.rules)
    if abort:
        procedure.abort(cli.client(), cli.message)
        text = "aborted the recompute; targets that it had replaced keep the new rows"
        cli.show({"schema": "hw.recompute/1", "done": False}, lambda *_: [text])
    elif resume:
        cli.show(procedure.resume(cli.client(), cli.message, force=force), view)
    elif name and start:
        start_ms = None if start == "earliest" else _past_ms(start, zone)
        end_ms = None if end is None else _past_ms(end, zone)
        command = RecomputeRange(name, start_ms, end_ms, tuple(map(shown_address, targets)), archive, force, yes)
        cli.show(stage_commands.run(cli.client(), command, cli.message), view)
        if not yes:
            cli.message("nothing was changed; add --yes to replace the rows")
    else:
        raise click.UsageError("specify a stage and --from, for example `hw stage recompute energy --from 3d`")


def _past_ms(text: str, zone: PlatformZone) -> int:
    now = time.time()
    seconds = zone.instant(text, now)
    if not 0 <= seconds <= now:
        raise Refused(f"cannot use {text[:80]!r}: the time is not between 1970 and now", hint="use a time such as `3d`")
    return int(seconds * 1000)


def _sum_text(total: float | None) -> str:
    return "-" if total is None else f"{total:,.12g}"


def recompute_view(response: Answer, display: Display, zone: tzinfo | None) -> list[str]:
    """`hw.recompute/1` as text."""
    start = clock(response["from"], zone=zone) if response["from"] else "the first record"
    end = clock(response["until"], zone=zone)
    targets, is_done = response["targets"], response["done"]
    rows = [[item["stage"], item["target"], f"{item['rows_before']:,}", f"{item['rows_after']:,}"] for item in targets]
    sums = [
        [item["target"], entry["column"], _sum_text(entry["before"]), _sum_text(entry["after"])]
        for item in targets
        for entry in item["sums"]
    ]
    archive_until = response["archive_until"]
    return [
        f"{'replaced' if is_done else 'would replace'} the rows from {start} until {end}",
        *columns(["STAGE", "TARGET", "OLD ROWS", "NEW ROWS"], rows, display),
        *(columns(["TARGET", "COLUMN", "OLD SUM", "NEW SUM"], sums, display) if sums else ()),
        *([f"read the archive until {clock(archive_until, zone=zone)}"] if archive_until else ()),
        *(f"{item['target']} rejected {pluralize(item['rejected'], 'result')}" for item in targets if item["rejected"]),
        *(f"not corrected: {item['target']} ({item['reason']})" for item in response["uncorrected"]),
        *(f"warning: {warning}" for warning in response["warnings"]),
        *(f"{'forced' if is_done else 'needs --force'}: {doubt}" for doubt in response["needs_force"]),
    ]
