"""Applies events to the state.

`fold(state, events, now)` returns the draft of the new state. Late and duplicate events, and events for a run that is
no longer current, have no effect. Decisions are made in core/decide.py, not here.

Called by core/turn.py. Read next: core/apply_config.py, which turns a configuration into instances.
"""

from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from headworks.core import apply_config
from headworks.core.alarms import alerts, controls
from headworks.core.cluster import (
    apply_assignment,
    leases,
    remote_bindings,
    remote_dependencies,
    replicas,
    restart_order,
)
from headworks.core.draft import (
    Draft,
    change_status,
    end_event,
    notify_followers,
    put_instance,
    put_request,
    put_trigger_state,
    record_event,
    rerun_input,
)
from headworks.core.releases import upgrades
from headworks.core.scheduling import changed_files, data_triggers, overlap
from headworks.core.supervision import operator_requests, restart, routing
from headworks.model import events as e
from headworks.model.actions import End, ForgetRun
from headworks.model.alarms.alerts import AlertAcknowledged, AlertsSeen
from headworks.model.alarms.controls import AlertControlsChanged
from headworks.model.keys import PLATFORM_KEY
from headworks.model.scheduling.triggers import OnStart, StoreChange
from headworks.model.specs import UnitSpec
from headworks.model.state import NOT_READY, Exit, Instance, Now, Run, State, Status
from headworks.model.supervision.proxy import PortAssigned, RunDrained, RunRouted
from headworks.names import instance_of

RECENT_FAILURES_MAX = 1000
CLOCK_NOTE_S = 1.0  # smaller clock steps are not recorded


def fold(state: State, events: Iterable[e.Event], now: Now) -> Draft:
    """Return a draft with the events applied."""
    draft = Draft(*msgspec.structs.astuple(state.copy()))
    for event in events:
        _HANDLERS[type(event)](draft, event, now)
    return draft


def owner(state: State, run_id: str) -> tuple[Instance, Run] | None:
    """Return the instance and its run if `run_id` is a current run, otherwise None."""
    instance = state.instances.get(instance_of(run_id))
    if instance is None or instance.run is None or instance.run.id != run_id:
        return None
    return instance, instance.run


def _boot_seen(draft: Draft, event: e.BootSeen, now: Now) -> None:
    """Reconcile with boot's authoritative process list: end lost runs, stop unknown ones and check everything."""
    draft.shutting_down = False
    upgrades.platform_seen(draft, event, now)
    if event.platform_start != draft.platform_start:
        draft.platform_start = event.platform_start
        draft.writes.add(PLATFORM_KEY)
        _record_platform_start(draft, event, now)
        apply_config.restart_platform(draft, now)
        data_triggers.platform_started(draft, now)
    known: set[str] = set()
    for instance in list(draft.instances.values()):
        run = instance.run
        if run is None:
            continue
        known.add(run.id)
        if run.id in event.alive:
            if run.pid is None:
                _run_started(draft, e.RunStarted(run.id, event.alive[run.id], now.steady), now)
        elif run.id in event.ended:
            put_instance(draft, instance, run=msgspec.structs.replace(run, is_over=True))
        elif (
            run.pid is not None or run.stop_at is not None or run.is_over or run.platform_start != event.platform_start
        ):
            # Includes a run that was about to spawn when power failed, since it may have run.
            if run.platform_start == event.restored_start and run.stop_at is None:
                _stop_restored(draft, instance, run, now)
            _run_ended(draft, e.RunEnded(run.id, Exit(known=False)), now)
    draft.effects += map(End, sorted(event.alive.keys() - known))
    draft.touched.update(draft.instances, (f"@{unit}" for unit in draft.trigger_states))


def _record_platform_start(draft: Draft, event: e.BootSeen, now: Now) -> None:
    """After a power cut, boot lists an interrupted run without its process, or has lost the run's record."""
    listed = {*event.alive, *event.ended}.difference(event.without_process)
    started = (instance.run for instance in draft.instances.values() if instance.run and instance.run.pid is not None)
    lost_runs = sum(run.id not in listed and run.platform_start != event.restored_start for run in started)
    text = f"platform start {event.platform_start}"
    if lost_runs:
        text += " after an unclean shutdown; the last log lines, shared data and live values may be missing"
        record_event(draft, "PlatformStarted", "platform", now, text, lost_runs=lost_runs)
    else:
        record_event(draft, "PlatformStarted", "platform", now, text)


