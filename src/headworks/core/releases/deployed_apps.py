"""Merges deployed apps with those of platform.yaml. Each app has one source, and `State.spec` holds the units of both.

Applying a file replaces only the units that came from files. The merge happens here because a client sends its whole
file configuration and may be unaware of deployed apps. `State.deployments` identifies the source, so units need no
marker.

Called by `apply_config.py` for each applied file, `apply_upgrade.py` for each wave, and
`system/api/deployment/config.py`.
"""

from collections.abc import Iterator, Mapping, Sequence

import msgspec

from headworks.core.releases.stage_addresses import with_current_members
from headworks.model.offsite import TASK as BACKUP_TASK
from headworks.model.recipes import bindings
from headworks.model.recipes.provisions import Client
from headworks.model.releases.releases import OF_FILES, Deployment, Release, release_id, source_label
from headworks.model.specs import PlatformSpec, TopicSpec, UnitSpec
from headworks.model.state import State


def release_of(state: State, app: str, number: int) -> Release | None:
    """A release by its number; None for 0."""
    return state.releases.get(release_id(app, number))


def releases_of(state: State, app: str) -> list[Release]:
    """The releases of an app, the newest last."""
    return sorted(
        (release for release in state.releases.values() if release.app == app), key=lambda release: release.number
    )


def directories_in_use(state: State, app: str) -> Iterator[str]:
    """The names of the releases whose directories a unit, run or upgrade needs."""
    if (deployment := state.deployments.get(app)) is not None:
        rollout = deployment.rollout
        numbers = [deployment.current, *((rollout.old, rollout.new) if rollout is not None else ())]
        numbers += [deployment.queued[0]] if deployment.queued is not None else []
        yield from (release.name for number in numbers if (release := release_of(state, app, number)) is not None)
    yield from (unit.version for unit in state.spec.units.values() if unit.app == app) if state.spec is not None else ()
    for name, specs in state.previous.items():
        yield from (previous.unit.version for previous in specs.values() if name.startswith(f"{app}/"))
    for instance in state.instances.values():
        if instance.unit.startswith(f"{app}/") and instance.run is not None:
            yield instance.run.version


def units_of(state: State, app: str, number: int) -> Mapping[str, UnitSpec]:
    """The units of a release; none for 0."""
    release = release_of(state, app, number)
    return release.spec.units if release is not None else {}


def topics_of(state: State, deployment: Deployment) -> dict[str, TopicSpec]:
    """The topics of a deployed app. During an upgrade, those of both releases; the target release takes precedence."""
    rollout = deployment.rollout
    numbers = (deployment.current,) if rollout is None else (rollout.old, rollout.new)
    if rollout is not None and rollout.is_back:
        numbers = (rollout.new, rollout.old)
    releases = (release_of(state, deployment.app, number) for number in numbers)
    return {name: topic for release in releases if release is not None for name, topic in release.spec.topics.items()}


def topics_by_release(state: State, app: str, version: str) -> tuple[dict[str, TopicSpec], dict[str, TopicSpec]]:
    """During an upgrade, return the topics of the release `version` and those of the other release."""
    rollout = state.deployments[app].rollout if app in state.deployments else None
    if rollout is None:
        return {}, {}
    old, new = (release_of(state, app, number) for number in (rollout.old, rollout.new))
    if old is None or new is None:
        return {}, {}
    return (new.spec.topics, old.spec.topics) if version == new.name else (old.spec.topics, new.spec.topics)


def from_files(state: State) -> PlatformSpec | None:
    """The applied configuration without deployed apps and replicated services."""
    if state.spec is None or not (state.deployments or bindings.remote_clients(state.spec.units) or _replicas(state)):
        return state.spec
    deployed = {name for deployment in state.deployments.values() for name in topics_of(state, deployment)}
    units = {
        name: unit
        for name, unit in state.spec.units.items()
        if unit.app not in state.deployments and not unit.replica_of
    }
    return msgspec.structs.replace(
        state.spec,
        units=bindings.with_accounts(bindings.with_remote_clients(units, ())),
        topics={name: topic for name, topic in state.spec.topics.items() if name not in deployed},
    )


