"""`hw volume`: lists, allocates and deletes volumes. Read next: `operations/volumes.py`."""

from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, output_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.client.responses import VolumeList, VolumeShape
from headworks.config.reading import value_parsers
from headworks.foundation.sizes import size
from headworks.host import systemd
from headworks.host.volumes.allocations import DEFAULT_ROOT
from headworks.model.supervision.volumes import VolumeSpec
from headworks.names import DEFAULT_APP, on_node, short
lazy from headworks.operations.machine.systemd_service import unit_name
lazy from headworks.operations.volumes import VolumeChanges

_PAST_TENSE = {"create": "created", "grow": "grew", "attach": "attached", "keep": "kept"}

_directory_option = click.option(
    "--directory",
    type=click.Path(file_okay=False, path_type=Path),
    default=DEFAULT_ROOT,
    help=f"The root-owned directory for images and mount points. Default: {DEFAULT_ROOT}.",
)


@click.group()
def volume() -> None:
    """List, allocate and delete volumes."""


@declare(role="viewer", recorded=None, linux_feature="volumes")
@volume.command()
@output_options
@click.pass_obj
def ls(cli: CliContext) -> None:
    """List volumes, including orphans."""
    response = cli.all_nodes().fetch(VolumeList, "GET", "/v1/volumes")
    cli.show(response, _table, lambda _: [_name(row) for row in response["volumes"]])


def _name(row: VolumeShape) -> str:
    return on_node(short(row["name"].partition("@")[0]), row.get("node", ""))


def _table(response: VolumeList, display: Display) -> list[str]:
    rows, notes = [], []
    for row in response["volumes"]:
        sizes = [size(row[key]) for key in ("size_bytes", "used_bytes", "free_bytes")]
        rows.append([_name(row), row["kind"], row["state"], *sizes, ", ".join(map(short, row["units"])) or "-"])
        if row["reason"]:
            notes.append(display.paint(f"{_name(row)} {row['reason']}; {row['hint']}", "yellow"))
    if not rows:
        return ["no volumes; declare one under `volumes:` and pass `${volume:NAME}` to a unit"]
    return [*columns(["VOLUME", "KIND", "STATE", "SIZE", "USED", "FREE", "UNITS"], rows, display), *notes]


@declare(role=None, recorded="by_command", linux_feature="volumes")
@volume.command()
@click.argument("requests", nargs=-1, metavar="[[APP/]NAME=SIZE]...")
@click.option("--block", is_flag=True, help="The volumes given as arguments are block devices.")
@click.option("--volume-group", default="", metavar="NAME", help="Create new volumes in this LVM group, not as images.")
@click.option("--no-systemd", is_flag=True, help="Do not install the units that attach the volumes at boot.")
@click.option("--dry-run", is_flag=True, help="Check and print the changes without making them.")
@_directory_option
@output_options
@click.pass_obj
def apply(
    cli: CliContext,
    requests: tuple[str, ...],
    *,
    block: bool,
    volume_group: str,
    no_systemd: bool,
    dry_run: bool,
    directory: Path,
) -> None:
    """Create and grow sized volumes, as root.

    Without arguments, this applies the sizes that the units on this node declare. Use arguments to allocate an app's
    volumes before its first deployment. If any volume cannot be allocated, none is created.
    """
    if block and not requests:
        raise click.UsageError("--block requires NAME=SIZE arguments.")
    specs = [_parse_request(request, block) for request in requests]
    if len({spec.name for spec in specs}) < len(specs):
        raise click.UsageError("A volume is given more than once.")
    cli.stays_root = True
    changes = VolumeChanges(cli.home, directory)
    specs = specs or changes.declared()
    service = f"{unit_name(cli.home.name)}.service" if systemd.is_running() and not no_systemd else None
    actions = changes.apply(specs, volume_group, service, dry_run=dry_run) if specs else []
    if actions and service is None and not no_systemd:
        cli.message("warning: systemd is not running, so you must repeat this command after each reboot", "yellow")
    cli.show({"schema": "hw.volume.apply/1", "dry_run": dry_run, "volumes": actions}, _actions)


def _parse_request(request: str, block: bool) -> VolumeSpec:
    name, _, text = request.partition("=")
    if VolumeSpec(name).unit:
        raise click.UsageError(f"Set the size of {name} with `data: {{size: …}}`, and omit the argument.")
    try:
        return VolumeSpec(_full_name(name), value_parsers.size(text), block)
    except ValueError:
        raise click.UsageError(f"Invalid volume {request!r}. Write NAME=SIZE, such as shop/uploads=20GB.") from None


def _full_name(name: str) -> str:
    return name if "/" in name else f"{DEFAULT_APP}{name}"


def _actions(result: Answer, display: Display) -> list[str]:
    verbs = {action: f"would {action}" for action in _PAST_TENSE} if result["dry_run"] else _PAST_TENSE
    lines = [f"{verbs[row['action']]} {_name(row)} ({size(row['size_bytes'])})" for row in result["volumes"]]
    return lines or ["no unit on this node uses a volume with a size"]


@declare(role=None, recorded="by_command", linux_feature="volumes")
@volume.command()
@click.argument("name")
@click.option("--yes", is_flag=True, help="Confirm the deletion. Without this option, nothing is deleted.")
@_directory_option
@home_option
@click.pass_obj
def rm(cli: CliContext, name: str, yes: bool, directory: Path) -> None:
    """Delete an unused volume and its data.

    First remove the volume from the configuration, and apply or deploy it. Deleting a sized volume requires root.
    """
    cli.stays_root = True
    changes = VolumeChanges(cli.home, directory)
    changes.remove(_full_name(name), lambda text: cli.message(text, "yellow"), confirmed=yes)
    cli.message(f"deleted {short(name)}")
