"""Submits a prepared release to the platform and follows its rollout.

Called by `cli/commands/deploy.py` and `git_hooks.py`. Read next: `preparation.py`.
"""

import os
import time
from collections.abc import Callable, Mapping, Set
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from itertools import product
from pathlib import Path
from typing import cast
from urllib.parse import quote

import msgspec

from headworks.client import CHANGE_S, Answer, Client
from headworks.client.find_home import shown_name
from headworks.client.grant import as_platform
from headworks.client.responses import Apps, InventoryList, NodeList, Releases, ReleaseShape, Upgrade
from headworks.client.waiting import NOT_COMMITTED, retry_unavailable
from headworks.config.deployed_app import PlatformContext
from headworks.config.reading.diagnostics import errors_of
from headworks.config.reading.regular_files import read_regular_file
from headworks.core.cluster.placement import matches
from headworks.errors import Error, NotFound, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation import files
from headworks.host.containers.pins import read_pins
from headworks.host.data_directories import abandoned_data
from headworks.host.procedures import UPDATE_APP
from headworks.host.releases.build_records import copy_release
from headworks.host.releases.folders import ARCHIVE_ENDINGS, SIGNATURE, AppFolder, ReleaseFolder
from headworks.host.releases.shared_paths import adopt, reconcile
from headworks.host.releases.shared_sources import is_kept, kept_source, pins_file, read_note
from headworks.host.releases.signatures import checked_archive
from headworks.migrations.app_files import RebuiltFiles
from headworks.model.changes import SettingChange
from headworks.model.cluster.placement import Node
from headworks.model.releases.releases import Release
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.stage.specs import ReleaseLists, StoredLists
from headworks.model.supervision.routes import public_urls
from headworks.nodes.identity import load
from headworks.operations.consent import Consent
from headworks.operations.listener import Listener
from headworks.operations.older_platform import check_supported
from headworks.operations.releases.installations import installation_of
from headworks.operations.releases.preparation import CompleteRelease, Source, prepare
from headworks.operations.releases.rollout import follow, rollout_request
from headworks.operations.services.namespaces import empty_databases

ERRORS_SHOWN_MAX = 3
SIGNATURE_BYTES_MAX = 64 * 1024
FROM_ARCHIVE = "archive "  # the prefix of `Release.source`
# Scripts match these strings in `.result` files.
RESULTS = {Exit.OK: "it runs", Exit.ROLLED_BACK: "it was rolled back: see `hw releases {app}`"}


def make(listener: Listener, client: Client, source: Source) -> CompleteRelease:
    """Prepare a release from this source, reporting progress and build output to the listener."""

    def known(app: str) -> Mapping[str, str]:
        return {entry["name"]: entry["digest"] for entry in releases_of(client, app)}

    with as_platform():  # a deployer may not read the platform's configuration
        context = platform_context(client)
        prepared = prepare(source, context, known, listener)
    running = (unit for unit in context.platform.units.values() if unit.app == prepared.release.app)
    for warning in abandoned_data(client.home, running, prepared.release.spec.units.values()):
        listener.step(warning, "yellow")
    for warning in empty_databases(
        client.home.absolute(), context.platform.units, prepared.release.spec.units.values()
    ):
        listener.step(warning, "yellow")
    return prepared


def platform_context(client: Client) -> PlatformContext:
    """The context of the currently applied platform."""
    spec = client.config(everything=True).get("spec")
    platform = msgspec.convert(spec, PlatformSpec) if spec else PlatformSpec(shown_name(client.home), {})
    return PlatformContext(
        platform,
        str(client.home.absolute()),
        load(client.home) is not None,
        local_units(client),
        pull_secrets=partial(pull_secrets, client),
        find_installation=partial(installation_of, client),
    )


def with_stored_lists(context: PlatformContext, client: Client, app: str, release: str) -> PlatformContext:
    """The context in which a release of this node is loaded again."""

    @cache
    def stored_lists() -> Mapping[str, StoredLists]:
        response = client.call("GET", f"/v1/apps/{app}/sources/{quote(release)}/lists")
        return msgspec.convert(response, ReleaseLists).stages

    return replace(context, stored_lists=stored_lists, migration=RebuiltFiles())


def pull_secrets(client: Client, app: str, names: Set[str], generated: Set[str]) -> None:
    """Fetch an app's shared secrets from other nodes. Validation reports those that remain missing."""
    if names or generated:
        body = {"names": sorted(names), "app": app, "generated": sorted(generated)}
        client.call("POST", "/v1/secrets", body, timeout_s=CHANGE_S)


def local_units(client: Client, *, is_home: bool = True) -> Callable[[UnitSpec], bool]:
    """A predicate for the units that may be placed on this node. `is_home`: units without `node:` run here."""
    nodes = client.fetch(NodeList, "GET", "/v1/nodes")["nodes"] if load(client.home) is not None else ()
    own = next((Node(node["name"], node["labels"], edge=node["edge"]) for node in nodes if node["here"]), None)

    @cache
    def supports(capability: str) -> bool:
        inventory = client.fetch(InventoryList, "GET", "/v1/inventory")["nodes"][0]
        return bool(inventory["capabilities"][capability]["available"])

    def is_local(unit: UnitSpec) -> bool:
        if own is None:
            return True
        return is_home if unit.node is None else matches(unit.node, own) and all(map(supports, unit.capabilities))

    return is_local


