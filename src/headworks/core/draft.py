"""The mutable state of one turn of the loop, and the functions that modify it.

`fold` copies its input and `decide` continues with the copy, so all other code can treat a state as immutable. These
functions track the changed store keys, the instances to check and the events to record. `core/turn.py` discards this
bookkeeping with the draft.
"""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec import field

from headworks.core.scheduling import pools
from headworks.core.supervision import lifecycle
from headworks.core.supervision.dependencies import is_observed_remotely, outlived_by
from headworks.model.actions import Effect, RecordFirings
from headworks.model.cluster.remote_dependencies import Reached, reached_name
from headworks.model.events import HistoryEvent
from headworks.model.keys import (
    deployment_key,
    instance_key,
    previous_key,
    release_key,
    request_key,
    trigger_state_key,
)
from headworks.model.releases.releases import Deployment, Release
from headworks.model.scheduling.trigger_input import TriggerInput
from headworks.model.scheduling.triggers import After, Data, File
from headworks.model.specs import UnitSpec
from headworks.model.state import Exit, Instance, Now, PreviousSpec, Request, Run, Start, State, Status, TriggerState
from headworks.names import instance_of

PLANNED_MAX = 100  # scheduled times listed in one event
INPUT_BYTES_MAX = 100_000  # total size of the input names in one event


class Draft(State):
    """A state, plus the changes made during this turn."""

    touched: set[str] = field(default_factory=set)  # names to check before the turn ends
    writes: set[str] = field(default_factory=set)  # this and the next two: see `core/turn.py`
    events: list[HistoryEvent] = field(default_factory=list)
    effects: list[Effect] = field(default_factory=list)
    copied_pools: set[str] = field(default_factory=set)  # pools no longer shared with the previous state

    def state(self) -> State:
        """The state without the bookkeeping."""
        return State(*msgspec.structs.astuple(self)[: len(State.__struct_fields__)])


def put_instance(draft: Draft, instance: Instance, **changes: Any) -> Instance:
    """Update an instance, and check its dependents if its status or runs have changed."""
    new = msgspec.structs.replace(instance, **changes) if changes else instance
    old = draft.instances.get(new.name)
    if new == old:
        return new
    draft.instances[new.name] = new
    draft.writes.add(instance_key(new.name))
    draft.touched.add(new.name)
    touch_proxied(draft, new.unit)
    if draft.pools:
        draft.touched.update(pools.update_pools(draft, draft.copied_pools, old, new))
    if any(start.replace != "no" for start in new.starts):
        draft.rolling.add(new.unit)
    if old is None or (old.status, old.run is None, old.up, old.held, len(old.starts), old.keeps) != (
        new.status, new.run is None, new.up, new.held, len(new.starts), new.keeps
    ):  # fmt: skip
        draft.touched.update(draft.index.dependents.get(new.unit, ()))
        if new.unit in draft.rolling:
            _touch_next(draft, new.unit)
        if new.run is None and (spec := draft.unit(new.unit)) is not None and spec.depends_on:
            draft.touched.update(outlived_by(draft, spec))
    return new


def touch_proxied(draft: Draft, unit: str) -> None:
    """Check all instances of a proxied service again, because they and its standby wait for each other."""
    if (spec := draft.unit(unit)) is not None and spec.proxy is not None:
        draft.touched.update(spec.instance_names(), filter(None, (spec.standby_name,)))


def instances_of(state: State, unit: str) -> Iterator[Instance]:
    """The configured instances of a unit, in order."""
    spec = state.unit(unit)
    for name in spec.instance_names() if spec is not None else ():
        if (instance := state.instances.get(name)) is not None:
            yield instance


def is_running(instance: Instance) -> bool:
    """Whether the instance has a run that is not being stopped."""
    return instance.run is not None and instance.run.stop_at is None


def _touch_next(draft: Draft, unit: str) -> None:
    """Touch the instances that may be next in a rolling update or restart."""
    instances, applied = list(instances_of(draft, unit)), draft.index.digests.get(unit)
    outdated = [
        instance
        for instance in instances
        if instance.keeps or (instance.run is not None and instance.run.digest != applied)
    ]
    restarting = [instance for instance in instances if any(start.replace != "no" for start in instance.starts)]
    for waiting in (outdated, restarting):
        down = [instance.name for instance in waiting if instance.status is not Status.READY]
        draft.touched.update(down or [instance.name for instance in waiting[-1:]])
    if unit in draft.previous:
        keep_previous(draft, unit, draft.previous[unit])
    if not outdated and not restarting:
        draft.rolling.discard(unit)


