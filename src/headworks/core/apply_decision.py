"""Applies a decision to the draft and records the corresponding event, with one handler per decision type.

The rules are in core/supervision/supervise.py and core/scheduling/fire_triggers.py; handlers only change the state.
core/decide.py applies each decision as soon as it is made.
"""

from collections.abc import Callable
from sys import intern
from typing import Any

import msgspec

from headworks.core.cluster import remote_dependencies, restart_order, restart_propagation
from headworks.core.draft import (
    Draft,
    change_status,
    drop_starts,
    end_event,
    instances_of,
    is_running,
    keep_previous,
    notify_followers,
    put_instance,
    put_request,
    put_trigger_state,
    record_event,
    record_firings,
    touch_proxied,
    without,
)
from headworks.core.fold import ready
from headworks.core.releases import apply_upgrade, trials
from headworks.core.scheduling import clock_steps, finish_by
from headworks.core.scheduling.fire_times import Repeating
from headworks.core.scheduling.overlap import queued
from headworks.core.supervision import operator_requests, standby
from headworks.core.supervision.lifecycle import INPUT_OF
from headworks.core.supervision.supervise import AUTOMATIC_RESTART, restart_budget
from headworks.model import actions as a
from headworks.model.keys import instance_key, retired_key
from headworks.model.scheduling.triggers import After, Hours
from headworks.model.state import Exit, Instance, Now, Run, RunHistory, Start, Status
from headworks.model.supervision.proxy import RunRoute


def apply(draft: Draft, decision: a.Decision, now: Now) -> None:
    """Apply one decision to the draft."""
    _HANDLERS[type(decision)](draft, decision, now)


def _start_run(draft: Draft, decision: a.StartRun, now: Now) -> None:
    instance, start = draft.instances[decision.instance], decision.start
    spec = draft.unit(instance.unit)
    assert spec is not None and instance.run is None
    for name in spec.follows:  # this run starts after their latest runs
        restart_propagation.restart_followers(draft, name, now)
    proxy = (draft.spec_of(instance) or spec).proxy
    number, digest = instance.number + 1, draft.next_digest(instance)
    run = Run(
        f"{instance.name}#{number}", number, start.cause, digest, draft.platform_start,
        now.steady, nominal_at=start.nominal_at, request=start.request, attempt=start.attempt,
        trigger_input=start.trigger_input, one_off=start.one_off, again=start.again, arguments=start.arguments,
        after=start.after, version=_next_run_release(draft, instance), pool=spec.pool,
        route=RunRoute(proxy) if proxy else None,
    )  # fmt: skip
    if decision.uses_budget:
        _use_budget(draft, now)
    changes: dict[str, Any] = {"run": run, "number": number, "again_at": None, "bad_probes": 0, "healthy": True}
    if instance.keeps != digest:  # a previous spec that is no longer stored cannot be kept
        changes["keeps"] = ""
    if spec.kind == "service" and instance.last is not None and instance.last.digest != digest:
        changes |= {"failures": 0, "recent": ()}  # the failures belong to another configuration
    if start in instance.starts:
        changes["starts"] = without(instance.starts, start) if spec.kind == "task" else ()
    if start.cause.startswith(AUTOMATIC_RESTART):
        changes["restarts"] = instance.restarts + 1
    change_status(draft, instance, "start", start.cause, now, **changes)
    if instance.last is not None and instance.last.platform_start == draft.platform_start:
        _restart_followers(draft, instance, now, is_automatic=start.cause.startswith(AUTOMATIC_RESTART))
    restart_propagation.restart_followers(draft, instance.unit, now)


def _skip_run(draft: Draft, decision: a.SkipRun, now: Now) -> None:
    instance, start, end = draft.instances[decision.instance], decision.start, Exit(code=0, skipped=True)
    number = instance.number + 1
    run = Run(
        f"{instance.name}#{number}", number, start.cause, draft.next_digest(instance), draft.platform_start,
        now.steady, nominal_at=start.nominal_at, request=start.request, attempt=start.attempt, after=start.after,
        exit=end, ended_at=now.steady, ran_s=0.0, ok=True,
    )  # fmt: skip
    instance = change_status(draft, instance, "start", start.cause, now, starts=without(instance.starts, start))
    changes = {"last": run, "number": number, "again_at": None, "failures": 0, "recent": ()}
    instance = change_status(draft, instance, "ok", str(end), now, **changes)
    event = end_event(run, now.wall)
    event.data["kind"] = "task"
    draft.events.append(event)
    notify_followers(draft, instance, run.id, {"started", "ready", "completed", "succeeded"}, now)


