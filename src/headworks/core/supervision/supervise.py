"""Reconciles the desired and actual state of one instance.

There are two lists of rules, for instances with and without a run. A rule returns a decision, `CheckAgain`, or None to
defer to the next rule; the first result wins. Each run is checked against the spec that it was started with, which may
be the previous one (core/supervision/rollout.py).

Called by core/decide.py for each instance that has changed or whose timer has expired.
"""

from collections.abc import Callable

import msgspec
from msgspec import Struct

from headworks.core.cluster import restart_order
from headworks.core.releases import smoke_tests
from headworks.core.releases.upgrade_gate import runs_though_held, will_roll_back
from headworks.core.scheduling import overlap, pools
from headworks.core.supervision import dependencies, renamed_units, restart, rollout, standby
from headworks.core.supervision.start_blockers import StartBlocker, in_skipped_cycle, is_skipped, start_blocker
from headworks.model.actions import (
    AddStandby,
    Decision,
    DropStart,
    RemoveInstance,
    RequestStart,
    SetStatus,
    SkipRun,
    StartRun,
    StopRun,
    UseAppliedConfig,
)
from headworks.model.specs import UnitSpec
from headworks.model.state import NOT_READY, Instance, Now, Run, Start, State, Status

RESTARTS_PER_S = 50.0  # rate limit for restarts after failures, per node
RESTARTS_BURST = 200.0
DEPENDENTS_POLL_S = 0.1  # poll interval while a removed instance waits for its dependents to exit
PREDECESSOR_POLL_S = 0.1  # while a start waits for a removed instance to exit
HANDOVER_POLL_S = 0.5  # while an outdated instance is the only one behind the proxy
SKIP_CYCLE_DELAY_S = 1.0  # between rounds in a cycle of skipped tasks
AUTOMATIC_RESTART = "automatic restart"  # prefix of the cause of a start by the restart policy
FAILED = frozenset({Status.BACKOFF, Status.RETRYING, Status.FAILED})


class CheckAgain(Struct, frozen=True):
    """Nothing to decide now; check again at this time (None: on the next change)."""

    at: float | None = None


class Situation(Struct, frozen=True):
    """The input of a rule: one instance and its context."""

    state: State
    instance: Instance
    spec: UnitSpec
    now: Now


Verdict = Decision | CheckAgain | None


def supervise(state: State, instance: Instance, now: Now) -> Decision | CheckAgain:
    """Return the next decision for this instance, or when to check again."""
    spec = state.unit(instance.unit)
    if spec is None or not spec.has_instance(instance.name):
        if spec is None or not standby.is_needed(state, spec, instance):
            return _removed(state, instance, now)
        if instance.name != spec.standby_name or standby.is_outdated(state, instance):
            return CheckAgain(now.steady + HANDOVER_POLL_S)
    if state.shutting_down:
        return CheckAgain()
    case = Situation(state, instance, state.spec_of(instance) or spec, now)
    for rule in _ALIVE if instance.run is not None else _AT_REST:
        verdict = rule(case)
        if verdict is not None:
            break
    else:
        verdict = CheckAgain()
    if isinstance(verdict, CheckAgain) and instance.run is not None and (turn_at := _turn_at(case)) is not None:
        return CheckAgain(_earliest(turn_at, verdict.at))
    return verdict


def _removed(state: State, instance: Instance, now: Now) -> Decision | CheckAgain:
    if instance.run is None:
        return RemoveInstance(instance.name)
    if instance.run.stop_at is None:
        is_standby = standby.standby_of(state, instance.unit) is instance
        return StopRun(instance.name, "no longer needed" if is_standby else "removed from the configuration")
    may_wait = instance.unit in state.index.dependents  # their exits touch only configured instances
    return CheckAgain(now.steady + DEPENDENTS_POLL_S if may_wait else None)


# --- an instance with a run


def _run(case: Situation) -> Run:
    assert case.instance.run is not None
    return case.instance.run


def _is_stopping(case: Situation) -> Verdict:
    """Wait while boot stops the run, unless a kill is requested in the meantime."""
    if _run(case).stop_at is None:
        return None
    first = case.instance.starts[0] if case.instance.starts else None
    if first is not None and first.replace == "kill" and _run(case).stop_signal != "KILL":
        return StopRun(case.instance.name, first.cause, signal="KILL")
    return CheckAgain()


