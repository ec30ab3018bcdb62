"""`hw deploy --plan`: compares an app.yaml with the running release, without building it."""

from __future__ import annotations

import os
from dataclasses import replace

import msgspec

from headworks.cli.context import CliContext
from headworks.cli.plan_output import setting_lines, settings_in
from headworks.cli.text import Display
from headworks.client import CHANGE_S, Answer
from headworks.client.grant import as_platform
from headworks.config import Checks
from headworks.config.deployed_app import app_name
from headworks.errors import Refused
from headworks.operations.releases.deployment import platform_context
from headworks.operations.releases.installations import with_variables
from headworks.operations.releases.preparation import Source, load_shown
from headworks.operations.releases.source_choices import continued


def show_app_plan(cli: CliContext, source: Source) -> None:
    """Print the settings that a deployment would change."""
    if not source.path.is_dir():
        raise Refused(f"cannot plan {source.shown}: it is not a directory", hint="unpack the archive first")
    client, declared = cli.client(), app_name(source.path, source.shown)
    app = source.app or declared
    client.call("POST", f"/v1/apps/{app}/plan", {"name": "", "units": {}})  # checks the grant before reading variables
    with as_platform():  # a deployer may not read the platform's configuration
        context = platform_context(client)
        installation = continued(context.find_installation(app), app, declared, may_create=True)
    installation = with_variables(installation, source.variables)
    context = replace(context, installation=None if installation.is_plain else installation)
    loaded = load_shown(source.path.resolve(), source.shown, context, Checks(environment=dict(os.environ)))
    response = client.call("POST", f"/v1/apps/{app}/plan", msgspec.to_builtins(loaded.spec), timeout_s=CHANGE_S)
    cli.show(response, _plan_lines, lambda data: [setting["key"] for setting in data["settings"]])


def _plan_lines(response: Answer, display: Display) -> list[str]:
    app, release, lines = (
        response["app"],
        response["release"],
        setting_lines(settings_in(response["settings"]), display),
    )
    head = f"compared with {app} {release}, without its program files" if release else f"{app} is a new app"
    return [head, *(lines or ["no settings change"])]
