"""Receives the source of a remote `hw deploy`, and checks that it does not undo somebody else's release."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from headworks.cli.context import CliContext
from headworks.cli.remote import origins
from headworks.cli.remote.caller import RemoteCaller
from headworks.cli.remote.origins import UploadOrigin, version_of
from headworks.client.changes import record_change
from headworks.client.grant import as_platform
from headworks.client.responses import ReleaseShape
from headworks.config.deployed_app import app_name
from headworks.errors import Error
from headworks.host.releases.folders import CHECKSUM, SIGNATURE, AppFolder
from headworks.host.releases.sources import copy_source
from headworks.model.releases import ASKED_BACK, CANCELLED
from headworks.operations.releases.deployment import releases_of
from headworks.roles import outside_app


@contextmanager
def received_app(cli: CliContext, caller: RemoteCaller, values: dict[str, Any]) -> Iterator[None]:
    """Point `values` at the copy of the source. The deployment runs in this block."""
    client, shown = cli.client(), values["source"]
    tree = caller.scratch / "files" / "source.d"
    upload = caller.fetch_tree("app", [shown], tree)
    if "sidecars" in upload:
        values["source"] = caller.fetch_file(shown)
        for suffix in {CHECKSUM, SIGNATURE}.intersection(upload["sidecars"]):
            caller.fetch_file(shown, suffix)
        tree.mkdir()
        upload["names"] = list(copy_source(Path(values["source"]), tree))
    else:
        os.chdir(tree)
        values["source"] = "."
        if upload["ignored"]:
            cli.message(f"not sending files that Git ignores, such as {', '.join(upload['ignored'])}", "dim")
    app = values["app"] or app_name(tree, shown)
    if caller.app and app != caller.app:
        refusal = outside_app(f"deploy {app}", caller.app)
        record_change(client.home, "deploy", [app], outcome="refused", error=refusal.message)
        raise refusal
    if values.get("only_plan"):
        yield
        return
    versions = {name: version_of(tree / name) for name in upload["names"] if name.isprintable()}
    releases_of(client, app)  # fails unless the platform is running
    with origins.changing(client.home, app, app):
        before = releases_of(client, app)
        current = next((entry for entry in reversed(before) if entry["state"] in ("current", "upgrading")), None)
        last = UploadOrigin() if current is None else _origin_of(client.home, app, current, versions)
        names = {*versions, *last.files}
        replaced = {name: last.files.get(name, "") for name in names if last.files.get(name) != versions.get(name)}
        if not cli.overwrite:
            if replaced and not values["again"]:
                _check_rollbacks(cli, app, before, versions)
            origins.check_up_to_date(caller, app, upload["checkout"], last, replaced)
        try:
            yield
        finally:  # a rollout continues after an interruption
            with suppress(Error), as_platform():
                known = {entry["number"] for entry in before}
                added = [entry for entry in releases_of(client.at_once(), app) if entry["number"] not in known]
                if release := added[-1] if added else None if replaced else current:
                    origin = origins.next_origin(last, caller.name, upload, versions)
                    origins.write_origin(client.home, app, release["digest"], origin)


def _check_rollbacks(cli: CliContext, app: str, releases: list[ReleaseShape], versions: dict[str, str]) -> None:
    """Raise Conflict for the files of a release that a person has rolled back. A failed deployment may be retried."""
    for release in reversed(releases):
        if release["state"] == "current":
            return
        if release["state"] == "rolled back" and release["reason"].startswith((ASKED_BACK, CANCELLED)):
            files = _origin_of(cli.home, app, release, versions).files
            if {name: version for name, version in files.items() if name != ".git"} == versions:
                raise origins.rolled_back_conflict(app, app)
            if release is releases[-1]:
                cli.message(origins.ROLLBACK_WARNING, "yellow")


def _origin_of(home: Path, app: str, release: ReleaseShape, versions: dict[str, str]) -> UploadOrigin:
    """A release that was pushed or deployed on the server has no record. Its links may lead to shared data."""
    if recorded := origins.read_origins(home, app).get(release["digest"]):
        return recorded
    directory = (AppFolder(home, app).versions / release["name"]).resolve()
    files = {
        name: version_of(directory / name) if (directory / name).resolve() == directory / name else version
        for name, version in versions.items()
    }
    if pushed := re.fullmatch(r"commit ([0-9a-f]+)", release["source"]):  # `.git` differs from every upload
        return UploadOrigin(release["by"], release["at"], pushed[1], files={**files, ".git": pushed[1]})
    return UploadOrigin(release["by"], release["at"], files=files)
