"""Applies requests from operators and programs, and determines when they are complete.

A request is stored before it is acted on, and stays open until it succeeds or fails. Its ID makes it idempotent.
Requests take precedence over triggers: overlap policies do not apply to them, and a later stop cancels pending starts.

Called by core/fold.py (`requested`) and core/decide.py (`close_completed`).
"""

from collections.abc import Callable, Iterable, Iterator
from itertools import chain

import msgspec

from headworks.core.cluster import restart_order
from headworks.core.draft import (
    Draft,
    change_status,
    drop_starts,
    put_instance,
    put_request,
    put_trigger_state,
    record_event,
    trigger_name,
)
from headworks.core.scheduling.fire_times import Repeating, instants
from headworks.core.scheduling.overlap import for_request, to_restart, with_restart
from headworks.core.supervision import dependencies, restart, standby
from headworks.core.supervision.start_blockers import effect_of_pause
from headworks.foundation.sizes import first_few
from headworks.model.actions import CloseRequest
from headworks.model.events import RecordsArchived, Requested, SignalSent
from headworks.model.keys import instance_key, request_key
from headworks.model.scheduling.trigger_input import RunInput
from headworks.model.scheduling.triggers import Cron, Every, Hours, Manual, OnStart, Trigger
from headworks.model.specs import UnitSpec
from headworks.model.state import Instance, Now, Pause, Request, Start, State, Status

FOLLOWERS_MAX = 5  # followers listed in a result
NAMED_MAX = 100  # instances listed in a message; the rest are counted
NEVER = 1e18  # a time that is never reached
BACKFILL_MAX = 1000  # scheduled times per request
CLOSED_REQUESTS_MAX = 500  # kept for queries; the journal has all of them
CLOSED_TARGETS_MAX = 100_000  # across all closed requests; the newest is always kept
WAITING_STATUSES = frozenset({Status.WAITING, Status.BACKOFF, Status.SKIPPED})
STALLED_STATUSES = frozenset({Status.BACKOFF, Status.RETRYING, Status.FAILED, Status.SKIPPED})


def requested(draft: Draft, event: Requested, now: Now) -> None:
    """Store a request and apply its changes to the desired state."""
    request = event.request
    if request.id in draft.requests:
        return
    if request.ttl < 0:
        _reject_long_chain(draft, request, now)
        return
    instances = [draft.instances[name] for name in request.targets if name in draft.instances]
    standbys = {instance.name for instance in instances if standby.standby_of(draft, instance.unit) is instance}
    if standbys and request.verb not in {"stop", "hold"}:  # they are gone before the request completes
        instances = [instance for instance in instances if instance.name not in standbys]
        targets = tuple(name for name in request.targets if name not in standbys)
        request = msgspec.structs.replace(request, targets=targets or request.targets)
    request = msgspec.structs.replace(request, runs={instance.name: instance.number for instance in instances})
    put_request(draft, request)
    text = f"{request.verb} {_listed(request.targets, ' ')}, by {request.by}"
    record_event(draft, "Requested", request.id, now, text, verb=request.verb, by=request.by)
    if request.deadline_at is not None:
        draft.timers.put(deadline_name(request.id), request.deadline_at)
    if request.verb in _ON_UNITS:
        for unit in dict.fromkeys(instance.unit for instance in instances):
            if unit in draft.trigger_states:  # otherwise it is being removed from the configuration
                _ON_UNITS[request.verb](draft, unit, request, now)
    elif request.verb in {"start", "run"}:
        start = Start(
            f"{request.verb} requested by {request.by}",
            now.steady,
            request=request.id,
            deadline_at=request.deadline_at,
            arguments=arguments_of(request),
        )
        if (run_input := event.input) is not None:
            cause = f"{start.cause}, with the input of {run_input.run}"
            start = msgspec.structs.replace(
                start,
                cause=cause,
                nominal_at=run_input.nominal_at,
                trigger_input=run_input.trigger_input,
                again=run_input.run,
                arguments=run_input.arguments,
                after=run_input.after,
            )
        for unit in dict.fromkeys(instance.unit for instance in instances):
            _run(draft, unit, request, start, now)
    else:
        if request.verb == "restart":
            units = dict.fromkeys(instance.unit for instance in instances)
            instances = [
                instance for unit in units for instance in to_restart(draft.unit(unit), _targets(draft, unit, request))
            ]
        for instance in instances:
            _change(draft, instance, request, now)
    draft.touched.update(request.targets)


