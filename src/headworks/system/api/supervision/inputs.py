"""Recovers the input of a failed run for a rerun (`hw run NAME --again RUN`).

A failed run has consumed its records, files or scheduled time, so no trigger fires for them again. Only its exit event
lists them, so the input is available as long as the history retains that event. A rerun records in its own events whose
input it took. If a retry of the failed run is pending, the rerun replaces it (`core/supervision/operator_requests.py`).

Called by `requests.py` and `why.py`.
"""

import asyncio
import os
import shlex
from collections.abc import Iterable

import msgspec

from headworks import names
from headworks.errors import NotFound, Refused
from headworks.home import watched_path
from headworks.model.escaping import unescape
from headworks.model.events import HistoryEvent
from headworks.model.scheduling.trigger_input import InputItem, RunInput, TriggerInput
from headworks.model.state import Instance, Request, State
from headworks.names import instance_of, short
from headworks.system.scheduling.streams_engine import StreamsEngine
from headworks.system.scheduling.topic_records import reread
lazy from headworks.system.api.context import ApiContext

LAST = "last"  # the newest failed run that has not been rerun
SEARCHED_RUNS_MAX = 1000  # failed runs of a unit to search for it
END_EVENTS = frozenset({"RunEnded", "RunFailed", "RunStopped", "StartDropped"})  # `StartDropped` ends a pending retry
CLOCK_TOLERANCE_S = 5.0  # a larger timestamp difference means a different record, in a recreated topic


async def input_for(context: ApiContext, request: Request) -> tuple[Request, RunInput | None]:
    """The input for the requested run, and the request addressed to the instance that gets it."""
    rerun = request.args.get("again")
    if request.verb != "run" or rerun is None:
        return request, None
    if "arguments" in request.args:
        raise Refused(
            "cannot rerun with different arguments",
            hint=f"start a new run with `hw run {short(request.targets[0])} -- …`",
        )
    if "at" in request.args:
        raise Refused("cannot schedule a rerun: `again` and `at` are mutually exclusive")
    state = context.controller.state
    run_input = (
        await _last_input(context, request.targets)
        if rerun == LAST
        else await _input_of_run(context, request.targets, str(rerun))
    )
    streams = StreamsEngine.of(context.home, state.spec).for_unit(state.unit(names.unit_of(run_input.run)))
    remaining = await asyncio.to_thread(_without_missing, streams, run_input)
    return msgspec.structs.replace(
        request, targets=_rerun_targets(context.controller.state, request.targets, run_input)
    ), remaining


def _rerun_targets(state: State, targets: tuple[str, ...], run_input: RunInput) -> tuple[str, ...]:
    """Return the candidate instances for the rerun. Raises Refused if a run is already processing the input."""
    unit, instance = state.unit(targets[0]), instance_of(run_input.run)
    if unit is not None and unit.concurrency is None and instance in targets:
        targets = (instance,)
    instances = [state.instances[name] for name in targets if name in state.instances]
    for run in (candidate.run for candidate in instances if candidate.run is not None):
        if run_input.is_part_of(run):
            hint = f"follow its output with `hw logs {instance_of(run.id)} -f`"
            raise Refused(
                f"cannot rerun {run_input.run}: {run.id} is already processing the same input",
                hint=hint,
                code="runs_now",
            )
    waiting = (candidate.name for candidate in instances if _is_waiting(candidate, run_input))
    return next(((name,) for name in waiting), targets)


def _is_waiting(instance: Instance, run_input: RunInput) -> bool:
    """Whether a start with the same input is pending, which is a retry of the failed run."""
    return any(run_input.is_part_of(start) for start in instance.starts)


def unprocessed_inputs(notes: Iterable[HistoryEvent]) -> list[RunInput]:
    """Return the inputs of failed runs that have not been rerun, oldest first."""
    notes = list(notes)
    taken = {note.data["again"] for note in notes if "again" in note.data}
    inputs = [msgspec.convert(note.data["input"], RunInput) for note in notes if "input" in note.data]
    return [run_input for run_input in inputs if run_input.run not in taken]


def rerun_hint(notes: Iterable[HistoryEvent], unit: str) -> list[str]:
    """Return a hint for `hw why` if the records, files or arguments of a failed run are still unprocessed."""
    pending = [
        run_input
        for run_input in unprocessed_inputs(notes)
        if run_input.trigger_input is not None or run_input.arguments
    ]
    if not pending:
        return []
    newest = pending[-1]
    more = f" ({len(pending) - 1} earlier run{'s' if len(pending) > 2 else ''} also failed)" if len(pending) > 1 else ""
    command = f"hw run {unit} --again {newest.run}"
    description = newest.trigger_input or f"the arguments {shlex.join(newest.arguments)}"
    return [f"{newest.run} failed with {description}; rerun it on the same input with `{command}`{more}"]


