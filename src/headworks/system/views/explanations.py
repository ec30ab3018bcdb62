"""Explains the state of an instance in sentences, for `api/supervision/why.py`. Pure.

The immediate cause comes first, followed by its own causes along the dependency chain. The module also predicts the
next automatic step and suggests one command. Everything is read from the reasons that decisions store in the state;
nothing is guessed.
"""

import shlex

from headworks.core.draft import instances_of
from headworks.core.supervision import dependencies, rollout
from headworks.core.supervision.start_blockers import effect_of_pause
from headworks.foundation.durations import span
from headworks.model.scheduling.triggers import After, Data, File, Hours, StoreChange
from headworks.model.specs import UnitSpec
from headworks.model.state import NOT_READY, Instance, State, Status
from headworks.names import instance_of
from headworks.schedules.windows import is_open
from headworks.system.views.hanging_tasks import hanging_reason
from headworks.system.views.pools import about_pool, awaited_pool, queue_position
from headworks.system.views.snapshot import GONE, Snapshot, actual_state, is_met, late_reason
from headworks.system.views.upcoming import Range, upcoming

DEPTH_MAX = 20
COMMAND_CHARS_MAX = 100
FOLLOWS_S = 600.0  # a problem that starts within this time of a change to the unit may be caused by it


def because(snapshot: Snapshot, name: str) -> list[str]:
    """List the causes of an instance's state, the immediate one first."""
    causes = []
    for instance in _chain(snapshot.state, name):
        is_gone = instance.run is not None and instance.run.id in snapshot.gone
        reason = GONE if is_gone else _not_ready(snapshot.state, instance) or instance.reason
        status = actual_state(snapshot, instance)
        # Clients show the state separately, and strip this exact prefix from the first cause.
        state = f"is {status.value}" if instance.name == name else status.phrase
        causes.append(f"{instance.name} {state}: {reason}")
        hangs = hanging_reason(snapshot.state, instance, snapshot.now)
        late = late_reason(snapshot.state, instance)
        causes += [*([f"it hangs: {hangs}"] if hangs else []), *([f"it is late: {late}"] if late else [])]
        causes += [*about_pool(snapshot.state, instance), *_details(snapshot, instance)]
    if snapshot.trouble:
        causes.insert(1, f"the platform cannot persist its state: {snapshot.trouble}")
    return list(dict.fromkeys(causes))


def _chain(state: State, name: str) -> list[Instance]:
    """Return an instance followed by the chain of instances that block its start."""
    chain: dict[str, Instance] = {}
    while name and name not in chain and len(chain) < DEPTH_MAX:
        chain[name] = state.instances[name]
        name = _blocker(state, chain[name])
    return list(chain.values())


def root_cause(snapshot: Snapshot, name: str) -> str:
    """Return the root cause of an instance not running, which is often the instance itself."""
    return _chain(snapshot.state, name)[-1].name


def diagnostic_run(snapshot: Snapshot, name: str) -> str | None:
    """Return the run whose output best explains the problem, preferring that of the root cause."""
    chain = _chain(snapshot.state, name)
    update = rollout.update_progress(snapshot.state, chain[-1], snapshot.now)
    if update is not None and update.state == "stopped" and update.waits_for in snapshot.state.instances:
        chain.append(snapshot.state.instances[update.waits_for])  # it has failed with the new configuration
    runs = (failed_run(snapshot, instance) for instance in reversed(chain))
    return next((run for run in runs if run is not None), None)


def failed_run(snapshot: Snapshot, instance: Instance) -> str | None:
    """Return the run that shows an instance's failure: a hanging run, a failed last run, or one that is not ready."""
    run, last = instance.run, instance.last
    if run is not None and hanging_reason(snapshot.state, instance, snapshot.now):
        return run.id
    if run is not None and instance.status is Status.DEGRADED:  # it has been ready since any earlier failure
        return run.id
    if last is not None and last.exit is not None and not last.ok and last.stop_kind != "asked":
        return last.id
    is_late = run is not None and run.pid is not None and instance.status is Status.STARTING
    return run.id if run is not None and is_late else None


