"""`hw deploy`: builds a release from a directory or archive and activates it.

The source is copied, built and tested without affecting running units. The platform then replaces the units that
changed, and rolls back if they do not become healthy.

Read next: `operations/releases/preparation.py`, `operations/releases/deployment.py`.
"""

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any
lazy from dataclasses import replace

import click

from headworks.cli.confirmation import consent_of, yes_option
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import allow_move, output_options, overwrite_option, timeout
from headworks.client import Answer
from headworks.client.change_origin import note_revision
from headworks.errors import NotFound
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM
from headworks.native.files import replace_file
from headworks.operations.listener import Listener
lazy from headworks.cli.releases.app_plan import show_app_plan
lazy from headworks.host.releases.folders import CHECKSUM, SIGNATURE, AppFolder
lazy from headworks.operations.releases import deployment
lazy from headworks.operations.releases.installations import parse_variables
lazy from headworks.operations.releases.preparation import Source


def new_app(_context: click.Context, _parameter: click.Parameter, name: str | None) -> str | None:
    """Check the name of an app that may not exist yet."""
    if name is not None and (not NAME.fullmatch(name) or name in (OF_FILES, OF_PLATFORM)):
        raise click.BadParameter(f"use letters, digits, `-` and `_`; `{OF_FILES}` and `{OF_PLATFORM}` are reserved")
    return name


@declare(role="deployer", in_app=True, recorded="by_api", linux_feature="releases", sent_paths=("source",))
@click.command()
@click.argument("source", type=click.Path())
@click.option("--release", "label", metavar="NAME", help="Release name, used if app.yaml does not set one.")
@click.option("--again", is_flag=True, help="Rebuild the app and restart its units even if its files are unchanged.")
@click.option(
    "--app", metavar="NAME", callback=new_app, help="Install the app under this name, with its own data and secrets."
)
@click.option(
    "--var",
    "variables",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set a variable of app.yaml, in later deployments too. Repeatable.",
)
@click.option("--unset", multiple=True, metavar="NAME", help="Remove a variable that was set. Repeatable.")
@click.option("--plan", "only_plan", is_flag=True, help="Show the settings that would change, without deploying.")
@allow_move
@yes_option
@overwrite_option
@timeout
@output_options
@click.pass_obj
def deploy(cli: CliContext, /, source: str, *, label: str | None, timeout_s: float | None, **options: Any) -> None:
    """Deploy an app from a directory or an artifact.

    SOURCE is a directory with an app.yaml, or an artifact: its .tar.gz, .tgz, .tar or .zip. The release is built and
    tested while the current one keeps running. A rolling update then replaces the changed units. If they do not become
    healthy, the app is rolled back and the command exits with status 6.

    If SOURCE.sha256 exists, the artifact must match that checksum.
    """
    path = Path(source)
    if not path.exists():
        raise NotFound(f"cannot find {source}", hint="specify an app directory or artifact")
    if path.is_dir():
        note_revision(path)
    app_source = Source(path, os.path.normpath(source)) if path.is_dir() else deployment.archive_source(path)
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    app_source = replace(app_source, label=label or app_source.label, deadline=deadline, again=options["again"])
    variables = parse_variables(options["variables"], options["unset"])
    app_source = replace(app_source, app=options["app"] or "", installs=True, variables=variables)
    # `obstacle`, `revision` and `newest` are set by `cli/remote/deployment.py`.
    if options["only_plan"]:
        show_app_plan(cli, app_source, options.get("obstacle"), allow_move=options["allow_move"])
        return
    app_source = replace(app_source, origin=app_source.origin + options.get("revision", ""))
    response = deployment.deploy(
        Listener(cli.message),
        cli.client(),
        app_source,
        allow_move=options["allow_move"],
        newest=options.get("newest"),
        consent=consent_of(cli, yes=options["yes"]),
    )
    show_result(cli, response)


def show_result(cli: CliContext, response: Answer) -> None:
    """Print the result of a deployment, and exit with its status."""
    cli.show(response, lambda *_: (), lambda data: [data["release"]])
    if response["exit_code"]:
        raise click.exceptions.Exit(response["exit_code"])


def deploy_candidate(cli: CliContext, archive: Path, timeout_s: float | None) -> None:
    """Deploy an archive from the apps directory, then move it into the directory of its app."""
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    response = deployment.deploy(
        Listener(cli.message),
        cli.client(),
        replace(deployment.archive_source(archive), deadline=deadline),
        consent=consent_of(cli, yes=False),
    )
    destination = AppFolder(cli.home.absolute(), response["app"]).deploy / archive.name
    for suffix in (CHECKSUM, SIGNATURE):
        with suppress(FileNotFoundError):
            replace_file(f"{archive}{suffix}", f"{destination}{suffix}")
    archive.rename(destination)
    deployment.note_result(destination, deployment.result_text(response), destination.stat().st_ctime_ns)
    show_result(cli, response)
