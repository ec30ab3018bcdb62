"""Plans an upgrade or rollback wave by wave, for `hw upgrade` and `hw rollback`.

The plan matches that of `hw plan` for a file (`config/planning.py`), except that a new release name alone is not a
change.
"""

from collections.abc import Iterator

import msgspec

from headworks.config.differences.adopted_topics import adoption_risks, newly_declared
from headworks.config.differences.pipeline_risks import with_filter_risks, with_limit_risks
from headworks.config.planning import Change, plan
from headworks.core.releases.deployed_apps import release_of, releases_of
from headworks.core.releases.upgrade_waves import Units, changed_units, restarts, sequences, waves
from headworks.errors import Denied, Unavailable
from headworks.foundation.redact import Redactor
from headworks.model.changes import SettingChange
from headworks.model.releases.releases import Release, is_release_task
from headworks.model.specs import PlatformSpec, UnitSpec
from headworks.system.api.access.caller import Caller
from headworks.system.api.context import ApiContext
from headworks.system.api.events.recording import record_plan
from headworks.system.processes.actual_topics import actual_topics


def plan_waves(
    old: Units, new: Units, redactor: Redactor | None = None, *, runs_tasks: bool = False
) -> Iterator[tuple[int, list[Change]]]:
    """Yield the sequence number and changes of each wave that changes anything."""
    before = {name: _as_in(unit, new.get(name)) for name, unit in old.items()}
    planned = plan(PlatformSpec("", before), PlatformSpec("", dict(new)), redactor)
    numbers = sequences(old, new)
    for wave, number in enumerate(waves(old, new)):
        in_wave = [change for change in planned.changes if numbers[change.unit] == number]
        changes = [_as_planned(change, new.get(change.unit)) for change in in_wave if change.step != "none"]
        if runs_tasks:
            due = changed_units(old, new, wave)
            changes = [
                _run_once(change) if change.unit in due and is_release_task(new[change.unit]) else change
                for change in changes
            ]
        if changes:
            yield number, changes


async def release_settings(context: ApiContext, old: Release | None, new: Release | None) -> list[SettingChange]:
    """The settings that differ between two releases. They become the plan of the change in progress."""
    zone = new.spec.zone if new else ""
    before, after = (
        PlatformSpec("", side.spec.units | side.elsewhere, topics=side.spec.topics, zone=zone, root="${version_dir}")
        if side
        else PlatformSpec("", {}, zone=zone)
        for side in (old, new)
    )
    applied = context.controller.state.spec
    others = {name: unit for name, unit in applied.units.items() if name not in before.units} if applied else {}
    units = others | after.units
    changes = await record_plan(context, before, after)
    return with_limit_risks(with_filter_risks(changes, units), units)


async def check_topic_ownership(context: ApiContext, caller: Caller | None, spec: PlatformSpec) -> None:
    """Keep a grant for one app from taking over an existing topic.

    Even a harmless declaration is refused, because the next release could shorten the retention.
    """
    if caller is None or not caller.app:
        return
    app, state, cluster = caller.app, context.controller.state, context.nodes.apps
    deployments = (cluster.registry.apps.get(app) if cluster else None, state.deployments.get(app))
    number = next((deployment.current for deployment in deployments if deployment and deployment.current), 0)
    current = release_of(state, app, number)
    declared_before = {name for release in releases_of(state, app) for name in release.spec.topics}
    names = newly_declared(current.spec if current else None, spec)
    for name, actual in (await actual_topics(context.home, context.broker, names)).items():
        if actual is None:
            raise Unavailable(f"cannot check whether the topic {name} exists", hint="try again when the broker is up")
        if name not in declared_before or adoption_risks(actual, spec.topics[name]):
            hint = "choose another name, or ask an administrator to deploy this declaration once"
            raise Denied(
                f"cannot declare the topic {name}: it already exists, and your grant is limited to the app {app}",
                hint="use a node that runs the app" if number and current is None else hint,
                code="other_app",
            )


def _as_planned(change: Change, unit: UnitSpec | None) -> Change:
    """Show a restart as a reload for a unit with `restart: false`, which keeps running."""
    if unit is None or change.step != "restart" or restarts(unit):
        return change
    return msgspec.structs.replace(change, step="reload", why=(*change.why, "takes effect at the next start"))


def _run_once(change: Change) -> Change:
    return msgspec.structs.replace(change, step="run", why=(*change.why, "runs once"))


def _as_in(unit: UnitSpec, newer: UnitSpec | None) -> UnitSpec:
    """Give the unit the new release's version if its files are unchanged."""
    if newer is None or newer.content != unit.content:
        return unit
    return msgspec.structs.replace(unit, version=newer.version)
