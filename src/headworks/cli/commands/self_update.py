"""`hw self-update`: switch a platform to another version of Headworks. See `operations/self_update/`."""

from typing import Any

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import Seconds, other_node, upgrade_options
from headworks.cli.text import Display, columns
from headworks.client import Answer
from headworks.errors import Refused
from headworks.exit_codes import Exit
from headworks.host.platform_versions import HEALTHY_FOR_S
lazy from headworks.operations.self_update.cluster import abort_update, update_nodes
lazy from headworks.operations.self_update.environment import UpdateOptions
lazy from headworks.operations.self_update.installed import (
    other_installation,
    plan_installed,
    unused_bundle,
    use_installed,
)
lazy from headworks.operations.self_update.upgrade import plan_lines, upgrade


@declare(role="admin", recorded="by_command", linux_feature="self-update", package_parameter="source")
@click.command("self-update")
@click.argument("source", required=False, metavar="[VERSION|BUNDLE|WHEEL|./CLONE]")
@other_node
@click.option("--abort", is_flag=True, help="With --node: give up an unfinished update, and stop updating nodes later.")
@click.option(
    "--healthy-for",
    "healthy_for_s",
    type=Seconds(min=0),
    default=HEALTHY_FOR_S,
    metavar="SECONDS",
    help=f"How long a new Headworks version must stay healthy to be accepted (default: {HEALTHY_FOR_S:g}).",
)
@click.option(
    "--installed", is_flag=True, help="Switch to the version installed by apt, a bundle, pip, pipx, uv or `git pull`."
)
@upgrade_options
@click.pass_obj
def self_update(cli: CliContext, /, source: str | None, installed: bool, abort: bool, **options: Any) -> None:
    """Update Headworks itself while units keep running.

    Installs a version (`0.7.0`), a bundle (`FILE.run`), a wheel (`FILE.whl`) or a source tree (`./CLONE`) for this
    platform, or switches to an installed bundle (`/opt/headworks/current`). The default is the latest version. If the
    new version does not stay healthy, the platform rolls back and the command exits with status 6.

    `--node every` updates all nodes, one at a time, and stops at the first failure. Offline and drained nodes are
    skipped, in which case the command exits with status 3; they are updated when they return, as are new nodes. Without
    a version, it resumes an unfinished update.

    `hw releases headworks` lists the installed versions, and `hw rollback headworks` restores the previous one.
    """
    if cli.node is not None:
        if installed or options["detach"]:
            raise click.UsageError("--node cannot be combined with --installed or --detach")
        _update_nodes(cli, source or "", UpdateOptions(**options), abort=abort)
    elif abort:
        raise click.UsageError("--abort requires --node; on one node, use `hw rollback headworks`")
    elif not installed:
        show_update(cli, upgrade(cli.message, cli.home, source or "", UpdateOptions(**options), explain=cli.is_person))
    elif source or options["detach"]:
        raise Refused("cannot combine `--installed` with these arguments", hint="omit the version and `--detach`")
    elif bundle := unused_bundle(cli.home):
        show_update(cli, upgrade(cli.message, cli.home, bundle, UpdateOptions(**options), explain=cli.is_person))
    elif options["only_plan"]:
        show_update(cli, plan_installed(cli.message, cli.home))
    else:
        status = use_installed(cli.message, cli.home)
        version = cli.client().platform()["version"]
        outcome = "was restarted with its own" if other_installation(cli.home) else "now runs the installed"
        message = f"{cli.platform} {outcome} Headworks {version}; units kept running"
        cli.show({"schema": "hw.system/1", **status}, lambda *_: [message])


def show_update(cli: CliContext, update: Answer) -> None:
    """Print the plan or the result of an update. Exits with status 6 after a rollback, and 124 after a timeout."""
    lines = [update["result"]] if "result" in update else plan_lines(update)
    cli.show(update, lambda *_: lines, lambda data: [data["to"]])
    if code := {"failed": Exit.ROLLED_BACK, "open": Exit.TIMEOUT}.get(update.get("status", "")):
        raise click.exceptions.Exit(code)


def _update_nodes(cli: CliContext, source: str, options: UpdateOptions, *, abort: bool) -> None:
    if abort:
        if source or options.only_plan:
            raise click.UsageError("--abort cannot be combined with a version or --plan")
        abort_update(cli.client(), cli.message)
        cli.message("the update was aborted; each node keeps its version")
        return
    results, code = update_nodes(cli.client(), source, [cli.node or ""], options, cli.message)
    remaining = [result["name"] for result in results if result["status"] != "updated"]
    if remaining and not options.only_plan:
        cli.message(f"not updated: {', '.join(remaining)}; repeat the command to continue", "yellow")
    response = {"schema": "hw.cluster-update/1", "source": source, "nodes": results, "not_updated": remaining}
    cli.show(response, _table, lambda data: [node["name"] for node in data["nodes"]])
    if code:
        raise click.exceptions.Exit(code)


def _table(response: Answer, display: Display) -> list[str]:
    rows = [[node["name"], node["status"], node["reason"]] for node in response["nodes"]]
    return columns(["NODE", "STATUS", ""], rows, display)
