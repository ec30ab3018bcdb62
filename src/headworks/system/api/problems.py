"""Problems: what is not as it should be, each cause once, with what waits for it. For the console and for people.

One broken unit is one problem, however many units wait for it. The sentences are those of `hw why` (`explanations.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from itertools import islice

import msgspec

import headworks
from headworks.model.conditions import FAULT_KINDS, Condition, Kind
from headworks.model.fault_tolerance import FaultTolerance, Redundancy, assess
from headworks.model.faults import fault_id
from headworks.model.merged_response import MergedResponse, on_the_node
from headworks.names import instance_of, on_node, unit_of
from headworks.system.api import explanations
from headworks.system.api.alerts import AlertShape, alert_about
from headworks.system.api.apps import upgrade_notes
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.logs import run_output
from headworks.system.api.output_hints import hint
from headworks.system.api.platform import CONDITIONS_MAX, unmet_names
from headworks.system.api.redundancy import redundancy_of
from headworks.system.api.snapshot import Snapshot, is_deploying
from headworks.system.api.units import unit_shape

PROBLEMS_MAX = 50
EXPLAINED_MAX = 10  # with their last output
WAITING_MAX = 20  # named for each problem
LOOKED_AT_MAX = 10_000  # instances


class WaitingUnit(msgspec.Struct, frozen=True):
    """An instance that cannot run because of a problem."""

    instance: str
    found: str
    since_at: float


class Problem(msgspec.Struct, frozen=True):
    """A unit that is not as it should be, or that keeps others from running. `instance`: the one that is explained, of
    `instances` in the same trouble. The other fields are those of `hw.why/1`.
    """

    instance: str
    kind: str
    wanted: str
    found: str
    since_at: float
    failures: int
    because: list[str]
    next: str
    again_at: float | None
    try_: str | None = msgspec.field(name="try", default=None)
    instances: int = 1
    waiting: list[WaitingUnit] = []  # at most 20 of `waiting_count`
    waiting_count: int = 0
    output_of: str = ""
    output: list[str] = []
    cause: str = ""
    alert: AlertShape | None = None  # once people were told


class PlatformProblem(msgspec.Struct, frozen=True):
    """Something that concerns the whole platform. `fix`: what to do; `try`: a command that tells more."""

    text: str
    fix: str = ""
    try_: str = msgspec.field(name="try", default="hw doctor")
    fault: str = ""  # its ID, if the problem is a fault (`model/faults.py`)
    cluster_wide: bool = False
    id: str = ""  # this and the following fields are those of its condition
    kind: str = ""
    failed: bool = True
    node: str = ""


class Problems(MergedResponse, frozen=True):
    """Answer of GET /v1/problems. `count`: all problems with units; `unmet`: all instances that are not as wanted;
    `upgrades`: those that are on their way or were rolled back; `version`: of Headworks.
    """

    platform: list[PlatformProblem]
    problems: list[Problem]
    count: int
    unmet: int
    upgrades: list[str] = msgspec.field(default_factory=list)
    version: str = ""
    redundancy: Redundancy | None = None  # in the response of one cluster node
    fault_tolerance: FaultTolerance | None = None  # in the merged response of all nodes
    schema: str = "hw.problems/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Problems], here: str, query: Mapping[str, str]) -> Problems:
        """See `MergedResponse`."""
        platform: dict[str, PlatformProblem] = {}
        for node, answer in answers.items():
            for problem in answer.platform:
                if problem.node in answers:  # that node's own response is more recent
                    continue
                if node == here or problem.cluster_wide or problem.node:
                    platform.setdefault(problem.id or problem.fault or problem.text, problem)
                else:
                    text, command = on_the_node(problem.text, node, here), f"hw health --node {node}"
                    id = problem.id and on_node(problem.id.replace(f"@{node}", ""), node)
                    platform[text] = msgspec.structs.replace(problem, text=text, try_=command, id=id, node=node)
        return cls(
            list(platform.values()),
            [one for answer in answers.values() for one in answer.problems][:PROBLEMS_MAX],
            sum(answer.count for answer in answers.values()),
            sum(answer.unmet for answer in answers.values()),
            list(dict.fromkeys(text for answer in answers.values() for text in answer.upgrades)),
            next(iter(answers.values())).version,
            fault_tolerance=assess({node: answer.redundancy for node, answer in answers.items()}, here, query),
        )


@endpoint("GET", "/v1/problems", anywhere=True)
async def problems(context: ApiContext, http: Http) -> Problems:
    """List problems by root cause, with the instances that each one blocks."""
    snapshot, conditions = await context.survey.inspect()
    unmet = unmet_names(conditions)
    causes = await asyncio.to_thread(_causes, snapshot, unmet[:LOOKED_AT_MAX])
    found = [_problem(snapshot, names, waiting) for names, waiting in list(causes.values())[:PROBLEMS_MAX]]
    for number, one in enumerate(found[:EXPLAINED_MAX]):
        run = explanations.diagnostic_run(snapshot, one.instance)
        if run and (output := await run_output(http, context.home, run)):
            cause = await hint(output, snapshot.state.unit(instance_of(run)))
            found[number] = msgspec.structs.replace(one, output_of=run, output=output, cause=cause)
    own, upgrades = list(islice(_of_platform(conditions), CONDITIONS_MAX)), await upgrade_notes(context, snapshot)
    return Problems(
        own, found, len(causes), len(unmet), upgrades, headworks.__version__, redundancy=redundancy_of(context)
    )


def _causes(snapshot: Snapshot, unmet: list[str]) -> dict[str, tuple[list[str], list[str]]]:
    """By unit: its instances that are the cause of a problem, and those that wait for them. Units for which others wait
    come first.
    """
    found: dict[str, tuple[list[str], list[str]]] = {}
    for name in unmet:
        if is_deploying(snapshot, snapshot.state.instances[name]):
            continue
        cause = explanations.original_cause(snapshot, name)
        names, waiting = found.setdefault(unit_of(cause), ([], []))
        if cause not in names:
            names.append(cause)
        if cause != name:
            waiting.append(name)
    return dict(sorted(found.items(), key=lambda one: (not one[1][1], one[0])))


def _problem(snapshot: Snapshot, names: list[str], waiting: list[str]) -> Problem:
    instances = snapshot.state.instances
    shape = unit_shape(snapshot, instances[names[0]])
    return Problem(
        instance=names[0],
        kind=shape.kind,
        wanted=shape.wanted,
        found=shape.found,
        since_at=shape.since_at,
        failures=shape.failures,
        because=explanations.because(snapshot, names[0]),
        next=explanations.next_step(snapshot, names[0]),
        again_at=shape.again_at,
        try_=explanations.suggested_command(snapshot, names[0]),
        instances=len(names),
        waiting=[
            WaitingUnit(name, instances[name].status.value, snapshot.wall(instances[name].since_at) or 0.0)
            for name in waiting[:WAITING_MAX]
        ],
        waiting_count=len(waiting),
        alert=alert_about(snapshot.state, names[0]),
    )


def _of_platform(conditions: list[Condition]) -> Iterator[PlatformProblem]:
    """The conditions other than those of this node's units, which are explained separately."""
    for condition in conditions:
        if condition.kind != Kind.UNIT or condition.node:
            fault = fault_id(condition) if condition.kind in FAULT_KINDS else ""
            text = f"topics: {condition.text}" if condition.kind == Kind.TOPICS else condition.text
            fields = (condition.fix, condition.command, fault, condition.cluster_wide)
            yield PlatformProblem(text, *fields, condition.id, condition.kind, condition.failed, condition.node)
