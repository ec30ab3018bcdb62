"""Lists volumes, for `hw volume` and the console. The API cannot allocate or delete them."""

import asyncio
import shutil
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.core.cluster.apply_assignment import full_release
from headworks.core.releases.deployed_apps import releases_of
from headworks.errors import Corrupt
from headworks.host.releases.folders import AppFolder
from headworks.host.volumes.allocations import DEFAULT_ROOT, Allocator, read_allocation
from headworks.host.volumes.contents import content_bytes
from headworks.host.volumes.local import (
    LocalVolume,
    VolumeCondition,
    VolumeState,
    declared_volumes,
    stored_volumes,
    volumes_of,
)
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.releases.releases import OF_FILES
from headworks.model.state import State
from headworks.model.supervision.volumes import VolumeKind, VolumeSpec
from headworks.names import app_of
from headworks.native.accounts import effective_gid, effective_uid
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint


class VolumeShape(msgspec.Struct):
    """A volume on one node. `declared` is null for an orphan."""

    name: str
    kind: VolumeKind
    state: VolumeState
    reason: str
    hint: str
    path: str
    declared: VolumeSpec | None
    units: list[str] = []
    running: list[str] = []  # instances that may be using it
    releases: list[str] = []  # retained releases that use an orphan, such as `shop 1.4`
    size_bytes: int | None = None  # as allocated
    used_bytes: int | None = None
    free_bytes: int | None = None
    node: str | msgspec.UnsetType = msgspec.UNSET  # in merged responses


class VolumeList(MergedResponse, frozen=True):
    """Response of GET /v1/volumes."""

    volumes: list[VolumeShape]
    schema: str = "hw.volumes/1"

    @classmethod
    def joined(cls, answers: Mapping[str, VolumeList], here: str, query: Mapping[str, str]) -> VolumeList:
        """Concatenate the nodes' volumes, and name the node in the hints of remote ones."""
        rows = [msgspec.structs.replace(row, node=node) for node in answers for row in answers[node].volumes]
        for row in rows:
            if row.hint and row.node != here:  # here, the same command would act on a different volume
                row.hint = f"on node {row.node}, {row.hint}"
        return cls(rows)


@endpoint("GET", "/v1/volumes", role="viewer", anywhere=True)
async def volumes(context: ApiContext, http: Http) -> VolumeList:
    """List volumes with their usage, including orphans."""
    return VolumeList(await asyncio.to_thread(_volumes, Path(context.home), context.controller.state))


def _volumes(home: Path, state: State) -> list[VolumeShape]:
    declared = declared_volumes(home, state)
    allocated = Allocator(DEFAULT_ROOT, home, effective_uid(), effective_gid()).all()
    names = sorted({*declared, *allocated, *stored_volumes(home)})
    rows = {name: _describe(home, name, declared.get(name), allocated.get(name)) for name in names}
    for name, instance in state.instances.items():
        unit = state.spec_of(instance)
        # A removed unit has no spec while it stops, so it may be using any volume.
        used = rows.keys() if unit is None else rows.keys() & {spec.name for spec in volumes_of(home, unit)}
        for row in map(rows.__getitem__, used):
            if unit is not None and instance.unit not in row.units:
                row.units.append(instance.unit)
            # Each attempt to start on a pending volume has a run, but fails before it has a process.
            if instance.run is not None and (instance.run.pid is not None or row.state != "pending"):
                row.running.append(name)
    for name in rows.keys() - declared.keys():
        rows[name].releases = list(dict.fromkeys(_retained_users(home, state, name)))
    return list(rows.values())


def _retained_users(home: Path, state: State, volume: str) -> Iterator[str]:
    for app in (app_of(volume), OF_FILES):  # platform.yaml can declare other apps
        current = state.deployments[app].current if app in state.deployments else 0
        for release in releases_of(state, app):
            uses = any(spec.name == volume for unit in full_release(release).values() for spec in unit.volumes)
            is_retained = app == OF_FILES or (AppFolder(home, app).versions / release.name).is_dir()
            if uses and is_retained and release.number != current:
                yield f"{app} {release.name}"


def _describe(home: Path, name: str, spec: VolumeSpec | None, directory: Path | None) -> VolumeShape:
    volume = LocalVolume(home, spec or VolumeSpec(name))
    orphan = VolumeCondition(
        "orphan", "is not used by any unit", f"if you no longer need its data, run `hw volume rm {volume.name}`"
    )
    condition = volume.condition() if spec else orphan
    row = VolumeShape(name, volume.spec.kind, condition.state, condition.reason, condition.hint, str(volume.path), spec)
    with suppress(OSError, Corrupt):  # usage stays unknown
        if allocation := read_allocation(directory) if directory else volume.allocation():
            row.kind, row.size_bytes = "block" if allocation.block else "filesystem", allocation.size_bytes
        if volume.path.is_dir():
            usage = shutil.disk_usage(volume.path)
            row.used_bytes = usage.used if volume.allocation() else content_bytes(volume.path)
            row.free_bytes = usage.free
    return row