def arguments_of(request: Request) -> tuple[str, ...]:
    """The arguments from `hw run NAME -- ARGUMENTS`, as validated by `system/requests/validate.py`."""
    return tuple(request.args.get("arguments", ()))


def archived(draft: Draft, event: RecordsArchived, now: Now) -> None:
    """Remove the closed requests, which are now archived."""
    closed = [request.id for request in draft.requests.values() if request.status != "open"]
    for old in closed:
        del draft.requests[old]
        draft.writes.add(request_key(old))
    text = (
        f"{event.by} rotated out the events and {len(closed)} requests; restore them with `hw rotate-events --restore "
        f"{event.name}`"
    )
    record_event(draft, "RecordsArchived", "platform", now, text, name=event.name)


def prune_closed(draft: Draft) -> None:
    """Keep only the newest closed requests; the journal has all of them."""
    closed = [request for request in draft.requests.values() if request.status != "open"]
    targets = 0
    for index, request in enumerate(reversed(closed)):
        targets += len(request.targets)
        if index >= CLOSED_REQUESTS_MAX or (index and targets > CLOSED_TARGETS_MAX):
            del draft.requests[request.id]
            draft.writes.add(request_key(request.id))


def deadline_name(request_id: str) -> str:
    """The name that stands for a request's deadline in `touched` and the timers."""
    return f"?{request_id}"


def _reject_long_chain(draft: Draft, request: Request, now: Now) -> None:
    """Reject and record a request whose chain is too long, so that a cycle of requests terminates."""
    cause = f"the request chain reached its limit of {len(request.ancestors)} ({' ← '.join(request.ancestors[:3])} …)"
    put_request(
        draft, msgspec.structs.replace(request, status="failed", result=f"rejected: {cause}", ended_at=now.wall)
    )
    text = f"{request.verb} {_listed(request.targets, ' ')} was rejected: {cause}"
    record_event(draft, "RequestCut", request.id, now, text)


def _listed(texts: Iterable[str], separator: str) -> str:
    """Join the first `NAMED_MAX` texts, followed by a count of the rest."""
    items = list(texts)
    more = len(items) - NAMED_MAX
    return separator.join(items if more <= 0 else [*items[:NAMED_MAX], f"and {more} more"])


def _targets(draft: Draft, unit: str, request: Request) -> list[Instance]:
    """The instances of one unit that a request addresses. Skips all others: there may be thousands."""
    spec = draft.unit(unit)
    names = spec.instance_names() if spec is not None else ()
    return [draft.instances[name] for name in names if name in request.runs and name in draft.instances]


def _run(draft: Draft, unit: str, request: Request, start: Start, now: Now) -> None:
    """Start a unit now, or at the time given by `hw run --at`."""
    at, trigger_state = request.args.get("at"), draft.trigger_states.get(unit)
    if at is None or trigger_state is None:
        add_starts(draft, unit, request, start, now)
    else:
        put_trigger_state(
            draft, msgspec.structs.replace(trigger_state, booked={**trigger_state.booked, request.id: float(at)})
        )


def add_starts(draft: Draft, unit: str, request: Request, start: Start, now: Now) -> None:
    """Queue the start on the request's instances of a unit. With `concurrency`, pick one, preferably idle."""
    spec = draft.unit(unit)
    instances = [instance for instance in _targets(draft, unit, request) if not instance.held]
    if spec is None or not instances:
        return  # `_target_result` reports this
    if spec.concurrency is not None:
        instances = [
            min(
                instances,
                key=lambda candidate: (
                    not for_request(spec, candidate)[0],
                    len(candidate.starts),
                    candidate.run is not None,
                ),
            )
        ]
    for chosen in instances:
        instance, alive = chosen, chosen.run is not None and chosen.run.stop_at is None
        if spec.kind == "task":
            instance, starts = _before_retries(draft, spec, instance, start, now)
        elif alive:
            starts = tuple(pending for pending in instance.starts if pending.replace != "no")  # keep pending restarts
        else:
            starts = (msgspec.structs.replace(start, deadline_at=None),)  # a service start has no deadline
        put_instance(draft, instance, up=spec.kind == "service", failures=0, recent=(), starts=starts)
        draft.touched.add(instance.name)


