"""`hw up`: starts a platform from its configuration files, or attaches to a running one.

An invalid file must change nothing, so the order is: load and validate the files, start boot, wait for the system
process, apply the differences. Every step is idempotent. The live view then runs until the user leaves. Boot has its
own session, so closing the terminal, losing the connection or killing `hw` stops nothing.

Read next: `operations/platform_start.py`, `top.py` (the view).
"""

from __future__ import annotations

import os
import shlex
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple
lazy import getpass

import click
lazy import msgspec

from headworks.cli.commands.configuration import (
    choose_home,
    files,
    layers,
    move_apps,
    prepare_home,
    print_note,
    print_warnings,
    refuse_deployed,
    spec_in,
    warn_of_abandoned_data,
    with_existing_topics,
)
from headworks.cli.config_files import files_installed, load_files, with_file_lines
from headworks.cli.confirmation import consent_of, yes_option
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import move_option, output_options, overwrite_option, timeout
from headworks.cli.plan_output import plan_lines, setting_lines
from headworks.cli.readiness import POLL_INTERVAL_S, wait_until_ready
from headworks.cli.replicated_services import await_replicas, replica_lines, submit_replicas
from headworks.client import Client, find_home
from headworks.client.change_origin import note_revision
from headworks.client.changes import record_change
from headworks.client.responses import Platform, Units
from headworks.config.reading.locate import file_of
from headworks.errors import Error, NotFound, Refused
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.names import short
from headworks.operations.applied_files import note_files
from headworks.operations.drift import older_system, other_version, warn_of_edits, warn_of_outdated
from headworks.operations.platform_start import (
    EarlyBoot,
    rollback_on_failure,
    start,
    start_with,
    warn_if_outside_service,
)
from headworks.operations.services.downloads import reinstall_programs
lazy from headworks.cli.commands.top import stay
lazy from headworks.cli.console_link import console_offer
lazy from headworks.cli.exit_with import ExitWith, check_names, run_until_end, stopped_on_failure
lazy from headworks.cli.foreground import output_on_failure, run_in_foreground
lazy from headworks.cli.init_process import continue_in_child
lazy from headworks.config import Loaded, Plan, plan
lazy from headworks.config.differences.adopted_topics import with_adoption_risks
lazy from headworks.config.differences.divisions import DIVISION_CHANGES
lazy from headworks.config.differences.risks import stores_at_risk, with_amounts
lazy from headworks.config.known_secrets import redactor_for_plan
lazy from headworks.core.config_history import rolled_back
lazy from headworks.core.releases.deployed_apps import from_files
lazy from headworks.model.changes import SettingChange, unconfirmed
lazy from headworks.model.home_format import FORMAT
lazy from headworks.model.specs import PlatformSpec
lazy from headworks.nodes import topic_location
lazy from headworks.operations.backup.writing import stored_state
lazy from headworks.operations.consent import Consent
lazy from headworks.operations.deletions import measure_deletions
lazy from headworks.operations.older_platform import check_supported
lazy from headworks.operations.self_update.upgrade import home_format
lazy from headworks.operations.self_update.upgrade_notes import own_notes
lazy from headworks.system.processes.actual_topics import LOOKUP_ERRORS, topics_in_files
lazy from headworks.system.requests.old_records import check_old_records

STOPPED_MAX = 5  # stopped units listed by name
CLUSTER_TIMEOUT_S = 3.0  # how long `hw up -d` waits to learn whether a Kafka cluster is reachable


