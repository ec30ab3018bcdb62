"""`hw app`, `upgrade`, `rollback`, `releases`, `versions`: deployed apps and their releases.

`hw deploy` creates releases. An upgrade prints its plan and waits for the result, but does not depend on this command
to finish. Exit status 6 means that the new release failed and was rolled back.

The app `headworks` is the platform itself; see `operations/self_update/`.
"""

import shlex
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, cast

import click

import headworks
from headworks.cli.commands.app_variables import set_variables
from headworks.cli.commands.rebuild import rebuild, with_rebuild
from headworks.cli.commands.self_update import self_update, show_update
from headworks.cli.confirmation import consent_of, yes_option
from headworks.cli.context import CliContext
from headworks.cli.declaration import declare
from headworks.cli.options import Seconds, allow_move, output_options, timeout, upgrade_options
from headworks.cli.releases.release_records import fetch_records, records_table
from headworks.cli.text import Display, columns
from headworks.client import CHANGE_S, Answer, Client
from headworks.client.grant import as_platform
from headworks.client.responses import Apps, AppShape, CandidateShape, Releases, ReleaseShape, Request, Upgrade
from headworks.errors import Error, NotFound, Refused
from headworks.exit_codes import Exit
from headworks.foundation.control_characters import strip_controls
from headworks.home import Layout
from headworks.host.platform_versions import HEALTHY_FOR_S, note, versions_of
from headworks.host.platform_versions import history as platform_history
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM, source_label, untested_note
from headworks.names import short_names, without_app
from headworks.operations.times import clock
lazy from headworks.cli.commands.deploy import deploy_candidate
lazy from headworks.cli.commands.plugin import plugin_table, plugins_response
lazy from headworks.cli.commands.units import print_result, submit_request
lazy from headworks.cli.plan_output import STEP_COLOURS, setting_lines, settings_in
lazy from headworks.cli.progress import until_closed
lazy from headworks.operations.listener import Listener
lazy from headworks.operations.releases.rollout import exit_code, rollout_request, wait_for_revocation, wait_for_rollout
lazy from headworks.operations.self_update.environment import UpdateOptions
lazy from headworks.operations.self_update.upgrade import roll_back
lazy from headworks.plugins import installed

APP_OR_VERSION = "[APP|VERSION|WHEEL]"
DIGEST_DIGITS = 10  # in tables; the length of a release name derived from the digest
STATE_COLOURS = {"current": "green", "rolled back": "red", "upgrading": "yellow", "going back": "yellow"}


def _known_apps(context: click.Context, _: click.Parameter, incomplete: str) -> list[str]:
    """App names for shell completion; empty if the platform does not respond promptly."""
    cli = context.find_object(CliContext) or CliContext()
    try:
        apps = cli.client(read_s=1.0).at_once().fetch(Apps, "GET", "/v1/apps")["apps"]
    except Error:
        return []
    return [entry["name"] for entry in apps if entry["name"].startswith(incomplete)]


def _is_platform(app: str | None) -> bool:
    """Whether `hw upgrade` targets Headworks itself: no app is given, or a version, a path or `[extras]` is."""
    return app is None or app == OF_PLATFORM or any(char in app for char in "./[")


def _validate_app(_context: click.Context, parameter: click.Parameter, app: str | None) -> str | None:
    if parameter.metavar == APP_OR_VERSION and _is_platform(app):
        return app
    if app is not None and not NAME.fullmatch(app):
        raise NotFound(f"cannot find the app {app!r}", hint="run `hw app ls` to list apps")
    return app


def app_name[Function: Callable[..., Any]](
    *, required: bool = True, metavar: str | None = None
) -> Callable[[Function], Function]:
    """Add the APP argument."""
    return click.argument("app", required=required, metavar=metavar, callback=_validate_app, shell_complete=_known_apps)


def target(app: str, resource: str) -> str:
    """The API path of one of an app's resources."""
    return f"/v1/apps/{app}/{resource}"


@click.group("app")
def app() -> None:
    """List, start, stop and remove apps."""


@declare(role="viewer", in_app=True, recorded=None, linux_feature="releases")
@app.command("ls")
@output_options
@click.pass_obj
def list_apps(cli: CliContext) -> None:
    """List apps and their current releases."""
    cli.show(
        cli.client().fetch(Apps, "GET", "/v1/apps"), app_table, lambda data: [entry["name"] for entry in data["apps"]]
    )


