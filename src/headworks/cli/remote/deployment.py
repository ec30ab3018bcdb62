"""Receives the source of a remote `hw deploy`, and checks that it does not undo somebody else's release."""

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from headworks.cli.context import CliContext
from headworks.cli.remote import origins
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.origins import UploadOrigin, version_of
from headworks.client.changes import record_change
from headworks.client.grant import as_platform
from headworks.client.responses import ReleaseShape
from headworks.config.deployed_app import app_name
from headworks.errors import Conflict, Error
from headworks.host.releases.folders import CHECKSUM, SIGNATURE, AppFolder
from headworks.host.releases.shared_sources import is_kept, kept_source
from headworks.host.releases.sources import copy_source, digest_of
from headworks.model.releases.releases import ASKED_BACK, CANCELLED, FROM_CHECKOUT
from headworks.operations.releases.deployment import releases_of
from headworks.roles import outside_app


@contextmanager
def received_app(cli: CliContext, caller: RemoteCaller, values: dict[str, Any]) -> Iterator[None]:
    """Point `values` at the copy of the source. The deployment runs in this block."""
    client, shown = cli.client(), values["source"]
    tree = caller.scratch / "files" / "source.d"
    upload = _fetch_source(cli, caller, values, tree)
    app = values["app"] or app_name(tree, shown)
    if caller.app and app != caller.app:
        refusal = outside_app(f"deploy {app}", caller.app)
        record_change(client.home, "deploy", [app], outcome="refused", error=refusal.message)
        raise refusal
    versions = {name: version_of(tree / name) for name in upload["manifest"] if name.isprintable()}
    digest = digest_of(upload["manifest"])
    sent = _Upload(app, upload["checkout"], digest, versions, values["again"])
    if values.get("only_plan"):
        try:
            _check_upload(cli, caller, sent, releases_of(client, app))
        except Conflict as conflict:
            values["obstacle"] = conflict
        yield
        return
    values["revision"] = _revision_text(upload["git"] or {})
    releases_of(client, app)  # fails unless the platform is running
    with origins.changing(client.home, app, app):
        before = releases_of(client, app)
        current = _current(before)
        last, replaced = _check_upload(cli, caller, sent, before)
        if not cli.overwrite:
            values["newest"] = before[-1]["number"] if before else 0
        is_refused = False
        try:
            yield
        except Conflict:  # a new release is then somebody else's
            is_refused = True
            raise
        finally:  # a rollout continues after an interruption
            with suppress(Error), as_platform():
                known = {entry["number"] for entry in before}
                after = releases_of(client.at_once(), app)
                reused = [entry for entry in after if entry["digest"] == digest and entry["state"] == "current"]
                added = [entry for entry in after if entry["number"] not in known] or reused
                release = added[-1] if added else None if replaced else current
                if release and not is_refused:
                    origin = origins.next_origin(last, caller.name, upload, versions)
                    origins.write_origin(client.home, app, release["digest"], origin)


def _current(releases: list[ReleaseShape]) -> ReleaseShape | None:
    return next((entry for entry in reversed(releases) if entry["state"] in ("current", "upgrading")), None)


class _Upload(NamedTuple):
    """The source that was sent for an app. `again` permits a release that was rolled back."""

    app: str
    checkout: str
    digest: str
    versions: dict[str, str]
    again: bool


def _check_upload(
    cli: CliContext, caller: RemoteCaller, sent: _Upload, releases: list[ReleaseShape]
) -> tuple[UploadOrigin, dict[str, str]]:
    """Return the origin of the current release, and its versions of the files that the upload replaces.

    Raises Conflict if the upload would undo a release or a rollback.
    """
    current, versions = _current(releases), sent.versions
    last = UploadOrigin() if current is None else _origin_of(cli.home, sent.app, current, versions, sent.digest)
    names = {*versions, *last.files}
    replaced = {name: last.files.get(name, "") for name in names if last.files.get(name) != versions.get(name)}
    if not cli.overwrite:
        if replaced and not sent.again:
            _check_rollbacks(cli, sent.app, releases, versions, sent.digest)
        origins.check_up_to_date(caller, sent.app, sent.checkout, last, replaced)
    return last, replaced


