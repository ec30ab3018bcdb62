"""Fleet values: the check-ins that nodes write to the cluster store, and the canary label."""

from collections.abc import Mapping
from typing import Annotated

from msgspec import Meta, Struct

from headworks.model.cluster.fault_tolerance import SingleCopy
from headworks.model.health.conditions import Condition

CHECK_INS = "/checkin"
CONDITIONS_MAX = 20  # in one check-in; the last one counts any others
OMITTED_CONDITIONS = "conditions:more"  # the ID of that last one
COPIES_MAX = 20  # in one check-in
LATE_ALARMS_MAX = 20  # in one check-in; the last one counts any others
RESPONSE_S = 20.0  # a rollout skips an edge node that is silent for this long


class CheckIn(Struct, frozen=True, omit_defaults=True):
    """`/checkin/NODE`. Unlike a heartbeat it has no lease, so it outlasts the node's connection."""

    at: Annotated[float, Meta(ge=0)]  # the node's wall clock
    version: Annotated[str, Meta(max_length=100)]
    backlog: Annotated[int, Meta(ge=0, le=1 << 62)] | None  # undelivered records; None if a stage is not reporting
    conditions: Annotated[tuple[Condition, ...], Meta(max_length=CONDITIONS_MAX)] = ()
    notifies: Annotated[tuple[str, ...], Meta(max_length=100)] = ()  # the IDs of its destinations for alerts
    single_copy: Annotated[tuple[SingleCopy, ...], Meta(max_length=COPIES_MAX)] = ()
    alerts_digest: Annotated[str, Meta(max_length=100)] = ""  # of its offer in `core/alarms/alert_exchange.py`
    late_alarms: Annotated[tuple[Condition, ...], Meta(max_length=LATE_ALARMS_MAX)] = ()  # they replace `conditions`
    devices_digest: Annotated[str, Meta(max_length=100)] = ""  # of the keys of an edge node's devices
    sealing_key: Annotated[str, Meta(max_length=100)] = ""  # of an edge node; see `nodes/sealing.py`
    spans_revision: Annotated[int, Meta(ge=0, le=1 << 53)] = 0  # of its `signals/collection_log.py`

    def all_conditions(self) -> list[Condition]:
        """The current conditions, and the alarms that are reported late."""
        return list({condition.id: condition for condition in (*self.conditions, *self.late_alarms)}.values())


def abandoned_records(name: str, check_in: CheckIn | None, *, is_edge: bool, is_up: bool) -> str:
    """The warning for the removal of an edge node, or of a server with its own topics."""
    advice = "check `hw topic ls` and `hw topic lag` there before you delete its home"
    if not is_edge:
        return f"{name} has its own topics, which no other node stores; {advice}"
    if check_in is None or check_in.backlog is None or not is_up:
        return f"the current backlog of {name} is unknown, so it may have undelivered records; {advice}"
    return f"any records that {name} has not delivered yet stay on that node; {advice}"


def is_canary(labels: Mapping[str, str]) -> bool:
    """Whether a node with these labels is updated before the others of its role."""
    return labels.get("canary") == "true"
