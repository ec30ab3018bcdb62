"""Predicts the firings of schedules, including suppressed ones with their reasons. Pure.

Each time-based trigger yields its firings lazily and in order, and these streams are merged. The arithmetic is the same
that `core/scheduling/fire_triggers.py` uses when the time comes. The effects of overlapping runs and late starts cannot
be predicted, and are ignored.

Used by `api/supervision/next.py`, `api/supervision/units.py` and `explanations.py`.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from heapq import merge
from itertools import islice, repeat, takewhile
from operator import attrgetter

from msgspec import UNSET, Struct, UnsetType, structs
from msgspec.structs import replace

from headworks.core.scheduling.fire_times import firings, next_instant
from headworks.core.scheduling.fire_triggers import after_pause, describe
from headworks.core.supervision.operator_requests import NEVER
from headworks.model.scheduling.triggers import Cron, Every, Hours
from headworks.model.specs import UnitSpec
from headworks.model.state import Now, State, TriggerState
from headworks.schedules.windows import changes, is_open

FIRINGS_MAX = 1000
TIME_MAX = 4e9  # in 2096
HORIZON_S = 5 * 366 * 86_400.0  # maximum look-ahead
_BOOKED = "scheduled by request"
_EDGES = {"open": "service hours begin", "close": "service hours end", "restart": "scheduled restart"}


class Firing(Struct, frozen=True):
    """An upcoming scheduled time. `suppressed` is the reason why it will not fire, if any. `note` adds details."""

    unit: str
    at: float
    trigger: str
    suppressed: str = ""
    node: str | UnsetType = UNSET  # set in merged responses
    note: str = ""


class Range(Struct, frozen=True):
    """A query for `count` firings in (since, until], of the given units or all if None."""

    since: float
    until: float = float("inf")
    count: int = 10
    units: frozenset[str] | None = None
    suppressed: bool = False  # include suppressed firings


def upcoming(state: State, now: Now, period: Range) -> list[Firing]:
    """Return the firings in a range, earliest first."""
    specs = state.spec.units if state.spec is not None else {}
    chosen = specs.values() if period.units is None else [specs[name] for name in sorted(period.units & specs.keys())]
    streams = [_suppress_overlaps(merge(*_unit_firings(state, spec, now, period), key=_at)) for spec in chosen]
    merged = merge(*streams, key=attrgetter("at", "unit"))
    shown = merged if period.suppressed else (firing for firing in merged if not firing.suppressed)
    return [_with_note(firing, specs[firing.unit]) for firing in islice(shown, min(period.count, FIRINGS_MAX))]


def _with_note(firing: Firing, spec: UnitSpec) -> Firing:
    if firing.suppressed:
        return firing
    if spec.skip and not firing.trigger.startswith(_BOOKED):
        return replace(firing, note="will be skipped and count as successful")
    return replace(firing, note=f"needs a slot in pool {spec.pool}") if spec.pool else firing


def next_of_each(state: State, now: Now, period: Range) -> list[Firing]:
    """Return each unit's next firing. If all of a unit's firings are suppressed, the first one gives the reason."""
    specs = state.spec.units if state.spec is not None else {}
    next_firings: list[Firing] = []
    for name, spec in specs.items():
        if _has_instants(state, spec) and (period.units is None or name in period.units):
            unit_period = replace(period, count=1, units=frozenset({name}), suppressed=False)
            next_firings += upcoming(state, now, unit_period) or upcoming(
                state, now, replace(unit_period, suppressed=period.suppressed)
            )
    return sorted(next_firings, key=attrgetter("at", "unit"))[: min(period.count, FIRINGS_MAX)]


def _has_instants(state: State, spec: UnitSpec) -> bool:
    """Whether the unit has a time-based trigger or a start scheduled by request. Most services have neither."""
    trigger_state = state.trigger_states.get(spec.full_name)
    is_booked = bool(spec.triggers) and trigger_state is not None and bool(trigger_state.booked)
    return is_booked or any(isinstance(trigger, Cron | Every | Hours) for trigger in spec.triggers)


Skippable = tuple[Firing, bool]  # whether it is skipped if another firing has just started the unit


def _at(entry: Skippable) -> float:
    return entry[0].at


def _suppress_overlaps(entries: Iterable[Skippable]) -> Iterator[Firing]:
    """Suppress a skippable firing that coincides with an earlier one."""
    taken = None
    for firing, skips in entries:
        if not firing.suppressed and skips and firing.at == taken:
            yield structs.replace(firing, suppressed="another run starts at the same time (overlap: skip)")
            continue
        yield firing
        taken = taken if firing.suppressed else firing.at


def _unit_firings(state: State, spec: UnitSpec, now: Now, period: Range) -> Iterator[Iterable[Skippable]]:
    """Yield one stream for the starts scheduled by request, and one for each time-based trigger."""
    trigger_state = state.trigger_states.get(spec.full_name, TriggerState(spec.full_name))
    since, until = period.since, min(period.until, period.since + HORIZON_S)
    silence = _silence(state, spec, trigger_state, now)
    booked = sorted((at, request) for request, at in trigger_state.booked.items() if since < at <= until)
    yield [(Firing(spec.full_name, at, f"{_BOOKED} {request}"), False) for at, request in booked]
    for number, trigger in enumerate(spec.triggers):
        if isinstance(trigger, Hours):
            yield zip(_hours(spec, trigger, (since, until), silence), repeat(False))
            delayed = _delayed_by_pause(spec, trigger, trigger_state.cursors.get(str(number), now.wall), silence)
            yield [(firing, False) for firing in delayed if since < firing.at <= until]
        elif isinstance(trigger, Every) and trigger.pause:
            rested = _firing_after_pause(
                spec, trigger, silence, rested_at=after_pause(state, spec, trigger, now), now=now.wall
            )
            yield [(firing, False) for firing in rested if since <= firing.at <= until]
        elif isinstance(trigger, Cron | Every):
            timed = (_nominal_firings if period.suppressed else _effective_firings)(
                spec, trigger, (since, until), silence
            )
            yield zip(timed, repeat(trigger.overlap == "skip" and spec.concurrency is None))


class _Silence(Struct, frozen=True):
    """The interval in which a unit's schedules are suppressed, and the reason."""

    since: float = 0.0
    until: float = 0.0
    why: str = ""

    def suppression_reason(self, at: float) -> str:
        """Return the reason why a firing at this time is suppressed, or an empty string."""
        return self.why if self.since < at <= self.until else ""