def _next_run_release(draft: Draft, instance: Instance) -> str:
    """The release whose directory the next run uses, and which must be kept while that run is alive."""
    spec = draft.spec_of(instance)
    return spec.version if spec is not None and spec.content else ""


def _restart_followers(draft: Draft, instance: Instance, now: Now, *, is_automatic: bool) -> None:
    """Restart the services that follow a unit with a new run.

    `is_automatic` marks an automatic restart, which only stops the followers that end with the unit, and only if no
    other instance kept running.
    """
    if not (followers := draft.index.restarted_with.get(instance.unit)):
        return  # avoid scanning the other instances: thousands may be starting
    kind = unit.kind if (unit := draft.unit(instance.unit)) is not None else "service"
    cause = f"{instance.unit} {'was restarted' if kind == 'service' else 'ran again'}"
    has_survivor = any(
        sibling.name != instance.name and is_running(sibling) for sibling in instances_of(draft, instance.unit)
    )
    for name in followers:
        spec = draft.unit(name)
        for other in [
            follower
            for follower in instances_of(draft, name)
            if follower.up and not follower.held and is_running(follower)
        ]:
            if not is_automatic:
                start = Start(cause, now.steady, replace="stop", when_settled=True)
                put_instance(draft, other, starts=other.starts or (start,))
            elif spec is not None and spec.follows[instance.unit] == "end" and not has_survivor:
                _stop_run(draft, a.StopRun(other.name, f"dependency {instance.unit} exited"), now)


def _use_budget(draft: Draft, now: Now) -> None:
    draft.restart_budget = restart_budget(draft, now) - 1
    draft.restart_budget_at = now.steady


def _stop_run(draft: Draft, decision: a.StopRun, now: Now) -> None:
    instance = draft.instances[decision.instance]
    assert instance.run is not None
    run = msgspec.structs.replace(
        instance.run,
        stop_at=instance.run.stop_at or now.steady,
        stop_cause=decision.cause,
        stop_kind=decision.kind,
        stop_signal=decision.signal,
    )
    change_status(draft, instance, "stop", decision.cause, now, run=run)
    record_event(
        draft,
        "RunStopping",
        instance.name,
        now,
        f"stopping {run.id}: {decision.cause}",
        run=run.id,
        why=decision.kind,
    )


def _set_status(draft: Draft, decision: a.SetStatus, now: Now) -> None:
    instance = draft.instances[decision.instance]
    if decision.status is Status.READY:
        ready(draft, instance, decision.reason, now)
        return
    if decision.status is Status.DONE:
        put_instance(draft, instance, reason=decision.reason, again_at=None)
        return
    if decision.uses_budget:
        _use_budget(draft, now)
    updated = change_status(
        draft, instance, INPUT_OF[decision.status], decision.reason, now, again_at=decision.again_at
    )
    if updated.status is not instance.status or updated.status is Status.FAILED:
        spawn_failed = (
            instance.last is not None and instance.last.exit is not None and instance.last.exit.cause == "spawn"
        )
        kind = {Status.FAILED: "GaveUp", Status.SKIPPED: "StartSkipped"}.get(updated.status, "Waiting")
        if updated.status is Status.RETRYING and not spawn_failed:
            kind = "LimitReached"
        record_event(
            draft,
            kind,
            instance.name,
            now,
            f"{instance.name} {updated.status.phrase}: {decision.reason}",
            again_at=decision.again_at,
        )


