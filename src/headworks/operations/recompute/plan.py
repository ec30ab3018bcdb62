"""Selects the stages and targets of a recompute. Pure.

Only stages that lead to a table or a local archive run at all, so no alarm or request is repeated.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from headworks.connector_api.registry import SOURCES, TARGETS, parse_address, shown_address
from headworks.errors import NotFound, Refused
from headworks.model.stage.graph import downstream, reachable
from headworks.model.stage.specs import StageSpec, without_topic_options
from headworks.records.sql.state import LAST_OUTPUT
from headworks.records.sql.statements import state_references
from headworks.stage.recompute.messages import IMPOSSIBLE, Job, Uncorrected
from headworks.stage.recompute.ranges import keeps_time


class Plan(NamedTuple):
    """Each job but the first reads a topic that exactly one earlier job writes."""

    jobs: list[Job]
    uncorrected: list[Uncorrected]

    @property
    def warnings(self) -> list[str]:
        """Live state keeps the old results."""
        return [
            f"the live state of {job.name} is not corrected, so `{LAST_OUTPUT}` continues from its old values"
            for job in self.jobs
            if state_references(job.spec.sql, job.spec.lookups).columns_of(LAST_OUTPUT)
        ]


def plan_of(specs: Mapping[str, StageSpec], first: str, selected: Collection[str] = ()) -> Plan:
    """`specs` has all stages, expanded from `first` on. `selected` limits the targets. Raises Refused or NotFound."""
    _check_source(first, specs[first])
    alarmless = {name: spec for name, spec in specs.items() if spec.rule is None}
    jobs = list[Job]()
    for name in reversed(downstream(alarmless, [first])):
        if job := _job_of(name, specs[name], jobs, selected):
            jobs.insert(0, job)
    corrected = {(job.name, target) for job in jobs for target in job.spec.targets if _is_correctable(target)}
    if unknown := {*selected} - {shown_address(target) for _, target in corrected}:
        message = f"cannot find the table or archive {min(unknown)[:200]} after {first}"
        raise NotFound(message, hint="omit --target to list the targets")
    if not jobs:
        message = f"cannot recompute {first}: its results reach no table or local archive on this node"
        raise Refused(message, hint="to send records again, use `hw stage replay`", code=IMPOSSIBLE)
    for job in jobs[1:]:
        _check_producers(job, specs)
    with_results = reachable(alarmless, [first])
    uncorrected = [
        Uncorrected(name, shown_address(target), _reason(target) if name in with_results else "alarms are not repeated")
        for name in reachable(specs, [first])
        for target in specs[name].targets
        if (name, target) not in corrected
    ]
    return Plan(jobs, uncorrected)


def _job_of(name: str, spec: StageSpec, later: Collection[Job], selected: Collection[str]) -> Job | None:
    readers = [job for job in later if job.spec.source in spec.target_topics]
    targets = tuple(
        target
        for target in spec.targets
        if any(job.spec.source == without_topic_options(target) for job in readers)
        or (_is_correctable(target) and (not selected or shown_address(target) in selected))
    )
    if not targets:
        return None
    keeps = keeps_time(spec) and all(job.keeps_time for job in readers)
    has_state = bool(state_references(spec.sql, spec.lookups).names)
    needs_history = has_state or not keeps or any(job.needs_history for job in readers)
    return Job(name, replace(spec, targets=targets, instances=1), keeps, needs_history)


def _is_correctable(target: str) -> bool:
    return bool(TARGETS[parse_address(target).kind].recompute)


def _reason(target: str) -> str:
    if _is_correctable(target):
        return "not selected with --target"
    return TARGETS[parse_address(target).kind].recompute_refusal


def _check_source(name: str, spec: StageSpec) -> None:
    if spec.rule is not None:
        raise Refused(f"cannot recompute {name}: it is an alert rule", hint="test the rule with `hw test`")
    source = parse_address(spec.source)
    if source.in_kafka or spec.raw:
        return
    connector, hint = SOURCES[source.kind], "start at a stage that reads its topic"
    if not (connector.replayable or connector.check_fields):
        hint += "; to keep future payloads, set `raw`"
    raise Refused(f"cannot recompute {name}: its source keeps no history", hint=hint, code=IMPOSSIBLE)


def _check_producers(job: Job, specs: Mapping[str, StageSpec]) -> None:
    topic = job.spec.source
    producers = sorted(name for name, spec in specs.items() if topic in spec.target_topics)
    if len(producers) > 1:
        message = f"cannot recompute {job.name}: several stages write to {topic} ({', '.join(producers)})"
        raise Refused(message, hint=f"exclude its targets with --target, or start at {job.name}", code=IMPOSSIBLE)
