"""`hw plan`, `apply`, `explain`, `config`: previewing and applying configuration files.

A plan's token identifies both the applied configuration and the one in the files. `hw apply --plan TOKEN` applies
exactly that plan. If either side has changed since, it fails with a conflict (exit status 7) and changes nothing.
"""

import json
import os
import shlex
import sys
from contextlib import suppress
from itertools import batched
from typing import Any

import click
lazy import msgspec

from headworks.cli.config_files import file_fields, files_installed, load_files, next_step, with_file_lines
from headworks.cli.confirmation import consent_of, yes_option
from headworks.cli.context import CliContext, print_lines, terminal_width
from headworks.cli.declaration import declare
from headworks.cli.options import move_option, output_options, overwrite_option, timeout
from headworks.cli.plan_obstacles import check_config, conclude, obstacle_line
from headworks.cli.plan_output import plan_lines, plan_response
from headworks.cli.readiness import wait_until_ready
from headworks.cli.replicated_services import (
    await_conversions,
    await_replicas,
    planned_replicas,
    submit_replicas,
    with_replica_token,
)
from headworks.cli.text import Display, columns, wrap_line
from headworks.client import Answer, Client, find_home
from headworks.client.change_origin import note_revision
from headworks.client.responses import Config
from headworks.config.reading.applied_from import applied_from, as_typed, shortest_path
from headworks.config.reading.locate import file_of
from headworks.config.reading.platform_name import name_of_platform
from headworks.errors import Conflict, Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation.sizes import pluralize
from headworks.home import Layout
from headworks.operations.applied_files import note_files
from headworks.operations.drift import warn_of_outdated
from headworks.operations.machine_hints import hints
from headworks.operations.services.downloads import download_lines, install_programs, planned_downloads
lazy from headworks.client import CHANGE_S
lazy from headworks.client.grant import as_platform
lazy from headworks.config import Loaded, Plan, load, settings
lazy from headworks.config import explain as explained
lazy from headworks.config import plan as compare
lazy from headworks.config.differences.adopted_topics import ActualTopics, newly_declared, with_adoption_risks
lazy from headworks.config.differences.risks import stores_at_risk, with_amounts
lazy from headworks.config.inline_secrets import mask_settings, mask_value
lazy from headworks.config.known_secrets import redactor_for_plan
lazy from headworks.config.outbound import pending_outbound
lazy from headworks.config.recipes.provisioning import provision
lazy from headworks.config.schema import describe
lazy from headworks.config.schema.describe import fields_below
lazy from headworks.config.yaml_writing import yaml_lines
lazy from headworks.host.data_directories import abandoned_data
lazy from headworks.host.releases.apps_directory import use_apps_directory
lazy from headworks.model.changes import SettingChange, unconfirmed
lazy from headworks.model.specs import PlatformSpec
lazy from headworks.operations.older_platform import check_supported
lazy from headworks.operations.services.namespaces import empty_databases
lazy from headworks.system.requests.renamed_stages import check_renamed


def files(function: Any) -> Any:
    """Add PATH and `-f`, which select the configuration files (see `layers`)."""
    function = click.option(
        "-f",
        "--file",
        "more",
        metavar="FILE",
        multiple=True,
        type=click.Path(),
        help="Overlay this file on PATH or the nearest platform.yaml. Repeatable.",
    )(function)
    return click.argument("path", required=False, type=click.Path())(function)


def layers(path: str | None, extra: tuple[str, ...]) -> list[str]:
    """The selected files: PATH or the nearest platform.yaml, followed by the overlays.

    A file given only with `-f` is never treated as the whole configuration, since that would remove everything else.
    """
    if path:
        return [path, *extra]
    base = find_home.file_above(find_home.here())
    if base is None and extra:
        hint = (
            f"specify the base configuration with `hw … PATH -f {shlex.quote(extra[0])}`, or omit `-f` to use the file "
            "on its own"
        )
        raise NotFound(
            f"cannot apply the overlay {extra[0]}: no platform.yaml in this directory or its parents", hint=hint
        )
    if base is None:
        raise NotFound("cannot find a platform.yaml in this directory or its parents", hint=_missing_file_hint())
    return [str(base), *(file for file in extra if not base.samefile(file_of(file)))]