async def _last_input(context: ApiContext, targets: tuple[str, ...]) -> RunInput:
    instances = set(targets)
    for last in (run for name in targets if (run := context.controller.state.instances[name].last) and run.ok is False):
        run_input = last.input
        if _is_waiting(context.controller.state.instances[instance_of(last.id)], run_input):
            return run_input
    await context.history.wait_until_readable()
    notes = await context.history.latest(
        SEARCHED_RUNS_MAX,
        lambda note: note.about in instances and ("input" in note.data or "again" in note.data),
        instances,
    )
    pending = unprocessed_inputs(entry.note for entry in notes)
    if pending:
        return pending[-1]
    last_runs = [run for name in targets if (run := context.controller.state.instances[name].last) and run.ok is False]
    inputs = [run.input for run in last_runs if not run.input.is_empty]
    if not inputs or any(entry.note.data.get("again") == inputs[-1].run for entry in notes):
        hint = f"list failed runs with `hw events {targets[0]} --kind RunFailed`"
        message = f"no failed run of {targets[0]} has unprocessed records, files, arguments or a scheduled time"
        raise NotFound(message, hint=hint, code="no_input")
    return inputs[-1]


async def _input_of_run(context: ApiContext, targets: tuple[str, ...], reference: str) -> RunInput:
    """Return the input of the run given as `main/load#5`, `load#5` or `5`."""
    state = context.controller.state
    subject, number = names.split_run(reference if "#" in reference else f"#{reference}")
    if not number.isdecimal():
        hint = "use the form that `hw events` prints, such as main/load#5"
        raise Refused(f"cannot parse the run ID {reference!r}", hint=hint, code="bad_run")
    instances = names.resolve_all([subject], state.instances) if subject else targets
    if not set(instances) <= set(targets):
        raise Refused(
            f"cannot pass the input of {reference} to {targets[0]}: the run belongs to another unit", code="bad_run"
        )
    runs = [f"{name}#{int(number)}" for name in instances]
    for name in instances:
        last = state.instances[name].last
        if last is not None and last.id in runs:
            return _require_input(last.input)
    await context.history.wait_until_readable()
    notes = await context.history.latest(
        1, lambda note: note.data.get("run") in runs and note.kind in END_EVENTS, instances
    )
    if not notes:
        raise _unknown(state, instances, runs[0])
    if "input" in notes[-1].note.data:
        return msgspec.convert(notes[-1].note.data["input"], RunInput)
    run = str(notes[-1].note.data["run"])
    if notes[-1].note.kind == "RunEnded":
        hint = "Headworks keeps only the input of failed runs"
        raise Refused(f"cannot rerun {run}: it succeeded", hint=hint, code="no_input")
    return _require_input(RunInput(run))


def _unknown(state: State, instances: Iterable[str], run: str) -> NotFound:
    newest = max(state.instances[name].number for name in instances)
    is_running = any(
        active is not None and active.id == run for active in (state.instances[name].run for name in instances)
    )
    if is_running:
        return NotFound(f"cannot rerun {run}: it is still running", code="no_such_run")
    if names.run_number(run) > newest or newest == 0:
        return NotFound(f"cannot find the run {run}", hint=f"the latest run is #{newest}", code="no_such_run")
    return NotFound(
        f"cannot find {run}: it is no longer in the history",
        hint="show the retained history with `hw events`",
        code="no_such_run",
    )


def _require_input(run_input: RunInput) -> RunInput:
    if run_input.is_empty:
        hint = f"start a new run with `hw run {instance_of(run_input.run)}`"
        message = f"cannot rerun {run_input.run}: it had no records, files, arguments or scheduled time"
        raise Refused(message, hint=hint, code="no_input")
    return run_input


def _without_missing(streams: StreamsEngine, run_input: RunInput) -> RunInput:
    """The input without missing records and files. Raises Refused when all are missing."""
    trigger_input = run_input.trigger_input
    if trigger_input is None or not trigger_input.items:
        return run_input
    if trigger_input.is_files:
        directory = watched_path(streams.home, trigger_input.source)
        remaining = tuple(item for item in trigger_input.items if os.path.isfile(directory + unescape(item.place)))
        hint = "restore the files, or have the task read them from their new location"
    else:
        remaining = _remaining_records(streams, trigger_input)
        hint = "the records were deleted by the topic's `retention`, or the topic was recreated"
    if not remaining:
        raise Refused(
            f"cannot rerun {run_input.run}: its input, {trigger_input}, no longer exists",
            hint=hint,
            code="records_gone",
        )
    return msgspec.structs.replace(run_input, trigger_input=msgspec.structs.replace(trigger_input, items=remaining))


def _remaining_records(streams: StreamsEngine, trigger_input: TriggerInput) -> tuple[InputItem, ...]:
    items = {(int(item.place), item.number): item for item in trigger_input.items}
    remaining = []
    for line in reread(streams, trigger_input):
        record = msgspec.json.decode(line)
        item = items[record["partition"], record["offset"]]
        if abs(record["time"] - item.at) <= CLOCK_TOLERANCE_S:
            remaining.append(item)
    return tuple(remaining)
