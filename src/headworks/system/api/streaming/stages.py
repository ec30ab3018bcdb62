"""The reachability and backlog of each stage target, as last reported by the running stages.

`stage/__main__.py` reports them over the unit channel. `hw status`, `hw topic lag` and `monitoring/metrics.py` show
them.
"""

from collections.abc import Iterator

import msgspec

from headworks import names
from headworks.errors import NotFound
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.stage.record_counts import FINAL_OUTCOMES, RecordCounts
from headworks.model.stage.specs import TargetState
from headworks.system.api.context import ApiContext
from headworks.system.api.data.self import Done
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, unit_of
from headworks.system.health.metrics import Sample
from headworks.system.stage.incidents import StageIncident

_TARGET_METRICS = {
    "headworks_stage_up": ("gauge", "1 if the stage can deliver records to the target"),
    "headworks_stage_waiting_records": ("gauge", "Records not yet delivered to the target"),
    "headworks_stage_oldest_waiting_seconds": ("gauge", "Age of the oldest undelivered record"),
    "headworks_stage_delivered_records_total": ("counter", "Records processed for the target in the current run"),
    "headworks_stage_dead_records_total": ("counter", "Records dead-lettered in the current run"),
    "headworks_stage_late_records_total": (
        "counter",
        "Records that arrived after their window closed, in the current run",
    ),
    "headworks_stage_lost_records_total": ("counter", "Records deleted by retention before they were read"),
}
METRICS = {
    **_TARGET_METRICS,
    "headworks_stage_received_records_total": ("counter", "Input records with an outcome in the current run"),
    "headworks_stage_outcome_records_total": ("counter", "Input records in the current run, by `outcome`"),
    "headworks_stage_pending_records": ("gauge", "Input records in open windows, which have no outcome yet"),
    "headworks_stage_delivered_unmatched_records_total": ("counter", "Delivered records that lacked a lookup row"),
    "headworks_stage_missed_input_total": ("counter", "Input that a live source missed in the current run, by `cause`"),
}


class Stages(msgspec.Struct, frozen=True):
    """Response of GET /v1/stages: the targets by instance."""

    stages: dict[str, list[TargetState]]
    schema: str = "hw.stages/1"


@endpoint("GET", "/v1/stages", role="viewer", ssh_only=True)
async def stages(context: ApiContext, http: Http) -> Stages:
    """List the targets of running stages, with their errors and lag."""
    return Stages(context.unit_data.stage_targets())


class IncidentReport(msgspec.Struct, frozen=True):
    """Body of POST /v1/self/stages/incidents."""

    key: str
    text: str


class AcknowledgedIncidents(msgspec.Struct, frozen=True):
    """Response of DELETE /v1/stages/incidents."""

    incidents: list[StageIncident]
    schema: str = "hw.stage.incidents/1"


@endpoint("POST", "/v1/self/stages/incidents", body=IncidentReport)
async def report_incident(context: ApiContext, http: Http) -> Done:
    """Record an incident of the calling stage, such as lost records."""
    stage = names.unit_of(unit_of(context, http).instance)
    if (spec := context.controller.state.unit(stage)) is None or spec.stage is None:
        raise NotFound("cannot record an incident: this unit is not a stage")
    report = await body_of(http, IncidentReport, 10_000)
    incident = StageIncident(report.key[:DETAIL_MAX], report.text[:DETAIL_MAX], context.clock.now().wall)
    await context.unit_data.incidents.add(stage, incident)
    return Done()


@endpoint("DELETE", "/v1/stages/incidents", role="admin", query=("stage",))
async def acknowledge_incidents(context: ApiContext, http: Http) -> AcknowledgedIncidents:
    """Acknowledge the incidents of a stage, another unit or a topic on this node."""
    name, node = names.split_node(http.query_params.get("stage", ""))
    if node not in ("", context.distribution.node):
        raise NotFound(f"cannot find incidents of `{name}@{node}` on this node", hint=f"run the command on {node}")
    incidents = await context.unit_data.incidents.acknowledge(name if "/" in name else f"main/{name}")
    if not incidents:
        raise NotFound(f"cannot find incidents of `{name}` on this node", hint="list incidents with `hw status`")
    return AcknowledgedIncidents(incidents)


def samples(context: ApiContext) -> Iterator[Sample]:
    """The metrics of all targets."""
    now = context.clock.now().wall
    for instance, targets in context.unit_data.stage_targets().items():
        for target in targets:
            age_s = max(0.0, now - target.since) if target.since else 0.0
            values = (
                not target.problem,
                target.waiting,
                age_s,
                target.delivered,
                target.dead,
                target.late,
                target.lost,
            )
            labels = {"instance": instance, "target": target.target}
            for name, value in zip(_TARGET_METRICS, values, strict=True):
                yield name, labels, value
            for cause, count in target.missed.items():
                yield "headworks_stage_missed_input_total", {**labels, "cause": cause}, count
            if target.counts is not None:
                yield from _count_samples(target.counts, labels)


def _count_samples(counts: RecordCounts, labels: dict[str, str]) -> Iterator[Sample]:
    yield "headworks_stage_received_records_total", labels, counts.received - counts.pending  # which can fall
    for outcome in FINAL_OUTCOMES:
        yield "headworks_stage_outcome_records_total", {**labels, "outcome": outcome}, getattr(counts, outcome)
    yield "headworks_stage_pending_records", labels, counts.pending
    yield "headworks_stage_delivered_unmatched_records_total", labels, counts.delivered_unmatched