def _missing_file_hint() -> str:
    """Name the files of the platform that other commands, such as `hw status`, would select."""
    hint, context = "specify a file or directory", click.get_current_context(silent=True)
    cli = context.find_object(CliContext) if context else None
    with suppress(Error, OSError):
        home = find_home.find_home(cli.home_given if cli else None)
        if (applied := applied_from(home)).is_there:
            files = " -f ".join(shlex.quote(shortest_path(layer)) for layer in applied.layers)
            return f"{hint}; the {'running' if find_home.is_running(home) else 'stopped'} platform uses {files}"
    return hint


def read(cli: CliContext, path: str | None, extra: tuple[str, ...], *, applying: bool = False) -> Loaded:
    """Load the selected files (see `layers`), raising all errors at once.

    With `applying`, the home must belong to the files' directory.
    """
    paths = layers(path, extra)
    try:
        choose_home(cli, paths, move=cli.move)
    except Refused as error:
        if applying or error.code != find_home.OTHER_DIRECTORY:
            raise
        if cli.home_given is None:
            cli.home_given = str(find_home.home_of(name_of_platform(paths)))  # only read, never modified
    return load_files(cli, paths)


def choose_home(cli: CliContext, named: list[str], *, move: bool) -> None:
    """Select the home: the one that the user specified, or else that of the platform in these files.

    Raises Refused if it belongs to another directory, unless `move` is set. If the platform's name cannot be read,
    raises all configuration errors.
    """
    explicit_home = cli.home_given or os.environ.get("HEADWORKS_HOME")
    directory = os.path.dirname(as_typed(file_of(named[0])))
    if explicit_home:
        cli.home_given = str(find_home.home_named(explicit_home))  # loading needs the home too
        if not move and not find_home.is_path(explicit_home):  # a home given as a path, as in scripts, is not checked
            find_home.check_directory(cli.home, directory)
        return
    try:
        name = name_of_platform(named)
    except Refused:
        load(named)  # reports all errors
        raise
    cli.home_given = str(find_home.home_for(name, directory, move=move))


@declare(role="planner", recorded=None, sent_paths=("path", "more"), is_privileged=True)
@click.command()
@files
@move_option
@click.option("--detailed-exitcode", is_flag=True, help="Exit with status 10 if there are changes.")
@output_options
@click.pass_obj
def plan(cli: CliContext, path: str | None, more: tuple[str, ...], detailed_exitcode: bool) -> None:
    """Preview the changes that a configuration would make.

    Shows the action for each unit and its reason: none, create, reload (processes keep running), restart, recreate or
    remove.

    A plan that cannot be applied exits with the status that `hw apply` would have.
    """
    loaded = read(cli, path, more, applying=True)
    planned, downloads = _compute_plan(cli, loaded), planned_downloads(cli.home, loaded)
    replicas = planned_replicas(cli, loaded)
    obstacle, deletions = cli.working_copy.obstacle if cli.working_copy else None, list[SettingChange]()
    if not obstacle and planned.changed and not replicas and not _is_new(cli):  # replicas change the state first
        obstacle, deletions = check_config(cli.client(), loaded.spec)
    planned = _with_amounts(planned, deletions)
    has_changes = planned.changed or downloads or replicas or file_fields(cli)
    response = plan_response(planned, replicas) | ({"downloads": downloads} if downloads else {}) | file_fields(cli)
    if cli.working_copy:
        path, more = cli.working_copy.typed
    arguments = shlex.join([*([path] if path else []), *(word for file in more for word in ("-f", file))])
    step = (
        f"hw up {arguments or '.'}"
        if _is_new(cli)
        else f"hw apply {arguments} --plan {planned.token}".replace("  ", " ")
    )
    step += " --move" if cli.move else ""
    step += " --yes" if deletions else ""
    footer = [*download_lines(downloads), "", next_step(cli, step)] if has_changes else []
    response["obstacle"] = obstacle.to_dict() if obstacle else None
    if obstacle:
        footer = [*download_lines(downloads), "", obstacle_line(obstacle)]
    secrets = cli.home / Layout.SECRETS
    if generated := sorted(name for name in loaded.provisioning.secrets if not os.path.lexists(secrets / name)):
        response["generated_secrets"] = generated
        footer.insert(0, f"secrets to generate: {', '.join(generated)}")
    cli.show(
        response,
        lambda _, display: [*with_file_lines(cli, plan_lines(planned, display, replicas)), *footer],
        lambda _: [planned.token],
    )
    if not _is_new(cli):
        warn_of_outdated(cli.message, cli.client(), planned.restarted)
    conclude(cli, obstacle)
    if detailed_exitcode and has_changes:
        raise click.exceptions.Exit(Exit.CHANGES)


