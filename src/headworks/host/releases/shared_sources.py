"""The sources from which other nodes prepare a release themselves.

    modules/shop/source/1.4.tar.gz   the source of the release 1.4, as it was before the build
    modules/shop/source/1.4.json     `SourceNote`: how it was deployed
    modules/shop/source/1.4.images   the digests of its container images, also without other nodes

A release directory cannot be sent instead: its build output is not relocatable, and programs may have changed its
files.

Written by `operations/releases/preparation.py` and served by `system/api/deployment/cluster_apps.py`.
"""

import shutil
import tarfile
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.host.containers import pins
from headworks.host.releases.folders import AppFolder, remove_orphans
from headworks.model.specs import PlatformSpec

ARCHIVE, NOTE = ".tar.gz", ".json"
COMPRESSION = 1  # fastest; already compressed binaries dominate the time


class SourceNote(msgspec.Struct, frozen=True):
    """The platform that a source was deployed to. With `again`, even units with unchanged files restart."""

    platform: PlatformSpec
    again: bool = False
    signature: bytes = b""  # of the archive, which each node checks against its own `allowed_signers`
    images: pins.Pins = {}
    format: int = 0  # the home format of the version that deployed it; 0 up to 0.6.0


def keep_source(app: AppFolder, release: str, source: Path, note: SourceNote) -> None:
    """Keep the source of a release: an unbuilt directory, or a signed archive, which must stay byte-identical."""
    app.sources.mkdir(mode=0o755, exist_ok=True)
    files.replace(app.sources / f"{release}{NOTE}", msgspec.json.encode(note), durable=True)
    with files.creating(kept_source(app, release), overwrite=True, mode=0o666) as file:
        if source.is_dir():
            with tarfile.open(fileobj=file, mode="w:gz", compresslevel=COMPRESSION) as packed:
                packed.add(source, arcname=".", filter=_without_owner)
        else:
            with source.open("rb") as archive:
                shutil.copyfileobj(archive, file)


def kept_source(app: AppFolder, release: str) -> Path:
    """The archive with the source of a release. Readers detect its format from its content."""
    return app.sources / f"{release}{ARCHIVE}"


def pins_file(app: AppFolder, release: str) -> Path:
    """The file with the image digests of a release."""
    return app.sources / f"{release}{pins.SUFFIX}"


def read_note(app: AppFolder, release: str) -> SourceNote:
    """The note of a kept source. Raises FileNotFoundError or DecodeError."""
    return msgspec.json.decode((app.sources / f"{release}{NOTE}").read_bytes(), type=SourceNote)


def with_remote_services(platform: PlatformSpec, app: AppFolder, release: str) -> PlatformSpec:
    """Add the provisioned services that the release was bound to on the deploying node."""
    try:
        note = read_note(app, release)
    except FileNotFoundError, msgspec.DecodeError:  # loading the release reports any missing service
        return platform
    services = {name: unit for name, unit in note.platform.units.items() if unit.provides is not None}
    return msgspec.structs.replace(platform, units=platform.units | services)


def is_kept(app: AppFolder, release: str) -> bool:
    """Whether the source of this release is available to other nodes."""
    return kept_source(app, release).exists()


def _without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    """Strip ownership, which is meaningless on another machine."""
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = ""
    return entry


def forget_sources(app: AppFolder) -> None:
    """Remove the sources of releases that have no directory."""
    remove_orphans(app, app.sources, (ARCHIVE, NOTE, pins.SUFFIX))
