"""Decides which starts a unit's triggers request.

Each time trigger has a cursor, up to which every nominal time has been recorded. A check takes the times between the
cursor and now, and either starts or skips each. Cursor and starts are committed together, so crashes neither lose nor
repeat a time. Times that passed while the system process was down are *missed*, and the trigger's policy applies to
them. Consecutive times with the same outcome share one record.

Schedules use the wall clock. When it is set back, the cursor follows, but skips times that have already run
(core/scheduling/clock_steps.py).

Called by core/decide.py. Read next: core/scheduling/fire_times.py (scheduled times), core/scheduling/overlap.py (busy
units), core/supervision/service_hours.py (windows), core/scheduling/data_triggers.py (records and files).
"""

import math
from collections.abc import Iterator
from itertools import groupby, islice

from headworks.core.cluster import remote_dependencies
from headworks.core.cluster.moved_stops import arrived_stopped
from headworks.core.scheduling import clock_steps, data_triggers
from headworks.core.scheduling.clock_steps import LATE_S_MAX, REWIND_S_MIN, awaits_clock, corrected_cursor
from headworks.core.scheduling.fire_times import (
    Repeating,
    all_fire,
    count,
    firings,
    instants,
    is_plain,
    last_instant,
    next_instant,
)
from headworks.core.scheduling.overlap import is_busy, is_replaced, outcome_of, overlap, with_requested_starts
from headworks.core.supervision import service_hours
from headworks.foundation.durations import duration_text
from headworks.model.actions import (
    Decision,
    DropPrematureStarts,
    RecordFirings,
    RequestStart,
    ResetTrigger,
    ResumeTriggers,
    SetCursor,
    StartBookedRun,
)
from headworks.model.scheduling.triggers import After, Cron, Data, Every, File, Hours, OnStart, Overlap, StoreChange
from headworks.model.specs import UnitSpec
from headworks.model.state import PLATFORM_START, Now, Start, State, TriggerState
from headworks.schedules.day_rules import Firing

INSTANTS_MAX = 1000  # per check; the next check covers the rest
RECORD_AFTER_S = 60.0  # maximum delay in recording a suppressed time
SUPERSEDED_REASON = "missed while Headworks was down; only the latest is run (missed: latest)"
ALREADY_RUN = "already run before the clock was set back"
FALSE_GAP = "the clock was set ahead of the synchronised time"
LOOK_AHEAD_S = 400 * 86_400.0
APPLIED = "configuration applied"  # the cause of a start by `on-apply`


def fire(state: State, spec: UnitSpec, trigger_state: TriggerState, now: Now) -> Iterator[Decision]:
    """Yield the decisions of one unit's triggers.

    If several triggers would start the unit, the latest wins. The others are checked right afterwards, and find it
    busy.
    """
    for request, at in trigger_state.booked.items():
        if at <= now.wall and not awaits_clock(at, now):
            yield StartBookedRun(spec.full_name, request, at)
    if (until := trigger_state.paused_until) is not None and until <= now.wall and not awaits_clock(until, now):
        yield ResumeTriggers(spec.full_name)
    if corrections := list(_correct_cursors(state, spec, trigger_state, now)):
        yield from corrections
        return  # the rest is checked in the next pass
    started, waiting = False, []
    for number, trigger in enumerate(spec.triggers):
        if isinstance(trigger, Repeating) and _is_quiet(trigger, trigger_state.cursors.get(str(number)), now):
            continue  # the common case
        decisions = list(_decide_trigger(state, spec, number, trigger_state, now))
        requests = [decision for decision in decisions if isinstance(decision, RequestStart)]
        if requests and isinstance(trigger, After | StoreChange | Repeating):
            waiting.append((requests[-1].start.nominal_at or 0.0, -number, decisions))
        else:
            yield from decisions
            started = started or bool(requests)
    if waiting and not started:
        yield from max(waiting)[2]


