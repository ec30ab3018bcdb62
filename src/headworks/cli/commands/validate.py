"""`hw validate`: checking the files of a platform or an app."""

import os
from pathlib import Path

import click
lazy import msgspec

from headworks.cli.commands.configuration import files, layers, print_warnings, read
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options
from headworks.client import Answer
from headworks.config.reading.locate import file_in
from headworks.errors import NotFound, Unavailable
from headworks.foundation.sizes import pluralize
lazy from headworks.config import Checks, ConfigError, Loaded, load
lazy from headworks.config.deployed_app import APP_FILES, PlatformContext
lazy from headworks.model.digests import config_digest
lazy from headworks.model.specs import PlatformSpec
lazy from headworks.operations.releases.deployment import platform_context
lazy from headworks.operations.releases.preparation import load_shown
lazy from headworks.operations.working_copy import offline_context


@declare(role="admin", recorded=None, sent_paths=("path", "more"))
@click.command()
@files
@click.option("--offline", is_flag=True, help="Check only the files: no secrets, programs, users or running platform.")
@click.option(
    "--config",
    "platform_files",
    metavar="FILE",
    multiple=True,
    type=click.Path(),
    help="Check an app against this platform.yaml. Implies --offline. Repeat it to add overlays.",
)
@output_options
@click.pass_obj
def validate(
    cli: CliContext, path: str | None, more: tuple[str, ...], offline: bool, platform_files: tuple[str, ...]
) -> None:
    """Check a configuration without applying it.

    Reports all errors with their locations and exits with status 2 if there are any. PATH may also be a directory with
    an app.yaml, which is checked against the running units as `hw deploy` would check it.
    """
    app = None if path is None or more else app_directory(path)
    offline = offline or bool(platform_files)
    if offline and path is None and not more:
        app = app_directory(".")
    if platform_files and app is None:
        raise click.UsageError("--config applies only to an app; use -f for the overlays of a platform")
    try:
        if app is not None:
            loaded = _read_offline_app(app, platform_files) if offline else _read_app(app, _running_context(cli, app))
        elif offline:
            loaded = load(layers(path, more), checks=Checks(environment=dict(os.environ)))
        else:
            loaded = read(cli, path, more)
    except ConfigError as error:
        if any("hw secret set" in problem.hint and "exist" in problem.message for problem in error.errors):
            error.hint = "to check the files without their secrets, add `--offline`"
        if cli.is_program:
            report = {"schema": "hw.validate/1", "valid": False, "mistakes": error.detail["mistakes"]}
            cli.show(report, lambda *_: ())
        raise
    response: Answer = {
        "schema": "hw.validate/1",
        "valid": True,
        "platform": loaded.spec.name,
        "digest": loaded.spec.digest,
        "files": list(loaded.files),
        "units": sorted(loaded.spec.units),
        "warnings": [warning.render() for warning in loaded.warnings],
    }
    print_warnings(cli, loaded)
    cli.show(
        response,
        lambda data, _: [f"{', '.join(data['files'])}: valid, {pluralize(len(data['units']), 'unit')}"],
        lambda data: data["units"],
    )


def app_directory(path: str) -> str | None:
    """The directory of a deployable app, or None if the path refers to a platform."""
    directory, name = os.path.split(path)
    if name in APP_FILES and os.path.isfile(path):
        return directory or "."
    is_app = file_in(path) is None and any(os.path.isfile(os.path.join(path, file)) for file in APP_FILES)
    return path if is_app else None


def _running_context(cli: CliContext, directory: str) -> PlatformContext:
    try:
        return platform_context(cli.client())
    except NotFound, Unavailable:
        cli.message("no platform is running, so the units and topics of other apps are unknown", "yellow")
        return PlatformContext(PlatformSpec("platform", {}), os.path.abspath(directory))


def _read_offline_app(directory: str, platform_files: tuple[str, ...]) -> Loaded:
    with offline_context(Path(directory), platform_files) as context:
        return _read_app(directory, context)


def _read_app(directory: str, context: PlatformContext) -> Loaded:
    """Load an app as `hw deploy` would."""
    checks = Checks(environment=dict(os.environ), home=None if context.is_offline else context.home)
    app = load_shown(Path(directory).resolve(), directory, context, checks)
    spec = msgspec.structs.replace(app.spec, digest=config_digest(app.spec))
    paths = tuple(os.path.join(directory, file) for file in app.files)
    return Loaded(spec, paths, app.warnings)