def keep_previous(draft: Draft, unit: str, known: Mapping[str, PreviousSpec]) -> None:
    """Keep the previous specs of a unit (by digest) that an instance still uses."""
    instances, applied = list(instances_of(draft, unit)), draft.index.digests.get(unit)
    if (spec := draft.unit(unit)) is not None and spec.proxy is not None:  # unconfigured instances may still serve
        instances = [instance for instance in draft.instances.values() if instance.unit == unit]
    used = {instance.keeps for instance in instances} | {
        instance.run.digest for instance in instances if instance.run is not None
    }
    kept = {digest: previous for digest, previous in known.items() if digest in used and digest != applied}
    before = draft.previous.pop(unit, {})
    draft.writes.update(
        previous_key(unit, digest) for digest in known.keys() | before if kept.get(digest) != before.get(digest)
    )
    if kept:
        draft.previous[unit] = kept


def change_status(draft: Draft, instance: Instance, name: str, reason: str, now: Now, **changes: Any) -> Instance:
    """Apply the lifecycle input `name` to an instance, with the reason for `hw why`."""
    status = lifecycle.follow(instance.status, name)
    if status is not instance.status:
        changes["since_at"] = now.steady
    return put_instance(draft, instance, status=status, reason=reason, **changes)


def put_trigger_state(draft: Draft, trigger_state: TriggerState) -> None:
    """Update a unit's trigger state."""
    old = draft.trigger_states.get(trigger_state.unit)
    if old != trigger_state:
        draft.trigger_states[trigger_state.unit] = trigger_state
        draft.writes.add(trigger_state_key(trigger_state.unit))
        draft.touched.add(trigger_name(trigger_state.unit))
        spec = draft.unit(trigger_state.unit)
        if spec is not None and (old.paused_until if old is not None else None) != trigger_state.paused_until:
            draft.touched.update(spec.instance_names())  # a pause also blocks pending starts


def notify_followers(draft: Draft, instance: Instance, run_id: str, conditions: set[str], now: Now) -> None:
    """Notify the `after` triggers that wait for this unit."""
    target = draft.unit(instance.unit)
    if target is not None and instance.name == target.standby_name:
        return
    if target is not None and target.awaited:
        _queue_for_remote_triggers(draft, instance, _reached(target, instance, run_id, conditions, now), conditions)
    for unit in draft.index.followers.get(instance.unit, ()):
        spec, trigger_state = draft.unit(unit), draft.trigger_states.get(unit)
        if spec is None or trigger_state is None or (target is not None and is_observed_remotely(draft, spec, target)):
            continue
        hits = {
            f"{number}:{instance.name}": run_id
            for number, trigger in enumerate(spec.triggers)
            if isinstance(trigger, After) and trigger.units.get(instance.unit) in conditions
        }
        if hits:
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, seen={**trigger_state.seen, **hits}))


def _reached(spec: UnitSpec, instance: Instance, run_id: str, conditions: set[str], now: Now) -> Reached:
    if instance.last is not None and instance.last.id == run_id:
        event = end_event(instance.last, now.wall)
        return Reached(run_id, now.wall, spec.version, event.kind, event.text, event.data)
    kind, text = ("RunReady", "is ready") if "ready" in conditions else ("RunStarted", "started")
    return Reached(run_id, now.wall, spec.version, kind, f"{run_id} {text}", {"run": run_id})


def _queue_for_remote_triggers(draft: Draft, instance: Instance, run: Reached, conditions: set[str]) -> None:
    """Keep a run for the triggers of other nodes, until it is published in the cluster store."""
    trigger_state, spec = draft.trigger_states.get(instance.unit), draft.unit(instance.unit)
    awaited = sorted(conditions.intersection(spec.awaited if spec is not None else ()))
    if trigger_state is not None and awaited:
        unpublished = {reached_name(instance.name, condition): run for condition in awaited}
        put_trigger_state(draft, msgspec.structs.replace(trigger_state, untold={**trigger_state.untold, **unpublished}))


def drop_starts(draft: Draft, instance: Instance, dropped: tuple[Start, ...], reason: str, now: Now) -> Instance:
    """Drop pending starts and record an event, because each was promised to a caller."""
    if not dropped:
        return instance
    planned = [start.nominal_at for start in dropped if start.nominal_at is not None]
    count_text = f"{len(dropped)} pending starts" if len(dropped) > 1 else f"pending start ({dropped[0].cause})"
    text = f"{count_text} dropped: {reason}"
    failed = instance.last if any(start.attempt > 1 for start in dropped) else None  # its retry is dropped
    data = {} if failed is None else {"run": failed.id, **rerun_input(failed)}
    record_event(
        draft, "StartDropped", instance.name, now, text, count=len(dropped), nominal_at=planned[:PLANNED_MAX], **data
    )
    for request_id in {start.request for start in dropped if start.request is not None}:
        request = draft.requests.get(request_id)
        if request is not None and request.status == "open":  # reported in the request's result
            number = sum(start.request == request_id for start in dropped)
            put_request(draft, msgspec.structs.replace(request, taken_back=request.taken_back + number))
    if failed is not None:
        notify_followers(draft, instance, failed.id, {"completed", "failed"}, now)
    instance = put_instance(draft, instance, starts=tuple(start for start in instance.starts if start not in dropped))
    for start in dropped:
        if start.has_new_input and start.trigger_input is not None:
            _return_input(draft, instance.unit, start.trigger_input)
    return instance


