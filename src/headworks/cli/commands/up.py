"""`hw up`: from a file to a running platform, and back to it.

In this order, because a mistake in the file must change nothing: read and check the file, see that boot runs, wait
for the system process, apply what differs. All of it may be repeated: a second `up` finds everything in place. Then
the platform is shown live until the user leaves; boot has its own session, so a closed terminal, a lost connection or
a killed `hw` stop nothing.

Read next: `cli/platform_start.py`, `top.py` (the view).
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click

from headworks.cli.commands.configuration import (
    choose_home,
    files,
    layers,
    move_apps,
    plan_lines,
    prepare_home,
    print_note,
    print_warnings,
    refuse_deployed,
    spec_in,
    warn_of_abandoned_data,
)
from headworks.cli.context import CliContext
from headworks.cli.drift import note_files, older_system, other_version, warn_of_edits, warn_of_outdated
from headworks.cli.options import answer_options, move_option, timeout
from headworks.cli.platform_start import EarlyBoot, nothing_left, start, start_with, warn_if_outside_service
from headworks.cli.progress import Progress, print_last_output, print_pending, rest_s
from headworks.cli.replicated_services import await_replicas, replica_lines, submit_replicas
from headworks.cli.service_programs import reinstall_programs
from headworks.cli.text import many, state_phrase
from headworks.client import Answer, Client, find_home, name_of
from headworks.client.waiting import check_writable, retry_unavailable
from headworks.errors import NotFound, Refused
from headworks.exit_codes import Exit
from headworks.home import Layout
from headworks.names import short, short_names

if TYPE_CHECKING:
    from headworks.config import Loaded, Plan

STOPPED_MAX = 5  # named by `hw up`
BAD = frozenset({"failed", "retrying", "skipped"})  # nothing good follows by itself
REST = frozenset({"inactive", "done"})
LOOK_S = 0.1
FAILURES_MANY, FAILING_S = 3, 30.0  # a service that fails so often in a row, for so long, will not become ready
TOPICS_S = 30.0  # so long `hw up --wait` waits for declared topics
CLUSTER_S = 3.0  # so long `hw up -d` waits to hear whether a Kafka cluster can be reached
STOPPED_S = 5.0  # an update stopped for this long counts as failed: the instance may succeed the second time


@click.command()
@files
@move_option
@click.option("-d", "--detach", is_flag=True, help="Return as soon as the units are starting.")
@click.option("--wait", is_flag=True, help="Wait until all services are ready and all on-start tasks have finished.")
@click.option("--again", is_flag=True, help="Apply the file even if it was rolled back with `hw rollback`.")
@click.option(
    "--exit-with",
    metavar="NAME",
    multiple=True,
    help="Follow all output until this unit exits, then stop the platform and exit with the unit's status. Repeatable.",
)
@click.option("--exit-with-any", is_flag=True, help="Like --exit-with, for the first service that exits.")
@timeout
@answer_options
@click.pass_obj
def up(cli: CliContext, /, path: str | None, more: tuple[str, ...], detach: bool, wait: bool, **how: Any) -> None:
    """Start the platform, or apply configuration changes.

    PATH is a platform.yaml or a directory that contains one. Without PATH or -f, the last applied configuration is
    used. If the platform is already running, only changes are applied.

    Services that were running before are started again. Services stopped manually stay stopped; start them with `hw
    start --all`.

    After `hw install-service`, the platform is started through systemd.

    With `-d` or `--wait`, `--json` prints the same output as `hw status --json`.
    """
    cli.may_start = True
    began, is_tied = time.time(), bool(how["exit_with"] or how["exit_with_any"])
    if is_tied and (detach or wait):
        raise click.UsageError("`--exit-with` cannot be combined with `-d` or `--wait`")
    if not cli.is_person and not (detach or wait):
        hint = "use `hw up -d --json` to return immediately, or `hw up --wait --json` to wait for readiness"
        raise Refused("cannot combine the live view with structured output", hint=hint)
    named = layers(path, more) if path or more or cli.move else []
    if not named and (file := _file_of_named(cli.home_given) if cli.home_given else _fresh_file()):
        named = [str(file)]
    loaded, early = _load(cli, named) if named else (None, None)
    client = cli.client().at_once()  # `start` waits, and tells why it dies
    if wait and loaded is None and not (client.home / Layout.RUNTIME).exists():
        raise _not_configured(client.home)  # an empty home would be in the way of `hw restore`
    has_run = early is None and find_home.is_running(client.home)
    if is_tied and has_run:
        hint = f"stop it with `{find_home.command(client.home)} down`, or run a task with `hw run NAME`"
        raise Refused("cannot use --exit-with: the platform is already running", hint=hint)
    if is_tied:
        from headworks.cli.exit_with import ExitWith, check_names, run_until_end, stopped_on_failure

        with nothing_left(client.home, early):
            check_names(how["exit_with"], loaded.spec if loaded else None, Path(client.home))
        with stopped_on_failure(cli):
            _start(cli, client, loaded, early, _Start(has_run, how["again"]))
            run_until_end(cli, client, ExitWith(how["exit_with"], how["exit_with_any"], began, how["timeout_s"]))
    _start(cli, client, loaded, early, _Start(has_run, how["again"]))
    _go_on(cli, client, how["timeout_s"], wait=wait, detach=detach)


def _not_configured(home: Path) -> NotFound:
    hint = "apply a configuration with `hw up DIRECTORY`, or restore a backup with `hw restore FILE`"
    return NotFound(f"cannot wait for the platform in {home}: nothing is configured", hint=hint)


class _Start(NamedTuple):
    """`has_run`: the platform ran before this command. `again`: the option."""

    has_run: bool
    again: bool


def _start(cli: CliContext, client: Client, loaded: Loaded | None, early: EarlyBoot | None, how: _Start) -> None:
    """See that the platform runs, with this configuration or else with the one applied last."""
    if loaded is not None:
        with nothing_left(client.home, early):
            prepare_home(cli, loaded)
            move_apps(cli, loaded, runs=how.has_run or early is not None)
            start_with(client, loaded, _who(), early)
            planned = apply(cli, client, loaded, again=how.again)
        replicas = submit_replicas(cli, loaded)
        for line in replica_lines(replicas):
            cli.message(line)
        await_replicas(cli, [change["service"] for change in replicas])  # a cold start must not wait for other nodes
        if how.has_run:
            warn_of_outdated(cli, client, planned.restarted)
    else:
        reinstall_programs(cli, client.home)
        start(client)
        warn_of_edits(cli, client)
        if how.has_run:
            warn_of_outdated(cli, client)


def _go_on(cli: CliContext, client: Client, timeout_s: float | None, *, wait: bool, detach: bool) -> None:
    """What follows once the configuration is applied: wait, stay, or say that it is up."""
    platform = client.platform()
    _tell_stopped(cli, platform)
    warn_if_outside_service(cli)
    if older := older_system(client.home, platform.get("system_pid")) or other_version(client.home):
        cli.message(older, "yellow")
    if wait:
        if not client.config()["spec"] and not (client.home / Layout.NODE_IDENTITY).exists():
            raise _not_configured(client.home)
        try:
            wait_until_ready(cli, client, timeout_s)
        except click.exceptions.Exit:
            _answer(cli)
            raise
        _tell_cluster(cli, client, client.platform())
        _answer(cli)
    elif not detach:
        from headworks.cli.commands.top import stay

        stay(cli, client)
    else:
        units = client.units()
        _tell_cluster(cli, client, platform)
        if units["platform"] is None:
            cli.message("the platform is up with no units; run `hw up DIRECTORY` to apply a configuration")
        else:
            hw = find_home.command(client.home)
            cli.message(f"{cli.platform} is up: {counted(units)}; list units with `{hw} ps`, stop with `{hw} down`")
        _answer(cli)


def counted(units: Answer) -> str:
    """How many instances may run. Services that are stopped, held or only started by hand are counted apart."""
    down = sum(unit["kind"] == "service" and unit["wanted"] in ("down", "held") for unit in units["units"])
    count = many(len(units["units"]) - down, "instance")
    return f"{count}, {down} stopped" if down else count


def _tell_stopped(cli: CliContext, platform: Answer) -> None:
    """Name the services that `up` leaves stopped because a person stopped them."""
    names = [short(name) for name in platform.get("stopped", ())]
    if names:
        more = f" and {len(names) - STOPPED_MAX} more" if len(names) > STOPPED_MAX else ""
        cli.message(
            f"manually stopped units stay stopped: {', '.join(names[:STOPPED_MAX])}{more}; start them with `hw start "
            "--all`"
        )


def _tell_cluster(cli: CliContext, client: Client, platform: Answer) -> None:
    """Say when the Kafka cluster of the topics is away. Its first answer, or none, comes after a moment."""
    until = time.monotonic() + CLUSTER_S
    while platform.get("cluster") == "asked" and time.monotonic() < until:
        time.sleep(LOOK_S)
        platform = client.platform()
    if platform.get("cluster") == "away":
        cli.message(platform["topics_trouble"], "yellow")


def _answer(cli: CliContext) -> None:
    """The platform's status, for programs: people were told already."""
    if not cli.is_person:
        cli.show(cli.client().platform(), lambda *_: (), lambda shown: filter(None, [shown["platform"]]))


