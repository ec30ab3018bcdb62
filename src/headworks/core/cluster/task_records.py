"""Task failover: the record that a node publishes for a movable task, and how the next node resumes from it.

Before a run of such a task starts, its trigger state, pending starts and the run itself are in the cluster store. The
next node adopts them as its own state. The scheduled time at which the first node failed is therefore run or handled by
`missed:`, retries continue, and input resumes from the last position.

A run that was starting or alive when its node failed has an unknown exit, as after a power failure. `rerun_safe`
decides whether it is repeated.

Called by `leases.py`; `system/cluster/leases/unit_leases.py` writes and reads the records.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from headworks.core.apply_config import rearmed
from headworks.core.draft import Draft, put_instance, put_request, put_trigger_state, record_event
from headworks.core.supervision.operator_requests import repeat_unhold
from headworks.model.cluster.leases import TaskRecord
from headworks.model.events import RunEnded
from headworks.model.specs import UnitSpec
from headworks.model.state import Exit, Instance, Now, Run, Start, State, TriggerState

STEADY = {  # fields with monotonic times, which are specific to each node
    "Instance": ("since_at", "again_at"),
    "Run": ("intended_at", "started_at", "ready_at", "more_until", "stop_at", "ended_at"),
    "Start": ("at", "not_before_at", "deadline_at"),
}


def record_of(state: State, spec: UnitSpec, node: str, now: Now) -> TaskRecord:
    """Build the record that another node needs to take over a task."""
    trigger_state = state.trigger_states.get(spec.full_name, TriggerState(spec.full_name))
    instances = tuple(state.instances[name] for name in spec.instance_names() if name in state.instances)
    requests = tuple(state.requests[id] for id in trigger_state.booked if id in state.requests)
    return TaskRecord(
        node, trigger_state.tenure, now, state.platform_start, spec.triggers, trigger_state, instances, requests
    )


def continue_task(draft: Draft, spec: UnitSpec, record: TaskRecord, tenure: str, now: Now) -> Iterator[RunEnded]:
    """Take over a task. Yields the exits of interrupted runs, which must be folded next."""
    ahead_s = (now.steady - now.wall) - (record.at.steady - record.at.wall)
    recorded = record.trigger_state
    trigger_state = (
        recorded if record.triggers == spec.triggers else rearmed(recorded, record.triggers, spec.triggers, now)
    )
    watched = {key: replace(entry, last_at=entry.last_at + ahead_s) for key, entry in trigger_state.watched.items()}
    if (local := draft.trigger_states.get(spec.full_name)) is not None:
        watched = local.watched | watched  # without a position, a trigger would skip to the end of its topic again
    has_started = recorded.platform_start == record.platform_start  # else its `on-start` trigger has not fired yet
    started = draft.platform_start if has_started else 0
    unpublished = {name: replace(run, node=run.node or record.node) for name, run in trigger_state.untold.items()}
    put_trigger_state(
        draft, replace(trigger_state, watched=watched, platform_start=started, tenure=tenure, untold=unpublished)
    )
    for request in record.requests:
        if request.id not in draft.requests:
            put_request(draft, request)
    for instance in record.instances:
        if instance.name in draft.instances and spec.has_instance(instance.name):
            yield from _continue_instance(draft, instance, record, ahead_s, now)
    text = f"{spec.full_name} moved to this node from {record.node}"
    if any(draft.instances[name].held for name in spec.instance_names()):
        text += " and is still held"
    record_event(draft, "TaskMoved", spec.full_name, now, text)


def _continue_instance(
    draft: Draft, recorded: Instance, record: TaskRecord, ahead_s: float, now: Now
) -> Iterator[RunEnded]:
    local = draft.instances[recorded.name]

    def localized(run: Run | None) -> Run | None:
        if run is None:
            return None
        is_same = run.platform_start == record.platform_start
        return replace(_to_local_clock(run, ahead_s), platform_start=draft.platform_start if is_same else 0)

    starts = tuple(_to_local_clock(start, ahead_s) for start in recorded.starts)
    requested = tuple(start for start in local.starts if start.request is not None)  # requested before the takeover
    recent = tuple(at + ahead_s for at in recorded.recent)
    run = localized(recorded.run)
    new = replace(
        _to_local_clock(recorded, ahead_s), run=run, last=localized(recorded.last), starts=(*starts, *requested),
        recent=recent, number=max(recorded.number, local.number), held=recorded.held or local.held, keeps="",
    )  # fmt: skip
    put_instance(draft, new)
    if not local.held:
        repeat_unhold(draft, new.name, now)
    if run is not None:
        yield RunEnded(run.id, Exit(known=False, detail=f"node {record.node} failed"))


def _to_local_clock[Value: (Instance, Run, Start)](value: Value, by_s: float) -> Value:
    """Convert a value's times to this node's monotonic clock."""
    instants = {name: at + by_s for name in STEADY[type(value).__name__] if (at := getattr(value, name))}
    return replace(value, **instants)