def _stop_if_undesired(case: Situation) -> Verdict:
    if case.instance.held and not runs_though_held(case.state, case.instance):
        return StopRun(case.instance.name, "held by an operator")
    if case.spec.kind == "service" and not case.instance.up:
        return StopRun(case.instance.name, "stop requested")
    return None


def _stop_with_dependency(case: Situation) -> Verdict:
    """Stop a service along with a dependency that it follows. It starts again when the dependency recovers."""
    if case.spec.kind != "service" or not (reason := dependencies.ended_needs(case.state, case.spec)):
        return None
    return StopRun(case.instance.name, reason)


def _needs_standby(case: Situation) -> Verdict:
    """Add a standby once nothing else delays the replacement of a proxied instance."""
    state, instance = case.state, case.instance
    name = (state.unit(instance.unit) or case.spec).standby_name
    if not name or name in state.instances or not standby.awaits_replacement(instance):
        return None
    for start in () if instance.keeps else instance.starts[:1]:
        unsettled = start.when_settled and not dependencies.settled(state, case.spec)
        if unsettled or restart_order.awaited_nodes(state.requests.get(start.request or "")):
            return None
    return AddStandby(instance.unit, name)


def _stop_for_replacement(case: Situation) -> Verdict:
    first = case.instance.starts[0] if case.instance.starts else None
    if first is None or first.replace == "no":
        return None
    if first.when_settled and not dependencies.settled(case.state, case.spec):
        return None
    if case.spec.kind == "service":
        if restart_order.awaited_nodes(case.state.requests.get(first.request or "")):
            return None
        turn = rollout.restart_progress(case.state, case.instance, first, case.now)
        if turn.state == "stopped":
            return DropStart(case.instance.name, first, f"not restarted because {turn.reason}")
        if turn.state == "pending":
            return None
    cause = first.cause if case.spec.kind == "service" else f"superseded by a new run ({first.cause})"
    return StopRun(case.instance.name, cause, signal="KILL" if first.replace == "kill" else None)


def _replace_if_outdated(case: Situation) -> Verdict:
    """Replace a service whose process runs with another configuration than the applied one, when its turn comes."""
    instance, digest = case.instance, _run(case).digest
    if case.spec.kind == "task" or digest == (instance.keeps or case.state.index.digests[instance.unit]):
        return _update_if_next(case) if instance.keeps else None
    applied = case.state.unit(instance.unit)
    if applied is not None and rollout.waits_for_restart(case.state, applied):
        return None
    return StopRun(instance.name, _update_cause(case, _run(case)))


def _update_cause(case: Situation, replaced: Run) -> str:
    """Describe why a run with an outdated configuration is replaced, naming the release if that changes."""
    applied = case.state.unit(case.instance.unit) or case.spec
    if applied.content and applied.version != replaced.version and not case.instance.keeps:
        return f"switch to release {applied.version}"
    return "configuration changed"


def _update_if_next(case: Situation) -> Verdict:
    """Switch an instance from its previous configuration to the applied one when its turn comes."""
    turn = rollout.update_progress(case.state, case.instance, case.now)
    return UseAppliedConfig(case.instance.name) if turn is not None and turn.state == "next" else None


def _turn_at(case: Situation) -> float | None:
    """When a running instance may be updated or restarted, if it only has to wait for time to pass."""
    instance, turns = case.instance, [rollout.update_progress(case.state, case.instance, case.now)]
    if case.spec.kind == "service" and instance.starts and instance.starts[0].replace != "no":
        turns.append(rollout.restart_progress(case.state, instance, instance.starts[0], case.now))
    return min((turn.at for turn in turns if turn is not None and turn.at is not None), default=None)


def _not_spawned(case: Situation) -> Verdict:
    return CheckAgain() if _run(case).pid is None else None


def _is_lost(case: Situation) -> Verdict:
    """Wait for the exit of a service that ended unobserved, as in a power cut. The outage is not its timeout."""
    return CheckAgain() if case.spec.kind == "service" and _run(case).is_over else None