@declare(role="admin", recorded="by_api", sent_paths=("path", "more"))
@click.command()
@files
@move_option
@overwrite_option
@click.option(
    "--plan",
    "token",
    metavar="TOKEN",
    help="Apply only if the plan still matches this token from `hw plan`; otherwise exit with status 7.",
)
@click.option("--wait", is_flag=True, help="Wait until all services are ready and all on-start tasks have finished.")
@yes_option
@timeout
@output_options
@click.pass_obj
def apply(cli: CliContext, /, path: str | None, more: tuple[str, ...], token: str | None, **options: Any) -> None:
    """Apply a configuration or a saved plan.

    The configuration is applied atomically. The platform must be running; start it with `hw up`. A change that
    deletes stored data needs confirmation.

    With --wait, exits with status 1 if a unit fails, and 124 on timeout. The configuration stays applied; undo it with
    `hw rollback`.
    """
    if options["timeout_s"] is not None and not options["wait"]:
        raise click.UsageError("`--timeout` requires `--wait`")
    note_revision(os.path.dirname(file_of(layers(path, more)[0])))
    loaded = read(cli, path, more, applying=True)
    client = cli.client()
    planned = _compute_plan(cli, loaded)
    if token is not None and token != planned.token:
        raise Conflict(
            f"cannot apply the plan {token}: it is out of date",
            hint="nothing was changed; run `hw plan` again",
        )
    consent = consent_of(cli, yes=options["yes"])
    deletions = check_config(client, loaded.spec)[1] if any(map(stores_at_risk, planned.settings)) else []
    if deletions:
        consent.require(unconfirmed(deletions))
    prepare_home(cli, loaded)
    replicas = submit_replicas(cli, loaded)
    if await_conversions(cli, loaded, replicas):
        planned = _compute_plan(cli, loaded)
    planned = _with_amounts(planned, deletions)
    with files_installed(cli, loaded) as installed:
        if planned.changed or installed.spec.digest != loaded.spec.digest:
            move_apps(cli, installed, runs=True)
            spec, expected = msgspec.to_builtins(installed.spec), planned.old_digest or None
            print_note(cli, consent.send(lambda allowed: client.apply(spec, allow_deletion=allowed, expect=expected)))
        note_files(client.home, installed)
    await_replicas(cli, list(loaded.provisioning.replicated))
    cli.show(
        plan_response(planned, replicas) | file_fields(cli),
        lambda _, display: with_file_lines(cli, plan_lines(planned, display, replicas)),
        lambda _: [planned.token],
    )
    warn_of_outdated(cli.message, client, planned.restarted)
    if options["wait"]:
        wait_until_ready(cli, client, options["timeout_s"])