def with_deployed(
    state: State,
    files: PlatformSpec,
    changed: Mapping[str, Mapping[str, UnitSpec]] | None = None,
    *,
    remote_clients: Sequence[Client] | None = None,
    replicas: Mapping[str, UnitSpec] | None = None,
) -> PlatformSpec:
    """Merge the file configuration with the deployed apps. `changed` overrides the units of some apps."""
    provisions = bindings.provisions_of(files.units)
    replicas = _replicas(state) if replicas is None else replicas
    if f"main/{BACKUP_TASK}" in files.units:  # a server's own `backup:` takes precedence over the cluster's
        replicas = {name: unit for name, unit in replicas.items() if unit.replica_of != BACKUP_TASK}
    if not state.deployments and not provisions and not replicas:
        return files
    units = {name: unit for name, unit in files.units.items() if unit.app not in state.deployments}
    current_units = state.spec.units if state.spec is not None else {}
    streams = files.engines.get("streams", "embedded")  # the platform's topic engine
    for app in state.deployments:
        app_units = (changed or {}).get(app)
        if app_units is None:
            app_units = {name: unit for name, unit in current_units.items() if unit.app == app}
        units |= {name: bindings.bound(_with_streams(unit, streams), provisions) for name, unit in app_units.items()}
    topics = {
        name: topic for deployment in state.deployments.values() for name, topic in topics_of(state, deployment).items()
    }
    if provisions:
        if remote_clients is None:
            remote_clients = bindings.remote_clients(state.spec.units) if state.spec is not None else ()
        units = bindings.with_accounts(bindings.with_remote_clients(units, remote_clients), _rollout_clients(state))
    if replicas:
        replicated = bindings.provisions_of(replicas)
        units = {name: bindings.bound(unit, replicated) for name, unit in units.items()} | dict(replicas)
        units = with_current_members(units, replicated)
    return msgspec.structs.replace(files, units=units, topics=files.topics | topics)


def _replicas(state: State) -> dict[str, UnitSpec]:
    return {name: unit for name, unit in state.spec.units.items() if unit.replica_of} if state.spec is not None else {}


def _rollout_clients(state: State) -> Iterator[Client]:
    """The clients of both releases keep their accounts until a rollout has ended."""
    for app, deployment in state.deployments.items():
        for number in (deployment.rollout.old, deployment.rollout.new) if deployment.rollout else ():
            yield from bindings.local_clients(units_of(state, app, number).values())


def _with_streams(unit: UnitSpec, streams: str) -> UnitSpec:
    return unit if unit.streams == streams or not unit.uses_topics else msgspec.structs.replace(unit, streams=streams)


def two_sources(state: State, files: PlatformSpec) -> Iterator[str]:
    """Yield an error, with both locations, for each app or topic that is both declared in a file and deployed."""
    reported = set[str]()
    for unit in files.units.values():
        if unit.app in state.deployments and unit.app not in reported:
            reported.add(unit.app)
            location, source = _origin_text(unit.origin), _source(state, unit.app)
            yield f"app `{unit.app}` is declared in {location} but is already deployed ({source})"
    for app, deployment in state.deployments.items():
        for name in sorted(topics_of(state, deployment).keys() & files.topics):
            location = _origin_text(files.topics[name].origin)
            yield f"topic `{name}` is declared both in {location} and by a deployed app ({_source(state, app)})"


def _origin_text(origin: str) -> str:
    return origin or "this configuration"


def repaired(state: State) -> Iterator[Deployment]:
    """Reconstruct the deployments whose store entries were corrupt.

    An upgrade cannot continue unless both its releases are known; another deployment completes it.
    """
    deployed = {unit.app for unit in state.spec.units.values()} if state.spec is not None else set()
    for app in sorted({release.app for release in state.releases.values()} & deployed - {OF_FILES}):
        known = {release.number for release in state.releases.values() if release.app == app}
        deployment = state.deployments.get(app)
        if deployment is None:
            yield Deployment(app, max(known))
        elif (rollout := deployment.rollout) is not None and not {rollout.old, rollout.new} <= known | {0}:
            current = rollout.new if rollout.new in known else rollout.old
            yield Deployment(app, current, earlier=deployment.earlier if current == deployment.current else None)


def newest_release(state: State, app: str) -> Release | None:
    """The release that an app runs, or is being upgraded to."""
    deployment = state.deployments[app]
    rollout = deployment.rollout
    return release_of(state, app, deployment.current if rollout is None or rollout.is_back else rollout.new)


def release_name(state: State, app: str) -> str:
    """The name of `newest_release`; empty if it is unknown."""
    release = newest_release(state, app)
    return release.name if release is not None else ""


def failed_release(state: State, app: str) -> Release | None:
    """The newest rolled-back release that is newer than the current one, if any."""
    current = state.deployments[app].current
    newer = [release for release in state.releases.values() if release.app == app and release.number > current]
    return max(
        (release for release in newer if release.outcome == "rolled back"),
        key=lambda release: release.number,
        default=None,
    )


def _source(state: State, app: str) -> str:
    """Describe the release of a deployed app and its source."""
    release = newest_release(state, app)
    return app if release is None else f"{app} {release.name}, from {source_label(release.source) or 'a deployment'}"