def schedules_of(spec: UnitSpec) -> dict[int, Repeating]:
    """The triggers that have a cursor on the wall clock, by index."""
    return {
        number: trigger
        for number, trigger in enumerate(spec.triggers)
        if isinstance(trigger, Repeating) and not (isinstance(trigger, Every) and trigger.pause)
    }


def _correct_cursors(state: State, spec: UnitSpec, trigger_state: TriggerState, now: Now) -> Iterator[Decision]:
    """Initialize the cursors of new triggers, and correct the others after a clock step."""
    schedules, cursors = schedules_of(spec), trigger_state.cursors
    if new := tuple(number for number in schedules if str(number) not in cursors):
        yield SetCursor(spec.full_name, new, now.wall)
        return
    if any(cursors[str(number)] - now.wall > REWIND_S_MIN for number in schedules):
        instances = (state.instances[name] for name in spec.instance_names())
        if premature := clock_steps.premature_starts(instances, now):
            yield DropPrematureStarts(spec.full_name, premature)
            return
    for number, trigger in schedules.items():
        cursor, history = cursors[str(number)], trigger_state.histories.get(str(number))
        if (corrected := corrected_cursor(cursor, history, now.wall)) != cursor:
            if corrected > cursor and clock_steps.has_run(history, next_instant(trigger, cursor)):
                yield from skipped(spec, number, cursor, corrected, ALREADY_RUN)
            yield SetCursor(spec.full_name, (number,), corrected)


def quiet_until(spec: UnitSpec, trigger_state: TriggerState, now: Now) -> float | None:
    """Fast path for plain triggers: the next due time (wall clock), or None if a full check is needed."""
    if trigger_state.paused_until is not None or trigger_state.booked:
        return None
    first = math.inf
    for number, trigger in enumerate(spec.triggers):
        cursor = trigger_state.cursors.get(str(number))
        if cursor is None or cursor - now.wall > REWIND_S_MIN:
            return None
        if not isinstance(trigger, Repeating) or not is_plain(trigger):
            return None
        at = next_instant(trigger, cursor)
        if not all_fire(trigger, cursor, cursor + LOOK_AHEAD_S if at is None else at):
            return None
        if at is not None and at < first:
            first = at
    return first if now.wall < first < math.inf else None


def _is_quiet(trigger: Repeating, cursor: float | None, now: Now) -> bool:
    """Whether a quick check shows that nothing is due since the cursor."""
    if cursor is None or not all_fire(trigger, cursor, now.wall):
        return False
    at = next_instant(trigger, cursor)
    return at is None or at > now.wall + 1e-6


def _decide_trigger(
    state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now
) -> Iterator[Decision]:
    trigger = spec.triggers[number]
    if isinstance(trigger, OnStart):
        is_deferred = spec.on_apply and any(state.instances[name].held for name in spec.instance_names())
        if trigger_state.platform_start != state.platform_start and not is_deferred:
            yield ResetTrigger(spec.full_name, number)
            start = Start(APPLIED if spec.on_apply else PLATFORM_START, now.steady)
            if spec.kind == "task":
                yield from _requests(state, spec, "buffer_one" if spec.on_apply else "buffer_all", start)
            elif trigger_state.platform_start == 0:
                # Later platform starts respect the operator's requests (apply_config.restart_platform).
                # Held ones start after the hold.
                yield from (RequestStart(name, start) for name in spec.instance_names())
    elif isinstance(trigger, Hours) and trigger_state.paused_until is None:
        yield from service_hours.fire(state, spec, number, trigger_state, now)
    elif isinstance(trigger, After) and trigger_state.paused_until is None:
        yield from _decide_after(state, spec, number, trigger_state, now)
    elif isinstance(trigger, StoreChange) and trigger_state.paused_until is None:
        yield from _decide_change(state, spec, number, trigger_state, now)
    elif isinstance(trigger, Data | File):
        yield from data_triggers.fire(state, spec, number, trigger_state, now)
    elif isinstance(trigger, Repeating):
        yield from _decide_timed(state, spec, number, trigger_state, now)