def _before_retries(
    draft: Draft, spec: UnitSpec, instance: Instance, start: Start, now: Now
) -> tuple[Instance, tuple[Start, ...]]:
    """Queue a requested start ahead of retries. Return the instance, minus replaced retries, and the starts."""
    is_first, replaced = for_request(spec, instance)
    if start.again or not is_first:
        starts = _with_start(instance.starts, start)
        requested_start = next(pending for pending in starts if pending.request == start.request)
        return instance, (
            requested_start,
            *(pending for pending in starts if pending is not requested_start),
        ) if is_first else starts
    if replaced:
        instance = drop_starts(draft, instance, replaced, f"superseded by a new run ({start.cause})", now)
        last = instance.last.id if instance.last is not None else instance.name
        start = msgspec.structs.replace(start, cause=f"{start.cause}, in place of the retry of {last}")
    return instance, (start, *instance.starts)


def _with_start(starts: tuple[Start, ...], start: Start) -> tuple[Start, ...]:
    """Append a start, or substitute it for the pending retry of the same run."""
    run_input = RunInput(start.again, start.nominal_at, start.trigger_input, start.arguments, start.after)
    matches = (position for position, pending in enumerate(starts) if run_input.is_part_of(pending))
    index = next(matches, None) if start.again else None
    if index is None:
        return (*starts, start)
    start = msgspec.structs.replace(start, cause=f"{start.cause}, in place of {starts[index].cause}")
    return (*starts[:index], start, *starts[index + 1 :])


def _pause(draft: Draft, unit: str, request: Request, now: Now) -> None:
    until, reason = float(request.args.get("until") or NEVER), str(request.args.get("reason") or "")
    pause = Pause(request.by, now.wall, reason, bool(request.args.get("everything")))
    current = draft.trigger_states[unit]
    has_own_pause = current.pause is not None and not current.pause.everything
    if pause.everything and has_own_pause and (current.paused_until or 0.0) >= until:
        return  # pausing everything must neither shorten that pause nor hide its reason
    put_trigger_state(draft, msgspec.structs.replace(current, paused_until=until, pause=pause))
    text = f"by {request.by}: {reason}" if reason else f"by {request.by}"
    record_event(draft, "TriggersPaused", unit, now, text, until=None if until == NEVER else until)


def _resume(draft: Draft, unit: str, request: Request, now: Now) -> None:
    if draft.trigger_states[unit].paused_until is not None:
        put_trigger_state(draft, msgspec.structs.replace(draft.trigger_states[unit], paused_until=now.wall))


def _cancel(draft: Draft, unit: str, request: Request, now: Now) -> None:
    """Cancel booked runs and buffered or backfilled starts. Current runs continue."""
    put_trigger_state(draft, msgspec.structs.replace(draft.trigger_states[unit], booked={}))
    for waiting in _targets(draft, unit, request):
        if waiting.starts:
            instance = drop_starts(draft, waiting, waiting.starts, f"cancelled by {request.by}", now)
            if instance.run is None and instance.status in WAITING_STATUSES:
                change_status(draft, instance, "rest", f"cancelled by {request.by}", now, again_at=None)


def _backfill(draft: Draft, unit: str, request: Request, now: Now) -> None:
    """Queue a start for each past scheduled time in a range, oldest first. They run sequentially."""
    spec = draft.unit(unit)
    assert spec is not None
    first, last = float(request.args["first"]), min(float(request.args["last"]), now.wall)
    planned = {at for trigger in spec.triggers for at in _scheduled_times(trigger, first, last)}
    names = [instance.name for instance in _targets(draft, unit, request)]
    for index, at in enumerate(sorted(planned)[:BACKFILL_MAX]):
        start = Start(f"backfill requested by {request.by}", now.steady, at, request.id)
        for name in names if spec.concurrency is None else [names[index % len(names)]]:
            instance = draft.instances[name]
            put_instance(draft, instance, starts=(*instance.starts, start))


def _scheduled_times(trigger: Trigger, first: float, last: float) -> tuple[float, ...]:
    """A trigger's scheduled times from `first` to `last`. Triggers relative to the previous run have none."""
    if isinstance(trigger, Cron) or (isinstance(trigger, Every) and not trigger.pause):
        return instants(trigger, first - 1e-3, last, BACKFILL_MAX)
    return ()


_ON_UNITS = {"pause": _pause, "resume": _resume, "cancel": _cancel, "backfill": _backfill}


