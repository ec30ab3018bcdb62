"""`hw disk` and `hw keep`: disk usage, and protection from cleanup.

`system/cleanup/disk_cleaner.py` enforces `disk_limit`. Old backups are removed by `hw backup --keep` and `--keep-for`
(`operations/backup/old_backups.py`).
"""

from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.responses import Disk, KeptItem
from headworks.foundation import files
from headworks.foundation.sizes import size
from headworks.names import short
lazy from headworks.operations.backup.old_backups import mark_of


@declare(role="admin", recorded=None)
@click.command()
@output_options
@click.pass_obj
def disk(cli: CliContext) -> None:
    """Show the platform's disk usage.

    Set `disk_limit` in platform.yaml to limit it. Use `hw keep` to protect data from cleanup.
    """
    response = cli.client().fetch(Disk, "GET", "/v1/disk")
    cli.show(response, disk_lines, lambda data: [entry["name"] for entry in data["kept"]])


def disk_lines(response: Disk, display: Display) -> list[str]:
    """`hw.disk/1` as a table, followed by notes on the limit."""
    lines = columns(
        ["CATEGORY", "SIZE"], [[part["name"], size(part["size_bytes"])] for part in response["parts"]], display
    )
    limit = response["limit_bytes"]
    used = f"{size(response['used_bytes'])} used"
    lines.append(f"{used} of {size(limit)}" if limit is not None else f"{used}; no `disk_limit` is set")
    if response["removable_bytes"]:
        lines.append(f"{size(response['removable_bytes'])} can be reclaimed when space is needed")
    if response["output_bytes_max"] is not None:
        lines.append(f"logs are currently limited to {size(response['output_bytes_max'])} per unit")
    if response["trouble"]:
        lines.append(display.paint(response["trouble"], "red"))
    kept = [f"{entry['kind']} {short(entry['name'])}" for entry in response["kept"]]
    return [*lines, f"protected from cleanup: {', '.join(kept)}"] if kept else lines


@click.group()
def keep() -> None:
    """Protect releases, runs, event logs or backups from cleanup."""


undo = click.option("--undo", is_flag=True, help="Remove the protection.")


@declare(role="admin", recorded="by_api")
@keep.command("release")
@click.argument("app")
@click.argument("release")
@undo
@output_options
@click.pass_obj
def keep_release(cli: CliContext, app: str, release: str, undo: bool) -> None:
    """Protect a release of an app."""
    _mark(cli, "release", f"{app} {release}", undo=undo)


@declare(role="admin", recorded="by_api")
@keep.command("run")
@click.argument("run")
@undo
@output_options
@click.pass_obj
def keep_run(cli: CliContext, run: str, undo: bool) -> None:
    """Protect the logs and reports of a run, such as `web#12`.

    The run must have finished.
    """
    _mark(cli, "run", run, undo=undo)


@declare(role="admin", recorded="by_api")
@keep.command("events")
@click.argument("name")
@undo
@output_options
@click.pass_obj
def keep_events(cli: CliContext, name: str, undo: bool) -> None:
    """Protect an event log rotated by `hw rotate-events`."""
    _mark(cli, "archive", name, undo=undo)


@declare(role=None, recorded="by_command")
@keep.command("backup")
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@undo
@output_options
@click.pass_obj
def keep_backup(cli: CliContext, file: Path, undo: bool) -> None:
    """Protect a backup.

    Creates an empty marker file with the suffix `.keep` next to the backup.
    """
    mark = mark_of(file)
    if undo:
        files.remove_durably(mark)
    else:
        mark.touch(mode=0o600)
        files.sync_tree(mark)
    _print_kept(cli, {"kind": "backup", "name": str(file)}, undo=undo)


def _mark(cli: CliContext, kind: str, name: str, *, undo: bool) -> None:
    _print_kept(
        cli,
        cli.client().fetch(KeptItem, "POST", "/v1/disk/kept", {"kind": kind, "name": name, "keep": not undo}),
        undo=undo,
    )


def _print_kept(cli: CliContext, marked: KeptItem, *, undo: bool) -> None:
    outcome = "is no longer protected from cleanup" if undo else "is protected from cleanup"
    response: Answer = {"schema": "hw.kept/1", **marked, "kept": not undo}
    cli.show(
        response, lambda entry, _: [f"{entry['kind']} {short(entry['name'])} {outcome}"], lambda entry: [entry["name"]]
    )
