"""Lists problems by root cause, with the instances that each one blocks, for the console and users.

A broken unit is one problem, however many units depend on it. The text is that of `hw why` (`views/explanations.py`).
"""

import asyncio
from collections.abc import Iterator, Mapping
from itertools import islice

import msgspec

import headworks
from headworks.model.cluster.fault_tolerance import FaultTolerance, Redundancy, assess
from headworks.model.cluster.merged_response import MergedResponse, with_node_suffix
from headworks.model.health.conditions import FAULT_KINDS, IN_RESPONSE_MAX, Condition, Kind
from headworks.model.health.faults import fault_id
from headworks.names import instance_of, on_node, unit_of
from headworks.system.api.alarms.alerts import AlertShape, alert_for
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.apps import upgrade_notes
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.logs.logs import run_output
from headworks.system.api.monitoring.platform import unmet_names
from headworks.system.api.monitoring.redundancy import redundancy_of
from headworks.system.api.supervision.output_hints import hint
from headworks.system.api.supervision.units import unit_shape
from headworks.system.views import explanations
from headworks.system.views.snapshot import Snapshot, is_deploying

PROBLEMS_MAX = 50
EXPLAINED_MAX = 10  # problems that include their last output
WAITING_MAX = 20  # listed per problem
EXAMINED_MAX = 10_000  # instances


class WaitingUnit(msgspec.Struct, frozen=True):
    """An instance that cannot run because of a problem."""

    instance: str
    found: str
    since_at: float


class Problem(msgspec.Struct, frozen=True):
    """A unit that is not in its desired state, or that blocks others.

    `instance` is the one explained, out of `instances` with the same problem. The other fields are as in `hw.why/1`.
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
    alert: AlertShape | None = None  # once an alert was raised


class PlatformProblem(msgspec.Struct, frozen=True):
    """A platform-wide problem. `fix` is the remedy, and `try` a command that shows more detail."""

    text: str
    fix: str = ""
    try_: str = msgspec.field(name="try", default="hw doctor")
    fault: str = ""  # its ID, if the problem is a fault (`model/health/faults.py`)
    cluster_wide: bool = False
    id: str = ""  # this and the following fields are those of its condition
    kind: str = ""
    failed: bool = True
    node: str = ""


class Problems(MergedResponse, frozen=True):
    """Response of GET /v1/problems.

    `count` is the total number of unit problems, and `unmet` that of instances not in their desired state. `upgrades`
    describes deployments in progress and rollbacks. `version` is the Headworks version.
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
        """Merge the nodes' problems, listing each cluster-wide one once."""
        platform: dict[str, PlatformProblem] = {}
        for node, response in answers.items():
            for problem in response.platform:
                if problem.node in answers:  # that node's own response is more recent
                    continue
                if node == here or problem.cluster_wide or problem.node:
                    platform.setdefault(problem.id or problem.fault or problem.text, problem)
                else:
                    text, command = with_node_suffix(problem.text, node, here), f"hw health --node {node}"
                    id = problem.id and on_node(problem.id.replace(f"@{node}", ""), node)
                    platform[text] = msgspec.structs.replace(problem, text=text, try_=command, id=id, node=node)
        return cls(
            list(platform.values()),
            [unit_problem for response in answers.values() for unit_problem in response.problems][:PROBLEMS_MAX],
            sum(response.count for response in answers.values()),
            sum(response.unmet for response in answers.values()),
            list(dict.fromkeys(text for response in answers.values() for text in response.upgrades)),
            next(iter(answers.values())).version,
            fault_tolerance=assess({node: response.redundancy for node, response in answers.items()}, here, query),
        )


@endpoint("GET", "/v1/problems", role="viewer", anywhere=True)
async def problems(context: ApiContext, http: Http) -> Problems:
    """List problems by root cause, with the instances that each one blocks."""
    snapshot, conditions = await context.survey.inspect()
    unmet = unmet_names(conditions)
    causes = await asyncio.to_thread(_causes, snapshot, unmet[:EXAMINED_MAX])
    listed = [
        _problem(snapshot, names, waiting, await alert_for(context, names[0]))
        for names, waiting in list(causes.values())[:PROBLEMS_MAX]
    ]
    for number, problem in enumerate(listed[:EXPLAINED_MAX]):
        run = explanations.diagnostic_run(snapshot, problem.instance)
        if run and (output := await run_output(http, context.home, run)):
            cause = await hint(output, snapshot.state.unit(instance_of(run)))
            listed[number] = msgspec.structs.replace(problem, output_of=run, output=output, cause=cause)
    platform_problems, upgrades = (
        list(islice(_platform_problems(conditions), IN_RESPONSE_MAX)),
        await upgrade_notes(context, snapshot),
    )
    return Problems(
        platform_problems,
        listed,
        len(causes),
        len(unmet),
        upgrades,
        headworks.__version__,
        redundancy=redundancy_of(context),
    )


def _causes(snapshot: Snapshot, unmet: list[str]) -> dict[str, tuple[list[str], list[str]]]:
    """Map each unit to its root-cause instances and the instances that they block. Blocking units come first."""
    by_unit: dict[str, tuple[list[str], list[str]]] = {}
    for name in unmet:
        if is_deploying(snapshot, snapshot.state.instances[name]):
            continue
        cause = explanations.root_cause(snapshot, name)
        names, waiting = by_unit.setdefault(unit_of(cause), ([], []))
        if cause not in names:
            names.append(cause)
        if cause != name:
            waiting.append(name)
    return dict(sorted(by_unit.items(), key=lambda entry: (not entry[1][1], entry[0])))


def _problem(snapshot: Snapshot, names: list[str], waiting: list[str], alert: AlertShape | None) -> Problem:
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
        alert=alert,
    )


def _platform_problems(conditions: list[Condition]) -> Iterator[PlatformProblem]:
    """The conditions other than those of this node's units, which are explained separately."""
    for condition in conditions:
        if condition.kind == Kind.STAGE_WARNING and condition.pending:
            continue  # it only sums up devices, each of which is listed
        if condition.kind != Kind.UNIT or condition.node:
            fault = fault_id(condition) if condition.kind in FAULT_KINDS else ""
            text = f"topics: {condition.text}" if condition.kind == Kind.TOPICS else condition.text
            fields = (condition.fix, condition.command, fault, condition.cluster_wide)
            yield PlatformProblem(text, *fields, condition.id, condition.kind, condition.failed, condition.node)