def _change(draft: Draft, instance: Instance, request: Request, now: Now) -> None:
    spec = draft.unit(instance.unit)
    if spec is None:
        return
    if instance.held and request.verb in {"start", "run", "restart", "reload"}:
        return  # `_target_result` reports this
    service = spec.kind == "service"
    start = Start(f"{request.verb} requested by {request.by}", now.steady, request=request.id)
    if request.verb == "reload":
        draft.writes.add(instance_key(instance.name))  # the instance does not change, but a signal must be sent
    if request.verb in {"stop", "hold"}:
        held = instance.held or request.verb == "hold"
        up = instance.up and request.verb == "hold"  # a hold preserves `up`, which `unhold` returns to
        if not service:
            is_hold = request.verb == "hold"  # a hold keeps the starts that no trigger would repeat
            dropped = tuple(
                pending for pending in instance.starts if not (is_hold and (pending.trigger_input or pending.one_off))
            )
            instance = drop_starts(draft, instance, dropped, f"{request.verb} requested by {request.by}", now)
        instance = put_instance(
            draft, instance, up=up, held=held, starts=() if service else instance.starts, again_at=None
        )
        if (
            instance.run is None
            and instance.status is not Status.INACTIVE
            and (service or instance.status in STALLED_STATUSES | WAITING_STATUSES)
        ):
            change_status(draft, instance, "rest", f"{request.verb} requested by {request.by}", now)
        elif instance.run is not None and instance.run.stop_at is None:
            stop(draft, instance, f"{request.verb} requested by {request.by}", now)
    elif request.verb == "unhold":
        resumes = service and instance.held and instance.up
        is_idle_task = not service and instance.held and instance.run is None and instance.status is Status.INACTIVE
        reason = _idle_reason(instance) if is_idle_task else instance.reason  # replace the hold's reason
        put_instance(draft, instance, held=False, reason=reason, starts=(start,) if resumes else instance.starts)
        draft.touched.add(trigger_name(instance.unit))  # its triggers kept the input that arrived meanwhile
    elif request.verb == "restart" or (
        request.verb == "reload" and service and instance.up and spec.reload_signal is None
    ):
        restart_start = msgspec.structs.replace(start, replace="stop" if instance.run is not None else "no")
        starts = (restart_start,) if service else with_restart(instance, restart_start, now)
        put_instance(draft, instance, up=service, failures=0, recent=(), starts=starts)


def repeat_unhold(draft: Draft, name: str, now: Now) -> None:
    """Apply the open `unhold` requests to an instance whose state has just arrived from another node."""
    for request in draft.requests.values():
        if request.verb == "unhold" and request.status == "open" and name in request.targets:
            _change(draft, draft.instances[name], request, now)


def _unhold_awaits_lease(state: State, spec: UnitSpec, instance: Instance) -> bool:
    """The hold of a movable task is part of its record, which only the holder of the lease can write."""
    is_running = instance.run is not None and instance.run.stop_at is None  # so its record has no hold
    has_lease = spec.full_name in state.leases and state.leases[spec.full_name].token != 0
    return spec.kind == "task" and spec.leased and not has_lease and not is_running


def _idle_reason(instance: Instance) -> str:
    """The reason to show for an idle task that is not held: the outcome of its last run."""
    last = instance.last
    if last is None:
        return Instance(instance.name, instance.unit).reason  # the initial reason
    return last.stop_cause if last.stop_kind == "asked" else str(last.exit)


def stop(draft: Draft, instance: Instance, cause: str, now: Now) -> None:
    """Stop an instance's run on request."""
    assert instance.run is not None
    run = msgspec.structs.replace(instance.run, stop_at=now.steady, stop_cause=cause, stop_kind="asked")
    change_status(draft, instance, "stop", cause, now, run=run)


def signal_sent(draft: Draft, event: SignalSent, now: Now) -> None:
    """Record in the request that its reload signal was delivered."""
    request = draft.requests.get(event.request)
    if request is not None and request.status == "open":
        put_request(draft, msgspec.structs.replace(request, runs={**request.runs, event.instance: -1}))
        draft.touched.add(event.instance)
        if event.error:
            record_event(draft, "SignalFailed", event.instance, now, event.error)


def close_completed(draft: Draft, checked: set[str], now: Now) -> Iterator[CloseRequest]:
    """Find the open requests that are complete, among those with changed instances.

    `draft.incomplete_targets` has one incomplete target of each request: until it completes, the others need no check.
    """
    for request in draft.requests.values():
        if request.status != "open" or request.verb == "apply":  # an upgrade closes its own request
            continue
        late, index = (
            request.deadline_at is not None and request.deadline_at <= now.steady,
            _incomplete_target(draft, request),
        )
        if index is not None and not late:
            continue
        if not checked.intersection((*request.targets, deadline_name(request.id))):
            continue
        outcomes = [_target_result(draft, request, name) for name in request.targets]
        if None not in outcomes:
            draft.incomplete_targets.pop(request.id, None)
            failures = [text for ok, text in filter(None, outcomes) if not ok]
            result = _listed(failures or dict.fromkeys(text for _, text in filter(None, outcomes)), "; ")
            yield CloseRequest(request.id, not failures, result)
        elif late:
            draft.incomplete_targets.pop(request.id, None)
            waiting = [name for name, outcome in zip(request.targets, outcomes, strict=True) if outcome is None]
            text = f"deadline exceeded while waiting for {_listed(waiting, ', ')}"
            yield CloseRequest(request.id, False, text)