def announce(
    listener: Listener,
    client: Client,
    complete: CompleteRelease,
    resource: str = "releases",
    *,
    consent: Consent | None = None,
) -> Upgrade:
    """Register a prepared release. The response has its number and its rollout request.

    `resource` is the endpoint, relative to the app.
    """
    release = complete.release
    try:
        if release.app != UPDATE_APP:
            check_supported(client)
        _adopt_shared(listener, client, complete)
        response = (consent or Consent()).send(partial(_register, client, release, resource))
    except Error as error:
        may_be_known = isinstance(error, Unavailable) and "unsent" not in error.detail
        if complete.folder is not None:
            complete.folder.complete() if may_be_known else complete.folder.discard()
        raise
    if complete.folder is not None:
        complete.folder.complete()
    _report_settings(listener, response)
    return response


def _register(client: Client, release: Release, resource: str, allow_deletion: bool) -> Upgrade:
    """The system process may exit after it has stored the release. Its successor then continues the rollout."""
    sent_at = time.time()
    if allow_deletion:
        resource += f"{'&' if '?' in resource else '?'}allow_deletion=1"
    try:
        body = msgspec.to_builtins(release)
        return client.fetch(Upgrade, "POST", f"/v1/apps/{release.app}/{resource}", body, timeout_s=CHANGE_S)
    except Unavailable as error:
        if "unsent" not in error.detail and error.code != NOT_COMMITTED:
            with suppress(Error):
                if started := _started_rollout(client, release, sent_at):
                    return started
        raise


def _started_rollout(client: Client, release: Release, sent_at: float) -> Upgrade | None:
    """Reconstruct the lost response, without its plan, if the release has been stored since `sent_at`."""
    releases = releases_of(client, release.app)
    stored = next((entry for entry in releases if entry["at"] >= sent_at and entry["digest"] == release.digest), None)
    if stored is None:
        return None
    for request in reversed(client.requests()["requests"]):
        deployed = request["args"].get("app"), request["args"].get("release")
        if deployed == (release.app, stored["name"]) and request["at"] >= stored["at"]:
            identity = {"app": release.app, "to": stored["name"], "release": stored["number"]}
            return cast(Upgrade, {**identity, "from": "", "request": request["id"]})
    return None


def _report_settings(listener: Listener, deployment: Upgrade) -> None:
    """Report the settings that differ from the running release. Files are expected to differ."""
    for setting in msgspec.convert(deployment.get("settings", []), list[SettingChange]):
        if setting.risk:
            listener.step(f"! {setting} ({setting.warning})", "red")
        elif deployment["from"] and not setting.is_release_content:
            listener.step(str(setting))
        if setting.warning and not setting.risk:
            listener.step(f"  {setting.warning}", "yellow")


def _adopt_shared(listener: Listener, client: Client, prepared: CompleteRelease) -> None:
    """Carry over the data at shared paths. The oldest release in use goes first: its processes wrote the data."""
    app = AppFolder(client.home.absolute(), prepared.release.app)
    for failure in reconcile(app):
        raise failure
    if not prepared.shared:
        return
    in_use = dict.fromkeys(entry["name"] for entry in releases_of(client, app.name) if entry["in_use"])
    for release, name in product(in_use, prepared.shared):
        if adopt(app, release, name):
            listener.step(f"moved {app.versions / release / name} to {app.data / name}")
    for name in prepared.shared:
        if not (Path(name).suffix or Path(name).name.startswith(".") or os.path.lexists(app.data / name)):
            listener.step(f"warning: `{name}` is shared as a file; for a directory, write `{name}/`", "yellow")


def failure_text(error: Error) -> str:
    """Describe a failed preparation in one line, for readers who cannot see its log."""
    diagnostics = errors_of(error)
    details = [
        f"{diagnostic.file}:{diagnostic.line}: {diagnostic.message}" for diagnostic in diagnostics[:ERRORS_SHOWN_MAX]
    ]
    if len(diagnostics) > ERRORS_SHOWN_MAX:
        details.append(f"and {len(diagnostics) - ERRORS_SHOWN_MAX} more")
    return ("; ".join(details) or error.message).encode(errors="backslashreplace").decode()


def roll_out(
    listener: Listener, client: Client, complete: CompleteRelease, announced: Upgrade, *, timeout_s: float | None = None
) -> int:
    """Wait for the rollout to finish and return its exit status."""
    code = follow(listener, client, complete.release.app, rollout_request(announced), timeout_s=timeout_s)
    for unit in complete.release.spec.units.values() if code == Exit.OK else ():
        if urls := public_urls(unit):
            listener.step(f"{unit.name} is at {', '.join(urls)}")
    return code


def releases_of(client: Client, app: str) -> list[ReleaseShape]:
    """An app's registered releases, oldest first. Empty for a new app."""
    try:
        releases: list[ReleaseShape] = client.fetch(Releases, "GET", f"/v1/apps/{app}/releases")["releases"]
    except NotFound:
        return []
    return sorted(releases, key=lambda release: release["number"])