def _request_start(draft: Draft, decision: a.RequestStart, now: Now) -> None:
    instance, start = draft.instances[decision.instance], decision.start
    spec = draft.unit(instance.unit)
    assert spec is not None
    if spec.kind == "service" and instance.held:  # `unhold` will start it
        put_instance(draft, instance, up=True)
    elif spec.kind == "service":
        run = instance.run
        running = run is not None and run.stop_at is None and run.platform_start == draft.platform_start
        restarts = tuple(pending for pending in instance.starts if pending.replace != "no")  # keep pending restarts
        starts = (start,) if start.replace != "no" or not running else restarts
        put_instance(draft, instance, up=True, starts=starts)
    else:
        if start.replace != "no":
            instance = drop_starts(draft, instance, instance.starts, start.cause, now)
        elif decision.for_retry:
            reason = f"superseded by a new run ({start.cause})"
            instance = drop_starts(draft, instance, instance.starts, reason, now)
        put_instance(draft, instance, starts=queued(instance.starts, start))


def _withdraw_start(draft: Draft, decision: a.WithdrawStart, now: Now) -> None:
    instance = draft.instances[decision.instance]
    put_instance(draft, instance, up=False, starts=())
    if instance.held:
        return  # the hold already stops it
    if instance.run is None:
        change_status(draft, draft.instances[instance.name], "rest", decision.reason, now, again_at=None)
    elif instance.run.stop_at is None:
        _stop_run(draft, a.StopRun(instance.name, decision.reason), now)


def _drop_start(draft: Draft, decision: a.DropStart, now: Now) -> None:
    instance = draft.instances[decision.instance]
    start = decision.start
    if standby.is_serving(instance) and (request := draft.requests.get(start.request or "")) is not None:
        cause = decision.reason.removeprefix("not restarted because ")  # the failed standby is about to be removed
        put_request(draft, msgspec.structs.replace(request, args={**request.args, restart_order.CANCELLED: cause}))
    instance = put_instance(draft, instance, starts=without(instance.starts, start))
    if not instance.starts and instance.status in operator_requests.WAITING_STATUSES:
        change_status(draft, instance, "rest", decision.reason, now, again_at=None)
    record_event(
        draft,
        "StartDropped",
        instance.name,
        now,
        f"pending start ({start.cause}) dropped: {decision.reason}",
        nominal_at=start.nominal_at,
    )


def _start_booked_run(draft: Draft, decision: a.StartBookedRun, now: Now) -> None:
    trigger_state, request = draft.trigger_states[decision.unit], draft.requests.get(decision.request)
    booked = {request_id: at for request_id, at in trigger_state.booked.items() if request_id != decision.request}
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, booked=booked))
    if request is not None:
        cause, arguments = f"{request.verb} requested by {request.by}", operator_requests.arguments_of(request)
        start = Start(cause, now.steady, decision.at, request.id, arguments=arguments)
        operator_requests.add_starts(draft, decision.unit, request, start, now)


def _resume_triggers(draft: Draft, decision: a.ResumeTriggers, now: Now) -> None:
    trigger_state = draft.trigger_states[decision.unit]
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, paused_until=None, pause=None))
    record_event(draft, "TriggersResumed", decision.unit, now, "the pause expired")


def _set_cursor(draft: Draft, decision: a.SetCursor, now: Now) -> None:
    trigger_state = draft.trigger_states[decision.unit]
    cursors, histories = dict(trigger_state.cursors), dict(trigger_state.histories)
    for number in decision.triggers:
        key = intern(str(number))
        if _schedule(draft, decision.unit, number) is not None:
            old = cursors.get(key)
            history = RunHistory() if old is None else clock_steps.history_or_assumed(histories.get(key), old)
            histories[key] = clock_steps.with_cursor_moved(history, old or 0.0, decision.at)
        cursors[key] = decision.at
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, cursors=cursors, histories=histories))


def _schedule(draft: Draft, unit: str, number: int) -> Repeating | Hours | None:
    spec = draft.unit(unit)
    trigger = spec.triggers[number] if spec is not None else None
    return trigger if isinstance(trigger, Repeating | Hours) else None


