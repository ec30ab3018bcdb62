"""Fetches a release from another node and prepares it locally, so that its units can move here at any time.

The source must match the digest in the cluster store, and is then built and tested like any release. Boot starts this
job for the system process (`system/cluster/apps/release_fetch.py`). Its output goes to `runtime/deployments/APP/log`.
"""

import shutil
import tempfile
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from urllib.parse import quote

import msgspec

from headworks.client import Client
from headworks.client.responses import Units
from headworks.config.deployed_app import PlatformContext
from headworks.errors import Denied, Error, NotFound, Unavailable
from headworks.exit_codes import Exit
from headworks.foundation.disk_space import DISK_FULL
from headworks.foundation.sizes import size
from headworks.home import Layout, apps_directory
from headworks.host.releases.folders import SIGNATURE, AppFolder
from headworks.host.releases.shared_sources import ARCHIVE, NOTE, SourceNote
from headworks.host.releases.signatures import checked_archive
from headworks.migrations.app_files import StoredFiles
from headworks.model.cluster.assignments import FetchTask
from headworks.model.home_format import FORMAT
from headworks.model.stage.specs import ReleaseLists, StoredLists
from headworks.nodes.download import download
from headworks.nodes.identity import Identity, Peer, load
from headworks.operations.listener import Listener
from headworks.operations.releases.deployment import (
    FROM_ARCHIVE,
    announce,
    failure_text,
    local_units,
    pull_secrets,
    releases_of,
)
from headworks.operations.releases.preparation import Source, prepare


def fetch(listener: Listener, client: Client, task: FetchTask) -> None:
    """Download, prepare and register a release on this node."""
    identity = load(client.home)
    if identity is None:
        raise NotFound("cannot fetch a release: this node is no longer in a cluster")
    apps = Path(apps_directory(client.home))
    apps.mkdir(mode=0o755, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".fetched.", dir=apps) as scratch:
        archive, note, holder = _download(listener, client.home, identity, task, Path(scratch))
        shown = f"{task.app} {task.name}"
        source = Source(archive, shown, origin=task.source, app=task.app, again=note.again, release=task.name)
        source = replace(source, digest=task.digest, signature=note.signature, images=note.images, format=note.format)
        may_run_here = local_units(client, is_home=task.is_home)
        context = PlatformContext(
            note.platform,
            str(client.home.absolute()),
            has_nodes=True,
            generates_secrets=False,
            pull_secrets=partial(pull_secrets, client),
            may_run_here=may_run_here,
            installation=task.installation,
            running_units=_running_units(client) if identity.edge else None,
        )
        if note.format < FORMAT:
            stored_lists = cache(partial(_download_lists, identity, holder, task, Path(scratch)))
            context = replace(context, stored_lists=stored_lists, migration=StoredFiles())
        prepared = prepare(source, context, partial(_known_releases, client, task), listener)
    release = prepared.release
    spec = msgspec.structs.replace(release.spec, engines=note.platform.engines)
    release = msgspec.structs.replace(release, spec=spec, number=task.number, by=task.by, at=task.at)
    announce(listener, client, replace(prepared, release=release), "sources/prepared")


def _running_units(client: Client) -> set[str]:
    """A task counts between its runs too."""
    return {
        f"{entry['app']}/{entry['name']}"
        for entry in client.fetch(Units, "GET", "/v1/units")["units"]
        if entry["pid"] or (entry["exit"] and entry["exit"].get("code") == 0)
    }


def _known_releases(client: Client, task: FetchTask, app: str) -> dict[str, str]:
    """The digests of the releases whose directories must not be replaced, by name.

    That includes the fetched release if this node already has it, because its units may be running.
    """
    has_directory = AppFolder(client.home, app).has(task.name)
    digests = {}
    for entry in releases_of(client, app):
        is_same = (entry["name"], entry["digest"]) == (task.name, task.digest)
        is_kept = has_directory if is_same else entry["number"] != task.number
        if is_kept:
            digests[entry["name"]] = entry["digest"]
    return digests


