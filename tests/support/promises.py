"""The invariants of every simulated machine, checked against its own record of processes and notes.

`always` checks safety, which must hold under any sequence of crashes. `finally_` checks liveness: once the faults stop,
the platform reaches its desired state.
"""

import itertools
from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterator

from headworks.core.apply_config import with_derived
from headworks.core.scheduling.fire_times import firings
from headworks.model import codec
from headworks.model.scheduling.triggers import Cron, Every, OnStart
from headworks.model.state import Run, Status
from headworks.names import instance_of, run_number, unit_of
from support.simulated import Machine

FINISH_EVERY_S = 15  # as in `workloads.py`


def always(machine: Machine) -> Iterator[str]:
    """The safety violations."""
    by_run = Counter(process.run for process in machine.processes)
    for run, count in by_run.items():
        if count > 1:
            yield f"{run} was started {count} times"
    spans = defaultdict(list)
    for process in machine.processes:
        spans[process.instance].append((process.started_at, process.ended_at or machine.until + 1, process.run))
    for instance, lives in spans.items():
        lives.sort()
        for (_, ended_at, first), (started_at, _, second) in itertools.pairwise(lives):
            if started_at < ended_at:
                yield f"{instance}: {second} was started while {first} lived"
    yield from _instants(machine)
    yield from _unsafe_reruns(machine)
    late = Counter((note.about, note.data["due"]) for note in machine.notes if note.kind == "FinishMissed")
    yield from (f"{unit} was late {count} times for {due}" for (unit, due), count in late.items() if count > 1)


def _unsafe_reruns(machine: Machine) -> Iterator[str]:
    """A task with an unknown exit may have done its work, so only `rerun_safe` allows a rerun for the same cause."""
    spec = codec.decode_state(machine.store.items()).spec
    unsafe = {
        name for name, unit in (spec.units if spec else {}).items() if unit.kind == "task" and not unit.rerun_safe
    }
    for note in machine.notes:
        if note.kind == "RunFailed" and "exit status unknown" in note.text and unit_of(note.about) in unsafe:
            run = note.data["run"]
            following = _next_for_same_reason(machine, run)
            if following is not None and following.attempt > 1:
                yield f"{following.id} repeats {run}, whose end is unknown"


def _next_for_same_reason(machine: Machine, name: str) -> Run | None:
    """Runs for other requests or scheduled times, and their retries, may come between two attempts."""
    run = machine.runs.get(name)  # None: it never reached boot
    for later in machine.runs.values():
        follows = instance_of(later.id) == instance_of(name) and later.number > run_number(name)
        if follows and (run is None or (later.request, later.nominal_at) == (run.request, run.nominal_at)):
            return later
    return None


def _instants(machine: Machine) -> Iterator[str]:
    """Every scheduled time since a schedule was armed is recorded, and runs at most once. It is recorded only once,
    unless the clock passes it again.
    """
    covered: dict[tuple[str, int], list[tuple[float, float, int]]] = defaultdict(list)
    for note in machine.notes:
        if note.kind in {"ScheduleFired", "ScheduleSkipped"}:
            covered[note.about, note.data["trigger"]].append(
                (note.data["first"], note.data["last"], note.data["count"])
            )
    entries = codec.decode_state(machine.store.items())
    for unit in entries.spec.units.values() if entries.spec else ():
        for number, trigger in enumerate(unit.triggers):
            since = machine.armed.get((unit.full_name, number))
            if not isinstance(trigger, Cron | Every) or since is None or (isinstance(trigger, Every) and trigger.pause):
                continue
            cursor = entries.trigger_states[unit.full_name].cursors[str(number)]
            records = sorted(covered[unit.full_name, number])
            first, last = min([since, *(low for low, _ in machine.repeated)]), max(cursor, machine.latest_wall)
            instants = [firing.at for firing in firings(trigger, first, last)]
            for at, times in _times_on_record(instants, records).items():
                is_repeated = any(low <= at <= high for low, high in machine.repeated)
                if (times > 1 and not is_repeated) or (not times and since < at <= cursor):
                    yield f"{unit.full_name}: the instant {at} is on record {times} times"
            for start, end, count in records:
                if (within := bisect_right(instants, end) - bisect_left(instants, start)) != count:
                    yield f"{unit.full_name}: {count} instants are on record from {start} to {end}, not {within}"
    twice = Counter(  # two users may backfill the same range
        (run.id.partition("#")[0], run.cause, run.nominal_at, run.attempt, run.request)
        for run in machine.runs.values()
        if run.nominal_at
    )
    yield from (
        f"{instance} ran {count} times for {at} ({cause})"
        for (instance, cause, at, *_), count in twice.items()
        if count > 1
    )


def _times_on_record(instants: list[float], records: list[tuple[float, float, int]]) -> dict[float, float]:
    recorded = Counter(
        at for first, last, _ in records for at in instants[bisect_left(instants, first) : bisect_right(instants, last)]
    )
    return {at: recorded[at] / count for at, count in Counter(instants).items()}


def finally_(machine: Machine) -> Iterator[str]:
    """The liveness violations. Call this after a period without faults."""
    entries = codec.decode_state(machine.store.items())
    state = with_derived(entries)
    alive = {process.run for process in machine.processes if process.ended_at is None}
    for instance in state.instances.values():
        spec = state.unit(instance.unit)
        living = instance.run is not None and instance.run.id in alive
        if spec is None:
            yield f"{instance.name} is still there but not in the configuration"
        elif instance.held and living:
            yield f"{instance.name} is held and runs"
        elif spec.kind == "service" and instance.up and not instance.held and not living:
            if instance.status not in {Status.SKIPPED, Status.WAITING, Status.BACKOFF, Status.RETRYING}:
                yield f"{instance.name} is wanted and does not run: {instance.status.value}, {instance.reason}"
        elif spec.kind == "service" and not instance.up and living:
            yield f"{instance.name} is not wanted and runs"
        for other in [name for name, follow in spec.follows.items() if follow == "end"] if spec and living else ():
            target = state.unit(other)
            if target is not None and target.here == ():
                continue  # it runs on another node
            if not any(candidate.unit == other and candidate.run is not None for candidate in state.instances.values()):
                yield f"{instance.name} runs without {other}, with which it ends"
        alive.discard(instance.run.id if instance.run is not None else "")
    ends = {"stop", "hold", "cancel"}
    asked = (name for request in state.requests.values() if request.verb in ends for name in request.targets)
    stopped = {name.partition(".")[0] for name in asked}
    for instance in state.instances.values():
        spec = state.unit(instance.unit)
        always_up = spec is not None and spec.kind == "service" and OnStart() in spec.triggers
        if always_up and not instance.up and instance.unit not in stopped:
            yield f"{instance.name} should run since the platform started, and no user stopped it"
    for run in sorted(alive):
        yield f"{run} lives and belongs to no instance"
    for name, unit in state.spec.units.items() if state.spec is not None else ():
        judged_until = state.trigger_states[name].judged_until
        if unit.finish_by is not None and (judged_until is None or machine.wall - judged_until > 2 * FINISH_EVERY_S):
            yield f"{name} was not judged since {judged_until}"
    busy = [instance for instance in state.instances.values() if instance.run is not None]
    working = {instance.run.request for instance in busy if instance.run is not None}
    working |= {start.request for instance in busy for start in instance.starts}
    working |= {request for armed in state.trigger_states.values() for request in armed.booked}  # for a future time
    for request in state.requests.values():
        if request.status == "open" and request.id not in working:  # a task may still be running
            yield f"request {request.id} ({request.verb} {request.targets}) is still open"