def _fresh_file() -> Path | None:
    """The platform.yaml around us, when nothing was applied to its platform yet: then there is nothing to run again."""
    file = find_home.file_above(find_home.here())
    return file if file and not (find_home.find_home() / Layout.PLATFORM_NAME).exists() else None


def _file_of_named(name: str) -> Path | None:
    """As `_fresh_file`, for `--home NAME`. Raises NotFound when there is no platform of this name: it is misspelt."""
    if find_home.is_path(name) or find_home.home_of(name).exists():
        return None
    file = find_home.file_above(find_home.here())
    if file is not None and find_home.platform_name(file) == name:
        return file
    missing = find_home.not_running(find_home.home_of(name))
    new = f"create a new one with `hw up DIRECTORY --home {shlex.quote(name)}`"
    raise NotFound(f"cannot start the platform {name}: no such platform", hint=f"{missing.hint}; {new}")


def _load(cli: CliContext, named: list[str]) -> tuple[Loaded, EarlyBoot | None]:
    """Read and check the files; they also say which home is meant when nothing else does. A new home starts
    meanwhile."""
    is_given = bool(cli.home_given or os.environ.get("HEADWORKS_HOME"))
    choose_home(cli, named, move=cli.move)
    early = EarlyBoot.begin(cli.home)
    try:
        from headworks.config import Checks, load

        loaded = load(named, checks=Checks.here(cli.home))
        find_home.check_platform(cli.home, loaded.spec.name, move=cli.move)
    except BaseException:
        if early is not None:
            early.take_back()
        raise
    if early is not None and not is_given:
        _tell_former(cli, loaded)
    return loaded, early