def _not_ready(state: State, instance: Instance) -> str:
    """Return the probe result that keeps a started run from being ready, with the probe's full command line."""
    run, spec = instance.run, state.unit(instance.unit)
    if run is None or instance.status is not Status.STARTING or not run.status.startswith(NOT_READY):
        return ""
    probe = spec.ready.probe if spec is not None else None
    if probe is None or isinstance(probe.target, str):
        return run.status
    line = shlex.join(probe.target)  # as configured, with variables unexpanded
    return run.status.replace(f"`{probe.target[0]}`", f"`{line}`", 1) if len(line) <= COMMAND_CHARS_MAX else run.status


def _details(snapshot: Snapshot, instance: Instance) -> list[str]:
    details = []
    run, last, now = instance.run, instance.last, snapshot.now.wall
    if (update := rollout.update_progress(snapshot.state, instance, snapshot.now)) is not None:
        phrase = "its update is stopped, because" if update.state == "stopped" else "its update is pending,"
        details.append(f"it keeps the previous configuration: {phrase} {update.reason or 'next in line'}")
    elif others := _blocked_updates(snapshot, instance):
        details.append(
            f"{', '.join(others)} {'keeps' if len(others) == 1 else 'keep'} the previous configuration until this"
        )
        details[-1] += " instance is healthy; fix or revert the configuration"
    spec, trigger_state = snapshot.state.unit(instance.unit), snapshot.state.trigger_states.get(instance.unit)
    for trigger in spec.triggers if spec is not None else ():
        if isinstance(trigger, Hours) and not is_open(trigger.window, now):
            details.append("the current time is outside its service hours")
    if spec is not None and trigger_state is not None and trigger_state.paused_until is not None:
        pause_effect = effect_of_pause(spec) or "no schedules or triggers are affected"
        details.append(f"the unit is paused ({pause_effect}); resume it with `hw resume {instance.unit}`")
    if spec is not None and spec.skip:
        details.append(
            f"`skip: true` is set ({spec.origin or 'in its configuration'}), so the task only runs manually, as "
            "with `hw run`"
        )
    if spec is not None and spec.kind == "task" and (without_lease := dependencies.missing_lease(snapshot.state, spec)):
        details.append(f"triggers are inactive on this node: {without_lease}")
    waiting = sum(len(watch.pending) for watch in trigger_state.watched.values()) if trigger_state is not None else 0
    if waiting:
        details.append(f"records or files queued until the task can start: {waiting}")
    if not snapshot.boot_up:
        details.append(
            "the boot process is not responding; this state may be stale, and units cannot be started or stopped"
        )
    if change := _change_before(snapshot, instance):
        details.append(change)
    if lost := snapshot.dropped.get(instance.name):
        details.append(
            f"{lost:,} bytes of output were dropped because the unit writes faster than its output can be stored"
        )
    if (newest := run or last) is not None and newest.arguments:
        details.append(f"arguments of {newest.id}: {shlex.join(newest.arguments)}")
    if run is not None and run.is_draining:
        details.append("the instance will be stopped after its open requests have finished")
    if run is not None and run.stop_at is not None and dependencies.awaits_dependents(snapshot.state, instance):
        details.append("the unit will be stopped after its dependents have exited")
    if run is not None and run.status and not _not_ready(snapshot.state, instance):
        details.append(f"{run.id} reports: {run.status}")
    if run is not None and run.started_at is not None and instance.status in {Status.READY, Status.RELOADING}:
        details.append(f"{run.id} was started: {run.cause}")
    if (stopped := run or last) is not None and stopped.stop_problem:
        details.append(f"the stop command of {stopped.id} failed: {stopped.stop_problem}")
    if run is None and last is not None and last.exit is not None:
        was_requested = last.stop_at is not None and last.stop_kind == "asked"
        outcome = last.stop_cause if was_requested else str(last.exit)
        if outcome not in instance.reason:
            details.append(f"{last.id} {'was stopped' if was_requested else 'ended'}: {outcome}")
        if last.exit.left and not was_requested and instance.status not in {Status.STARTING, Status.READY}:
            details.append("a run ends when its main process exits; configure the program to stay in the foreground")
    return details