def app_table(response: Apps, display: Display) -> list[str]:
    """`hw.apps/1` as a table."""
    rows = [
        [
            app["name"],
            app["release"] or ("platform.yaml" if app["source"] == "file" else "-"),
            str(app["units"]),
            _nodes(app),
            _state(app),
        ]
        for app in response["apps"]
    ]
    rows += [_candidate(app, {row[0] for row in rows}) for app in response["candidates"]]
    if not rows:
        return ["no apps"]
    head = ["APP", "RELEASE", "UNITS", "NODES", "STATE"]
    if not any(row[3] for row in rows):
        head, rows = [*head[:3], head[4]], [[*row[:3], row[4]] for row in rows]
    reasons = [f"{app['name']}/{name}: {reason}" for app in response["apps"] for name, reason in app["reasons"].items()]
    reasons += [note for app in response["apps"] for note in (*_missing_notes(app), *_node_notes(app))]
    reasons += _stale_notes([app for app in response["apps"] if app["release"]])
    return [*columns(head, rows, display), *([""] if reasons else []), *reasons]


def _nodes(app: AppShape) -> str:
    """How many instances each node reports, and its release if that differs: `first 2, edge 1 (1.3)`."""
    cells = []
    for name, node in sorted(app["nodes"].items(), key=lambda entry: -len(entry[1]["instances"])):
        release = "" if node["number"] in (None, app["number"]) else f" ({node['release']})"
        cells.append(f"{name} {len(node['instances'])}{release}" if node["up"] else f"{name} down")
    return ", ".join(cells)


def _missing_notes(app: AppShape) -> Iterator[str]:
    """A line for each instance that is assigned to a node but is not running."""
    for name, reason in app["missing"].items():
        if name not in app["reasons"]:
            yield f"{app['name']}/{name} is missing: {strip_controls(reason)}"


def _node_notes(app: AppShape) -> Iterator[str]:
    """A line for each live node that runs another release than the current one, or cannot run the current one."""
    for name, node in app["nodes"].items():
        error = f": {strip_controls(node['error'])}" if node["error"] else ""
        if node["up"] and app["release"] and node["release"] not in (None, app["release"]):
            yield f"node {name} runs {app['name']} {node['release']} instead of {app['release']}{error}"
        elif error:
            yield f"node {name} cannot run {app['name']} {app['release']}{error}"


def _check_nodes(cli: CliContext, client: Client, name: str) -> None:
    """Fail if a node that runs the app could not switch to the current release. A rollback skips such nodes."""
    for app in _apps(client):
        if app["name"] == name and any(node["error"] and node["release"] for node in app["nodes"].values()):
            for line in _node_notes(app):
                cli.message(line, "red")
            raise click.exceptions.Exit(Exit.FAILED)


def _candidate(candidate: CandidateShape, known: Collection[str]) -> list[str]:
    """The table row for an undeployed archive in the apps directory."""
    file = Path(candidate["path"]).name
    if candidate["trouble"]:
        return [file, "", "", "", candidate["trouble"]]
    name = file if candidate["app"] in known else candidate["app"]
    return [candidate["app"], "", "", "", f"candidate: `hw app start {shlex.quote(name)}` deploys {file}"]


def _state(app: AppShape) -> str:
    upgrade = app["upgrade"]
    if upgrade is None:
        rolled_back = f"rolled back {short_names(app['rolled_back'])}" if app["rolled_back"] else ""
        untested = f"not tested yet: {', '.join(app['untested'])}" if app["untested"] else ""
        return "; ".join(filter(None, (rolled_back, untested)))
    if upgrade["paused"]:
        return f"deployment of {upgrade['to']} paused: {short_names(upgrade['paused'])}"
    activity = (
        f"rolling back to {upgrade['from'] or 'no release'}" if upgrade["goes_back"] else f"deploying {upgrade['to']}"
    )
    waits = f": {short_names(upgrade['waits'])}" if upgrade["waits"] else ""
    return f"{activity}, step {upgrade['wave']} of {upgrade['waves']}{waits}"