def _check_readiness(case: Situation) -> Verdict:
    """`alive` and `spawned` readiness depend only on time; the other kinds have a deadline."""
    run, ready = _run(case), case.spec.ready
    if case.instance.status is not Status.STARTING or run.started_at is None:
        return None
    if run.route is not None and run.route.checked:  # smoke tests and the proxy have their own time limits
        if run.smoke_ok is None and not smoke_tests.due(case.state, case.instance):
            return SetStatus(case.instance.name, Status.READY, "its smoke tests were removed")
        failed = StopRun(case.instance.name, f"smoke test failed: {run.smoke}", kind="timeout")
        return failed if run.smoke_ok is False else None
    if ready.kind == "spawned" or (case.spec.kind == "task" and ready.kind == "alive"):
        return SetStatus(case.instance.name, Status.READY, "process started")
    is_timed = ready.kind == "alive" and case.spec.container is None  # a container's timer is a check
    wait_s = ready.alive_s if is_timed else ready.within_s + (ready.alive_s if ready.kind == "alive" else 0)
    until = run.started_at + wait_s if is_timed else max(run.started_at + wait_s, run.more_until)
    if case.now.steady < until:
        return CheckAgain(_earliest(until, _deadline(case)))
    if is_timed:
        return SetStatus(case.instance.name, Status.READY, f"stayed up for {wait_s:g} s")
    detail = f": {run.status.removeprefix(NOT_READY)}" if run.status.startswith(NOT_READY) else ""
    return StopRun(
        case.instance.name, f"readiness check ({ready.kind}) timed out after {wait_s:g} s{detail}", kind="timeout"
    )


def _check_notified_state(case: Situation) -> Verdict:
    """Limit a self-reported reload to the readiness timeout, and a self-reported stop to the grace period."""
    status, since_at, more_until = case.instance.status, case.instance.since_at, _run(case).more_until
    if status is Status.RELOADING:
        until = max(since_at + case.spec.ready.within_s, more_until)
        late: Decision = SetStatus(case.instance.name, Status.READY, "reload was not confirmed in time")
    elif status is Status.STOPPING:
        until = max(since_at + case.spec.stop.grace_s, more_until)
        late = StopRun(case.instance.name, "reported that it was stopping but did not exit in time", kind="timeout")
    else:
        return None
    return CheckAgain(_earliest(until, _deadline(case))) if case.now.steady < until else late


def _check_timeout(case: Situation) -> Verdict:
    deadline = _deadline(case)
    if deadline is None:
        return None
    if case.now.steady < deadline:
        return CheckAgain(deadline)
    return StopRun(case.instance.name, f"timed out after {case.spec.timeout_s:g} s", kind="timeout")


def _unhealthy(case: Situation) -> Verdict:
    if case.spec.health is None or case.instance.bad_probes < case.spec.health.failures:
        return None
    return StopRun(
        case.instance.name,
        f"{case.instance.reason}; failure threshold of {case.spec.health.failures} reached",
        kind="health",
    )


def _deadline(case: Situation) -> float | None:
    started_at = _run(case).started_at
    if case.spec.timeout_s is None or started_at is None:
        return None
    return max(started_at + case.spec.timeout_s, _run(case).more_until)


def _earliest(at: float, other: float | None) -> float:
    return at if other is None else min(at, other)


# --- an instance without a run


def _is_held(case: Situation) -> Verdict:
    if not case.instance.held or runs_though_held(case.state, case.instance):
        return None
    return (
        CheckAgain()
        if case.instance.status is Status.INACTIVE
        else SetStatus(case.instance.name, Status.INACTIVE, "held by an operator")
    )


def _is_rebuilt(case: Situation) -> Verdict:
    """Delay starts until the release has been rebuilt."""
    deployment = case.state.deployments.get(case.spec.app)
    if deployment is None or not deployment.blocked or not (case.instance.up or case.instance.starts):
        return None
    reason = deployment.blocked.get((case.state.unit(case.instance.unit) or case.spec).version)
    return _ensure_status(case, Status.WAITING, reason) if reason else None