def _change_before(snapshot: Snapshot, instance: Instance) -> str:
    """Describe a configuration change that shortly preceded the unit's failures, if any."""
    if not (instance.failures or instance.status in {Status.FAILED, Status.DEGRADED}):
        return ""
    alert = snapshot.state.alerts.get(instance.unit)
    started_at = alert.since_at if alert is not None else snapshot.wall(min(instance.recent, default=instance.since_at))
    for request in reversed(snapshot.state.requests.values()):
        after_s = (started_at or 0.0) - request.at
        if request.verb == "apply" and 0 <= after_s <= FOLLOWS_S and instance.unit in request.args.get("changed", ()):
            return f"the problem began {span(after_s)} after {request.by} changed the unit's configuration"
    return ""


def _blocked_updates(snapshot: Snapshot, instance: Instance) -> list[str]:
    """Return the instances whose update is blocked by this one."""
    updates = (
        (other, rollout.update_progress(snapshot.state, other, snapshot.now))
        for other in instances_of(snapshot.state, instance.unit)
    )
    return [
        other.name
        for other, progress in updates
        if progress and progress.state == "stopped" and progress.waits_for == instance.name
    ]


def _blocker(state: State, instance: Instance) -> str:
    """Return the instance that blocks this one from starting, or an empty string."""
    spec = state.unit(instance.unit)
    if spec is None or instance.run is not None or instance.status not in {Status.WAITING, Status.SKIPPED}:
        return ""
    for unit, condition in spec.depends_on.items():
        target = state.unit(unit)
        if target is None or dependencies.holds_by_release(state, target, condition, spec):
            continue
        for name in target.instance_names():
            if name in state.instances and not dependencies.holds(
                condition, state.instances[name], state.platform_start
            ):
                return name
    return ""


def next_step(snapshot: Snapshot, name: str) -> str:
    """Describe what will happen next without intervention."""
    instance = snapshot.state.instances[name]
    spec = snapshot.state.spec_of(instance)
    if snapshot.state.shutting_down:
        return "the platform is shutting down"
    if snapshot.trouble:
        return "nothing until the platform can persist its state again"
    if instance.held:
        pending = len(instance.starts)
        suffix = f"; then {pending} pending starts proceed" if pending > 1 else "; then the pending start proceeds"
        return "nothing until the hold is released" + (suffix if pending else "")
    if spec is None:
        return "will be removed because it is no longer in the configuration"
    if instance.again_at is not None:
        return f"restarts in {max(0.0, instance.again_at - snapshot.now.steady):.1f} s"
    if (
        update := rollout.update_progress(snapshot.state, instance, snapshot.now)
    ) is not None and update.state == "stopped":
        return "keeps running unchanged until you fix or revert the configuration"
    texts = {
        Status.STARTING: f"passes its readiness check ({spec.ready.kind}) or fails after {spec.ready.within_s:g} s",
        Status.STOPPING: f"{_after_grace(spec, instance)} unless it exits within {spec.stop.grace_s:g} s",
        Status.WAITING: queue_position(snapshot.state, instance) or "starts as soon as it is unblocked",
        Status.SKIPPED: "starts when its dependencies recover",
        Status.DEGRADED: f"will be replaced after {spec.health.failures if spec.health else 0} failed checks in a row",
    }
    if instance.status in texts:
        return texts[instance.status]
    if hanging_reason(snapshot.state, instance, snapshot.now):
        return "scheduled runs resume after this run ends"
    if instance.run is not None:
        pending = len(instance.starts)
        return f"keeps running; {pending} start{'s' if pending > 1 else ''} pending" if pending else "keeps running"
    if spec.kind == "task" and dependencies.missing_lease(snapshot.state, spec):
        return "runs that fall due in the meantime start late or are skipped, depending on `missed:`"
    period = Range(snapshot.now.wall, count=1, units=frozenset({spec.full_name}))
    if firings := upcoming(snapshot.state, snapshot.now, period):
        note = f"; {firings[0].note}" if firings[0].note else ""
        return f"{firings[0].trigger}, in {span(firings[0].at - snapshot.now.wall)}{note}"
    if spec.skip:
        return "triggered runs are skipped until you remove `skip` and apply the configuration"
    waits = [_waits_for(snapshot.state, spec, number) for number in range(len(spec.triggers))]
    return (
        f"starts {' or '.join(conditions)}"
        if (conditions := [*filter(None, waits)])
        else "no run is scheduled; start it manually"
    )