def _hold_or_unhold(cli: CliContext, app: str, verb: str, timeout_s: float | None) -> None:
    """`hold` or `unhold` all units of an app."""
    client = cli.client()
    if any(entry["several_nodes"] for entry in _apps(client) if entry["name"] == app):
        submitted = client.fetch(Request, "POST", target(app, "hold"), {"held": verb == "hold"})
        print_result(cli, until_closed(cli, client, submitted, timeout_s=timeout_s))
        return
    names = [name for name in client.names() if name.startswith(f"{app}/")]
    if not names:
        raise NotFound(f"cannot find units of {app}", hint="run `hw app ls` to list apps")
    request = until_closed(cli, client, submit_request(cli, client, verb, names), timeout_s=timeout_s)
    print_result(cli, request)


@declare(role="admin", recorded="by_api", linux_feature="releases")
@app.command("start")
@click.argument("app", shell_complete=_known_apps)
@timeout
@output_options
@click.pass_obj
def start_app(cli: CliContext, app: str, timeout_s: float | None) -> None:
    """Start a stopped app, or deploy a candidate.

    Restores the app's services to their previous state and resumes its schedules. A candidate is an artifact in the
    apps directory that has not been deployed yet.
    """
    response = cli.client().fetch(Apps, "GET", "/v1/apps")
    known = {entry["name"] for entry in response["apps"]}
    matches = (entry for entry in response["candidates"] if app in (entry["app"], Path(entry["path"]).name))
    if app not in known and (candidate := next(matches, None)) is not None:
        deploy_candidate(cli, Path(candidate["path"]), timeout_s)
        return
    _hold_or_unhold(cli, app, "unhold", timeout_s)


@declare(role="admin", recorded="by_api", linux_feature="releases")
@app.command("stop")
@app_name()
@timeout
@output_options
@click.pass_obj
def stop_app(cli: CliContext, app: str, timeout_s: float | None) -> None:
    """Stop all units of an app.

    The units stay stopped until `hw app start`, regardless of schedules and reboots.
    """
    _hold_or_unhold(cli, app, "hold", timeout_s)


@declare(role="admin", recorded="by_api", linux_feature="releases")
@app.command("rm")
@app_name()
@timeout
@output_options
@click.pass_obj
def remove_app(cli: CliContext, app: str, timeout_s: float | None) -> None:
    """Remove a deployed app from the platform.

    Stops its units in reverse deployment order and waits for them to exit. Releases and data are kept;
    `hw upgrade APP` deploys the app again.
    """
    client = cli.client()
    _follow(cli, client, client.fetch(Upgrade, "DELETE", f"/v1/apps/{app}"), timeout_s)


app.add_command(rebuild)
app.add_command(set_variables)


@declare(
    role=("operator", "deployer"),
    in_app=True,
    recorded="by_api",
    linux_feature="releases",
    package_parameter="app",
)
@click.command()
@app_name(required=False, metavar=APP_OR_VERSION)
@click.argument("release", required=False)
@click.option("--pause", "control", flag_value="pause", help="Pause the current rolling update.")
@click.option("--resume", "control", flag_value="resume", help="Resume the rolling update and retry failed steps.")
@click.option("--cancel", "control", flag_value="cancel", help="Cancel the rolling update and roll back.")
@click.option("--wait", "only_wait", is_flag=True, help="Only wait for the latest deployment and report its result.")
@allow_move
@yes_option
# The node script of 0.6.0 passes this option to the nodes that it updates, whichever version they run.
@click.option("--healthy-for", "healthy_for_s", type=Seconds(min=0), default=HEALTHY_FOR_S, hidden=True)
@upgrade_options
@click.pass_obj
def upgrade(cli: CliContext, /, app: str | None, release: str | None, control: str | None, **options: Any) -> None:
    """Deploy an existing release, or control a rolling update.

    RELEASE defaults to the newest release of APP. Units are updated in ascending order of `upgrade: {sequence}`. If the
    release fails, the app is rolled back and the command exits with status 6.

    With --wait, the command only waits for the current deployment. It exits with status 0 if RELEASE is running, and
    with 6 if it was rolled back.

    Without APP, or with a version or path in its place, this command is equivalent to `hw self-update`.
    """
    only_wait, yes = options.pop("only_wait"), options.pop("yes")
    body = {"release": release, "allow_move": options.pop("allow_move")}
    if app is None or _is_platform(app):
        if control is not None or only_wait:
            hint = "run `hw rollback headworks` to restore the previous version"
            raise Refused(f"cannot {control or 'wait for'} an upgrade of Headworks itself", hint=hint)
        source = release if app == OF_PLATFORM else app
        click.get_current_context().invoke(self_update, source=source, **options)
        return
    if only_wait:
        if control is not None or options["only_plan"] or options["detach"]:
            raise Refused("cannot combine --wait with another action", hint=f"run `hw upgrade {app} --wait`")
        _wait(cli, app, release, options["timeout_s"])
        return
    if control is not None and (release is not None or options["only_plan"]):
        raise Refused(f"cannot combine --{control} with RELEASE or --plan", hint=f"run `hw upgrade {app} --{control}`")
    if control == "pause":
        response = cli.client().fetch(Upgrade, "POST", target(app, "upgrade"), {"control": control})
        cli.show(response, lambda data, _: [f"the deployment of {app} {data['to']} is paused"])
        return
    _change(cli, app, "upgrade", {"control": control} if control else body, options, yes=yes)


