"""Release tasks: tasks with `upgrade:`, such as migrations, which run once when a release is deployed. Pure.

A release becomes current only after its release tasks have succeeded. Their result therefore follows from the
deployment, not from the task's last run, and survives platform restarts, rollbacks and the loss of the task's node.

Used by `core/supervision/dependencies.py`. Their order in a rollout: `upgrade_waves.py`.
"""

from headworks.core.releases.deployed_apps import release_of, releases_of, units_of
from headworks.model.digests import run_digest
from headworks.model.releases.releases import Deployment, Rollout, is_release_task
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, State


def succeeded_in(rollout: Rollout, instance: Instance) -> bool:
    """Whether the run that a rollout requested has succeeded."""
    last = instance.last
    return instance.name in rollout.tasks_done or (
        last is not None and last.request == rollout.request and last.ok is True
    )


def has_succeeded(state: State, task: UnitSpec, dependent: UnitSpec | None = None) -> bool:
    """Whether a release task has succeeded for the release of `dependent`; by default, for the newest release.

    False means that the task's runs decide, as they do for an ordinary task.
    """
    deployment = state.deployments.get(task.app)
    if deployment is None or task.kind != "task":
        return False
    instances = [state.instances[name] for name in task.instance_names() if name in state.instances]
    declared, rollout = _declaration(state, deployment, task), deployment.rollout
    if not is_release_task(declared) and not any(_ran_for_rejected(state, task, instance) for instance in instances):
        return False
    if rollout is not None and not rollout.is_back and (task.full_name in rollout.units or not instances):
        if dependent is not None and _predates(state, dependent, task.app, rollout):
            return True
        if not instances or not all(succeeded_in(rollout, state.instances[name]) for name in run_once(task)):
            return False
    return not any(instance.run is not None or (instance.starts and not instance.held) for instance in instances)


def _declaration(state: State, deployment: Deployment, task: UnitSpec) -> UnitSpec:
    """Return the full spec of a task that may run on another node. During a rollout only one release may have it."""
    numbers = [deployment.current]
    if (rollout := deployment.rollout) is not None:
        numbers = [rollout.old, rollout.new] if rollout.is_back else [rollout.new, rollout.old]
    for number in numbers:
        release = release_of(state, task.app, number)
        if release is not None and (task.full_name in release.elsewhere or task.full_name in release.spec.units):
            return release.elsewhere.get(task.full_name, task)
    return task


def run_once(unit: UnitSpec) -> tuple[str, ...]:
    """Return the instances of a release task that a rollout runs; none for other units."""
    if not is_release_task(unit):
        return ()
    return unit.instance_names()[: 1 if unit.concurrency is not None else None]


def _predates(state: State, dependent: UnitSpec, app: str, rollout: Rollout) -> bool:
    """Whether a unit runs none of the code that the rollout of `app` brings."""
    if dependent.app != app:
        return bool(rollout.old)
    old = units_of(state, app, rollout.old).get(dependent.full_name)
    return old is not None and run_digest(old) == run_digest(dependent)


def _ran_for_rejected(state: State, task: UnitSpec, instance: Instance) -> bool:
    """Whether the last run belongs to a rolled-back release, which may have been the first to declare `upgrade:`."""
    last = instance.last
    if last is None or last.ok or not last.request:
        return False
    releases = releases_of(state, task.app)
    return any(release.request == last.request and release.outcome == "rolled back" for release in releases)
