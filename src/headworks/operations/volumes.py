"""The procedures behind `hw volume apply` and `hw volume rm`.

A user who can deploy controls the home and the API's responses. Root therefore takes only names, sizes and kinds
from them, which `Allocator` validates, and accesses the home and the content of volumes as the platform's user.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from headworks.client import Answer, Client
from headworks.client.responses import VolumeList, VolumeShape
from headworks.errors import Denied, NotFound, Refused
from headworks.host.accounts import acting_as, user_of
from headworks.host.volumes.allocations import Allocation, Allocator, allocate
from headworks.host.volumes.local import APPLY, LocalVolume
from headworks.model.supervision.volumes import VolumeSpec
from headworks.names import short
from headworks.native.accounts import Account, account_of, effective_gid, effective_uid


class VolumeChanges:
    """Changes the volumes of a running platform. `root` is the directory that holds the allocations."""

    def __init__(self, home: Path, root: Path) -> None:
        self._home = home.resolve()
        self._user = _platform_user(self._home) if effective_uid() == 0 else None
        owner = (self._user.pw_uid, self._user.pw_gid) if self._user else (effective_uid(), effective_gid())
        self._allocator = Allocator(root, self._home, *owner)

    def declared(self) -> list[VolumeSpec]:
        """The sized volumes of the applied configuration."""
        specs = (msgspec.convert(row["declared"], VolumeSpec) for row in self._rows().values() if row["declared"])
        return list({spec.name: spec for spec in specs if spec.size_bytes}.values())

    def apply(self, specs: Sequence[VolumeSpec], group: str, service: str | None, *, dry_run: bool) -> list[Answer]:
        """Create, attach and grow volumes, and return the action for each. For `service`, see `allocate`."""
        if effective_uid() != 0:
            raise Denied("cannot allocate volumes without root privileges", hint=f"run `{APPLY}`")
        with self._allocator.locked():
            if not dry_run:
                self._allocator.discard_incomplete()
            plan = self._allocator.plan(specs, group)
            actions = [self._check(spec, allocation) for spec, allocation in plan.items()]
            if not dry_run:
                allocate(plan, service)
                for spec, allocation in plan.items():
                    self._check(spec, allocation)  # a unit may have started meanwhile
                    with acting_as(self._user):
                        LocalVolume(self._home, spec).link(allocation.target)
        return actions

    def remove(self, name: str, warn: Callable[[str], None], *, confirmed: bool) -> None:
        """Delete an orphan and its data."""
        volume, row = LocalVolume(self._home, VolumeSpec(name)), self._rows().get(name)
        allocation, failure = self._allocator.find(name), f"cannot remove {volume.name}"
        if row is None and allocation is None:
            raise NotFound(f"cannot find the volume {volume.name} on this node", hint="see `hw volume ls`")
        if row is not None and row["declared"]:
            units = ", ".join(map(short, row["units"])) or "a release"
            raise Refused(f"{failure}: it is used by {units}", hint="remove it from the configuration first")
        if row is not None and row["running"]:
            raise Refused(f"{failure}: {short(row['running'][0])} is still stopping", hint="try again when it exits")
        with acting_as(self._user):
            if volume.path.is_symlink() and (allocation is None or volume.path.readlink() != allocation.target):
                hint = "pass the --directory that it was created with, or delete the link first"
                raise Refused(f"{failure}: {volume.path} links to {volume.path.readlink()}", hint=hint)
        if not volume.spec.unit or volume.has_left_home():  # a plain data directory stays, and may be in use
            volume.check_unused("remove")
        if allocation is not None and effective_uid() != 0:
            raise Denied(f"{failure} without root privileges", hint=f"run `sudo hw volume rm {volume.name}`")
        if row is not None and (releases := ", ".join(row.get("releases", ()))):
            warn(f"warning: retained releases use {volume.name} ({releases}); a rollback will not restore its data")
        if not confirmed:
            raise Refused(f"this would permanently delete the volume {volume.name}", hint="confirm with --yes")
        if allocation is not None:
            with self._allocator.locked():
                if current := self._allocator.find(name):  # only a record in a verified directory is trusted
                    current.remove()
        with acting_as(self._user):
            volume.remove()

    def _check(self, spec: VolumeSpec, allocation: Allocation) -> Answer:
        volume, record = LocalVolume(self._home, spec), allocation.record
        with acting_as(self._user):
            volume.check_link(allocation.target, is_new=not record.complete)
            moves_files, is_attached = volume.has_directory(), volume.path.is_symlink() and volume.path.exists()
        if moves_files and (running := self._running(spec.name)):
            message = f"cannot move {volume.name} into a file system: it is in use"
            raise Refused(message, hint=f"run `hw stop {' '.join(map(short, running))}` first")
        action = "grow" if spec.size_bytes > record.size_bytes else "keep" if is_attached else "attach"
        return {"name": spec.name, "action": action if record.complete else "create", "size_bytes": spec.size_bytes}

    def _running(self, name: str) -> list[str]:
        row = self._rows().get(name)
        return list(row.get("running", ())) if row else []

    def _rows(self) -> dict[str, VolumeShape]:
        with acting_as(self._user):
            return {row["name"]: row for row in Client(self._home).fetch(VolumeList, "GET", "/v1/volumes")["volumes"]}


def _platform_user(home: Path) -> Account | None:
    """The owner of the home takes precedence, because that user can replace anything inside it."""
    uid = home.stat().st_uid
    try:
        return account_of(uid) if uid else user_of(home)
    except KeyError:
        raise Refused(f"cannot use {home}: its owner {uid} has no account", hint="create the user") from None
