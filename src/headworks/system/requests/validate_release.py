"""Validates a release before its first wave, so that every intermediate configuration is valid.

During an upgrade, units of two releases run side by side, and one may depend on a unit from a later wave. Each
combination is tested here, so a release that cannot be rolled out changes nothing.

Called by `api/deployment/apps.py`. `named` validates the release's metadata.
"""

import re

import msgspec

from headworks.core.releases.deployed_apps import from_files, release_of, topics_of, units_of, with_deployed
from headworks.core.releases.release_history import History, rollback_target
from headworks.core.releases.upgrade_waves import units_in_wave, waves
from headworks.errors import Conflict, NotFound, Refused
from headworks.model.limits import NAME
from headworks.model.releases.releases import OF_FILES, OF_PLATFORM, Deployment, Release, is_release_task
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.model.state import Now, State
from headworks.system.requests.renamed_stages import check_renamed
from headworks.system.requests.validate import problem_of
from headworks.system.runs.hooks.cgroup import check_enforceable

RELEASE_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._+-]{0,63}", re.ASCII)


def named(state: State, release: Release, above: int = 0) -> Release:
    """Return the release in its stored form: numbered, and with its name in every unit.

    `above` is the highest number that other nodes have used. Raises Refused for an invalid release.
    """
    app, name = release.app, release.name
    if not NAME.fullmatch(app) or app in (OF_FILES, OF_PLATFORM):
        hint = "use letters, digits, `-` and `_`; the names `main` (platform.yaml) and `headworks` are reserved"
        raise Refused(f"cannot deploy the app {app!r}", hint=hint, code="bad_name")
    if not RELEASE_NAME.fullmatch(name):
        hint = "use 1 to 64 letters, digits, `.`, `_`, `+` or `-`, beginning with a letter or digit"
        raise Refused(f"cannot deploy {app} as {name!r}", hint=hint, code="bad_name")
    if not release.digest:
        raise Refused(f"cannot deploy {app} {name}: the content digest is missing", code="bad_release")
    if foreign := [unit.full_name for unit in release.spec.units.values() if unit.app != app]:
        raise Refused(f"cannot deploy {app} {name}: {foreign[0]} belongs to another app", code="bad_release")
    existing = [other for other in state.releases.values() if other.app == app]
    if any(other.name == name and other.digest != release.digest for other in existing):
        hint = "choose a different release name"
        raise Conflict(f"cannot deploy {app} {name}: release {name} already exists with different content", hint=hint,
                       code="release_exists")  # fmt: skip
    units = {key: _with_content(unit, release) for key, unit in release.spec.units.items()}
    release = msgspec.structs.replace(release, spec=msgspec.structs.replace(release.spec, units=units))
    current = release_of(state, app, state.deployments[app].current) if app in state.deployments else None
    if current and (current.name, current.spec, current.installation) == (name, release.spec, release.installation):
        return current  # nothing has changed
    return msgspec.structs.replace(release, number=max([above, *(other.number for other in existing)]) + 1)


def _with_content(unit: UnitSpec, release: Release) -> UnitSpec:
    return msgspec.structs.replace(unit, version=release.name, content=unit.content or release.digest)


def previous_release(app: str, history: History) -> int:
    """Return the default target of `hw rollback`, or raise NotFound."""
    if (number := rollback_target(history)) is None:
        hint = f"list releases with `hw releases {app}`"
        raise NotFound(f"cannot roll back {app}: it has no earlier release", hint=hint, code="no_such_release")
    return number


def check_usable(release: Release) -> None:
    """Refuse to activate a release that a migration could not convert."""
    if release.unusable:
        hint = "correct its files as the changelog describes, and apply or deploy them again"
        raise Refused(
            f"cannot activate {release.app} {release.name}: {release.unusable}", hint=hint, code="bad_release"
        )


def check_rollback(history: History, target: Release) -> None:
    """Refuse a release whose migrations may not have succeeded, because a rollback runs no tasks."""
    units = {**target.spec.units, **target.elsewhere}
    if target.number in history.rejected and any(map(is_release_task, units.values())):
        message = f"cannot roll back to {target.app} {target.name}: its deployment did not succeed"
        hint = f"use `hw upgrade {target.app} {target.name}` to deploy it and run its release tasks"
        raise Conflict(message, hint=hint, code="rolled_back")


def check_transition(
    state: State, old: int, new: Release, now: Now, unit_bytes_max: int, *, placed: bool = True
) -> None:
    """Raise Refused unless every intermediate configuration between two releases is valid.

    `placed` is False for a cluster release whose units have no nodes yet.
    """
    app = new.app
    if app not in state.deployments or new.number != state.deployments[app].current:
        check_usable(new)
    _check_sources(state, app, new)
    state = state.copy()
    state.releases[new.id] = new
    state.deployments.setdefault(app, Deployment(app, old))
    files = from_files(state) or PlatformSpec(new.spec.name, {})
    new_units = new.spec.units
    old_units = {name: _newer_if_same(unit, new_units.get(name)) for name, unit in units_of(state, app, old).items()}
    if placed:
        check_enforceable(new_units.values())
    check_renamed(old_units, new_units)
    order, checked = waves(old_units, new_units), old_units
    for wave in range(len(order) + 1):
        units = units_in_wave(old_units, new_units, wave)
        if units == checked and (wave < len(order) or checked is not old_units):  # most waves change nothing
            continue
        checked = units
        if problem := problem_of(state, with_deployed(state, files, {app: units}), now, unit_bytes_max):
            step_text = (
                f" at the step that updates units up to `sequence: {order[wave]}`" if wave < len(order) - 1 else ""
            )
            hint = (
                "change `upgrade: {sequence}` so that each unit is updated after its dependencies" if step_text else ""
            )
            raise Refused(f"cannot deploy {app} {new.name}{step_text}: {problem}", hint=hint, code="bad_release")


def _newer_if_same(unit: UnitSpec, newer: UnitSpec | None) -> UnitSpec:
    """Return `newer` if it differs from `unit` only in release name and source location, otherwise `unit`."""
    if newer is None:
        return unit
    return newer if msgspec.structs.replace(unit, version=newer.version, origin=newer.origin) == newer else unit


def _check_sources(state: State, app: str, new: Release) -> None:
    """Reject an app or topic that is already declared elsewhere, such as in platform.yaml."""
    files = from_files(state)
    units = files.units.values() if files is not None else ()
    hint = "remove the other declaration first"
    if origin := next((unit.origin or "platform.yaml" for unit in units if unit.app == app), ""):
        message = f"cannot deploy {app} {new.name}: the app {app} is declared in {origin}"
        raise Refused(message, hint=hint, code="two_sources")
    topics = dict(files.topics) if files is not None else {}
    for other in state.deployments.values():
        topics |= topics_of(state, other) if other.app != app else {}
    for name in sorted(new.spec.topics.keys() & topics):
        origin = topics[name].origin or "platform.yaml"
        message = f"cannot deploy {app} {new.name}: the topic {name} is already declared in {origin}"
        raise Refused(message, hint=hint, code="two_sources")
