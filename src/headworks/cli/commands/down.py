"""`hw down`: boot stops all units in order, with or without the system process, and then exits."""

import os
import time
from contextlib import suppress
from pathlib import Path

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import home_option, timeout
from headworks.cli.replicated_services import check_shutdown
from headworks.client import Client
from headworks.client.boot import connect_to_boot, pid_of
from headworks.client.find_home import not_running
from headworks.client.responses import NodeList
from headworks.errors import Error, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.durations import span
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.host.rule_runs import with_rule_runs
from headworks.names import short, unit_of
from headworks.native import signals
from headworks.native.processes import wait_for_exit
lazy from headworks.client.store_file import stored_units
lazy from headworks.connector_api.stage_ends import has_end
lazy from headworks.host.boot_process import stop_boot
lazy from headworks.host.containers.podman import Podman

TIMEOUT_S_MAX = 3600.0
SLOW_S = 2.0


@declare(role="admin", recorded="by_command")
@click.command()
@click.option("--force", is_flag=True, help="Shut down even if the quorum of a replicated service needs this node.")
@timeout
@home_option
@click.pass_obj
def down(cli: CliContext, force: bool, timeout_s: float | None) -> None:
    """Stop all units and shut down the platform.

    Stops units in reverse dependency order and waits for the boot process to exit. Services that were running start
    again when the platform next starts.
    """
    if not force:
        check_shutdown(cli)
    stop_platform(cli, timeout_s)


def stop_platform(cli: CliContext, timeout_s: float | None = None) -> None:
    """Stop the platform and report progress. Exits with status 124 after `timeout_s`."""
    home, started = cli.home, time.monotonic()
    pid = pid_of(home)
    if pid is None:
        # A killed boot process may have left children. A new one adopts them and stops them in order.
        had_orphans = stop_boot(home, timeout_s or TIMEOUT_S_MAX)
        _stop_pause_process(home)
        if had_orphans:
            cli.message("stopped the platform's remaining processes")
        elif (home / Layout.RUNTIME).exists():
            cli.message(f"the platform {cli.platform} was not running")
        else:
            cli.message(str(not_running(home)))
        return
    others = _other_nodes(home)
    with suppress(OSError):  # a boot process suspended by SIGSTOP would not respond
        signals.send(pid, signals.CONT)
    try:
        ended, unclean = _follow(cli, timeout_s, started)
    except Unavailable:  # boot exited during the request, or its socket is gone; SIGTERM has the same effect
        ended, unclean = None, []
        if pid_of(home) == pid:
            with suppress(ProcessLookupError):
                signals.send(pid, signals.TERM)
    remaining_s = TIMEOUT_S_MAX if timeout_s is None else max(0.0, started + timeout_s - time.monotonic())
    if not wait_for_exit(pid, remaining_s):
        cli.message("shutdown continues in the background")
        raise click.exceptions.Exit(Exit.TIMEOUT)
    _stop_pause_process(home)
    subject = "this node of" if others else "the platform"
    runs = "" if ended is None else f"{pluralize(ended, 'run')} and "
    cli.message(f"stopped {runs}{subject} {cli.platform} in {span(time.monotonic() - started)}")
    if others:
        cli.message(others)
    if unclean:
        _warn_of_unwritten_archives(cli, unclean)


def _warn_of_unwritten_archives(cli: CliContext, runs: list[str]) -> None:
    """An archive buffers its records, so it may lack many if its stage has timed out, failed or been killed."""
    names = set(map(unit_of, runs))
    stages = [unit for unit in stored_units(cli.home) if unit.stage and unit.full_name in names]
    for name in sorted({unit.full_name for unit in stages if has_end(unit, "to", lambda target: target.archive)}):
        text = f"{short(name)} stopped before its archive was known to be complete; the next start writes the rest"
        cli.message(f"warning: {text}", "yellow")


def _stop_pause_process(home: Path) -> None:
    """A pull by `hw` starts podman's pause process outside boot's tree. A killed system process cannot stop it."""
    if os.path.isdir(home / Layout.CONTAINERS):
        Podman(str(home)).stop_pause_process()


def _other_nodes(home: Path) -> str:
    """A note on the other nodes that keep running; empty if there are none."""
    if not (home / Layout.NODE_IDENTITY).exists():
        return ""
    try:
        nodes = Client(home).fetch(NodeList, "GET", "/v1/nodes", timeout_s=SLOW_S)["nodes"]
    except Error:
        return "the other nodes keep running"
    running = sum(node["state"] != "down" and not node["here"] for node in nodes)
    if not running:
        return ""
    keep, their = ("keeps", "its") if running == 1 else ("keep", "their")
    is_first = any(node["here"] and node["first"] for node in nodes)
    alone = f" on {their} own until this node, the first node, is started again" if is_first else ""
    return f"{pluralize(running, 'other node')} {keep} running{alone}"


def _follow(cli: CliContext, timeout_s: float | None, started: float) -> tuple[int, list[str]]:
    """Ask boot to shut down, and report progress if that is slow.

    Returns the number of runs that were active, and those of them that did not exit with status 0.
    """
    # boot responds only after it has told all runs to stop
    with connect_to_boot(cli.home, timeout_s=timeout_s or TIMEOUT_S_MAX) as boot:
        runs = [run for run in boot.call("list")["runs"] if not run.get("ended")]
        active = {run["run"] for run in runs if not run["run"].startswith("@")}  # only units
        count = sum(not run["run"].startswith("@") for run in with_rule_runs(cli.home, runs))
        unclean = []
        with suppress(Unavailable):  # boot exited during the request
            boot.call("subscribe", after=0)
            boot.call("shutdown")
            while not boot.hung_up and (timeout_s is None or time.monotonic() - started < timeout_s):
                for event in boot.events(timeout_s=SLOW_S if timeout_s is None else min(SLOW_S, timeout_s)):
                    if event["event"] == "ended" and event["run"] in active:
                        active.remove(event["run"])
                        if event.get("code") != 0:
                            unclean.append(event["run"])
                if active and not boot.hung_up:
                    more = f" and {len(active) - 5} more" if len(active) > 5 else ""
                    cli.message(f"waiting for {', '.join(map(short, sorted(active)[:5]))}{more} to stop")
    return count, unclean