def _with_amounts(planned: Plan, deletions: list[SettingChange]) -> Plan:
    return msgspec.structs.replace(planned, settings=tuple(with_amounts(planned.settings, deletions)))


def prepare_home(cli: CliContext, loaded: Loaded) -> None:
    """Install the programs, pin the recipes and generate the secrets of a configuration that is about to be applied."""
    with pending_outbound(loaded.spec.outbound):
        install_programs(cli.message, cli.home, loaded)
    provision(cli.home, loaded.provisioning)


def _compute_plan(cli: CliContext, loaded: Loaded) -> Plan:
    find_home.check_platform(cli.home, loaded.spec.name, move=cli.move)
    print_warnings(cli, loaded)
    old = None
    if not _is_new(cli):
        config = cli.client().config()
        refuse_deployed(loaded, config)
        check_supported(cli.client())
        old = spec_in(config)
    check_renamed(old.units if old else {}, loaded.spec.units)
    warn_of_abandoned_data(cli, old, loaded.spec)
    planned = with_replica_token(compare(old, loaded.spec, redactor_for_plan(cli.home, old, loaded.spec)), loaded)
    if not _is_new(cli):
        planned = with_existing_topics(cli.client(), planned, old, loaded.spec)
    return cli.working_copy.with_token(planned) if cli.working_copy else planned


def with_existing_topics(client: Client, planned: Plan, old: PlatformSpec | None, new: PlatformSpec) -> Plan:
    """Compare newly declared topics with their actual settings, if they already exist."""
    names, batch_size = newly_declared(old, new), 50
    actual: ActualTopics = {}
    with as_platform():  # a planner may not list topics
        for batch in batched(names, batch_size):
            query = "&".join(f"actual={name}" for name in batch)
            response = client.call("GET", f"/v1/topics?{query}", timeout_s=CHANGE_S)
            actual |= msgspec.convert(response.get("actual", {}), ActualTopics)
    return msgspec.structs.replace(planned, settings=tuple(with_adoption_risks(planned.settings, actual, new.topics)))


def warn_of_abandoned_data(cli: CliContext, old: PlatformSpec | None, new: PlatformSpec) -> None:
    """Print the data directories and databases that the new configuration no longer uses."""
    for warning in abandoned_data(cli.home, old.units.values() if old else (), new.units.values()):
        cli.message(warning, "yellow")
    for warning in empty_databases(cli.home.absolute(), old.units, new.units.values()) if old else ():
        cli.message(warning, "yellow")


def move_apps(cli: CliContext, loaded: Loaded, *, runs: bool) -> None:
    """Move the deployed apps to the configured apps directory."""
    home = cli.home.absolute()
    if moved := use_apps_directory(home, loaded.spec.apps_directory, runs=runs):
        cli.message(f"moved {pluralize(moved, 'app')} to {loaded.spec.apps_directory or home / Layout.APPS}")


def refuse_deployed(loaded: Loaded, response: Config) -> None:
    """Raise Refused if the files declare an app that is already deployed: each app has one source."""
    deployed = response.get("deployed") or {}
    for unit in loaded.spec.units.values():
        if unit.app in deployed:
            release = f"{unit.app} {deployed[unit.app]}"
            problem = f"app `{unit.app}` is declared in {unit.origin} but is already deployed as {release}"
            hint = "remove the app from the file; `hw app ls` lists deployed apps"
            raise Refused(f"cannot apply this configuration: {problem}", hint=hint, code="two_sources")


def print_warnings(cli: CliContext, loaded: Loaded) -> None:
    """Print the warnings and hints for a configuration."""
    for warning in loaded.warnings:
        cli.message(warning.render(terminal_width(sys.stderr)), "yellow")
    for hint in hints(loaded):
        cli.message(hint, "yellow")


def print_note(cli: CliContext, response: Config) -> None:
    """Print the note on parts of an applied configuration that are not in effect yet."""
    if note := response.get("note"):
        cli.message(note, "yellow")


