"""Handles the leases of units that only one node at a time may start. Pure.

Such a unit has a lease in the cluster store, and the node that holds it starts the unit like any other. Without the
lease nothing starts (`dependencies.unmet`), and the reason identifies the holder or reports that the store is
unavailable. Boot itself kills a run whose lease expires (`hwboot/leases.py`), so nothing here is time-critical.

Called by `fold.py`; `system/cluster/leases/unit_leases.py` reports the events, and `placement.needs_lease` selects the
units.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from headworks.core.cluster.task_records import continue_task
from headworks.core.draft import (
    Draft,
    change_status,
    drop_starts,
    put_instance,
    put_trigger_state,
    record_event,
    trigger_name,
)
from headworks.core.supervision.restart import repeated_start
from headworks.model.events import LeaseLost, RunEnded, StartWithheld, UnitLeased
from headworks.model.keys import trigger_state_key
from headworks.model.state import Now, UnitLease
from headworks.names import instance_of


def unit_leased(draft: Draft, event: UnitLeased, now: Now) -> Iterator[RunEnded]:
    """Allow the unit to start here. Yields the exits of runs on its previous node, which must be folded next."""
    spec = draft.unit(event.unit)
    if spec is None:
        return
    draft.leases[event.unit] = UnitLease(event.token)
    if event.record is not None:
        yield from continue_task(draft, spec, event.record, event.tenure, now)
    elif event.tenure and (trigger_state := draft.trigger_states.get(event.unit)) is not None:
        put_trigger_state(draft, replace(trigger_state, tenure=event.tenure))
    _touch(draft, event.unit)


def lease_lost(draft: Draft, event: LeaseLost, now: Now) -> None:
    """Prevent the unit from starting on this node."""
    before = draft.leases.get(event.unit, UnitLease())
    draft.leases[event.unit] = UnitLease(0, event.reason, event.is_elsewhere)
    if before.token:
        record_event(draft, "LeaseLost", event.unit, now, f"{event.unit} lost its lease on this node: {event.reason}")
    _touch(draft, event.unit)


def lease_expiry_cause(draft: Draft, unit: str) -> str:
    """The stop cause for a run that boot killed because its lease expired."""
    reason = draft.leases.get(unit, UnitLease()).reason
    return f"lease expired ({reason or 'the node could not renew it'})"


def start_withheld(draft: Draft, event: StartWithheld, now: Now) -> None:
    """Turn a run that was not allowed to spawn back into a pending start."""
    instance = draft.instances.get(instance_of(event.run))
    if instance is None or instance.run is None or instance.run.id != event.run or instance.run.pid is not None:
        return
    run, start = instance.run, repeated_start(instance.run, instance.run.cause, now)
    instance = put_instance(draft, instance, run=None, starts=(start, *instance.starts))
    if run.stop_at is None:
        change_status(draft, instance, "wait", event.reason, now)
    else:
        instance = change_status(draft, instance, "rest", run.stop_cause, now)
        drop_starts(draft, instance, (start,), run.stop_cause, now)


def _touch(draft: Draft, unit: str) -> None:
    """Check the unit again. Rewriting its unchanged entry forces a commit, which publishes this state to readers."""
    draft.touched.add(trigger_name(unit))
    if unit in draft.trigger_states:
        draft.writes.add(trigger_state_key(unit))
    if (spec := draft.unit(unit)) is not None:
        draft.touched.update(spec.instance_names())
