"""Renamed units: a unit never runs beside the removed unit that it replaces. Pure.

A configuration shows a rename only as one removed and one added unit. They are matched by their *claims*: the data
directory, the addresses, and the command with its environment. The last covers ports and files that are not declared.
Unrelated units do not wait for each other, because a drain can take hours.

`core/releases/upgrade_waves.py` swaps both units in one wave; `supervise.py` delays the start until the predecessor has
exited.
"""

import hashlib
from collections.abc import Mapping

import msgspec

from headworks.core.releases.deployed_apps import release_of
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State


def claims(unit: UnitSpec) -> tuple[str, ...]:
    """Return keys for the resources that the processes of a unit occupy."""
    paths = _data_paths(unit)
    return (*_identity(unit), *(f"data:{path}" for path in paths[:1]), *(f"below:{path}" for path in paths[1:]))


def _conflicts(unit: UnitSpec) -> set[str]:
    """Return the claims that conflict with a unit. Data directories conflict if one contains the other."""
    paths = _data_paths(unit)
    return {*_identity(unit), *(f"data:{path}" for path in paths), *(f"below:{path}" for path in paths[:1])}


def _data_paths(unit: UnitSpec) -> list[str]:
    """Return the data directory, followed by its parents up to `${data_dir}`."""
    if unit.data is None:
        return []
    root = f"{unit.data.volume}.volume" if unit.data.volume else unit.app if unit.content else unit.full_name
    parts = [root, *(part for part in unit.data.directory.split("/") if part not in ("", "."))]
    return ["/".join(parts[:depth]) for depth in range(len(parts), 0, -1)]


def _identity(unit: UnitSpec) -> list[str]:
    """Return the claims other than data. They are hashed, since commands and URLs may contain passwords."""
    parts: list[object] = [address for address in unit.listen.values() if not address.endswith(":0")]
    if unit.publish is not None:
        parts.append(unit.publish.port)
    if unit.proxy is not None:  # its checks use a private port
        parts.append((unit.proxy.port, unit.proxy.name + unit.proxy.path))
    elif unit.ready.probe is not None and unit.ready.probe.kind in ("tcp", "http"):
        target = unit.ready.probe.target
        parts.append((target, unit.vars if "${" in target else None))
    if unit.stage is None:  # all stages run the same command
        parts.append((unit.app, unit.command, unit.env))
    encoded = (msgspec.json.encode(part, order="deterministic") for part in parts)
    return [hashlib.blake2b(part, digest_size=8).hexdigest() for part in encoded]


def successors(old: Mapping[str, UnitSpec], new: Mapping[str, UnitSpec]) -> dict[str, set[str]]:
    """Map removed units to the units that take over their claims. Units that shared a claim before do not count."""
    removed = old.keys() - new.keys()
    claimants: dict[str, set[str]] = {}
    for name, unit in new.items() if removed else ():
        for claim in _conflicts(unit) - (_conflicts(old[name]) if name in old else set()):
            claimants.setdefault(claim, set()).add(name)
    matches = {name: set[str]().union(*(claimants.get(claim, ()) for claim in claims(old[name]))) for name in removed}
    return {name: units for name, units in matches.items() if units}


def is_vacated(before: UnitSpec, unit: UnitSpec | None) -> bool:
    """Whether a change leaves the claims of a unit to other instances. Adding `instances:` renames `db` to `db.1`."""
    return unit is None or (before.data is not None and (before.instances is None) != (unit.instances is None))


def claim_holders(state: State) -> dict[str, list[str]]:
    """Index the removed instances by their claims."""
    holders: dict[str, list[str]] = {}
    for instance in state.instances.values():
        for claim in instance.claims:
            holders.setdefault(claim, []).append(instance.name)
    return holders


def running_predecessor(state: State, instance: Instance) -> str:
    """Return a removed instance that must exit before this one starts, or an empty string."""
    if instance.run is not None or (unit := state.spec_of(instance)) is None:
        return ""
    if unit.proxy is not None and unit.proxy.hold_s:  # such as the standby of a configuration that was stateless
        siblings = (other for other in state.instances.values() if other.unit == instance.unit and other.run)
        if leftover := next((other.name for other in siblings if not unit.has_instance(other.name)), ""):
            return leftover
    if not state.claim_holders:
        return ""
    if instance.last is None:
        conflicts = sorted(_conflicts(unit))
    elif instance.last.digest != state.next_digest(instance):  # it may take over a subdirectory
        conflicts = [f"data:{path}" for path in _data_paths(unit)[:-1]]
    else:
        return ""
    holders = (state.instances.get(name) for claim in conflicts for name in state.claim_holders.get(claim, ()))
    return next((holder.name for holder in holders if holder is not None and holder.run is not None), "")


def is_renamed_back(state: State, unit: UnitSpec) -> bool:
    """Whether a rollback restores this unit's name. Nodes that have not rolled back still run it under the other."""
    deployment = state.deployments.get(unit.app)
    rollout = deployment.rollout if deployment is not None else None
    if rollout is None or not rollout.is_back:
        return False
    releases = (release_of(state, unit.app, number) for number in (rollout.old, rollout.new))
    old, new = (release.spec.units | release.elsewhere if release is not None else {} for release in releases)
    return unit.full_name in successors(old, new)