@declare(role="admin", recorded="by_api", server_parameters=("foreground",), sent_paths=("path", "more"))
@click.command()
@files
@move_option
@overwrite_option
@click.option("-d", "--detach", is_flag=True, help="Return as soon as the units are starting.")
@click.option("--wait", is_flag=True, help="Wait until all services are ready and all on-start tasks have finished.")
@click.option(
    "--foreground",
    is_flag=True,
    help="Follow all output, and stop the platform on SIGTERM or Ctrl-C. The default for PID 1.",
)
@click.option("--again", is_flag=True, help="Apply the file even if it was rolled back with `hw rollback`.")
@click.option(
    "--exit-with",
    metavar="NAME",
    multiple=True,
    help="Follow all output until this unit exits, then stop the platform and exit with the unit's status. Repeatable.",
)
@click.option("--exit-with-any", is_flag=True, help="Like --exit-with, for the first service that exits.")
@yes_option
@timeout
@output_options
@click.pass_obj
def up(cli: CliContext, /, path: str | None, more: tuple[str, ...], detach: bool, wait: bool, **options: Any) -> None:
    """Start the platform, or apply configuration changes.

    PATH is a platform.yaml or a directory that contains one. Without PATH or -f, the last applied configuration is
    used. If the platform is already running, only changes are applied. A change that deletes stored data needs
    confirmation.

    Services that were running before are started again. Services stopped manually stay stopped; start them with `hw
    start --all`.

    After `hw install-service`, the platform is started through its service.

    With `-d` or `--wait`, `--json` prints the same output as `hw status --json`.
    """
    cli.may_start = True
    started_at, is_tied = time.time(), bool(options["exit_with"] or options["exit_with_any"])
    if (is_tied or options["foreground"]) and (detach or wait):
        raise click.UsageError(
            f"`{'--exit-with' if is_tied else '--foreground'}` cannot be combined with `-d` or `--wait`"
        )
    is_init = os.getpid() == 1 and not (detach or wait)
    is_foreground = not is_tied and (options["foreground"] or is_init)
    if is_init:
        continue_in_child()
    if not cli.is_person and not (detach or wait):
        hint = "use `hw up -d --json` to return immediately, or `hw up --wait --json` to wait for readiness"
        raise Refused("cannot combine the live view with structured output", hint=hint)
    paths = layers(path, more) if path or more or cli.move else []
    if not paths and (file := _file_of_named(cli.home_given) if cli.home_given else _fresh_file()):
        paths = [str(file)]
    loaded, early = _load(cli, paths) if paths else (None, None)
    client = cli.client().at_once()  # `start` does the waiting, and reports startup failures
    if wait and loaded is None and not (client.home / Layout.RUNTIME).exists():
        raise _not_configured(client.home)  # an empty home would block `hw restore`
    was_running = early is None and find_home.is_running(client.home)
    if (is_tied or is_foreground) and was_running:
        raise _already_running(client.home, is_tied=is_tied)
    start_options = _Start(was_running, options["again"], consent_of(cli, yes=options["yes"]))
    if is_foreground:
        with output_on_failure(cli, started_at), stopped_on_failure(cli):
            _start(cli, client, loaded, early, start_options)
        with stopped_on_failure(cli):
            run_in_foreground(cli, client, started_at)
        return
    if is_tied:
        with rollback_on_failure(client.home, early):
            check_names(options["exit_with"], loaded.spec if loaded else None, Path(client.home))
        with stopped_on_failure(cli):
            _start(cli, client, loaded, early, start_options)
            run_until_end(
                cli, client, ExitWith(options["exit_with"], options["exit_with_any"], started_at, options["timeout_s"])
            )
    _start(cli, client, loaded, early, start_options)
    _after_apply(cli, client, options["timeout_s"], _offer_console(cli, client, loaded), wait=wait, detach=detach)


def _offer_console(cli: CliContext, client: Client, loaded: Loaded | None) -> str:
    """Print and return the way to a platform's dashboards, if it has any."""
    if loaded is None or not loaded.spec.dashboards or cli.working_copy is not None:
        return ""
    cli.message(offer := console_offer(client, loaded.spec))
    return offer


def _already_running(home: Path, *, is_tied: bool) -> Refused:
    option = "--exit-with" if is_tied else "--foreground"
    alternative = "run a task with `hw run NAME`" if is_tied else "follow its output with `hw logs -f`"
    hint = f"stop it with `{find_home.command(home)} down`, or {alternative}"
    return Refused(f"cannot use {option}: the platform is already running", hint=hint)


def _not_configured(home: Path) -> NotFound:
    hint = "apply a configuration with `hw up DIRECTORY`, or restore a backup with `hw restore FILE`"
    return NotFound(f"cannot wait for the platform in {home}: nothing is configured", hint=hint)


class _Start(NamedTuple):
    """`has_run`: the platform was already running. `again`: `--again` was given."""

    has_run: bool
    again: bool
    consent: Consent