def _tell_former(cli: CliContext, loaded: Loaded) -> None:
    """A new platform starts because `platform:` was changed: tell where the history of the former one is."""
    for former in find_home.former_homes(loaded.spec.name, loaded.spec.root):
        was = find_home.shown_name(former)
        cli.message(
            f"{loaded.spec.name} is a new platform; the history under its former name {was} remains in {former}"
        )


def apply(cli: CliContext, client: Client, loaded: Loaded, *, again: bool = False) -> Plan:
    """Apply a configuration unless it is the one that runs; tell what it changes. One that was rolled back is applied
    only `again`.
    """
    import msgspec

    from headworks.config import plan

    print_warnings(cli, loaded)
    answer = client.config()
    old = spec_in(answer)
    if loaded.spec.digest in answer.get("rolled_back", ()) and not again:
        told = "this configuration was rolled back and is not reapplied automatically"
        cli.message(f"{told}; correct the file, or run `hw up DIRECTORY --again`", "yellow")
        return plan(old, old or loaded.spec)
    refuse_deployed(loaded, answer)
    warn_of_abandoned_data(cli, old, loaded.spec)
    planned = plan(old, loaded.spec)
    if not planned.changed:
        note_files(client.home, loaded)
        return planned
    print_note(cli, client.apply(msgspec.to_builtins(loaded.spec), by=_who()))
    note_files(client.home, loaded)
    if old is not None:
        for line in plan_lines(planned, cli.display(sys.stderr)):
            cli.message(line)
    return planned


def _who() -> str:
    import getpass

    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return ""


def wait_until_ready(cli: CliContext, client: Client, timeout_s: float | None = None) -> None:
    """Wait until every service is ready and every on-start task has ended. Exit 1 when that cannot be, 124
    when late."""
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    progress, patience = Progress(cli, ()), WaitForFailing()
    try:
        while True:
            asked_at = time.monotonic()
            answer = retry_unavailable(client, lambda: client.call("GET", "/v1/units"))
            check_writable(answer, "free disk space; the units then start automatically")
            units = [unit for unit in answer["units"] if is_awaited(unit)]
            moving, bad = verdict(units, patience.failing(units, asked_at))
            stopped = [unit for unit in answer["units"] if unit.get("update") == "stopped"]
            if not moving or patience.is_over(moving, bad, stopped, asked_at):
                break
            progress.update(units)
            if deadline is not None and time.monotonic() > deadline:
                progress.clear()
                cli.message(f"timed out after {timeout_s:g} s waiting for these units (see `hw why NAME`):")
                print_pending(cli, client.at_once(), [name_of(unit) for unit in moving])
                raise click.exceptions.Exit(Exit.TIMEOUT)
            rest = rest_s(asked_at, LOOK_S)
            time.sleep(rest if deadline is None else max(0.0, min(rest, deadline - time.monotonic())))
    finally:
        progress.clear()
    for unit in stopped:
        told = f"{short(name_of(unit))} keeps the previous configuration: {short(unit['update_reason'])}"
        cli.message(told, "red")
    if stopped:
        cli.message("apply a corrected or the previous configuration; run `hw why NAME` for details")
    _tell_bad(cli, client.at_once(), bad, moving)
    if bad or stopped:
        raise click.exceptions.Exit(Exit.FAILED)
    _wait_for_topics(cli, client, min(deadline or float("inf"), time.monotonic() + TOPICS_S))
    cli.message(f"{cli.platform} is up: all services are ready and all on-start tasks have finished")