def _pending_start(case: Situation) -> Verdict:
    """Run the oldest pending start once its dependencies are met. Requested starts overtake blocked scheduled ones."""
    starts = case.instance.starts
    if not starts:
        return None
    start, blocker = starts[0], start_blocker(case.state, case.spec, starts[0], case.now)
    if blocker is not None and (
        requested := next((pending for pending in starts if pending.request is not None), None)
    ):
        start, blocker = requested, None
    if start.deadline_at is not None and case.now.steady >= start.deadline_at:
        return DropStart(case.instance.name, start, f"start deadline exceeded ({case.instance.reason})")
    verdict = _delay_start(case, start, blocker)
    if isinstance(verdict, CheckAgain) and start.deadline_at is not None:
        return CheckAgain(_earliest(start.deadline_at, verdict.at))
    return verdict or StartRun(case.instance.name, start)


def _delay_start(case: Situation, start: Start, blocker: StartBlocker | None) -> Verdict:
    if start.not_before_at is not None and case.now.steady < start.not_before_at:
        return _ensure_status(case, Status.BACKOFF, start.cause, start.not_before_at)
    if blocker is not None:
        verdict = _ensure_status(case, Status.WAITING, blocker.reason)
        return CheckAgain(blocker.until) if isinstance(verdict, CheckAgain) else verdict
    unmet = dependencies.unmet(case.state, case.spec)
    if unmet is not None:
        return _ensure_status(case, Status.SKIPPED if unmet.hopeless else Status.WAITING, unmet.reason)
    if predecessor := renamed_units.running_predecessor(case.state, case.instance):
        verdict = _ensure_status(case, Status.WAITING, f"its predecessor {predecessor} is still stopping")
        return CheckAgain(case.now.steady + PREDECESSOR_POLL_S) if isinstance(verdict, CheckAgain) else verdict
    if is_skipped(case.state, case.spec, start):
        return _skip_run(case, start)
    pool = pools.pool_of(case.state, case.instance)
    if pool and not pools.has_turn(case.state, case.instance, pool):
        return _ensure_status(case, Status.WAITING, pools.waiting_reason(pool))
    return None


def _skip_run(case: Situation, start: Start) -> Verdict:
    """Skip a run, throttling cycles: skipped runs take no time, so a cycle would keep the turn from ending.

    Other skipped tasks are not delayed, because they would be busy and miss the runs that they follow.
    """
    last, now = case.instance.last, case.now.steady
    ended_at = last.ended_at if start.after and last is not None and last.exit and last.exit.skipped else None
    if (
        ended_at is not None
        and ended_at <= now < ended_at + SKIP_CYCLE_DELAY_S
        and in_skipped_cycle(case.state, case.spec)
    ):
        return CheckAgain(ended_at + SKIP_CYCLE_DELAY_S)
    return SkipRun(case.instance.name, start)


def _update_before_start(case: Situation) -> Verdict:
    """Give an instance that is about to start the applied configuration, if it is its turn."""
    return _update_if_next(case) if case.instance.keeps and (case.instance.up or case.instance.starts) else None


def _reconfigured(case: Situation) -> Verdict:
    """A failed service with a new configuration does not wait for its next retry."""
    instance, last = case.instance, case.instance.last
    if case.spec.kind != "service" or not instance.up or last is None or instance.status not in FAILED:
        return None
    if last.digest == case.state.next_digest(instance):
        return None
    return RequestStart(instance.name, Start(_update_cause(case, last), case.now.steady))