def next_due(state: State, spec: UnitSpec, trigger_state: TriggerState, now: Now) -> float | None:
    """The monotonic time at which to check this unit's triggers again."""
    settles_at = now.wall + now.settles_at - now.steady
    candidates: list[float | None] = [
        settles_at if at is not None and awaits_clock(at, now) else at
        for at in (trigger_state.paused_until, *trigger_state.booked.values())
    ]
    for number, trigger in enumerate(spec.triggers):
        cursor = trigger_state.cursors.get(str(number), now.wall)
        if isinstance(trigger, Every) and trigger.pause:
            candidates.append(
                None if trigger_state.paused_until is not None else after_pause(state, spec, trigger, now)
            )
        elif isinstance(trigger, Repeating):
            is_deferred = clock_steps.defers_catch_up(trigger, cursor, now) or awaits_clock(
                _pause_end(trigger_state), now
            )
            candidates.append(settles_at if is_deferred else _next_check_at(trigger, cursor))
        elif isinstance(trigger, Hours) and trigger_state.paused_until is None:
            candidates.append(service_hours.next_change_at(trigger, cursor))
        elif isinstance(trigger, Data | File):
            candidates.append(data_triggers.next_due(state, spec, number, trigger_state, now))
    times = [at for at in candidates if at is not None]
    return now.steady + (min(times) - now.wall) if times else None


def _pause_end(trigger_state: TriggerState) -> float:
    return math.inf if trigger_state.paused_until is None else trigger_state.paused_until


def _next_check_at(trigger: Repeating, cursor: float) -> float | None:
    """The time of the next check. Suppressed times must be recorded too, but may be recorded late."""
    at = next_instant(trigger, cursor)
    until = cursor + LOOK_AHEAD_S if at is None else at
    if all_fire(trigger, cursor, until):
        return at
    first = next(firings(trigger, cursor, until), None)
    if first is None or not first.suppressed:
        return at
    return first.at + RECORD_AFTER_S if at is None else min(at, first.at + RECORD_AFTER_S)


def _decide_after(
    state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now
) -> Iterator[Decision]:
    trigger = spec.triggers[number]
    assert isinstance(trigger, After)
    others = dict(remote_dependencies.followed_instances(state, spec, trigger))
    needed = [name for unit in trigger.units if (target := state.unit(unit)) for name in target.instance_names()]
    seen = {
        name: run
        for name in needed
        if (run := trigger_state.seen.get(f"{number}:{name}")) and _fresh(state, name, trigger, now)
    }
    arrived_at = trigger_state.cursors.get(str(number), -math.inf)  # of instances that moved here stopped
    has_new_run = bool(seen)
    for name, reached in others.items():
        remote_run = remote_dependencies.unhandled_run(state, spec, trigger_state, reached)
        if remote_run is not None and (trigger.within_s is None or now.wall - remote_run.at <= trigger.within_s):
            seen[name] = remote_run.run
            has_new_run = has_new_run or remote_run.at > arrived_at
    if not seen or (not trigger.any and len(seen) < len({*needed, *others})) or _all_held(state, spec):
        return
    yield ResetTrigger(spec.full_name, number)
    runs = tuple(seen.values())
    start = Start(f"after {', '.join(runs)}", now.steady, one_off=True, after=runs)
    for request in _requests(state, spec, trigger.overlap, start):
        if has_new_run or not arrived_stopped(state.instances[request.instance]):
            yield request


def _fresh(state: State, name: str, trigger: After, now: Now) -> bool:
    """Whether an instance's last exit is recent enough for the trigger."""
    last = state.instances[name].last
    if trigger.within_s is None or last is None or last.ended_at is None:
        return True
    return now.steady - last.ended_at <= trigger.within_s