def _stop_restored(draft: Draft, instance: Instance, run: Run, now: Now) -> None:
    """Treat a task that was running during the backup as stopped, not failed.

    As after a shutdown, its success triggers do not fire. A `rerun_safe` task runs again.
    """
    spec = draft.spec_of(instance)
    if spec is None or spec.kind != "task":
        return
    cause = "restored from a backup taken during the run"
    run = msgspec.structs.replace(run, stop_at=now.steady, stop_kind="asked", stop_cause=cause)
    rerun = restart.after_stop(spec, run, now)
    if rerun is None and spec.rerun_safe and OnStart() not in spec.triggers:  # an `OnStart` task runs anyway
        rerun = restart.repeated_start(run, f"rerun of {run.id} ({cause})", now)
    put_instance(draft, instance, run=run, starts=instance.starts if rerun is None else (rerun, *instance.starts))


def _boot_lost(draft: Draft, event: e.BootLost, now: Now) -> None:
    record_event(
        draft,
        "BootLost",
        "platform",
        now,
        "the boot process is not responding; units keep running but cannot be started or stopped",
    )


def _shutdown_began(draft: Draft, event: e.ShutdownBegan, now: Now) -> None:
    draft.shutting_down = True
    record_event(draft, "ShutdownBegan", "platform", now, "shutting down; stopping all units in dependency order")


def _clock_set(draft: Draft, event: e.ClockSet, now: Now) -> None:
    """Check all schedules again, because they depend on the wall clock."""
    draft.touched.update(f"@{unit}" for unit in draft.trigger_states)
    if abs(event.by_s) >= CLOCK_NOTE_S:
        record_event(
            draft, "ClockSet", "platform", now, f"the system clock jumped by {event.by_s:+.0f} s", by_s=event.by_s
        )


def _run_started(draft: Draft, event: e.RunStarted, now: Now) -> None:
    if (current := owner(draft, event.run)) is None:
        return
    instance, run = current
    if run.pid is None:
        run = msgspec.structs.replace(run, pid=event.pid, started_at=event.started_at)
        early = instance.status is not Status.STARTING  # a fast unit may report readiness before its start is reported
        put_instance(draft, instance, run=run, reason=instance.reason if early else run.cause)
        record_event(
            draft,
            "RunStarted",
            instance.name,
            now,
            f"{run.id} started with PID {event.pid}: {run.cause}",
            run=run.id,
            pid=event.pid,
            **({"again": run.again} if run.again else {}),
            **({"release": run.version} if run.version else {}),
        )
        notify_followers(draft, instance, run.id, {"started"}, now)


def _run_ready(draft: Draft, event: e.RunReady, now: Now) -> None:
    if (current := owner(draft, event.run)) is None or current[0].status not in {
        Status.STARTING,
        Status.RELOADING,
        Status.UNKNOWN,
    }:
        return
    ready(draft, current[0], event.how or "readiness notification received", now)


def ready(draft: Draft, instance: Instance, how: str, now: Now) -> None:
    """The current run has passed its readiness check. Behind the proxy, it is ready only once it is routed."""
    assert instance.run is not None
    if instance.run.route is not None and instance.run.ready_at is None:
        routing.check_passed(draft, instance)
    else:
        _mark_ready(draft, instance, how, now)


def _run_routed(draft: Draft, event: RunRouted, now: Now) -> None:
    if (current := owner(draft, event.run)) is None or current[0].status is not Status.STARTING:
        return
    instance, run = current
    if event.error:
        routing.reject(draft, instance, event.error, now)
    elif run.route is not None:
        _mark_ready(draft, instance, f"serving {run.route.proxy.url} from port {run.route.port}", now)


def _mark_ready(draft: Draft, instance: Instance, how: str, now: Now) -> None:
    assert instance.run is not None
    status = "" if instance.run.status.startswith(NOT_READY) else instance.run.status
    run = msgspec.structs.replace(instance.run, ready_at=instance.run.ready_at or now.steady, status=status)
    change_status(draft, instance, "ready", how, now, run=run, healthy=True, bad_probes=0, again_at=None)
    record_event(draft, "RunReady", instance.name, now, f"{run.id} is ready: {how}", run=run.id)
    notify_followers(draft, instance, run.id, {"ready"}, now)