def _wait(cli: CliContext, app: str, release: str | None, timeout_s: float | None) -> None:
    """Wait until no deployment of the app is in progress, and report the outcome of the release."""
    client, deadline = cli.client(), None if timeout_s is None else time.monotonic() + timeout_s
    while upgrade := next((entry["upgrade"] for entry in _apps(client) if entry["name"] == app), None):
        remaining_s = None if deadline is None else deadline - time.monotonic()
        wait_for_rollout(Listener(cli.message), client, app, upgrade["request"], timeout_s=remaining_s)
    history = client.fetch(Releases, "GET", target(app, "releases"))["releases"]
    match = next((entry for entry in reversed(history) if release in (None, entry["name"], str(entry["number"]))), None)
    if match is None:
        raise NotFound(f"cannot find {app} {release}", hint=f"run `hw releases {app}` to list releases")
    untested = _untested(client, app) if match["state"] == "current" else []
    response = {"schema": "hw.release/1", "app": app, **match, **({"untested": untested} if untested else {})}
    cli.show(response, lambda *_: [_outcome_line(app, match, untested)], lambda _: [match["name"]])
    if match["state"] != "current":
        raise click.exceptions.Exit(Exit.ROLLED_BACK if match["state"] == "rolled back" else Exit.FAILED)
    wait_for_revocation(Listener(cli.message), client, app, deadline)
    _check_nodes(cli, client, app)


def _apps(client: Client) -> list[AppShape]:
    return client.fetch(Apps, "GET", "/v1/apps")["apps"]


def _untested(client: Client, app: str) -> list[str]:
    """The services of the current release whose smoke tests have yet to run."""
    return next((entry["untested"] for entry in _apps(client) if entry["name"] == app), [])


def _outcome_line(app: str, release: ReleaseShape, untested: list[str]) -> str:
    if untested:
        return untested_note(app, release["name"], untested)
    outcomes = {"current": "is running", "rolled back": f"was rolled back: {short_names(release['reason'])}"}
    return f"{app} {release['name']} {outcomes.get(release['state'], 'was superseded by another release')}"


@declare(role=("operator", "deployer"), in_app=True, recorded="by_api")
@click.command()
@app_name(required=False)
@click.argument("release", required=False)
@allow_move
@yes_option
@upgrade_options
@click.pass_obj
def rollback(cli: CliContext, /, app: str | None, release: str | None, **options: Any) -> None:
    """Roll back an app, the configuration or Headworks itself.

    RELEASE defaults to the previous release. Units are updated in reverse deployment order. Release tasks do not run,
    so the earlier release must be compatible with any migrations applied since.

    Without APP, reapplies the previous settings of platform.yaml; program files are not restored. `hw up` does not
    reapply the file automatically until it changes.

    `hw rollback headworks` rolls back Headworks itself after `hw self-update`.
    """
    body = {"release": release, "allow_move": options.pop("allow_move")}
    yes = options.pop("yes")
    if app == OF_PLATFORM:
        show_update(cli, roll_back(cli.message, cli.home, release, UpdateOptions(**options)))
        return
    _change(cli, app or "main", "rollback", body, options, yes=yes)
    if app in (None, "main"):
        cli.message("a rollback does not undo edits to scripts and other files; revert them yourself", "yellow")


