"""`hw deploy --plan`: compares an app.yaml with the running release, without building it."""

import os
from dataclasses import replace

import msgspec

from headworks.cli.context import CliContext
from headworks.cli.plan_obstacles import conclude, obstacle_line
from headworks.cli.plan_output import setting_lines, settings_in
from headworks.cli.text import Display
from headworks.client import CHANGE_S, Answer
from headworks.client.grant import as_platform
from headworks.config import Checks
from headworks.config.deployed_app import PlatformContext, app_name, load_app
from headworks.config.differences.compare import changed_release_settings
from headworks.config.known_secrets import redactor_for_plan
from headworks.errors import Error, Refused, from_dict
from headworks.host.releases.folders import AppFolder
from headworks.operations.older_platform import check_supported
from headworks.operations.releases.deployment import platform_context, with_stored_lists
from headworks.operations.releases.installations import with_variables
from headworks.operations.releases.preparation import Source, load_shown
from headworks.operations.releases.source_choices import continued


def show_app_plan(cli: CliContext, source: Source, obstacle: Error | None, *, allow_move: bool) -> None:
    """Print the settings that a deployment would change. `obstacle` is the conflict of a remote checkout."""
    if not source.path.is_dir():
        raise Refused(f"cannot plan {source.shown}: it is not a directory", hint="unpack the artifact first")
    client, declared = cli.client(), app_name(source.path, source.shown)
    app = source.app or declared
    client.call("POST", f"/v1/apps/{app}/plan", {"name": "", "units": {}})  # checks the grant before reading variables
    with as_platform():  # a deployer may not read the platform's configuration
        context = platform_context(client)
        installation = continued(context.find_installation(app), app, declared, may_create=True)
    old_context = replace(context, installation=None if installation.is_plain else installation)
    installation = with_variables(installation, source.variables)
    context = replace(context, installation=None if installation.is_plain else installation)
    loaded = load_shown(source.path.resolve(), source.shown, context, Checks(environment=dict(os.environ)))
    check_supported(client)
    response = client.call("POST", f"/v1/apps/{app}/plan", msgspec.to_builtins(loaded.spec), timeout_s=CHANGE_S)
    try:
        old = _deployed_settings(cli, app, response["release"], old_context)
    except Error:
        cli.message(
            "cannot load the current release's app.yaml, so its build and test settings appear as new", "yellow"
        )
        old = {}
    redactor = redactor_for_plan(cli.home, context.platform, loaded.spec)
    changes = changed_release_settings(app, old, loaded.release_settings(source.path.resolve()), redactor)
    response["settings"] += msgspec.to_builtins(list(changes))
    refusal = response.get("obstacle")
    if obstacle is None and refusal and not (allow_move and refusal["code"] == "moves_storage"):
        obstacle = from_dict(refusal)
    response["obstacle"] = obstacle.to_dict() if obstacle else None
    footer = ["", obstacle_line(obstacle)] if obstacle else []
    cli.show(
        response,
        lambda data, display: [*_plan_lines(data, display), *footer],
        lambda data: [setting["key"] for setting in data["settings"]],
    )
    conclude(cli, obstacle)


def _deployed_settings(cli: CliContext, app: str, release: str, context: PlatformContext) -> Answer:
    if not release:
        return {}
    directory = (AppFolder(cli.home, app).versions / release).resolve()
    context = with_stored_lists(context, cli.client(), app, release)
    return load_app(directory, context, Checks(environment=dict(os.environ))).release_settings(directory)


def _plan_lines(response: Answer, display: Display) -> list[str]:
    app, release, lines = (
        response["app"],
        response["release"],
        setting_lines(settings_in(response["settings"]), display),
    )
    head = f"compared with {app} {release}, without its program files" if release else f"{app} is a new app"
    return [head, *(lines or ["no settings change"])]