def _after_grace(spec: UnitSpec, instance: Instance) -> str:
    by_command = spec.stop.command and instance.run is not None and not instance.run.stop_problem
    return "will receive the stop signal" if by_command else "will be killed"


def _instances(state: State, unit: str) -> tuple[str, ...]:
    spec = state.unit(unit)
    return tuple(spec.instance_names()) if spec is not None else ()


def _waits_for(state: State, spec: UnitSpec, number: int) -> str:
    """Describe what an event trigger is still waiting for."""
    match spec.triggers[number]:
        case After(units=units, any=any_of_them):
            seen = state.trigger_states[spec.full_name].seen
            remaining = [
                unit for unit in units if any(f"{number}:{name}" not in seen for name in _instances(state, unit))
            ]
            labels = [f"{unit} ({units[unit]})" for unit in remaining or units]
            return f"after {(' or ' if any_of_them else ' and ').join(labels)}"
        case StoreChange(prefix=prefix):
            return f"when {prefix} changes"
        case Data(topic=topic, absent_s=absent_s):
            return f"when {'no ' if absent_s else ''}records arrive in {topic}"
        case File(folder=folder, pattern=pattern, absent_s=absent_s):
            return f"when {'no ' if absent_s else ''}files arrive in {folder}{pattern}"
    return ""


def suggested_command(snapshot: Snapshot, name: str) -> str | None:
    """Suggest one command to the user, or None if there is no problem."""
    instance = snapshot.state.instances[name]
    spec = snapshot.state.unit(instance.unit)
    kind = spec.kind if spec is not None else "service"
    if snapshot.trouble:
        return "hw doctor"
    if instance.held:
        return f"hw unhold {name}"
    if instance.status in {Status.SKIPPED, Status.WAITING} and (other := _blocker(snapshot.state, instance)):
        return f"hw why {other}"
    if (pool := awaited_pool(snapshot.state, instance)) is not None and pool.runs:
        return f"hw why {instance_of(pool.runs[0])}"
    if (
        update := rollout.update_progress(snapshot.state, instance, snapshot.now)
    ) is not None and update.state == "stopped":
        return f"hw logs {update.waits_for} --tail 50" if update.waits_for else "hw apply"
    if instance.status in {Status.BACKOFF, Status.RETRYING, Status.FAILED, Status.DEGRADED}:
        could_start = instance.last is None or instance.last.exit is None or instance.last.exit.cause != "spawn"
        return f"hw logs {name} --tail 50" if could_start else f"hw {'start' if kind == 'service' else 'run'} {name}"
    if instance.run is None and kind == "service" and is_met(instance, kind):
        return f"hw start {name}"
    if hanging_reason(snapshot.state, instance, snapshot.now):
        return f"hw stop {name}"
    return None