def _decide_change(
    state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now
) -> Iterator[Decision]:
    trigger = spec.triggers[number]
    assert isinstance(trigger, StoreChange)
    seen = {
        key.partition(":")[2]: revision for key, revision in trigger_state.seen.items() if key.startswith(f"{number}:")
    }
    if seen and not _all_held(state, spec):
        key, revision = max(seen.items(), key=lambda pair: int(pair[1]))
        more = f" and {len(seen) - 1} more" if len(seen) > 1 else ""
        yield ResetTrigger(spec.full_name, number)
        start = Start(f"{key} changed (revision {revision}){more}", now.steady, one_off=True)
        yield from _requests(state, spec, trigger.overlap, start)


def _all_held(state: State, spec: UnitSpec) -> bool:
    """Whether a start would be lost to a hold. One-off triggers then wait until the hold is released."""
    return all(state.instances[name].held for name in spec.instance_names())


def _requests(state: State, spec: UnitSpec, rule: str, start: Start) -> Iterator[RequestStart]:
    instances = [state.instances[name] for name in spec.instance_names()]
    yield from overlap(spec, instances, rule, start)  # type: ignore[arg-type]


def after_pause(state: State, spec: UnitSpec, trigger: Every, now: Now) -> float | None:
    """The due time of `every` with a pause: one interval after the last exit, now if it never ran, None while busy."""
    instances = [state.instances[name] for name in spec.instance_names()]
    if any(
        instance.held or (is_busy(instance) and not is_replaced(instance, trigger.overlap)) for instance in instances
    ):
        return None
    ended = [instance.last.ended_at for instance in instances if instance.last and instance.last.ended_at]
    ended += [instance.since_at for instance in instances if arrived_stopped(instance)]
    return now.wall + (max(ended) + trigger.every_s - now.steady) if ended else now.wall


def _decide_timed(
    state: State, spec: UnitSpec, number: int, trigger_state: TriggerState, now: Now
) -> Iterator[Decision]:
    trigger = spec.triggers[number]
    assert isinstance(trigger, Repeating)
    if isinstance(trigger, Every) and trigger.pause:
        due_at = after_pause(state, spec, trigger, now)
        if due_at is not None and due_at <= now.wall and trigger_state.paused_until is None:
            yield from _requests(state, spec, trigger.overlap, Start(describe(trigger), now.steady))
        return
    cursor = trigger_state.cursors[str(number)]
    if clock_steps.defers_catch_up(trigger, cursor, now):
        return
    if trigger_state.paused_until is not None:
        yield from skipped(spec, number, cursor, min(now.wall, trigger_state.paused_until), "paused by an operator")
    elif (end := clock_steps.end_of_false_gap(trigger, cursor, now)) is not None:
        yield from skipped(spec, number, cursor, end, FALSE_GAP)
    else:
        edge = max(cursor, now.wall - LATE_S_MAX)
        timely = tuple(islice(firings(trigger, edge, now.wall), INSTANTS_MAX))
        late = _late_starts(trigger, cursor, edge, any(not firing.suppressed for firing in timely), now)
        yield from _missed(spec, number, cursor, edge, late)
        more = len(late) == INSTANTS_MAX  # the next check continues after the last of these
        yield from _start(state, spec, number, (late, () if more else timely), now)