def _incomplete_target(draft: Draft, request: Request) -> int | None:
    """The position of an incomplete target: the last one found, or the next one after it."""
    first, count = draft.incomplete_targets.get(request.id, 0), len(request.targets)
    for index in chain(range(first, count), range(first)):
        if _target_result(draft, request, request.targets[index]) is None:
            draft.incomplete_targets[request.id] = index
            return index
    return None


def results(state: State, request: Request) -> dict[str, tuple[bool, str] | None]:
    """Each target's result as (success, message), or None while it is in progress."""
    return {name: _target_result(state, request, name) for name in request.targets}


def _target_result(state: State, request: Request, name: str) -> tuple[bool, str] | None:
    """One target's result as (success, message), or None while it is in progress."""
    instance = state.instances.get(name)
    spec = None if instance is None else state.unit(instance.unit)
    if request.verb in _UNIT_ANSWERS and spec is not None:
        return True, f"{name} {_UNIT_ANSWERS[request.verb](spec)}"
    if request.verb == "unhold" and (instance is None or (spec is None and instance.run is None)):
        return False, f"{name} is no longer on this node (if it has moved, repeat `hw unhold {name}`)"
    if instance is None or request.verb in _UNIT_ANSWERS:
        return request.verb in {"stop", "hold"}, f"{name} is no longer in the configuration"
    if request.verb in {"stop", "hold"}:
        # A later run does not count.
        has_ended = instance.run is None or instance.run.number > request.runs.get(name, 0)
        return (True, f"{name} is stopped{_kill_note(spec, instance, request)}") if has_ended else None
    if request.verb == "reload" and spec is not None and (spec.kind == "task" or spec.reload_signal or not instance.up):
        return _reload_result(spec, instance, request)
    if instance.held:
        return False, f"{name} is held (release it with `hw unhold {name}`)"
    if request.verb == "unhold" and spec is not None and _unhold_awaits_lease(state, spec, instance):
        return None
    if spec is None or (request.verb == "unhold" and spec.kind == "task"):
        return True, f"{name} is no longer held{_interrupted_note(state, spec, instance)}"
    if request.verb == "unhold" and not instance.up:
        return True, f"{name} is no longer held but remains stopped (start it with `hw start {name}`)"
    if spec.kind == "task":
        return _task_result(state, instance, request)
    is_same_run = instance.run is not None and not instance.starts and instance.number == request.runs.get(name)
    if is_same_run and request.verb in {"restart", "reload"}:
        if cause := request.args.get(restart_order.CANCELLED):
            return False, f"{name} was not restarted because {cause}"
        return False, f"{name} was not restarted and keeps running"
    if (extra := standby.standby_of(state, instance.unit)) is instance:
        return False, f"{name} is a temporary standby (use {instance.unit})"
    if extra is not None and not standby.is_needed(state, spec, extra):
        return None  # it is still draining
    result = _service_result(instance) or _blocked_restart_result(state, spec, instance, request)
    return None if result is None else (result[0], result[1] + _kill_note(spec, instance, request))


def _kill_note(spec: UnitSpec | None, instance: Instance, request: Request) -> str:
    """A suffix for the result if the run that this request stopped had to be killed."""
    last = instance.last
    if spec is None or last is None or last.exit is None or last.stop_at is None or last.ended_at is None:
        return ""
    was_escalated = last.exit.signal == "KILL" and spec.stop.signal != "KILL"
    was_killed = was_escalated and last.ended_at - last.stop_at >= spec.stop.grace_s
    if not was_killed or last.number != request.runs.get(instance.name) or request.verb not in last.stop_cause:
        return ""
    return f" ({last.id} was killed because it did not exit within stop.grace)"