def _restart_service(case: Situation) -> Verdict:
    """Apply the restart policy to a service that should be up but has exited."""
    instance = case.instance
    if case.spec.kind != "service" or not instance.up:
        return None
    if instance.last is None:
        return RequestStart(instance.name, Start("initial start", case.now.steady))
    if instance.last.stop_at is not None and instance.last.stop_kind == "asked":
        cause = instance.last.stop_cause
        if cause != _update_cause(case, instance.last):
            cause = f"restart after a stop ({cause})"
        return RequestStart(instance.name, Start(cause, case.now.steady))
    outcome = restart.restart(case.spec, instance)
    if isinstance(outcome, restart.NoRestart):
        return _ensure_status(case, Status.FAILED if outcome.failed else Status.DONE, outcome.reason)
    now, promised = case.now.steady, instance.again_at
    at = outcome.at if promised is None else min(outcome.at, promised)  # never postponed, even if the clock changes
    if now < at:
        at = min(at, now + 2 * case.spec.restart.backoff_max_s)  # a clock that was wrong must not delay it for years
        return _ensure_status(case, Status.RETRYING if outcome.slow else Status.BACKOFF, outcome.reason, at)
    unmet = dependencies.unmet(case.state, case.spec)
    if unmet is not None:
        return _ensure_status(case, Status.SKIPPED if unmet.hopeless else Status.WAITING, unmet.reason)
    if will_roll_back(case.state, instance, case.now):
        return CheckAgain()
    start = Start(f"{AUTOMATIC_RESTART} ({instance.last.exit})", now)
    return StartRun(instance.name, start) if instance.last.ok else _rate_limited_restart(case, outcome, start)


def restart_budget(state: State, now: Now) -> float:
    """How many failed units the node may restart now. A negative value counts the slots already reserved."""
    return min(RESTARTS_BURST, state.restart_budget + (now.steady - state.restart_budget_at) * RESTARTS_PER_S)


def _rate_limited_restart(case: Situation, later: restart.RestartLater, start: Start) -> Verdict:
    """Apply the node's restart rate limit.

    A delayed unit reserves its own slot. Otherwise, a thousand units that failed together would all compete for each
    one.
    """
    state, now, turn_at = case.state, case.now.steady, case.instance.again_at
    has_turn = turn_at is not None and turn_at > later.at
    if turn_at is None or not has_turn:
        turn_at = now + max(0.0, 1 - restart_budget(state, case.now)) / RESTARTS_PER_S
    if turn_at <= now:
        return StartRun(case.instance.name, start, uses_budget=not has_turn)
    status, reason = (
        Status.RETRYING if later.slow else Status.BACKOFF,
        f"{later.reason}; delayed by the node's restart rate limit",
    )
    return _ensure_status(case, status, reason, turn_at, uses_budget=not has_turn)


def _task_retry(case: Situation) -> Verdict:
    """Retry a task's failed run."""
    last = case.instance.last
    if case.instance.status is not Status.FAILED or last is None or last.exit is None:
        return None
    starts, work = case.instance.starts, (last.request, last.nominal_at, last.trigger_input)
    is_queued = any(
        overlap.is_retry(pending) and (pending.request, pending.nominal_at, pending.trigger_input) == work
        for pending in starts
    )
    if is_queued or not overlap.is_retried(case.spec, last, starts):
        return None
    if restart.never_began(last):  # does not count as an attempt
        attempt, label = last.attempt, "rerun"
    else:
        attempt, label = last.attempt + 1, f"retry {last.attempt} of {case.spec.retries}"
    wait_s = restart.retry_s(case.spec, last, case.instance.failures)
    cause = f"{label if last.exit.known else 'rerun'} ({last.exit})"
    start = restart.repeated_start(last, cause, case.now)
    return RequestStart(
        case.instance.name, msgspec.structs.replace(start, attempt=attempt, not_before_at=case.now.steady + wait_s)
    )


def _ensure_status(
    case: Situation, status: Status, reason: str, recheck_at: float | None = None, *, uses_budget: bool = False
) -> Decision | CheckAgain:
    """Set the status, or wait if it is already set."""
    same = case.instance.status is status and case.instance.reason == reason and case.instance.again_at == recheck_at
    return CheckAgain(recheck_at) if same else SetStatus(case.instance.name, status, reason, recheck_at, uses_budget)


Rule = Callable[[Situation], Verdict]
_ALIVE: tuple[Rule, ...] = (
    _is_stopping,
    _not_spawned,
    _stop_if_undesired,
    _stop_with_dependency,
    _needs_standby,
    _stop_for_replacement,
    _replace_if_outdated,
    _is_lost,
    _unhealthy,
    _check_readiness,
    _check_notified_state,
    _check_timeout,
)
_AT_REST: tuple[Rule, ...] = (
    _is_held,
    _is_rebuilt,
    _update_before_start,
    _needs_standby,
    _task_retry,
    _pending_start,
    _reconfigured,
    _restart_service,
)