def _start(
    state: State, spec: UnitSpec, number: int, due: tuple[tuple[float, ...], tuple[Firing, ...]], now: Now
) -> Iterator[Decision]:
    """Yield a record and start requests for each time, late ones first. Consecutive suppressed times share a record."""
    late, timely = due
    trigger = spec.triggers[number]
    assert isinstance(trigger, Repeating)
    instances = [state.instances[name] for name in spec.instance_names()]
    deadline_at = None if trigger.start_within_s is None else now.steady + trigger.start_within_s
    rule: Overlap = "buffer_all" if trigger.missed == "all" and late else trigger.overlap
    superseded = _superseded(trigger, timely)
    for suppressed, group in groupby((*(Firing(at) for at in late), *timely), lambda firing: firing.suppressed):
        if suppressed:
            yield _range(spec, number, list(group), "")
            continue
        for at in (firing.at for firing in group):
            start = Start(describe(trigger), now.steady, nominal_at=at, deadline_at=deadline_at)
            requests = [] if at in superseded else list(overlap(spec, instances, rule, start))
            outcome, reason = outcome_of(instances, requests, "late" if at in late else "on time")
            yield RecordFirings(
                spec.full_name, number, at, at, 1, outcome, SUPERSEDED_REASON if at in superseded else reason
            )
            yield from requests
            instances = with_requested_starts(instances, requests)


def _superseded(trigger: Repeating, timely: tuple[Firing, ...]) -> frozenset[float]:
    """The times to skip if several became due during a brief outage and only the latest can start."""
    if trigger.missed != "latest" or trigger.overlap != "skip":
        return frozenset()
    return frozenset([firing.at for firing in timely if not firing.suppressed][:-1])


def _late_starts(trigger: Repeating, after: float, until: float, newer: bool, now: Now) -> tuple[float, ...]:
    """The missed times in (after, until] that are still started."""
    low = after if trigger.missed_within_s is None else max(after, now.wall - trigger.missed_within_s)
    if trigger.missed == "skip" or (trigger.missed == "latest" and newer) or low >= until:
        return ()
    if trigger.missed == "all":
        return instants(trigger, low, until, INSTANTS_MAX)
    if trigger.missed == "earliest":
        return instants(trigger, low, until, 1)
    if is_plain(trigger):
        at = last_instant(trigger, until) if count(trigger, low, until) else None
        return () if at is None else (at,)
    return instants(trigger, low, until, 1_000_000)[-1:]


def _missed(
    spec: UnitSpec, number: int, after: float, until: float, kept: tuple[float, ...]
) -> Iterator[RecordFirings]:
    """Yield records for the missed times in (after, until] that are not started: the gaps between those in `kept`."""
    trigger = spec.triggers[number]
    assert isinstance(trigger, Repeating)
    reason = f"missed while Headworks was down (missed: {trigger.missed})"
    low = after
    for at in kept:
        yield from skipped(spec, number, low, at - 1e-3, reason)
        low = at
    if len(kept) < INSTANTS_MAX:
        yield from skipped(spec, number, low, until, reason)


def skipped(spec: UnitSpec, number: int, after: float, until: float, reason: str) -> Iterator[RecordFirings]:
    """Record a range as skipped: in one record, or one for each stretch with the same calendar reason."""
    trigger = spec.triggers[number]
    assert isinstance(trigger, Repeating)
    if all_fire(trigger, after, until):
        total = count(trigger, after, until)
        if total:
            first, last = next_instant(trigger, after), last_instant(trigger, until)
            assert first is not None and last is not None
            yield RecordFirings(spec.full_name, number, first, last, total, "skipped", reason)
        return
    group: list[Firing] = []
    for firing in firings(trigger, after, until):
        if group and firing.suppressed != group[0].suppressed:
            yield _range(spec, number, group, reason)
            group = []
        group.append(firing)
    if group:
        yield _range(spec, number, group, reason)


def _range(spec: UnitSpec, number: int, group: list[Firing], reason: str) -> RecordFirings:
    return RecordFirings(
        spec.full_name, number, group[0].at, group[-1].at, len(group), "skipped", group[0].suppressed or reason
    )


def describe(trigger: Repeating) -> str:
    """A short description of a trigger, used as the cause of its runs."""
    if isinstance(trigger, Cron):
        return f"cron {trigger.expression}"
    length = f"{trigger.every_s:g} s" if trigger.every_s < 60 else duration_text(trigger.every_s)
    return f"{length} after the previous run" if trigger.pause else f"every {length}"
