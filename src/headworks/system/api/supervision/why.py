"""The endpoint behind `hw why`. The text comes from `views/explanations.py`."""

import msgspec

from headworks import names
from headworks.connector_api.registry import connectors_of
from headworks.core.health.process_failures import CRASHES
from headworks.core.health.unit_limits import explain_limits
from headworks.host.cgroups.run_group import group_of, usage_of
from headworks.model.cluster.merged_response import NodeResponse
from headworks.model.health.conditions import Condition
from headworks.model.health.faults import Fault, faults_among
from headworks.model.specs import UnitSpec
from headworks.model.stage.record_counts import RecordCounts
from headworks.names import instance_of
from headworks.system.api.alarms.alerts import AlertShape, alert_for
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.events.events import EventShape, event_shape
from headworks.system.api.logs.logs import run_output
from headworks.system.api.request_body import is_set
from headworks.system.api.supervision import inputs
from headworks.system.api.supervision.output_hints import hint
from headworks.system.api.supervision.units import unit_shape
from headworks.system.views import explanations

EVENTS_SHOWN = 10


class Why(NodeResponse, frozen=True):
    """Response of GET /v1/why/{name}. `because` lists the immediate cause first.

    `output` is the last lines of `output_of`, a failed or hanging run of this instance or of the one that blocks it.
    """

    instance: str
    wanted: str
    found: str
    since_at: float
    reason: str
    because: list[str]
    next: str
    events: list[EventShape]
    try_: str | None = msgspec.field(name="try", default=None)
    trouble: str = ""  # as in hw.ps/1
    description: str = ""
    output_of: str = ""
    output: list[str] = msgspec.field(default_factory=list)
    topics_trouble: str = ""  # why an external Kafka cluster, or the node with the topics, cannot be used
    cause: str = ""  # the meaning of that output, if it is a well-known message; also in `because`
    alert: AlertShape | None = None  # once an alert was raised
    faults: list[Fault] = msgspec.field(default_factory=list)  # platform faults that concern this unit
    conditions: list[Condition] = msgspec.field(default_factory=list)  # all that concern it, including those faults
    shared_store: str = ""  # why the cluster store is unavailable
    delivery: list[str] = msgspec.field(default_factory=list)  # the guarantees of a stage's source and targets
    records: dict[str, RecordCounts] = msgspec.field(default_factory=dict)  # of a stage's current run, by target
    schema: str = "hw.why/1"


@endpoint("GET", "/v1/why/{name:path}", role="viewer", query=("brief",), anywhere=True)
async def why(context: ApiContext, http: Http) -> Why:
    """Explain a unit's state.

    Of several instances, an unhealthy one is explained. `brief=1` is faster: it omits `events`, which may require a
    search of the history, and does not contact the node that stores the topics.
    """
    snapshot = await context.snapshot()
    matches = names.resolve(http.path_params["name"], snapshot.state.instances)
    shapes = {name: unit_shape(snapshot, snapshot.state.instances[name]) for name in matches}
    name = next((name for name, shape in shapes.items() if not shape.ok), matches[0])
    full_name = snapshot.state.instances[name].unit
    subjects = {name, full_name}
    shown = 0 if is_set(http, "brief") else EVENTS_SHOWN
    await context.history.wait_until_readable()
    events = await context.history.latest_about(shown, subjects)
    recent = [entry.note for entry in context.history.recent if entry.note.about in shapes]
    shape = shapes[name]
    outage, shared = context.topics.away or context.broker.away, context.node_topics.shared
    if not outage and shared is not None and not is_set(http, "brief") and (unit := snapshot.state.unit(name)):
        outage = await shared.outage_for(unit)
    if not is_set(http, "brief"):
        await context.survey.poll()
    await context.survey.update()
    conditions = [condition for condition in context.controller.conditions.all() if condition.concerns(full_name)]
    keeps_failing = any(item.run or item.id.startswith(f"{CRASHES}:") for item in conditions)
    is_repaired = shape.ok and shape.found == "ready" and not keeps_failing
    run = None if is_repaired else explanations.diagnostic_run(snapshot, name)
    output = await run_output(http, context.home, run) if run else []
    cause = await hint(output, snapshot.state.unit(instance_of(run))) if run else ""
    usage = usage_of(group_of(context.home, shape.run)) if shape.run else None
    limits = None if shape.limits is msgspec.UNSET else shape.limits
    return Why(
        instance=name,
        wanted=shape.wanted,
        found=shape.found,
        since_at=shape.since_at,
        reason=shape.reason,
        because=[
            *explanations.because(snapshot, name),
            *explain_limits(snapshot.state.instances[name], limits, usage),
            *inputs.rerun_hint(recent, full_name),
            *([cause] if cause else []),
        ],
        next=explanations.next_step(snapshot, name),
        events=[event_shape(entry) for entry in events],
        try_=explanations.suggested_command(snapshot, name),
        trouble=snapshot.trouble,
        description=shape.description,
        output_of=run if run and output else "",
        output=output,
        topics_trouble=outage,
        cause=cause,
        alert=await alert_for(context, name),
        faults=faults_among(conditions),
        conditions=conditions,
        shared_store=context.nodes.store_error() or "",
        delivery=_guarantees(snapshot.state.unit(name)),
        records=_record_counts(context, name),
    )


def _record_counts(context: ApiContext, instance: str) -> dict[str, RecordCounts]:
    reports = context.unit_data.stage_targets().get(instance, ())
    return {report.target: report.counts for report in reports if report.counts is not None}


def _guarantees(unit: UnitSpec | None) -> list[str]:
    if unit is None or unit.stage is None:
        return []
    return [f"{key} {address.shown}: {connector.guarantee}" for key, address, connector in connectors_of(unit.stage)]