def _run_status(draft: Draft, event: e.RunStatus, now: Now) -> None:
    if (current := owner(draft, event.run)) is not None:
        put_instance(draft, current[0], run=msgspec.structs.replace(current[1], status=event.text[:500]))


def _run_notified(draft: Draft, event: e.RunNotified, now: Now) -> None:
    if (current := owner(draft, event.run)) is None:
        return
    instance, run = current
    if event.word == "reloading" and instance.status in {Status.READY, Status.DEGRADED}:
        change_status(draft, instance, "reload", "reload notification received", now)
        record_event(draft, "RunReloading", instance.name, now, f"{run.id} is reloading its configuration", run=run.id)
    elif event.word == "stopping" and instance.status is not Status.STOPPING:
        change_status(draft, instance, "stop", "shutdown notification received", now)
        record_event(draft, "RunStopping", instance.name, now, f"{run.id} reported that it is stopping", run=run.id)
    elif event.word == "extended":
        put_instance(draft, instance, run=msgspec.structs.replace(run, more_until=event.value))
    elif event.word == "mainpid":
        put_instance(draft, instance, run=msgspec.structs.replace(run, pid=int(event.value)))


def _run_ended(draft: Draft, event: e.RunEnded, now: Now) -> None:
    draft.effects.append(ForgetRun(event.run))
    if (current := owner(draft, event.run)) is None:
        return
    instance, run = current
    upgrades.run_ending(draft, instance, now)
    spec = draft.spec_of(instance)
    event = _without_relay(event) if spec is not None and spec.tty else event
    end = event.exit
    # Boot reports exits from the previous shutdown late.
    ended_in_last_start = run.platform_start != draft.platform_start and event.exit.known
    went_down = (draft.shutting_down or ended_in_last_start or event.lease_is_over) and run.stop_at is None
    if went_down:
        cause = leases.lease_expiry_cause(draft, instance.unit) if event.lease_is_over else "platform shutdown"
        run = msgspec.structs.replace(run, stop_at=now.steady, stop_kind="asked", stop_cause=cause)
    if run.stop_at is not None and run.stop_kind in {"timeout", "watchdog", "health"}:
        end = msgspec.structs.replace(end, cause=run.stop_kind, detail=run.stop_cause)
    was_requested = run.stop_at is not None and run.stop_kind == "asked"
    ok = spec is None or restart.ended_well(spec, end)
    run = msgspec.structs.replace(run, exit=end, ended_at=now.steady, ran_s=event.ran_s, ok=ok, status="")
    # A service left over from the previous platform start has not failed: the machine lost power.
    lost_power = run.platform_start != draft.platform_start and spec is not None and spec.kind == "service"
    changes = {} if was_requested or spec is None or lost_power else _count_exit(spec, instance, run, now)
    if end.oom:
        changes["oom_kills"] = instance.oom_kills + 1
    interrupted = restart.is_interrupted(instance, run, went_down=went_down)
    rerun = restart.after_stop(spec, run, now) if interrupted and spec is not None else None
    if rerun is not None:
        changes["starts"] = (rerun, *instance.starts)
    is_over = rerun is None and (was_requested or spec is None or not overlap.is_retried(spec, run, instance.starts))
    transition = "ok" if ok or was_requested else "ended"
    reason = run.stop_cause if was_requested else str(end)
    instance = change_status(draft, instance, transition, reason, now, run=None, last=run, again_at=None, **changes)
    if was_requested:
        change_status(draft, instance, "rest", reason, now)
    request = draft.requests.get(run.request or "")
    if request is not None and request.status == "open":  # closed requests are not updated
        tally = {"ended": request.ended + 1} if ok else {"failed": request.failed + 1}
        put_request(draft, msgspec.structs.replace(request, **tally))
    history_event = end_event(run, now.wall)
    if event.survivors_killed:
        history_event.data["survivors_killed"] = event.survivors_killed
    if spec is not None:
        history_event.data["kind"] = spec.kind
    if is_over:
        history_event.data.update(rerun_input(run))
    elif not was_requested:
        history_event.data["retried"] = True
    draft.events.append(history_event)
    finished = interrupted and ok and spec is not None and spec.kind == "task"  # it succeeded, so notify its followers
    if finished or (is_over and not was_requested):
        conditions = {"completed", "succeeded" if ok else "failed"}
        notify_followers(draft, draft.instances[instance.name], run.id, conditions, now)