def _wait_for_topics(cli: CliContext, client: Client, until: float) -> None:
    """The next command of a script finds the topics as declared, unless their broker is in trouble."""
    while True:
        asked_at, platform = time.monotonic(), retry_unavailable(client, client.platform)
        if not platform.get("topics_pending") or platform["topics_trouble"]:
            return
        if asked_at > until:
            cli.message("the topics do not match their declarations yet; see `hw topic ls`", "yellow")
            return
        time.sleep(rest_s(asked_at, LOOK_S))


def _tell_bad(cli: CliContext, client: Client, bad: Sequence[Answer], moving: Sequence[Answer]) -> None:
    """Which instances failed, with their last output, and which are not there yet because of that."""
    for unit in bad:
        found = unit["found"] if unit["found"] in BAD else "failing"
        cli.message(f"{short(name_of(unit))} {state_phrase(found)}: {short_names(unit.get('reason') or '?')}", "red")
        print_last_output(cli, client, [name_of(unit)])
    if bad and moving:
        cli.message("still pending:")
        print_pending(cli, client, [name_of(unit) for unit in moving])
    if bad:
        cli.message(f"run `hw why {short(name_of(bad[0]))}` for details")


class WaitForFailing:
    """How long `--wait` waits for what has failed."""

    def __init__(self) -> None:
        self._failing: dict[str, float] = {}  # services that have not been ready since: when their failures were seen
        self._stopped_at = self._bad_at = 0.0

    def failing(self, units: Sequence[Answer], now: float) -> set[str]:
        """The names of services that fail again and again, for a while now. A program may fail a few times until
        something that it needs is there.
        """
        many = {name_of(unit): unit.get("failures") or 0 for unit in units if unit["kind"] == "service"}
        ready = {name_of(unit) for unit in units if unit["found"] == "ready"}
        self._failing = {
            name: self._failing.get(name, now) for name, count in many.items() if count and name not in ready
        }
        return {name for name, at in self._failing.items() if now - at >= FAILING_S and many[name] >= FAILURES_MANY}

    def is_over(self, moving: Sequence[Answer], bad: Sequence[Answer], stopped: Sequence[Answer], now: float) -> bool:
        """Whether to give up although some instances are on their way: an update is stopped, or others have failed and
        the rest waits for them, or takes long.
        """
        self._stopped_at = (self._stopped_at or now) if stopped else 0.0
        self._bad_at = (self._bad_at or now) if bad else 0.0
        wait_for_bad = bool(bad) and all(unit["found"] == "waiting" for unit in moving)
        return (
            wait_for_bad
            or bool(stopped and now - self._stopped_at > STOPPED_S)
            or bool(bad and now - self._bad_at > FAILING_S)
        )


def is_awaited(unit: Answer) -> bool:
    """Whether `--wait` speaks of an instance: a service that is wanted, or a task that starts with the platform. A
    system process of an older version does not tell which tasks do: then all count.
    """
    return bool(unit["wanted"] == "up" if unit["kind"] == "service" else unit.get("on_start", True))


def verdict(units: Sequence[Answer], failing: Collection[str] = ()) -> tuple[list[Answer], list[Answer]]:
    """(instances still on their way, those that will not get there by themselves; `failing` are some of them). Pure."""
    moving, bad = [], []
    for unit in filter(is_awaited, units):
        if unit["found"] in BAD or name_of(unit) in failing:
            bad.append(unit)
        elif unit["kind"] == "task":
            moving += [] if unit["found"] in REST else [unit]
        elif unit["found"] not in ("ready", "done") or unit.get("update") == "pending":
            moving.append(unit)
    return moving, bad