def archive_source(path: Path, app: str = "") -> Source:
    """The source for an archive, whose file name provides the release label: `shop-1.4.tar.gz`."""

    ending = next((suffix for suffix in ARCHIVE_ENDINGS if path.name.endswith(suffix)), "")
    label = path.name.removesuffix(ending)
    return Source(path, path.name, label, f"{FROM_ARCHIVE}{path.name}", app)


def deploy(
    listener: Listener,
    client: Client,
    source: Source,
    *,
    allow_move: bool = False,
    newest: int | None = None,
    consent: Consent | None = None,
) -> Answer:
    """Prepare a release and follow its rollout. The result includes the exit status.

    With `newest`, raises Conflict if the app has a release with a higher number by then.
    """

    if source.path.is_dir():
        prepared = make(listener, client, source)
    else:
        source = replace(source, signature=_signature_of(source.path))
        with checked_archive(client.home, source.path) as (path, checked):
            prepared = make(listener, client, replace(source, path=path, origin=source.origin + checked))
    return _activate(listener, client, prepared, source.deadline, allow_move=allow_move, newest=newest, consent=consent)


def _activate(
    listener: Listener,
    client: Client,
    prepared: CompleteRelease,
    deadline: float | None = None,
    *,
    allow_move: bool = False,
    newest: int | None = None,
    consent: Consent | None = None,
) -> Answer:
    query = ["allow_move=true"] if allow_move else []
    if newest is not None:
        query.append(f"newest={newest}")
    resource = f"releases?{'&'.join(query)}" if query else "releases"
    announced = announce(listener, client, prepared, resource, consent=consent)
    remaining_s = None if deadline is None else max(0.0, deadline - time.monotonic())
    code = roll_out(listener, client, prepared, announced, timeout_s=remaining_s)
    summary = {"app": prepared.release.app, "release": prepared.release.name, "number": announced["release"]}
    for app in retry_unavailable(client, partial(client.fetch, Apps, "GET", "/v1/apps"))["apps"]:
        if app["name"] == prepared.release.app and app["nodes"]:
            summary["pending"] = [name for name, node in app["nodes"].items() if node["number"] != app["number"]]
        if app["name"] == prepared.release.app and app["untested"]:
            summary["untested"] = app["untested"]
    return {"schema": "hw.deploy/1", **summary, "exit_code": code}


def redeploy(
    listener: Listener, client: Client, app: str, variables: Mapping[str, str | None], consent: Consent | None = None
) -> Answer | None:
    """Deploy the files of the current release with other variables. None if the app has no current release."""
    current = next((entry for entry in releases_of(client, app) if entry["state"] == "current"), None)
    if current is None:
        return None
    directory, name = AppFolder(client.home.absolute(), app), current["name"]
    if not directory.has(name):
        raise NotFound(f"cannot find the files of {app} {name} on this node", hint="use a node that runs the app")
    scratch = ReleaseFolder.create(client.home.absolute())
    try:
        source = Source(scratch.path, f"{app} {name}", name.partition("+")[0], current["source"], app)
        if current["source"].startswith(FROM_ARCHIVE) and is_kept(directory, name):  # other nodes check its signature
            source = replace(source, path=kept_source(directory, name), signature=read_note(directory, name).signature)
        else:
            copy_release(directory, name, scratch.path)
        source = replace(source, variables=variables, images=read_pins(pins_file(directory, name)))
        prepared = make(listener, client, source)
    finally:
        scratch.discard()
    return _activate(listener, client, prepared, consent=consent)


def _signature_of(archive: Path) -> bytes:
    """Other nodes may require the signature even if this node does not."""
    try:
        return read_regular_file(f"{archive}{SIGNATURE}", SIGNATURE_BYTES_MAX)
    except OSError:
        return b""


def result_text(response: Answer) -> str:
    """Describe the outcome of a deployment in one sentence."""
    app = response["app"]
    result = RESULTS.get(response["exit_code"], "it does not run yet: see `hw releases {app}`").format(app=app)
    return f"released as {app} {response['release']}: {result}"


def note_result(archive: Path, text: str, changed_ns: int) -> None:
    """Write the result next to an archive, dated with the archive's ctime so that a newer archive is deployed again."""
    result = archive.with_name(f"{archive.name}.result")
    files.replace(result, f"{text}\n".encode(), durable=True, mode=0o644)
    os.utime(result, ns=(changed_ns, changed_ns))


def deploy_dropped(listener: Listener, client: Client, app: str, path: str) -> int:
    """Deploy an archive in `modules/APP/deploy/` and write its result. If replaced meanwhile, it is redeployed."""
    archive = Path(path)
    changed_ns = archive.stat().st_ctime_ns
    try:
        result = deploy(listener, client, archive_source(archive, app=app))
    except Error as error:
        note_result(
            archive, f"{error.message}: {failure_text(error)}" if "mistakes" in error.detail else str(error), changed_ns
        )
        raise
    note_result(archive, result_text(result), changed_ns)
    return int(result["exit_code"])
