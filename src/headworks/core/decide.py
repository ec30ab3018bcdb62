"""Derives decisions from the state until it reaches a fixed point.

`decide(draft, now)` checks every instance and trigger that has changed or is due, applies each decision at once (so the
next one sees it), and repeats until nothing changes. It has no side effects: the loop commits the state first, then
executes its `pending_effects`.

Decisions are level-triggered: a check is correct without an event; events only make it happen sooner.
"""

from collections.abc import Collection, Iterator
from itertools import chain

from headworks.core.apply_decision import apply
from headworks.core.draft import Draft
from headworks.core.releases import trials, upgrades
from headworks.core.scheduling import finish_by, fire_triggers
from headworks.core.supervision import dependencies, operator_requests
from headworks.core.supervision.supervise import CheckAgain, supervise
from headworks.model import actions as a
from headworks.model.actions import Effect, End, Signal, Spawn
from headworks.model.state import Now, State

DECISIONS_MAX = 200_000  # per turn, plus 100 per instance; more means that two rules undo each other
RECHECK_S_MAX = 3600.0  # maximum interval between schedule checks
DRIFT = 1e-3  # maximum rate at which a slewed wall clock drifts from the monotonic clock
LATE_BY_DRIFT_S = 0.01  # tolerated lateness from drift; beyond it, check early and then again


def decide(draft: Draft, now: Now) -> list[a.Decision]:
    """Update the draft until no rule applies, and return the decisions in order."""
    decided: list[a.Decision] = []
    checked = set[str]()
    draft.touched.update(draft.timers.take(now.steady))
    while draft.touched:
        names, draft.touched = draft.touched, set()
        checked |= names
        for name in sorted(names, key=lambda name: _order(draft, name)):
            for decision in _decide_instance(draft, name, now):
                apply(draft, decision, now)
                decided.append(decision)
        for settled in list(operator_requests.close_completed(draft, names, now)):
            apply(draft, settled, now)
            decided.append(settled)
        for step in chain(upgrades.next_steps(draft, names, now), trials.next_steps(draft, names, now)):
            apply(draft, step, now)
            decided.append(step)
        assert len(decided) < DECISIONS_MAX + 100 * len(draft.instances), f"decisions do not converge: {decided[-4:]}"
    draft.effects += pending_effects(draft, sorted(checked))
    return decided


def pending_effects(state: State, names: Collection[str]) -> Iterator[Effect]:
    """Derive the outstanding effects for these names from the committed state.

    There is no effect queue to lose: a run without a PID must be spawned, and a run with a stop decision must be ended.
    After a crash, the same state yields the same effects with the same IDs, and each is executed once. A run whose exit
    boot is about to report needs neither: boot may have forgotten it when a slow request arrives, and would start it
    again.
    """
    for name in names:
        instance = state.instances.get(name)
        if instance is None or instance.run is None or instance.run.is_over:
            continue
        run = instance.run
        if run.pid is None:
            if run.route is None or run.route.port:
                yield Spawn(run.id, name)
        elif run.stop_at is not None and not run.is_draining and not dependencies.awaits_dependents(state, instance):
            spec = state.unit(instance.unit)
            if spec is None or run.digest != state.index.digests.get(instance.unit):
                yield End(run.id, run.stop_signal)  # the spec has changed, so use the run's own stop settings
            else:
                yield End(run.id, run.stop_signal or spec.stop.signal, spec.stop.grace_s)
    yield from _signals(state, names)


def _signals(state: State, names: Collection[str]) -> Iterator[Signal]:
    for request in state.requests.values():
        if request.status != "open" or request.verb != "reload":
            continue
        for name in (name for name in names if name in request.runs):
            instance = state.instances.get(name)
            spec = state.unit(instance.unit) if instance is not None else None
            if instance is None or spec is None or instance.run is None or request.runs.get(name) == -1:
                continue
            if spec.reload_signal is not None:
                yield Signal(request.id, name, instance.run.id, spec.reload_signal)


def _order(draft: Draft, name: str) -> tuple[int, str]:
    """Sort dependencies first, so that their dependents never see an intermediate state."""
    instance = draft.instances.get(name)
    return draft.index.ranks.get(instance.unit if instance is not None else name, -1), name


def _decide_instance(draft: Draft, name: str, now: Now) -> list[a.Decision]:
    draft.timers.drop(name)
    if name.startswith("@"):
        return _decide_triggers(draft, name, now)
    instance = draft.instances.get(name)
    if instance is None:
        return []
    verdict = supervise(draft, instance, now)
    if not isinstance(verdict, CheckAgain):
        draft.touched.add(name)  # check the consequences in the next pass
        return [verdict]
    if verdict.at is not None:
        draft.timers.put(name, verdict.at)
    return []


def _decide_triggers(draft: Draft, name: str, now: Now) -> list[a.Decision]:
    spec, trigger_state = draft.unit(name[1:]), draft.trigger_states.get(name[1:])
    if spec is None or trigger_state is None or draft.shutting_down:
        return []
    if spec.kind == "task" and dependencies.missing_lease(draft, spec):
        return []  # another node may have started the due run
    if verdicts := finish_by.judge(draft, spec, trigger_state, now):
        draft.touched.add(name)
        return [*verdicts]
    if (quiet_until := fire_triggers.quiet_until(spec, trigger_state, now)) is not None:
        _recheck_at(draft, name, quiet_until, now)
        return []
    decisions = list(fire_triggers.fire(draft, spec, trigger_state, now))
    if decisions:
        draft.touched.add(name)
    elif (due_at := fire_triggers.next_due(draft, spec, trigger_state, now)) is not None:
        _recheck_at(draft, name, due_at - now.steady + now.wall, now)
    else:
        _recheck_at(draft, name, None, now)
    return decisions


def _recheck_at(draft: Draft, name: str, at: float | None, now: Now) -> None:
    """Check the triggers again at wall-clock time `at`, or at an earlier `finish_by` deadline."""
    spec, trigger_state = draft.unit(name[1:]), draft.trigger_states[name[1:]]
    finish_at = finish_by.next_at(spec, trigger_state) if spec is not None else None
    times = [time for time in (at, finish_at) if time is not None]
    if times:
        draft.timers.put(name, now.steady + _wait_s(min(times) - now.wall))


def _wait_s(planned_s: float) -> float:
    """The monotonic delay for a wall-clock time that is `planned_s` away, allowing for drift."""
    early_s = planned_s * DRIFT
    return min(planned_s - early_s if early_s > LATE_BY_DRIFT_S else planned_s, RECHECK_S_MAX)