def _start(cli: CliContext, client: Client, loaded: Loaded | None, early: EarlyBoot | None, options: _Start) -> None:
    """Ensure that the platform is running, with this configuration or else the last one applied."""
    if not options.has_run and early is None:
        _print_upgrade_notes(cli)
    if loaded is not None:
        with rollback_on_failure(client.home, early):
            prepare_home(cli, loaded)
            move_apps(cli, loaded, runs=options.has_run or early is not None)
            with files_installed(cli, loaded) as installed:
                if not options.has_run and early is None:
                    review_while_stopped(cli, installed.spec, options.consent)
                start_with(client, installed, cli.working_copy.author if cli.working_copy else _user_name(), early)
                planned = apply(cli, client, installed, options.consent, again=options.again)
        replicas = submit_replicas(cli, installed)
        for line in with_file_lines(cli, replica_lines(replicas)):
            cli.message(line)
        await_replicas(cli, [change["service"] for change in replicas])  # a cold start must not wait for other nodes
        if options.has_run:
            warn_of_outdated(cli.message, client, planned.restarted)
    else:
        reinstall_programs(cli.message, client.home)
        start(client)
        warn_of_edits(cli.message, client)
        if options.has_run:
            warn_of_outdated(cli.message, client)
    if not options.has_run:
        record_change(client.home, "up")


def _print_upgrade_notes(cli: CliContext) -> None:
    """A stopped home of an earlier release is migrated when it starts, without a plan."""
    with suppress(Error, *LOOKUP_ERRORS):  # the platform reports a damaged store
        if 0 < home_format(cli.home) < FORMAT and (notes := own_notes(cli.home)):
            cli.message(notes, "yellow")


def review_while_stopped(cli: CliContext, spec: PlatformSpec, consent: Consent) -> None:
    """A stopped platform applies the file as it starts, so print its risks and require consent to deletions here."""
    old, settings = PlatformSpec(spec.name, {}), list[SettingChange]()
    with suppress(Error, *LOOKUP_ERRORS):  # the platform reports a damaged store
        state = stored_state(cli.home)
        if (applied := from_files(state)) is not None:
            if applied.digest == spec.digest or spec.digest in rolled_back(state):
                return
            old, settings = applied, list(plan(applied, spec, redactor_for_plan(cli.home, applied, spec)).settings)
    with suppress(*LOOKUP_ERRORS):  # the platform reports unreadable files
        if topic_location.read(cli.home).engine(spec.engines.get("streams") or "embedded").startswith("embedded"):
            settings = with_adoption_risks(settings, topics_in_files(cli.home, set(spec.topics)), spec.topics)
    check_old_records(cli.home, spec, old.units, spec.units)
    deletions = measure_deletions(cli.home, old, spec, settings) if any(map(stores_at_risk, settings)) else []
    if deletions:
        consent.require(unconfirmed(deletions))
    notable = [setting for setting in with_amounts(settings, deletions) if _is_notable(setting)]
    for line in setting_lines(notable, cli.display(sys.stderr)):
        cli.message(line)


def _is_notable(setting: SettingChange) -> bool:
    """Whether a setting endangers data, or changes a division or a device list."""
    changes_list = bool(setting.old) and setting.key.endswith((".tags", ".hosts"))
    return setting.risk == "data" or DIVISION_CHANGES in setting.warning or changes_list


def _after_apply(
    cli: CliContext, client: Client, timeout_s: float | None, notice: str, *, wait: bool, detach: bool
) -> None:
    """Wait for readiness, show the live view, or report that the platform is up."""
    platform = client.platform()
    _print_stopped(cli, platform)
    warn_if_outside_service(cli.message, cli.home)
    if older := older_system(client.home, platform.get("system_pid")) or other_version(client.home):
        cli.message(older, "yellow")
    if wait:
        if not client.config()["spec"] and not (client.home / Layout.NODE_IDENTITY).exists():
            raise _not_configured(client.home)
        try:
            wait_until_ready(cli, client, timeout_s)
        except click.exceptions.Exit:
            _show_result(cli)
            raise
        _warn_of_kafka_outage(cli, client, client.platform())
        _show_result(cli)
    elif not detach:
        stay(cli, client, notice)
    else:
        units = client.units()
        _warn_of_kafka_outage(cli, client, platform)
        if units["platform"] is None:
            cli.message("the platform is up with no units; run `hw up DIRECTORY` to apply a configuration")
        else:
            hw = find_home.command(client.home)
            cli.message(
                f"{cli.platform} is up: {instance_summary(units)}; list units with `{hw} ps`, stop with `{hw} down`"
            )
        _show_result(cli)


def instance_summary(units: Units) -> str:
    """The number of instances, with stopped, held and manual services counted separately."""
    down = sum(unit["kind"] == "service" and unit["wanted"] in ("down", "held") for unit in units["units"])
    count = pluralize(len(units["units"]) - down, "instance")
    return f"{count}, {down} stopped" if down else count