def _without_relay(event: e.RunEnded) -> e.RunEnded:
    """Exclude the terminal relay, which always outlives its program, from the leftover processes."""
    end = msgspec.structs.replace(event.exit, left=max(0, event.exit.left - 1))
    return msgspec.structs.replace(event, exit=end, survivors_killed=max(0, event.survivors_killed - 1))


def _count_exit(spec: UnitSpec, instance: Instance, run: Run, now: Now) -> dict[str, Any]:
    """Count consecutive exits and recent failures for the restart policy. A successful task resets both."""
    if run.ok and spec.kind == "task":
        return {"failures": 0, "recent": ()}
    is_reset = restart.clears_failures(spec.restart, run)
    consecutive = 0 if is_reset else instance.failures
    recent = () if is_reset else tuple(at for at in instance.recent if now.steady - at < spec.restart.interval_s)
    if not run.ok:
        recent = (*recent, now.steady)[-min(RECENT_FAILURES_MAX, max(1, spec.restart.burst)) :]
    return {"failures": consecutive + 1, "recent": recent}


def _entry_changed(draft: Draft, event: e.EntryChanged, now: Now) -> None:
    """Latch the change for each trigger that watches this key and has not seen the revision yet."""
    for unit, trigger_state in list(draft.trigger_states.items()):
        spec = draft.unit(unit)
        hits = [
            str(number)
            for number, trigger in enumerate(spec.triggers if spec is not None else ())
            if isinstance(trigger, StoreChange) and f"{event.key}/".startswith(f"{trigger.prefix.rstrip('/')}/")
            if event.revision > trigger_state.cursors.get(str(number), 0.0)
        ]
        if hits:
            cursors = {**trigger_state.cursors, **dict.fromkeys(hits, float(event.revision))}
            seen = {**trigger_state.seen, **{f"{number}:{event.key}": str(event.revision) for number in hits}}
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, cursors=cursors, seen=seen))


def _prefix_watched(draft: Draft, event: e.PrefixWatched, now: Now) -> None:
    """Initialize the cursors of new triggers, so that they detect changes made while the system process is down."""
    for unit, trigger_state in list(draft.trigger_states.items()):
        spec = draft.unit(unit)
        fresh = {
            str(number): float(event.revision)
            for number, trigger in enumerate(spec.triggers if spec is not None else ())
            if isinstance(trigger, StoreChange)
            and trigger.prefix == event.prefix
            and str(number) not in trigger_state.cursors
        }
        if fresh:
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, cursors={**trigger_state.cursors, **fresh}))


def _unit_leased(draft: Draft, event: e.UnitLeased, now: Now) -> None:
    for ended in leases.unit_leased(draft, event, now):
        _run_ended(draft, ended, now)


def _escalated(draft: Draft, event: e.StopEscalated, now: Now) -> None:
    instance_name = instance_of(event.run)
    record_event(
        draft,
        "StopEscalated",
        instance_name,
        now,
        f"{event.run} was killed because it did not exit within the grace period",
        run=event.run,
    )


def _stop_command_failed(draft: Draft, event: e.StopCommandFailed, now: Now) -> None:
    """Record the failure only once, although boot repeats it to each new system process."""
    if (current := owner(draft, event.run)) is not None and not current[1].stop_problem:
        instance, run = current
        put_instance(draft, instance, run=msgspec.structs.replace(run, stop_problem=event.problem))
        text = f"sending the stop signal to {run.id} because its stop command failed: {event.problem}"
        record_event(draft, "StopCommandFailed", instance.name, now, text, run=run.id)


def _watchdog(draft: Draft, event: e.WatchdogMissed, now: Now) -> None:
    if (current := owner(draft, event.run)) is not None and current[1].stop_at is None:
        instance = current[0]
        if not event.asked and _is_tolerated(draft.spec_of(instance), instance, event.misses):
            return
        cause = "watchdog triggered by the program (WATCHDOG=trigger)" if event.asked else "watchdog timed out"
        run = msgspec.structs.replace(current[1], stop_at=now.steady, stop_cause=cause, stop_kind="watchdog")
        change_status(draft, instance, "stop", cause, now, run=run)
        description = "triggered its watchdog (WATCHDOG=trigger)" if event.asked else "missed its watchdog heartbeat"
        record_event(draft, "WatchdogMissed", instance.name, now, f"{run.id} {description}", run=run.id)