def _download(
    listener: Listener, home: Path, identity: Identity, task: FetchTask, scratch: Path
) -> tuple[Path, SourceNote, Peer]:
    """Download the source from the first node that can send it, resuming an interrupted download.

    Each node packs its own archive, so a partial file can be completed only from the same node.
    """
    downloads = _partial_downloads(home, task)
    sizes = {path.name: path.stat().st_size for path in downloads.iterdir()}
    archive, note = scratch / f"{task.app}-{task.name}{ARCHIVE}", scratch / "note"
    last: Error = NotFound(f"cannot fetch {task.app} {task.name}: no other node has it", hint="run `hw deploy` again")
    for name, address in sorted(task.holders, key=lambda holder: -sizes.get(holder[0], 0)):
        part = downloads / name
        target = f"/v1/apps/{quote(task.app)}/sources/{quote(task.name)}"
        try:
            download(identity, Peer(name, address), f"{target}{NOTE}?format={FORMAT}", note)
            if sizes.get(name):
                listener.step(f"resuming the download from {name} after {size(sizes[name])}")
            download(identity, Peer(name, address), f"{target}{ARCHIVE}", part, resume=True)
            shutil.move(part, archive)
            listener.step(f"fetched {task.app} {task.name} from {name}")
            decoded = msgspec.json.decode(note.read_bytes(), type=SourceNote)
            if task.source.startswith(FROM_ARCHIVE):
                _check_signature(home, archive, decoded.signature)
            shutil.rmtree(downloads.parent)
            return archive, decoded, Peer(name, address)
        except (Error, msgspec.DecodeError) as error:
            failure = (
                error if isinstance(error, Error) else Unavailable(f"cannot read the response from {name}: {error}")
            )
            if isinstance(error, Unavailable) and part.exists() and part.stat().st_size > sizes.get(name, 0):
                raise  # the retry resumes, whereas another node would start over
            listener.step(str(failure))
            last = last if isinstance(last, (Denied, Unavailable)) else failure  # these matter more than NotFound
    raise last


def _download_lists(identity: Identity, holder: Peer, task: FetchTask, scratch: Path) -> dict[str, StoredLists]:
    """Download the lists of a release's stages from the node that has sent its source."""
    path = scratch / "lists"
    try:
        download(identity, holder, f"/v1/apps/{quote(task.app)}/sources/{quote(task.name)}/lists", path)
    except (NotFound, Denied) as error:  # 0.6.0 lacks the endpoint
        raise Unavailable(f"cannot fetch the device lists from {holder.name} until it is updated") from error
    return msgspec.json.decode(path.read_bytes(), type=ReleaseLists).stages


def _partial_downloads(home: Path, task: FetchTask) -> Path:
    """Create the directory for this release's partial downloads, and delete those of other releases."""
    directory = home / Layout.DEPLOYMENTS / task.app / "download" / str(task.number)
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    for obsolete in set(directory.parent.iterdir()) - {directory}:
        shutil.rmtree(obsolete)
    return directory


def _check_signature(home: Path, archive: Path, signature: bytes) -> None:
    """Apply this node's `allowed_signers`, as if the archive had been deployed here."""
    path = Path(f"{archive}{SIGNATURE}")
    path.unlink(missing_ok=True)
    if signature:
        path.write_bytes(signature)
    with checked_archive(home, archive):
        pass


def run(listener: Listener, client: Client, text: str) -> int:
    """Fetch one release. A failure is reported to the platform, which retries if it may be transient."""
    task = msgspec.json.decode(text, type=FetchTask)
    try:
        fetch(listener, client, task)
        return Exit.OK
    except (Error, OSError) as cause:
        error = cause if isinstance(cause, Error) else Unavailable(f"cannot fetch {task.app} {task.name}: {cause}")
        is_full = isinstance(cause, OSError) and cause.errno in DISK_FULL
        reason = "the disk is full" if is_full else failure_text(error)
        body = {"number": task.number, "reason": reason, "again": isinstance(error, Unavailable)}
        with suppress(Unavailable):  # the platform retries the fetch
            client.call("POST", f"/v1/apps/{task.app}/sources/refused", body)
        raise error from None