def _fetch_source(cli: CliContext, caller: RemoteCaller, values: dict[str, Any], tree: Path) -> dict[str, Any]:
    shown = values["source"]
    upload = caller.fetch_tree("app", [shown], tree)
    if "sidecars" in upload:
        values["source"] = caller.fetch_file(shown)
        for suffix in {CHECKSUM, SIGNATURE}.intersection(upload["sidecars"]):
            caller.fetch_file(shown, suffix)
        tree.mkdir()
        upload["manifest"] = copy_source(Path(values["source"]), tree)
    else:
        os.chdir(tree)
        values["source"] = "."
        if upload["ignored"]:
            cli.message(f"not sending files that Git ignores, such as {', '.join(upload['ignored'])}", "dim")
    return upload


def _check_rollbacks(
    cli: CliContext, app: str, releases: list[ReleaseShape], versions: dict[str, str], digest: str
) -> None:
    """Raise Conflict for the files of a release that a person has rolled back. A failed deployment may be retried."""
    is_deployed = any(release["state"] == "current" for release in releases)
    for release in reversed(releases):
        if release["state"] == "current":
            return
        is_left = is_deployed and release["state"] == "released"  # as after the rollback of a cluster app
        if is_left or (release["state"] == "rolled back" and release["reason"].startswith((ASKED_BACK, CANCELLED))):
            files = _origin_of(cli.home, app, release, versions, digest).files
            if {name: version for name, version in files.items() if name != ".git"} == versions:
                raise origins.rolled_back_conflict(app, app)
            if release is releases[-1]:
                cli.message(origins.ROLLBACK_WARNING, "yellow")


def _revision_text(git: dict[str, Any]) -> str:
    """A suffix for the release's source, which all servers of a cluster can read."""
    commit = str(git.get("commit", ""))[:12]
    if not re.fullmatch(r"[0-9a-f]+", commit):
        return ""
    return f"{FROM_CHECKOUT}{commit}, modified)" if git.get("dirty") else f"{FROM_CHECKOUT}{commit})"


def _origin_of(home: Path, app: str, release: ReleaseShape, versions: dict[str, str], digest: str) -> UploadOrigin:
    """A release has no record if it was pushed, or deployed on this server or through another one."""
    recorded = origins.read_origins(home, app).get(release["digest"])
    if recorded and (recorded.at >= release["at"] or FROM_CHECKOUT not in release["source"]):
        return recorded
    files = versions if release["digest"] == digest else _files_of(AppFolder(home, app), release["name"], versions)
    revision = re.search(r"(?:^| \()commit ([0-9a-f]+)(, modified)?(?:\)|$)", release["source"])
    if revision is None:
        return UploadOrigin(release["by"], release["at"], files=files)
    if revision[2]:
        removed = tuple(name for name in versions if not files.get(name))
        return UploadOrigin(release["by"], release["at"], revision[1], is_dirty=True, files=files, removed=removed)
    files = {**files, ".git": revision[1]}  # differs from every upload
    return UploadOrigin(release["by"], release["at"], revision[1], files=files)


def _files_of(app: AppFolder, release: str, versions: dict[str, str]) -> dict[str, str]:
    """The file versions of a release. Links in its directory may lead to shared data."""
    if is_kept(app, release):
        with tempfile.TemporaryDirectory() as scratch:
            names = copy_source(kept_source(app, release), Path(scratch))
            return {name: version_of(Path(scratch, name)) for name in names if name.isprintable()}
    directory = (app.versions / release).resolve()
    if not directory.is_dir():  # it runs on other nodes, so no file can be shown to be up to date
        return dict.fromkeys(versions, "unknown")
    return {
        name: version_of(directory / name) if (directory / name).resolve() == directory / name else version
        for name, version in versions.items()
    }