def _is_new(cli: CliContext) -> bool:
    """Whether the platform has never been started."""
    return not (cli.home / Layout.STORE_FOLDER).exists()


def _known_fields(_: click.Context, __: click.Parameter, incomplete: str) -> list[str]:
    """Field names for shell completion, one level at a time."""
    parent, dot, prefix = incomplete.rpartition(".")
    return [f"{parent}{dot}{name}" for name in fields_below(parent) if name.startswith(prefix)]


@declare(role=None, recorded=None)
@click.command()
@click.argument("field", default="", shell_complete=_known_fields)
@click.option("--json-schema", is_flag=True, help="Print the JSON Schema of platform.yaml, for your editor.")
def explain(field: str, json_schema: bool) -> None:
    """Show the documentation of a configuration key.

    FIELD is a full path, such as `services.web.restart`, or a partial one, such as `restart.backoff`.
    """
    if json_schema:
        print_lines(json.dumps(describe.json_schema(), indent=2).splitlines())
        return
    width = terminal_width(sys.stdout)
    print_lines(part for line in explained(field).splitlines() for part in wrap_line(line, width))


@declare(role="admin", recorded=None)
@click.command()
@files
@click.option(
    "--origin", is_flag=True, help="Show every value, including defaults, with the file and line that sets it."
)
@output_options
@click.pass_obj
def config(cli: CliContext, path: str | None, more: tuple[str, ...], origin: bool) -> None:
    """Show the applied configuration.

    With PATH or --origin, shows the merged configuration files instead. The text output hides literal passwords.
    """
    if not (path or more or origin):
        applied = cli.client().config(everything=True)
        cli.show(
            applied if cli.is_program else mask_settings(applied),
            _applied_lines,
            lambda response: sorted((response.get("spec") or {}).get("units") or {}),
        )
        return
    if path and not os.path.exists(path):
        raise NotFound(
            f"cannot find {path}", hint="specify a file or directory; to inspect a unit, run `hw status NAME`"
        )
    if not path and not more and find_home.file_above(find_home.here()) is None:
        path = (cli.client().config().get("spec") or {}).get("root")  # the directory of the applied configuration
    loaded = read(cli, path, more)
    rows = [{"path": setting.path, "value": setting.value, "origin": setting.origin} for setting in settings(loaded)]
    if not cli.is_program:
        rows = [row | {"value": mask_value(row["path"].rpartition(".")[2], row["value"])} for row in rows]
    shown = rows if origin else [row for row in rows if row["origin"] != "default"]
    cli.show({"schema": "hw.settings/1", "settings": shown}, _settings, lambda _: [row["path"] for row in shown])


def _settings(response: Answer, display: Display) -> list[str]:
    return columns(
        ["FIELD", "FROM", "VALUE"],
        [[row["path"], row["origin"], row["value"]] for row in response["settings"]],
        display,
    )


def _applied_lines(response: Config, display: Display) -> list[str]:
    """The applied configuration as YAML, omitting empty fields."""
    spec = response.get("spec")
    if not spec:
        return ["no configuration has been applied; run `hw up DIRECTORY`"]
    units = {
        name: {key: value for key, value in unit.items() if value not in (None, "", [], {})}
        for name, unit in spec["units"].items()
    }
    shown = {
        "platform": spec["name"],
        "digest": response.get("digest"),
        "root": spec.get("root"),
        "vars": spec.get("vars") or {},
        **({"pools": spec["pools"]} if spec.get("pools") else {}),
        "units": units,
    }
    return yaml_lines(shown)


def applied(client: Client, *, everything: bool = False) -> Any:
    """The `PlatformSpec` applied from files, or None if there is none yet. `everything` includes deployed apps."""
    return spec_in(client.config(everything=everything))


def spec_in(response: Config) -> Any:
    """The `PlatformSpec` in a `hw.config/1`."""
    spec = response.get("spec")
    return None if not spec else msgspec.convert(spec, PlatformSpec)
