"""`hw test`: runs pipeline tests, and builds and tests an app as `hw deploy` does, without creating a release.

An app's commands run in a temporary copy, even if it is deployed: in its release directory they could modify the files
and data of running programs.

Read next: `operations/releases/preparation.py`, `cli/topics/pipeline_tests.py`.
"""

import os
import time
from pathlib import Path
lazy from contextlib import nullcontext
lazy from dataclasses import replace

import click

from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import output_options, timeout
from headworks.client import Answer, Client
from headworks.client.find_home import SelectionError
from headworks.client.responses import Apps
from headworks.errors import NotFound, Refused, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.sizes import pluralize
from headworks.model.releases.releases import source_label
from headworks.portability import require_linux
lazy from headworks.cli.topics.pipeline_tests import run_pipeline_tests, verdict_lines
lazy from headworks.config.deployed_app import APP_FILES
lazy from headworks.config.reading.locate import FILE_NAMES, file_in
lazy from headworks.host.releases.folders import AppFolder
lazy from headworks.host.releases.signatures import checked_archive
lazy from headworks.operations.listener import Listener
lazy from headworks.operations.releases.deployment import archive_source, platform_context, with_stored_lists
lazy from headworks.operations.releases.preparation import Source, Tested, run_tests
lazy from headworks.operations.working_copy import has_app, offline_context
lazy from headworks.pipeline_tests.discovery import files_in, is_test_file


@declare(role="admin", recorded=None)
@click.command()
@click.argument("source", required=False, type=click.Path(), metavar="[DIRECTORY|FILE|ARTIFACT|APP]")
@click.argument("units", nargs=-1, metavar="[UNIT]...")
@click.option("--deployed", is_flag=True, help="Test the deployed app even if a local directory has the same name.")
@click.option("--pipelines", is_flag=True, help="Run only the pipeline tests of an app's directory.")
@click.option("--offline", is_flag=True, help="Build and test an app without a platform or its secrets.")
@click.option(
    "--config",
    "layers",
    metavar="FILE",
    multiple=True,
    type=click.Path(),
    help="Use this platform.yaml for pipeline tests and --offline. Repeat it to add overlays.",
)
@timeout
@output_options
@click.pass_obj
def test(
    cli: CliContext,
    source: str | None,
    units: tuple[str, ...],
    *,
    deployed: bool,
    pipelines: bool,
    offline: bool,
    layers: tuple[str, ...],
    timeout_s: float | None,
) -> None:
    """Run pipeline tests, or build and test an app.

    Pipeline tests are the files `*.hwtest.yaml` or `*.hwtest.yml` beside or below a platform.yaml or app.yaml. They
    need no running platform. Without an argument, those of the nearest configuration run.

    For an app, also runs the `build:` and `test:` commands in a temporary copy, as `hw deploy` does. For a deployed
    APP, the current release is copied. With UNIT, only that unit's tests run.

    Exits with status 1 if a test or command fails.
    """
    path = Path(source or ".")
    is_yaml = is_test_file(path) or path.name in (*FILE_NAMES, *APP_FILES)
    has_tests = not deployed and bool(file_in(path) or files_in(path))
    if offline and (deployed or not (path.is_dir() or is_yaml)):
        raise click.UsageError("--offline requires a directory")
    is_implied = source is None and not (offline and has_app(path))
    only_pipelines = pipelines or is_implied or is_yaml or (has_tests and not has_app(path))
    if only_pipelines and (units or deployed):
        raise click.UsageError("UNIT and --deployed apply only to the `test:` commands of an app")
    more: Answer = {}
    if only_pipelines or (files_in(path) and not (units or deployed)):
        report = run_pipeline_tests(cli, path, layers)
        if only_pipelines or not report["passed"]:
            cli.show(report, verdict_lines, lambda data: [entry["name"] for entry in data["tests"]])
            raise click.exceptions.Exit(Exit.OK if report["passed"] else Exit.FAILED)
        cli.message(f"{pluralize(len(report['tests']), 'pipeline test')} passed; --pipelines skips the app's build")
        more = {"pipeline_tests": len(report["tests"])}
    require_linux("building apps")
    if offline:
        response = _test_offline(cli, path, units, layers, timeout_s) | more
    else:
        response = _test_app(cli, source or ".", units, deployed, timeout_s) | more
    cli.show(response, lambda data, _: _result(data), lambda data: [data["release"]])


def _test_app(cli: CliContext, source: str, units: tuple[str, ...], deployed: bool, timeout_s: float | None) -> Answer:
    """`hw.test/1`."""
    path = Path(source)
    try:
        client = cli.client()
        context = platform_context(client)
    except (NotFound, SelectionError, Unavailable) as error:
        if path.is_dir():
            error.hint = "\n".join(filter(None, ("to test without a platform, add `--offline`", error.hint)))
        raise
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    if deployed or not path.exists():
        app_source = _current_release(client, source)
        context = with_stored_lists(context, client, app_source.app, app_source.release)
    else:
        app_source = Source(path, os.path.normpath(source)) if path.is_dir() else archive_source(path)
    checked = (
        nullcontext((app_source.path, ""))
        if app_source.path.is_dir()
        else checked_archive(client.home, app_source.path)
    )
    with checked as (path, _):
        tested = run_tests(replace(app_source, path=path, deadline=deadline), context, Listener(cli.message), units)
    return _response(tested, app_source)


def _test_offline(
    cli: CliContext, directory: Path, units: tuple[str, ...], layers: tuple[str, ...], timeout_s: float | None
) -> Answer:
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    source = Source(directory, os.path.normpath(directory), deadline=deadline)
    with offline_context(directory, layers) as context:
        return _response(run_tests(source, context, Listener(cli.message), units), source)


def _response(tested: Tested, app_source: Source) -> Answer:
    return {
        "schema": "hw.test/1", "app": tested.app, "release": tested.release, "source": app_source.origin,
        "commands": tested.commands, "units": dict(tested.units),
    }  # fmt: skip


def _current_release(client: Client, app: str) -> Source:
    """The current release of a deployed app."""
    deployed = next((entry for entry in client.fetch(Apps, "GET", "/v1/apps")["apps"] if entry["name"] == app), None)
    if deployed is None:
        hint = "specify an app directory, an artifact, or an app listed by `hw app ls`"
        raise NotFound(f"cannot find {app}", hint=hint)
    if not (release := deployed["release"]):
        hint = "specify a directory with an app.yaml, or a deployed app"
        raise Refused(f"cannot test {app}: it has no release", hint=hint)
    path = AppFolder(client.home.absolute(), app).versions / release
    if not path.is_dir():
        hint = "specify the app's source, or run this command on a node that runs the app"
        raise NotFound(f"cannot test {app} {release}: the release is not installed on this node", hint=hint)
    return Source(path, str(path), origin="current release", app=app, release=release, is_release=True)


def _result(response: Answer) -> list[str]:
    has_tests = response["commands"] or response.get("pipeline_tests")
    outcome = "passed its tests" if has_tests else "has no tests (no `test:` in app.yaml)"
    lines = [f"{response['app']} {response['release']} ({source_label(response['source'])}) {outcome}"]
    if any(response["units"].values()):
        lines += [f"  {name}: {'passed' if count else 'no tests'}" for name, count in response["units"].items()]
    return lines