def _return_input(draft: Draft, unit: str, unused: TriggerInput) -> None:
    """Make the records or files of a dropped start pending again, unless another instance has them, too."""
    spec, trigger_state = draft.unit(unit), draft.trigger_states.get(unit)
    if spec is None or trigger_state is None:
        return
    others = (
        holder for instance in instances_of(draft, unit) for holder in (instance.run, instance.last, *instance.starts)
    )
    if any(holder is not None and holder.trigger_input == unused for holder in others):
        return
    for number, trigger in enumerate(spec.triggers):
        watched = trigger_state.watched.get(str(number))
        if (
            watched
            and isinstance(trigger, Data | File)
            and trigger.absent_s is None
            and trigger.source == unused.source
        ):
            rewritten = {item.place for item in watched.pending} if unused.is_files else ()
            pending = (*(item for item in unused.items if item.place not in rewritten), *watched.pending)
            pending = pending if unused.is_files else tuple(sorted(pending, key=lambda item: item.number))
            changed = {**trigger_state.watched, str(number): msgspec.structs.replace(watched, pending=pending)}
            put_trigger_state(draft, msgspec.structs.replace(trigger_state, watched=changed))
            return


def rerun_input(run: Run) -> dict[str, Any]:
    """Event data for `hw run --again`: the input of a failed run, and the run that this one repeats."""
    data: dict[str, Any] = {"again": run.again} if run.again else {}
    size = sum(len(item.place) for item in run.trigger_input.items) if run.trigger_input is not None else 0
    if not run.ok and not run.input.is_empty and size <= INPUT_BYTES_MAX:
        data["input"] = msgspec.to_builtins(run.input)
    return data


def without(starts: tuple[Start, ...], removed: Start) -> tuple[Start, ...]:
    """Return `starts` without the first occurrence of `removed`."""
    index = starts.index(removed)
    return (*starts[:index], *starts[index + 1 :])


def record_firings(draft: Draft, covered: RecordFirings, now: Now) -> None:
    """Record an event for fired or skipped scheduled times."""
    kind = "ScheduleSkipped" if covered.fate == "skipped" else "ScheduleFired"
    text = f"{covered.count} scheduled time{'s' if covered.count > 1 else ''} {covered.fate}: {covered.reason}"
    record_event(
        draft, kind, covered.unit, now, text,
        trigger=covered.trigger, first=covered.first, last=covered.last, count=covered.count, reason=covered.reason,
    )  # fmt: skip


def put_request(draft: Draft, request: Request) -> None:
    """Add or update a request."""
    draft.requests[request.id] = request
    draft.writes.add(request_key(request.id))


def put_deployment(draft: Draft, deployment: Deployment) -> None:
    """Add or update a deployed app."""
    draft.deployments[deployment.app] = deployment
    draft.writes.add(deployment_key(deployment.app))


def put_release(draft: Draft, release: Release) -> None:
    """Add or update a release."""
    draft.releases[release.id] = release
    draft.writes.add(release_key(release.id))


def record_event(draft: Draft, kind: str, subject: str, now: Now, text: str, **data: Any) -> None:
    """Record an event for `hw events` and the journals."""
    draft.events.append(HistoryEvent(kind, subject, now.wall, text, data))


def end_event(run: Run, at: float) -> HistoryEvent:
    """The event that describes a run's exit."""
    end, was_requested = run.exit or Exit(known=False), run.stop_at is not None and run.stop_kind == "asked"
    kind = "RunStopped" if was_requested else "RunEnded" if run.ok else "RunFailed"
    outcome = "stopped" if was_requested else "finished" if run.ok else "failed"
    text = f"{run.id} {outcome}: {run.stop_cause if was_requested else end}"
    data = {
        "run": run.id,
        "code": end.code,
        "signal": end.signal,
        "known": end.known,
        "oom": end.oom,
        "ran_s": run.ran_s,
    }
    if end.skipped:
        text, data = f"{run.id} was {end}; trigger: {run.cause}", {**data, "skipped": True}
    return HistoryEvent(kind, instance_of(run.id), at, text, data)


def trigger_name(unit: str) -> str:
    """The name that stands for a unit's triggers in `touched` and the timers."""
    return f"@{unit}"