def _silence(state: State, spec: UnitSpec, trigger_state: TriggerState, now: Now) -> _Silence:
    instances = [state.instances[name] for name in spec.instance_names() if name in state.instances]
    if instances and all(instance.held for instance in instances):
        return _Silence(now.wall, NEVER, "held by an operator")
    if trigger_state.paused_until is None:
        return _Silence()
    if trigger_state.paused_until >= NEVER:
        return _Silence(now.wall, NEVER, "paused")
    until = datetime.fromtimestamp(trigger_state.paused_until, UTC).strftime("%Y-%m-%d %H:%M UTC")
    return _Silence(now.wall, trigger_state.paused_until, f"paused until {until}")


def _nominal_firings(
    spec: UnitSpec, trigger: Cron | Every, between: tuple[float, float], silence: _Silence
) -> Iterator[Firing]:
    """Yield all nominal firings, including suppressed ones."""
    description = describe(trigger)
    for firing in firings(trigger, *between):
        yield Firing(spec.full_name, firing.at, description, firing.suppressed or silence.suppression_reason(firing.at))


def _effective_firings(
    spec: UnitSpec, trigger: Cron | Every, between: tuple[float, float], silence: _Silence
) -> Iterator[Firing]:
    """Yield only the effective firings, skipping directly from one to the next."""
    description = describe(trigger)
    at = next_instant(trigger, between[0])
    while at is not None and at <= between[1]:
        if not silence.suppression_reason(at):
            yield Firing(spec.full_name, at, description)
        elif silence.until >= between[1]:
            return
        else:
            at = silence.until
        at = next_instant(trigger, at)


def _firing_after_pause(
    spec: UnitSpec, trigger: Every, silence: _Silence, *, rested_at: float | None, now: float
) -> Iterator[Firing]:
    """Yield the next start of a unit with a pause between runs. Later ones depend on that run's duration."""
    if silence.until == NEVER:
        yield Firing(spec.full_name, max(rested_at or now, now), describe(trigger), silence.why)
    elif rested_at is not None:
        yield Firing(spec.full_name, max(rested_at, now, silence.until), describe(trigger))


def _hours(spec: UnitSpec, trigger: Hours, between: tuple[float, float], silence: _Silence) -> Iterator[Firing]:
    for change in changes(trigger.window, between[0]):
        if change.at > between[1]:
            return
        yield Firing(spec.full_name, change.at, _EDGES[change.kind], silence.suppression_reason(change.at))


def _delayed_by_pause(spec: UnitSpec, trigger: Hours, cursor: float, silence: _Silence) -> Iterator[Firing]:
    """Yield the change of service hours that a pause has delayed until its end."""
    if silence.why and silence.until < NEVER:
        late = {
            change.kind for change in takewhile(lambda edge: edge.at <= silence.until, changes(trigger.window, cursor))
        }
        if late:
            kind = "restart" if late == {"restart"} else "open" if is_open(trigger.window, silence.until) else "close"
            yield Firing(spec.full_name, silence.until, f"{_EDGES[kind]} (delayed by the pause)")