def _print_stopped(cli: CliContext, platform: Platform) -> None:
    """List the manually stopped services, which `up` does not start."""
    names = [short(name) for name in platform.get("stopped", ())]
    if names:
        more = f" and {len(names) - STOPPED_MAX} more" if len(names) > STOPPED_MAX else ""
        cli.message(
            f"manually stopped units stay stopped: {', '.join(names[:STOPPED_MAX])}{more}; start them with `hw start "
            "--all`"
        )


def _warn_of_kafka_outage(cli: CliContext, client: Client, platform: Platform) -> None:
    """Warn if the external Kafka cluster is unreachable, waiting briefly for the first probe."""
    deadline = time.monotonic() + CLUSTER_TIMEOUT_S
    while platform.get("cluster") == "asked" and time.monotonic() < deadline:
        time.sleep(POLL_INTERVAL_S)
        platform = client.platform()
    if platform.get("cluster") == "away":
        cli.message(platform["topics_trouble"], "yellow")


def _show_result(cli: CliContext) -> None:
    """Print the platform's status if structured output was requested."""
    if not cli.is_person:
        cli.show(cli.client().platform(), lambda *_: (), lambda data: filter(None, [data["platform"]]))


def _fresh_file() -> Path | None:
    """The nearest platform.yaml, if its platform has no applied configuration to resume."""
    file = find_home.file_above(find_home.here())
    return file if file and not (find_home.find_home() / Layout.PLATFORM_NAME).exists() else None


def _file_of_named(name: str) -> Path | None:
    """Like `_fresh_file`, for `--home NAME`. Raises NotFound for an unknown name, which is probably misspelt."""
    if find_home.is_path(name) or find_home.home_of(name).exists():
        return None
    file = find_home.file_above(find_home.here())
    if file is not None and find_home.platform_name(file) == name:
        return file
    missing = find_home.not_running(find_home.home_of(name))
    new = f"create a new one with `hw up DIRECTORY --home {shlex.quote(name)}`"
    raise NotFound(f"cannot start the platform {name}: no such platform", hint=f"{missing.hint}; {new}")


def _load(cli: CliContext, paths: list[str]) -> tuple[Loaded, EarlyBoot | None]:
    """Load and validate the files, which also select the default home. A new home starts up concurrently."""
    is_given = bool(cli.home_given or os.environ.get("HEADWORKS_HOME"))
    note_revision(os.path.dirname(file_of(paths[0])))
    choose_home(cli, paths, move=cli.move)
    early = EarlyBoot.begin(cli.home)
    try:
        loaded = load_files(cli, paths)
        find_home.check_platform(cli.home, loaded.spec.name, move=cli.move)
    except BaseException:
        if early is not None:
            early.roll_back()
        raise
    if early is not None and not is_given:
        _print_former_homes(cli, loaded)
    return loaded, early


def _print_former_homes(cli: CliContext, loaded: Loaded) -> None:
    """If a change of `platform:` created this platform, point to the history under its former name."""
    for former in find_home.former_homes(loaded.spec.name, loaded.spec.root):
        former_name = find_home.shown_name(former)
        cli.message(
            f"{loaded.spec.name} is a new platform; the history under its former name {former_name} remains in {former}"
        )


def apply(cli: CliContext, client: Client, loaded: Loaded, consent: Consent, *, again: bool = False) -> Plan:
    """Apply a configuration if it has changed, and print the changes. One that was rolled back requires `again`."""
    print_warnings(cli, loaded)
    response = client.config()
    old = spec_in(response)
    if loaded.spec.digest in response.get("rolled_back", ()) and not again:
        reason = "this configuration was rolled back and is not reapplied automatically"
        cli.message(f"{reason}; correct the file, or run `hw up DIRECTORY --again`", "yellow")
        return plan(old, old or loaded.spec)
    refuse_deployed(loaded, response)
    check_supported(client)
    warn_of_abandoned_data(cli, old, loaded.spec)
    planned = plan(old, loaded.spec, redactor_for_plan(client.home, old, loaded.spec))
    if not planned.changed:
        note_files(client.home, loaded)
        return planned
    planned = with_existing_topics(client, planned, old, loaded.spec)
    spec = msgspec.to_builtins(loaded.spec)
    print_note(cli, consent.send(lambda allowed: client.apply(spec, by=_user_name(), allow_deletion=allowed)))
    note_files(client.home, loaded)
    if old is not None:
        for line in plan_lines(planned, cli.display(sys.stderr)):
            cli.message(line)
    return planned


def _user_name() -> str:
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return ""
