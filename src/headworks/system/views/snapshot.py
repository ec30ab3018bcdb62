"""The last committed state, plus the volatile data that responses need. Pure.

Times in the state are on the monotonic clock; `Snapshot.wall` converts them to the current wall clock.

Read next: `api/supervision/units.py`, `explanations.py` (`hw why`).
"""

from collections import Counter
from collections.abc import Mapping

from msgspec import Struct, field

from headworks.model.state import Instance, Now, State, Status
from headworks.model.supervision.resource_limits import CgroupUsage
from headworks.names import split_app

GONE = "the process exited, but its exit could not be recorded"


class Snapshot(Struct, frozen=True):
    """A committed state at one moment."""

    state: State
    now: Now
    boot_up: bool = True
    usage: Mapping[str, tuple[float | None, int]] = field(default_factory=dict)  # by run: CPU in percent, bytes
    dropped: Mapping[str, int] = field(default_factory=dict)  # by instance: bytes of output that were lost
    trouble: str = ""  # why commits are failing; the state is then frozen at the last one
    gone: frozenset[str] = frozenset()  # runs in the state that have since exited
    cgroups: Mapping[str, CgroupUsage] = field(default_factory=dict)  # by run

    def cgroup_of(self, instance: Instance) -> CgroupUsage | None:
        """Return the measured cgroup usage of the instance's current run."""
        return self.cgroups.get(instance.run.id) if instance.run is not None else None

    def wall(self, steady: float | None) -> float | None:
        """Convert a monotonic time to the current wall clock."""
        return None if steady is None else round(steady + self.now.wall - self.now.steady, 3)


def actual_state(snapshot: Snapshot, instance: Instance) -> Status:
    """Return the instance's actual state, or UNKNOWN if its run cannot be confirmed."""
    run = instance.run
    return Status.UNKNOWN if run is not None and (not snapshot.boot_up or run.id in snapshot.gone) else instance.status


UP = frozenset({Status.READY, Status.RELOADING, Status.DONE})
IN_TRANSITION = frozenset({Status.STARTING, Status.STOPPING, Status.WAITING})
BROKEN = frozenset({Status.FAILED, Status.SKIPPED, Status.RETRYING})


def is_met(instance: Instance, kind: str) -> bool:
    """Whether the actual state matches the desired state."""
    if instance.held or not (instance.up or kind == "task"):
        return instance.run is None
    return instance.status not in BROKEN if kind == "task" else instance.status in UP


def is_deploying(snapshot: Snapshot, instance: Instance) -> bool:
    """Whether a service is in transition, without failures, while a deployment of its app is progressing."""
    if instance.failures or actual_state(snapshot, instance) not in IN_TRANSITION:
        return False
    spec = snapshot.state.unit(instance.unit)
    if spec is not None and spec.kind == "task":
        return False
    deployment = snapshot.state.deployments.get(split_app(instance.unit)[0])
    rollout = deployment.rollout if deployment is not None else None
    return rollout is not None and not rollout.paused and (rollout.is_asked_back or not rollout.is_back)


def late_reason(state: State, instance: Instance) -> str:
    """Describe the deadline that the task has missed and why, or return an empty string."""
    trigger_state = state.trigger_states.get(instance.unit)
    return trigger_state.late if trigger_state is not None else ""


def idle_reason(state: State, instance: Instance) -> str:
    """Return why the triggers of a movable task are inactive on all nodes, or an empty string."""
    spec, lease = state.unit(instance.unit), state.leases.get(instance.unit)
    if spec is None or spec.kind != "task" or not spec.leased or lease is None or lease.is_elsewhere:
        return ""
    return lease.reason


def counts(snapshot: Snapshot) -> dict[str, int]:
    """Count the instances in each state."""
    by_status = Counter(actual_state(snapshot, instance) for instance in snapshot.state.instances.values())
    return {status.value: count for status, count in by_status.items()}