def _is_tolerated(spec: UnitSpec | None, instance: Instance, misses: int) -> bool:
    """The built-in watchdog of a stage tolerates a slow start, and the one miss that a paused machine causes."""
    is_built_in = spec is not None and spec.stage is not None and not spec.watchdog_s
    return is_built_in and (misses < 2 or instance.status is Status.STARTING)


def _load_failed(draft: Draft, event: e.LoadFailed, now: Now) -> None:
    if (current := owner(draft, event.run)) is not None and current[1].stop_at is None:
        run = msgspec.structs.replace(current[1], stop_at=now.steady, stop_cause=event.reason, stop_kind="health")
        change_status(draft, current[0], "stop", event.reason, now, run=run)


def _probe(draft: Draft, event: e.ProbeCompleted, now: Now) -> None:
    if (current := owner(draft, event.run)) is None or current[0].status not in {
        Status.READY,
        Status.DEGRADED,
        Status.RELOADING,
    }:
        return
    instance = current[0]
    if event.ok:
        if instance.bad_probes:
            change_status(draft, instance, "well", "health check recovered", now, healthy=True, bad_probes=0)
            record_event(
                draft,
                "RunRecovered",
                instance.name,
                now,
                f"{event.run} is passing its health check again",
                run=event.run,
            )
        return
    change_status(
        draft,
        instance,
        "ill",
        f"health check failed ({event.detail})",
        now,
        healthy=False,
        bad_probes=instance.bad_probes + 1,
    )
    if not instance.bad_probes:
        record_event(
            draft,
            "RunDegraded",
            instance.name,
            now,
            f"{event.run} failed its health check: {event.detail}",
            run=event.run,
        )


_HANDLERS: dict[type, Callable[[Draft, Any, Now], None]] = {
    e.BootSeen: _boot_seen,
    e.BootLost: _boot_lost,
    e.ShutdownBegan: _shutdown_began,
    e.ClockSet: _clock_set,
    e.ConfigApplied: apply_config.config_applied,
    e.Requested: operator_requests.requested,
    e.RecordsArchived: operator_requests.archived,
    e.RestartWaitEnded: restart_order.wait_ended,
    e.SignalSent: operator_requests.signal_sent,
    e.RunStarted: _run_started,
    e.RunReady: _run_ready,
    e.RunStatus: _run_status,
    e.RunNotified: _run_notified,
    e.RunEnded: _run_ended,
    e.StopEscalated: _escalated,
    e.StopCommandFailed: _stop_command_failed,
    e.WatchdogMissed: _watchdog,
    e.LoadFailed: _load_failed,
    e.ProbeCompleted: _probe,
    e.EntryChanged: _entry_changed,
    e.PrefixWatched: _prefix_watched,
    e.DataArrived: data_triggers.data_arrived,
    e.FilesChanged: changed_files.files_changed,
    e.UpgradeRequested: upgrades.requested,
    e.ReleasePrepared: apply_assignment.release_prepared,
    e.AssignmentApplied: apply_assignment.assignment_applied,
    e.UnitLeased: _unit_leased,
    e.LeaseLost: leases.lease_lost,
    e.StartWithheld: leases.start_withheld,
    e.RemoteUnitsSeen: remote_dependencies.remote_units_seen,
    e.ReplicaChanged: replicas.replica_changed,
    e.RemoteClientsSeen: remote_bindings.remote_clients_seen,
    e.ReachedPublished: remote_dependencies.reached_stored,
    e.UpgradeControlled: upgrades.controlled,
    e.SmokeTested: upgrades.smoke_tested,
    e.SourcesChecked: upgrades.sources_checked,
    e.ReleaseMarked: upgrades.marked,
    e.ReleasesRebuilt: upgrades.rebuilt,
    PortAssigned: routing.port_assigned,
    RunRouted: _run_routed,
    RunDrained: routing.drained,
    AlertsSeen: alerts.record_changes,
    AlertAcknowledged: alerts.acknowledge,
    AlertControlsChanged: controls.merge,
    e.HistoryEvent: lambda draft, event, _: draft.events.append(event),
}