def _change(cli: CliContext, app: str, verb: str, body: Answer, options: Answer, *, yes: bool) -> None:
    """Start an upgrade or rollback, print its plan and wait for it to finish."""
    client = cli.client()
    payload = {**body, **({"plan": True} if options["only_plan"] else {})}

    def request(allow_deletion: bool) -> Upgrade:
        confirmation = {"allow_deletion": True} if allow_deletion else {}
        return client.fetch(Upgrade, "POST", target(app, verb), payload | confirmation, timeout_s=CHANGE_S)

    consent = consent_of(cli, yes=yes)
    deployment = request(False) if options["only_plan"] else with_rebuild(cli, app, lambda: consent.send(request))
    if options["only_plan"]:
        cli.show(deployment, plan_lines, lambda data: [data["to"]])
        return
    has_plan = deployment["waves"] or any(setting["key"] == "plan" for setting in deployment.get("settings", ()))
    for line in plan_lines(deployment, cli.display()) if cli.is_person and has_plan else ():
        cli.message(line)
    if options["detach"]:
        cli.show(deployment, lambda data, _: [f"deploying {app} {data['to']}; run `hw app ls` to see the progress"])
        return
    _follow(cli, client, deployment, options["timeout_s"])


def _follow(cli: CliContext, client: Client, deployment: Upgrade, timeout_s: float | None) -> None:
    """Wait for a deployment to finish, and report its result."""
    request = wait_for_rollout(
        Listener(cli.message), client, deployment["app"], rollout_request(deployment), timeout_s=timeout_s
    )
    outcome: Answer = {**deployment, "status": request["status"], "result": request["result"]}
    if request["status"] != "failed" and (untested := _untested(client, deployment["app"])):
        outcome["untested"] = untested
    cli.show(outcome, lambda data, _: [short_names(data["result"])], lambda data: [data["to"]])
    if code := exit_code(Listener(cli.message), client, deployment["app"], request):
        raise click.exceptions.Exit(code)
    _check_nodes(cli, client, deployment["app"])


def plan_lines(response: Upgrade, display: Display) -> list[str]:
    """`hw.upgrade/1` as a table of the changes in each wave, with their reasons."""
    head = f"{response['app']}: {response['from'] or 'nothing'} → {response['to']}"
    rows = []
    for number, wave in enumerate(response["waves"], start=1):
        for change in wave["changes"]:
            step = display.paint(change["step"], STEP_COLOURS[change["step"]])
            rows.append([str(number), step, without_app(change["unit"]), "; ".join(change["why"])])
    lines = (
        [head, *columns(["WAVE", "STEP", "UNIT", "REASON"], rows, display)] if rows else [f"{head}: no unit changes"]
    )
    settings = [item for item in settings_in(response.get("settings", ())) if not item.is_release_content]
    if not rows and any(item.is_missing_plan for item in settings):
        lines = [head]
    return [*lines, *setting_lines(settings, display)]


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@app_name()
@output_options
@click.pass_obj
def releases(cli: CliContext, app: str) -> None:
    """List the releases of an app and their status.

    For an app with stages, also lists the records that each release has processed.
    `hw releases headworks` lists the installed versions of Headworks.
    """
    installed = versions_of(cli.home) if app == OF_PLATFORM else None
    if installed is not None:  # works even if the platform is down
        response = cast(Releases, {"schema": "hw.releases/1", "app": app, "releases": platform_history(installed)})
    else:
        response = cli.client().fetch(Releases, "GET", target(app, "releases"))
    records = fetch_records(cli, app) if app not in (OF_PLATFORM, OF_FILES) else []
    response = cast(Releases, {**response, "records": records})
    current = next((entry["name"] for entry in response["releases"] if entry["state"] == "current"), "")
    untested = _untested(cli.client(), app) if current and app not in (OF_PLATFORM, OF_FILES) else []
    notes = [untested_note(app, current, untested)] if untested else []

    def view(data: Releases, display: Display) -> list[str]:
        return [*release_table(data, display), *notes, *records_table(records, display)]

    cli.show(response, view, lambda data: [entry["name"] for entry in data["releases"]])


