"""A timeline of past, skipped and upcoming runs, for the console.

Past runs come from the history, and upcoming ones from `views/upcoming.py`. A unit may run thousands of times a day, so
the range is divided into slots, and a unit's runs with the same result in the same slot are aggregated.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Literal

import msgspec

from headworks.errors import Refused
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.events import HistoryEvent
from headworks.model.scheduling.triggers import Manual, OnStart
from headworks.model.specs import UnitSpec
from headworks.model.state import State
from headworks.model.supervision.unit_list import unit_search
from headworks.names import short, unit_of
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import number
from headworks.system.views.snapshot import Snapshot
from headworks.system.views.upcoming import TIME_MAX, Range, upcoming

RANGE_S_MAX = 7 * 86_400.0
SLOTS = 240  # the axis is a few hundred pixels wide
EVENTS_MAX = 50_000
UNITS_MAX = 200
FIRINGS_MAX = 60  # per unit; the page indicates that more follow
ENDS = {"RunEnded": "done", "RunFailed": "failed", "RunStopped": "stopped"}
KINDS = frozenset({*ENDS, "ScheduleSkipped", "StartDropped"})

Result = Literal["done", "failed", "stopped", "skipped", "running"]


class PastRun(msgspec.Struct, frozen=True):
    """A run, or a scheduled time that was skipped.

    An aggregate of `count` similar ones starts at `at` and ends at `until`, with the `run` and `text` of the last.
    """

    at: float
    until: float
    result: Result
    text: str
    run: str = ""
    count: int = 1


class PlannedRun(msgspec.Struct, frozen=True):
    """An upcoming scheduled time. `suppressed` is the reason why it will not start a run."""

    at: float
    trigger: str
    suppressed: str = ""


class UnitSchedule(msgspec.Struct, frozen=True):
    """One unit's timeline. Further planned runs from `more_at` on are not listed."""

    unit: str
    past: list[PastRun]
    planned: list[PlannedRun]
    more_at: float | None = None


class Schedule(MergedResponse, frozen=True):
    """Response of GET /v1/schedule.

    `count` is the total number of matching units; at most 200 are listed. The history is complete from `known_since`.
    """

    since: float
    until: float
    units: list[UnitSchedule]
    count: int
    known_since: float
    schema: str = "hw.schedule/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Schedule], here: str, query: Mapping[str, str]) -> Schedule:
        """Merge the nodes' timelines, sorted by unit."""
        parts = list(answers.values())
        units = sorted((row for part in parts for row in part.units), key=lambda row: row.unit)[:UNITS_MAX]
        count, known_since = sum(part.count for part in parts), max(part.known_since for part in parts)
        return cls(parts[0].since, parts[0].until, units, count, known_since)


@endpoint("GET", "/v1/schedule", role="viewer", query=("filter",), numbers=("since", "until"), anywhere=True)
async def schedule(context: ApiContext, http: Http) -> Schedule:
    """List the past, skipped and upcoming runs of each unit that has a trigger.

    `since` and `until` default to three hours before and after now. `filter` has search terms for the name.
    """
    snapshot = await context.snapshot()
    now = snapshot.now.wall
    since, until = (
        number(http, name, now + shift, TIME_MAX) for name, shift in (("since", -10_800), ("until", 10_800))
    )
    if not 0 < until - since <= RANGE_S_MAX:
        raise Refused("cannot show the schedule: the range must start before it ends and span at most 7 days")
    search = unit_search(http.query_params.get("filter", ""))
    specs = [spec for spec in scheduled_units(snapshot.state) if search.finds(short(spec.full_name))]
    shown = specs[:UNITS_MAX]
    names = {spec.full_name for spec in shown}

    def wanted(event: HistoryEvent) -> bool:
        return event.kind in KINDS and event.at >= since and unit_of(event.about) in names

    await context.history.wait_until_readable()
    entries = await context.history.latest(EVENTS_MAX, wanted, since=since)
    events = [entry.note for entry in entries]
    known_since = events[0].at if entries.more and events else now if entries.more else since
    units = await asyncio.to_thread(_rows, snapshot, shown, events, (since, until))
    return Schedule(since, until, units, len(specs), known_since)


def scheduled_units(state: State) -> list[UnitSpec]:
    """Return the units with a trigger other than platform start or a manual one, sorted by name."""
    specs = state.spec.units.values() if state.spec is not None else ()
    scheduled = [spec for spec in specs if any(not isinstance(trigger, Manual | OnStart) for trigger in spec.triggers)]
    return sorted(scheduled, key=lambda spec: spec.full_name)


def _rows(
    snapshot: Snapshot, specs: Iterable[UnitSpec], events: Iterable[HistoryEvent], between: tuple[float, float]
) -> list[UnitSchedule]:
    """Build each unit's timeline. Runs in a thread."""
    by_unit: dict[str, list[HistoryEvent]] = {}
    for event in events:
        by_unit.setdefault(unit_of(event.about), []).append(event)
    rows = []
    for spec in specs:
        name, since = spec.full_name, max(between[0], snapshot.now.wall)
        slot_s = max(1.0, float(round((between[1] - between[0]) / SLOTS)))  # rounded, so it is stable across polls
        ended = past_runs(by_unit.get(name, ()), slot_s)
        period = Range(since, between[1], FIRINGS_MAX + 1, frozenset({name}), suppressed=True)
        firings = upcoming(snapshot.state, snapshot.now, period) if since < between[1] else []
        planned = [PlannedRun(firing.at, firing.trigger, firing.suppressed) for firing in firings[:FIRINGS_MAX]]
        more_at = firings[FIRINGS_MAX].at if len(firings) > FIRINGS_MAX else None
        rows.append(UnitSchedule(name, [*ended, *_running(snapshot, spec)], planned, more_at))
    return rows


def past_runs(events: Sequence[HistoryEvent] | tuple[()], slot_s: float) -> list[PastRun]:
    """Aggregate finished and skipped runs by result and slot. Skips with different reasons stay separate."""
    runs: list[PastRun] = []
    newest: dict[tuple[str, str, int], int] = {}  # by result, reason and slot: the index in `runs`
    for event in events:
        past = _past_run(event)
        key = (past.result, past.text if past.result == "skipped" and not past.run else "", int(past.at // slot_s))
        if (index := newest.get(key)) is None:
            newest[key] = len(runs)
            runs.append(past)
        else:
            first = runs[index]
            count = first.count + past.count
            runs[index] = msgspec.structs.replace(past, at=min(first.at, past.at), count=count)
    return sorted(runs, key=lambda past: past.at)


def _past_run(event: HistoryEvent) -> PastRun:
    if event.kind in ENDS:
        started_at = event.at - float(event.data.get("ran_s") or 0.0)
        result: Result = "skipped" if event.data.get("skipped") else ENDS[event.kind]  # type: ignore[assignment]
        return PastRun(started_at, event.at, result, event.text, str(event.data.get("run", "")))
    planned = event.data.get("first") or next(iter(event.data.get("nominal_at") or ()), None) or event.at
    reason = str(event.data.get("reason") or event.text)
    return PastRun(float(planned), event.at, "skipped", reason, count=int(event.data.get("count") or 1))


def _running(snapshot: Snapshot, spec: UnitSpec) -> Iterable[PastRun]:
    for name in spec.instance_names():
        run = snapshot.state.instances[name].run if name in snapshot.state.instances else None
        if run is not None and (started_at := snapshot.wall(run.started_at)) is not None:
            yield PastRun(started_at, snapshot.now.wall, "running", run.cause, run.id)