def _drop_premature_starts(draft: Draft, decision: a.DropPrematureStarts, now: Now) -> None:
    cause = "the clock was set back to before the scheduled time"
    for name, starts in decision.starts.items():
        instance = drop_starts(draft, draft.instances[name], starts, cause, now)
        if instance.run is None and not instance.starts and instance.status in operator_requests.WAITING_STATUSES:
            change_status(draft, instance, "rest", cause, now, again_at=None)
    times = [start.nominal_at or 0.0 for starts in decision.starts.values() for start in starts]
    trigger_state = draft.trigger_states[decision.unit]
    cursors, histories = dict(trigger_state.cursors), dict(trigger_state.histories)
    for key, cursor in trigger_state.cursors.items():
        if _schedule(draft, decision.unit, int(key)) is not None:
            history = clock_steps.history_or_assumed(histories.get(key), cursor)
            histories[key] = clock_steps.without_runs(history, min(times), max(times))
            cursors[key] = min(cursor, min(times) - clock_steps.EPSILON_S)
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, cursors=cursors, histories=histories))


def _record_finish_verdict(draft: Draft, decision: a.JudgeFinish, now: Now) -> None:
    name, trigger_state, spec = decision.unit, draft.trigger_states[decision.unit], draft.unit(decision.unit)
    if decision.at is None or spec is None or spec.finish_by is None:
        reset = {"judged_until": None, "late": "", "late_since": 0.0}
        put_trigger_state(draft, msgspec.structs.replace(trigger_state, **reset))
        return
    changes: dict[str, Any] = {"judged_until": decision.at}
    if decision.late:
        text = f"missed the {finish_by.clock_text(spec.finish_by, decision.at)} deadline ({decision.late})"
        changes |= {"late": text, "late_since": decision.since}
        record_event(draft, "FinishMissed", name, now, f"{name} {text}", due=decision.at)
    elif decision.since and trigger_state.late:
        changes |= {"late": "", "late_since": 0.0}
        record_event(draft, "FinishedLate", name, now, f"{name} finished late: {trigger_state.late}")
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, **changes))
    if decision.late and spec.finish_by.stop:
        for instance in list(instances_of(draft, name)):
            _enforce_finish_by(
                draft, instance, f"not finished by {finish_by.clock_text(spec.finish_by, decision.at)}", now
            )


def _enforce_finish_by(draft: Draft, instance: Instance, cause: str, now: Now) -> None:
    """Enforce `finish_by`: stop the run, and drop the starts that no user requested."""
    dropped = tuple(start for start in instance.starts if start.request is None)
    instance = drop_starts(draft, instance, dropped, cause, now)
    if instance.run is None and not instance.starts and instance.status in operator_requests.WAITING_STATUSES:
        change_status(draft, instance, "rest", cause, now, again_at=None)
    elif instance.run is not None and instance.run.stop_at is None:
        instance = put_instance(draft, instance, run=msgspec.structs.replace(instance.run, is_last_try=True))
        _stop_run(draft, a.StopRun(instance.name, cause, kind="timeout"), now)


def _record_firings(draft: Draft, decision: a.RecordFirings, now: Now) -> None:
    trigger_state, key = draft.trigger_states[decision.unit], intern(str(decision.trigger))
    cursor, histories = trigger_state.cursors.get(key, 0.0), trigger_state.histories
    if (trigger := _schedule(draft, decision.unit, decision.trigger)) is not None:
        history = clock_steps.history_or_assumed(histories.get(key), cursor)
        if decision.fate != "skipped":
            history = clock_steps.with_run(history, trigger, decision.last)
        histories = {**histories, key: history}
    cursors = {**trigger_state.cursors, key: max(decision.last, cursor)}
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, cursors=cursors, histories=histories))
    if decision.count:
        record_firings(draft, decision, now)


def _reset_trigger(draft: Draft, decision: a.ResetTrigger, now: Now) -> None:
    trigger_state = draft.trigger_states[decision.unit]
    prefix = f"{decision.trigger}:"
    seen = {key: run for key, run in trigger_state.seen.items() if not key.startswith(prefix)}
    spec, handled_runs = draft.unit(decision.unit), trigger_state.heard
    if spec is not None and isinstance(trigger := spec.triggers[decision.trigger], After):
        handled_runs = {**handled_runs, **remote_dependencies.handled_runs(draft, spec, trigger)}
    changes = {"platform_start": draft.platform_start, "seen": seen, "heard": handled_runs}
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, **changes))


