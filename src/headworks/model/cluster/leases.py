"""The entries of the cluster store for unit leases.

    /lease/APP/UNIT    UnitHolder    the node that may start the unit until its lease expires
    /task/APP/UNIT/N   TaskRecord    the state that another node needs to take over a task; written before each run

The creation revision of the first entry is the unit's fencing token.

Read next: `system/cluster/leases/unit_leases.py` writes them, and `core/cluster/leases.py` applies them on a node.
"""

from typing import NamedTuple

from msgspec import Struct

from headworks.model.scheduling.triggers import Trigger
from headworks.model.state import Instance, Now, Request, TriggerState

LEASES, TASKS = "/lease", "/task"
EPOCH_BITS = 40  # the epoch sits above the revision, so tokens still increase after a restore of the store


class UnitHolder(Struct, frozen=True):
    """The node that holds a unit's lease. `place` identifies its home and the current boot of its machine."""

    node: str
    place: str
    lease_s: float = 0.0


class TaskRecord(Struct, frozen=True):
    """A snapshot of a task's state on one node.

    `tenure` identifies the period in which that node owns the task, as in `TriggerState`. `triggers` are those that
    `trigger_state` refers to, and `requests` those that have scheduled a run.
    """

    node: str
    tenure: str
    at: Now
    platform_start: int
    triggers: tuple[Trigger, ...]
    trigger_state: TriggerState
    instances: tuple[Instance, ...]
    requests: tuple[Request, ...] = ()


class StartPermit(NamedTuple):
    """Permission to start a run. It must end at `until` (CLOCK_BOOTTIME), or may outlive its lease if that is 0."""

    token: int
    until: float


def fencing_token(epoch: int, revision: int) -> int:
    """A 64-bit number that increases with each new holder."""
    return (epoch << EPOCH_BITS) + revision