def _blocked_restart_result(
    state: State, spec: UnitSpec, instance: Instance, request: Request
) -> tuple[bool, str] | None:
    """A request does not wait for a ready service to follow another unit's restart, if only a user can unblock that."""
    if instance.status is not Status.READY or not all(start.when_settled for start in instance.starts):
        return None
    if (unmet := dependencies.unmet(state, spec)) is None or not unmet.hopeless:
        return None
    done = request.verb not in {"restart", "reload"} or instance.number != request.runs.get(instance.name)
    return done, f"{instance.name} is ready, but its next restart is blocked: {unmet.reason}"


def _interrupted_note(state: State, spec: UnitSpec | None, instance: Instance) -> str:
    """A suffix for the result if a hold interrupted a task run that will not be repeated, naming its followers."""
    last = instance.last
    if spec is None or last is None or last.ok or last.stop_kind != "asked" or not last.stop_cause.startswith("hold "):
        return ""
    if restart.should_rerun(spec, last):
        return ""
    after = state.index.followers.get(instance.unit, ())
    if not after and last.request is not None:  # that request's result already reported it
        return ""
    has_input = last.trigger_input is not None or last.nominal_at is not None or bool(last.after)
    command = f"`hw run {instance.unit}{f' --again {last.id}' if has_input else ''}`"
    follows = f", so {first_few(after, FOLLOWERS_MAX)} will not be triggered" if after else ""
    return f", but the interrupted run {last.id} will not be repeated{follows} (rerun it with {command})"


def _reload_result(spec: UnitSpec, instance: Instance, request: Request) -> tuple[bool, str] | None:
    """The result of a reload that replaces no process."""
    name = instance.name
    if spec.kind == "task":
        return True, f"{name} is a task, so its next run will use the new configuration"
    if request.runs.get(name) == -1:
        return True, f"sent the reload signal to {name}"
    if instance.run is not None and instance.run.stop_at is None:
        return None
    if instance.held:
        return spec.reload_signal is not None, f"{name} is held (release it with `hw unhold {name}`)"
    if not instance.up:
        return True, f"{name} remains stopped (start it with `hw start {name}`)"
    return True, f"{name} is not running, so its next start will use the new configuration"


def _paused_text(spec: UnitSpec) -> str:
    effect = effect_of_pause(spec)
    return f"is paused: {effect}" if effect else "is paused, but has no schedules or triggers to suspend"


def _is_resumed(spec: UnitSpec) -> str:
    timed = all(isinstance(trigger, Repeating | Hours | OnStart | Manual) for trigger in spec.triggers)
    return f"has resumed its {'schedules' if timed else 'triggers'}" if effect_of_pause(spec) else "is not paused"


_UNIT_ANSWERS: dict[str, Callable[[UnitSpec], str]] = {
    "pause": _paused_text,
    "resume": _is_resumed,
    "cancel": lambda _: "has no pending starts left",
}


def _service_result(instance: Instance) -> tuple[bool, str] | None:
    if instance.status is Status.READY and not instance.starts:
        return True, f"{instance.name} is ready"
    if instance.status is Status.DONE and not instance.starts:  # it exited cleanly, and is not restarted
        return True, f"{instance.name} exited successfully"
    if (instance.run is None and instance.status in STALLED_STATUSES) or not instance.up:
        return False, f"{instance.name} {instance.status.phrase}: {instance.reason}"
    return None


def _task_result(state: State, instance: Instance, request: Request) -> tuple[bool, str] | None:
    """A task's request follows the runs it causes (and their retries) to the end."""
    if request.id in state.trigger_states[instance.unit].booked:
        return None
    if any(start.request == request.id for start in instance.starts):
        return (False, f"{instance.name} is skipped: {instance.reason}") if instance.status is Status.SKIPPED else None
    if instance.run is not None and instance.run.request == request.id:
        return None
    if request.verb == "backfill":
        cancelled = f", {request.taken_back} cancelled" if request.taken_back else ""
        ok = not request.failed and not cancelled
        return (
            ok,
            f"{request.ended} run{'' if request.ended == 1 else 's'} succeeded, {request.failed} failed{cancelled}",
        )
    last = instance.last
    if last is None or last.request != request.id:
        if request.ended or request.failed:
            return not request.failed, f"{instance.name} {'failed' if request.failed else 'succeeded'}"
        # The reason describes another run.
        stale = instance.run is not None or instance.status in {
            Status.DONE,
            Status.FAILED,
        }
        return False, f"{instance.name} did not run: {'its start was cancelled' if stale else instance.reason}"
    stopped = f"{last.id} was stopped: {last.stop_cause}"
    return bool(last.ok), stopped if last.stop_kind == "asked" else f"{last.id}: {last.exit}"