def _consume_input(draft: Draft, decision: a.ConsumeInput, now: Now) -> None:
    trigger_state, key, consumed = (
        draft.trigger_states[decision.unit],
        str(decision.trigger),
        decision.trigger_input.items,
    )
    watched = trigger_state.watched[key]
    pending = tuple(item for item in watched.pending if item not in consumed)
    watched = msgspec.structs.replace(watched, pending=pending, silent=not consumed)
    put_trigger_state(draft, msgspec.structs.replace(trigger_state, watched={**trigger_state.watched, key: watched}))
    kind = "DataFired" if consumed else "DataMissing"
    record_event(
        draft, kind, decision.unit, now, str(decision.trigger_input), trigger=decision.trigger, count=len(consumed)
    )


def _use_applied_config(draft: Draft, decision: a.UseAppliedConfig, now: Now) -> None:
    put_instance(draft, draft.instances[decision.instance], keeps="")


def _add_standby(draft: Draft, decision: a.AddStandby, now: Now) -> None:
    if number := draft.retired.pop(decision.instance, 0):
        draft.writes.add(retired_key(decision.instance))
    instance = Instance(decision.instance, decision.unit, up=True, since_at=now.steady, number=number)
    put_instance(draft, instance, starts=(Start(f"standby while {decision.unit} is replaced", now.steady),))


def _remove_instance(draft: Draft, decision: a.RemoveInstance, now: Now) -> None:
    removed = draft.instances[decision.instance]
    drop_starts(draft, removed, removed.starts, "removed from the configuration", now)
    if number := draft.instances.pop(decision.instance).number:
        draft.retired[decision.instance] = number
        draft.writes.add(retired_key(decision.instance))
    draft.timers.drop(decision.instance)
    draft.writes.add(instance_key(decision.instance))
    restart_propagation.restart_followers(draft, removed.unit, now)
    touch_proxied(draft, removed.unit)
    if (spec := draft.unit(removed.unit)) is not None and spec.proxy is not None:
        keep_previous(draft, removed.unit, draft.previous.get(removed.unit, {}))
        if removed.name == spec.standby_name:
            return
    record_event(
        draft,
        "UnitRemoved",
        decision.instance,
        now,
        f"{decision.instance} was removed from the configuration",
    )


def _close_request(draft: Draft, decision: a.CloseRequest, now: Now) -> None:
    request = draft.requests[decision.request]
    status = "done" if decision.ok else "failed"
    put_request(draft, msgspec.structs.replace(request, status=status, result=decision.result, ended_at=now.wall))
    record_event(
        draft, "RequestDone" if decision.ok else "RequestFailed", request.id, now, f"{request.verb}: {decision.result}"
    )
    for unit in {instance.unit for name in request.targets if (instance := draft.instances.get(name))}:
        trigger_state = draft.trigger_states.get(unit)
        if trigger_state is not None and request.id in trigger_state.booked:
            # The request was rejected or timed out, so cancel its run.
            booked = {other: at for other, at in trigger_state.booked.items() if other != request.id}
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, booked=booked))
    operator_requests.prune_closed(draft)


_HANDLERS: dict[type, Callable[[Draft, Any, Now], None]] = {
    a.StartRun: _start_run,
    a.SkipRun: _skip_run,
    a.StopRun: _stop_run,
    a.SetStatus: _set_status,
    a.RequestStart: _request_start,
    a.WithdrawStart: _withdraw_start,
    a.DropStart: _drop_start,
    a.StartBookedRun: _start_booked_run,
    a.ResumeTriggers: _resume_triggers,
    a.SetCursor: _set_cursor,
    a.DropPrematureStarts: _drop_premature_starts,
    a.RecordFirings: _record_firings,
    a.ResetTrigger: _reset_trigger,
    a.JudgeFinish: _record_finish_verdict,
    a.ConsumeInput: _consume_input,
    a.UseAppliedConfig: _use_applied_config,
    a.AddStandby: _add_standby,
    a.RemoveInstance: _remove_instance,
    a.EnterWave: apply_upgrade.enter_wave,
    a.RollBack: apply_upgrade.roll_back,
    a.PauseUpgrade: apply_upgrade.pause_upgrade,
    a.NoteProgress: apply_upgrade.record_progress,
    a.EndUpgrade: apply_upgrade.end_upgrade,
    a.UpdateTrial: trials.update,
    a.CloseRequest: _close_request,
}