def release_table(response: Releases, display: Display) -> list[str]:
    """`hw.releases/1` as a table."""
    rows = [
        [
            str(release["number"]),
            release["name"],
            clock(release["at"], now=display.now),
            release["by"],
            _release_state(release, display),
            short_names(release["reason"].rpartition("\n")[2]) or source_label(release["source"]),
        ]
        for release in response["releases"]
    ]
    head = ["NUMBER", "RELEASE", "AT", "BY", "STATE", "DETAILS"]
    if any(nodes := [", ".join(release.get("nodes", ())) for release in response["releases"]]):
        for row, cell in zip([head, *rows], ["NODES", *nodes], strict=True):
            row.insert(-1, cell)
    return columns(head, rows, display)


def _release_state(release: ReleaseShape, display: Display) -> str:
    state = release["state"]
    if release.get("removed"):
        return "deleted" if state == "released" else f"{state}, deleted"
    return display.paint(state, STATE_COLOURS.get(state, ""))


@declare(role="viewer", in_app=True, recorded=None)
@click.command()
@output_options
@click.pass_obj
def versions(cli: CliContext) -> None:
    """Show the versions of Headworks, apps and plugins.

    A release digest is the SHA-256 of its source files. The table abbreviates digests; --json prints them in full.
    """
    client = cli.client()
    entries = client.fetch(Apps, "GET", "/v1/apps")["apps"]
    apps = [_versions_of(client, entry) for entry in entries if entry["release"] is not None]
    installed = versions_of(cli.home)
    running = next((entry["name"] for entry in platform_history(installed) if entry["in_use"]), "") if installed else ""
    others = (
        [entry.name for entry in reversed(installed.versions) if entry.state == "good" and entry.name != running]
        if installed
        else []
    )
    with as_platform():  # the grant of an app cannot read the platform's status
        running = running or client.platform()["version"]
    response: Answer = {
        "schema": "hw.versions/1", "headworks": running, "others": others,
        "note": "" if cli.is_restricted else note(installed), "command": headworks.__version__, "apps": apps,
        "plugins": _plugins(cli.home),
    }  # fmt: skip
    cli.show(response, version_table, lambda data: [f"{entry['name']} {entry['release']}" for entry in data["apps"]])


def _plugins(home: Path) -> list[Answer]:
    if not (home / Layout.PLUGINS).is_dir():
        return []
    return list(plugins_response(installed(home))["plugins"])


def _versions_of(client: Client, app: AppShape) -> Answer:
    releases = client.fetch(Releases, "GET", target(app["name"], "releases"))["releases"]
    releases = [release for release in releases if not release.get("removed") or release["name"] == app["release"]]
    others = dict.fromkeys(release["name"] for release in reversed(releases) if release["name"] != app["release"])
    digests = {release["name"]: release["digest"] for release in releases}
    return {
        "name": app["name"], "release": app["release"], "digest": digests.get(app["release"] or "", ""),
        "others": list(others), "digests": digests, "stale": app["stale"], "nodes": app["nodes"],
    }  # fmt: skip


def version_table(response: Answer, display: Display) -> list[str]:
    """`hw.versions/1` as a table."""
    rows = [["headworks", response["headworks"], "", " ".join(response["others"])]]
    for app in response["apps"]:
        others = ", ".join(f"{name} ({app['digests'][name][:DIGEST_DIGITS]})" for name in app["others"])
        rows.append([app["name"], app["release"], app["digest"][:DIGEST_DIGITS], others])
    table = columns(["APP", "RELEASE", "DIGEST", "OTHERS"], rows, display)
    if response["plugins"]:
        table += ["", *plugin_table(response, display)]
    table += [line for app in response["apps"] for line in _node_notes(app)]
    return [*table, *filter(None, [response["note"]]), *_stale_notes(response["apps"])]


def _stale_notes(apps: Sequence[Mapping[str, Any]]) -> list[str]:
    """A note for each app that other nodes may have upgraded in the meantime."""
    return [f"{app['name']} {app['release']} may be stale: {app['stale']}" for app in apps if app.get("stale")]
