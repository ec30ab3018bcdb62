"""The platform as a whole, for `hw status`."""

import asyncio
import os
import socket
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec

import headworks
from headworks.connector_api.stage_ends import has_end
from headworks.core.draft import instances_of
from headworks.host.offsite_status import OffsiteSummary, offsite_summary
from headworks.model.cluster.fault_tolerance import FaultTolerance, Redundancy, assess
from headworks.model.cluster.merged_response import MergedResponse, with_node_suffix
from headworks.model.health.conditions import IN_RESPONSE_MAX, Condition, Kind, merge_conditions, of_kind
from headworks.model.health.faults import Fault, faults_among, merge_faults
from headworks.model.offsite import offsite_settings
from headworks.model.scheduling.triggers import OnStart
from headworks.model.state import Status
from headworks.names import instance_of
from headworks.system.api.context import ApiContext
from headworks.system.api.deployment.apps import untested_services, upgrade_notes
from headworks.system.api.deployment.cluster_apps import without_node
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.logs.logs import run_output
from headworks.system.api.monitoring.redundancy import redundancy_of
from headworks.system.health.sources.nodes import CLUSTER_STORE
from headworks.system.processes.declared_topics import topics_trouble
from headworks.system.views import explanations
from headworks.system.views.pools import PoolShape, pool_shapes
from headworks.system.views.snapshot import Snapshot, counts

OUTPUT_OF_MAX = 10  # instances
WAIT = frozenset({Status.WAITING, Status.SKIPPED})
NONE: Any = msgspec.field(default_factory=list)


class FailedOutput(msgspec.Struct, frozen=True):
    """The last output of the run that explains an instance's failure."""

    instance: str
    run: str
    lines: list[str]


class Platform(MergedResponse, frozen=True):
    """Response of GET /v1/platform. In a merged response, `instances` has the count for each node."""

    platform: str | None
    home: str
    host: str
    version: str
    started_at: float
    system_pid: int
    boot: dict[str, Any]
    digest: str
    root: str
    platform_start: int
    counts: dict[str, int]  # instances by `found`
    unmet: list[str]  # instances that are not in their desired state, with the reason
    store: dict[str, Any]
    socket: str  # the API socket
    shared: dict[str, list[str]]  # names of the shared data tables, by app
    bootstrap: str = ""  # where Kafka clients connect: the embedded broker or a cluster
    stopped: list[str] = NONE  # services that start with the platform, but were stopped by a user
    topics_trouble: str = ""  # why topics cannot be used as declared, one line per topic
    cluster: str = ""  # an external Kafka cluster: `asked` (pending), `reached` or `away`
    topics_warning: str = ""  # risks to the topics in a cluster
    topics_pending: bool = False  # declared topics have yet to be created or changed
    unsubscribed: dict[str, str] = msgspec.field(default_factory=dict)  # starting MQTT stages, with any error
    damages: list[dict[str, str]] = NONE  # corruption on disk: `text` describes the loss, `fix` the remedy
    without_node: list[str] = NONE  # instances that no node can take; `upgrades` has the reasons
    output: list[FailedOutput] = NONE  # of instances in `unmet` that do not wait for others
    machine: list[str] = NONE  # machine problems, as in `hw health`
    upgrades: list[str] = NONE  # deployments in progress and rollbacks
    shared_store: str = ""  # why the cluster store is unavailable, and what that blocks
    instances: dict[str, int] | msgspec.UnsetType = msgspec.UNSET
    pools: list[PoolShape] = NONE
    skipped: list[str] = NONE  # tasks with `skip: true`
    stage_problems: list[str] = NONE  # not in `unmet`: a cut uplink must not fail a start, a deploy or an upgrade
    stage_warnings: list[str] = NONE
    stage_advice: list[str] = NONE  # doubtful results of queries, and revisions by servers; not conditions
    store_unreachable: bool = False  # a node cannot reach the cluster store; `shared_store` has the details
    faults: list[Fault] = NONE  # problems that the state of no unit reveals
    data_warnings: list[str] = NONE  # overdue backups and unfinished service upgrades
    offsite: list[OffsiteSummary] = NONE  # for each node with `backup:`
    conditions: list[Condition] = NONE  # every problem; the fields above that describe problems are views of it
    redundancy: Redundancy | None = None  # in the response of one cluster node
    fault_tolerance: FaultTolerance | None = None  # in the merged response of all nodes
    untested: list[str] = NONE  # services that have yet to run the smoke tests of their release; not conditions
    schema: str = "hw.status/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Platform], here: str, query: Mapping[str, str]) -> Platform:
        """Merge the nodes' status. Per-node fields, such as the home, come from the first response."""
        counts, problems = Counter[str](), list[str]()
        for node, response in answers.items():
            counts.update(response.counts)
            if node != here and response.store["trouble"]:
                problems.append(f"{node} cannot persist its state: {response.store['trouble']}")

        def of_all_nodes(texts: Callable[[Platform], Iterable[str]]) -> list[str]:
            return [
                with_node_suffix(text, node, here) for node, response in answers.items() for text in texts(response)
            ]

        return msgspec.structs.replace(
            next(iter(answers.values())),
            counts=dict(counts),
            redundancy=None,
            fault_tolerance=assess({node: answer.redundancy for node, answer in answers.items()}, here, query),
            store_unreachable=any(answer.store_unreachable for answer in answers.values()),
            faults=merge_faults({node: answer.faults for node, answer in answers.items()}, here),
            conditions=merge_conditions({node: answer.conditions for node, answer in answers.items()}, here),
            unmet=[text for response in answers.values() for text in response.unmet],
            stage_problems=[text for response in answers.values() for text in response.stage_problems],
            stage_warnings=[text for answer in answers.values() for text in answer.stage_warnings],
            stage_advice=of_all_nodes(lambda answer: answer.stage_advice),
            data_warnings=of_all_nodes(lambda answer: answer.data_warnings),
            offsite=[
                msgspec.structs.replace(item, node=node) for node, answer in answers.items() for item in answer.offsite
            ],
            stopped=[name for response in answers.values() for name in response.stopped],
            untested=[name for response in answers.values() for name in response.untested],
            skipped=sorted({name for response in answers.values() for name in response.skipped}),
            topics_trouble="\n".join(of_all_nodes(lambda response: response.topics_trouble.splitlines())),
            damages=[
                {**damage, "text": with_node_suffix(damage["text"], node, here)}
                for node, response in answers.items()
                for damage in response.damages
            ],
            output=[output for response in answers.values() for output in response.output],
            machine=[*problems, *of_all_nodes(lambda response: response.machine)],
            upgrades=list(dict.fromkeys(text for response in answers.values() for text in response.upgrades)),
            shared_store=next(iter(of_all_nodes(lambda response: filter(None, [response.shared_store]))), ""),
            instances={node: sum(response.counts.values()) for node, response in answers.items()},
            pools=[
                msgspec.structs.replace(pool, node=node)
                for node, response in answers.items()
                for pool in response.pools
            ],
        )


@endpoint("GET", "/v1/platform", role="viewer", anywhere=True)
async def platform(context: ApiContext, http: Http) -> Platform:
    """Get a summary of the platform's status."""
    context.version.keep_launcher()  # each `hw up` requests this after writing boot's settings
    await context.boot_connection.refresh()
    snapshot, conditions = await context.survey.inspect()
    state, spec = snapshot.state, snapshot.state.spec
    offsite = offsite_settings(spec)
    # Run these concurrently: in a busy process, each waits several milliseconds for a thread.
    status, (shared, bootstrap), upgrades = await asyncio.gather(
        context.store.status(),
        asyncio.to_thread(lambda: (_shared(context), context.broker.bootstrap())),
        upgrade_notes(context, snapshot),
    )
    return Platform(
        platform=spec.name if spec is not None else None,
        home=context.home,
        host=socket.gethostname(),
        version=headworks.__version__,
        started_at=context.started_at,
        system_pid=os.getpid(),
        boot={
            "ok": context.boot_connection.up,
            **{name: context.boot_connection.hello.get(name) for name in ("pid", "version", "started_at", "system")},
        },
        digest=spec.digest if spec is not None else "",
        root=spec.root if spec is not None else "",
        platform_start=state.platform_start,
        counts=counts(snapshot),
        stopped=stopped(snapshot),
        untested=untested_services(state),
        without_node=without_node(context),
        store={
            "rev": status.rev,
            "size_bytes": status.size_bytes,
            "quota_bytes": status.quota_bytes,
            "trouble": snapshot.trouble,
        },
        socket=context.installation.socket,
        shared=shared,
        bootstrap=bootstrap,
        cluster=context.topics.cluster,
        topics_pending=context.topics.is_pending,
        unsubscribed=_unsubscribed(context),
        output=await _failed_output(http, context, snapshot, unmet_names(conditions)),
        upgrades=upgrades,
        pools=pool_shapes(state),
        redundancy=redundancy_of(context),
        offsite=[await asyncio.to_thread(offsite_summary, Path(context.home), offsite)] if offsite else [],
        conditions=[msgspec.structs.replace(condition, details=()) for condition in conditions[:IN_RESPONSE_MAX]],
        **_problem_fields(conditions),
        stage_advice=_stage_advice(context),
        skipped=sorted(name for name, unit in spec.units.items() if unit.skip) if spec is not None else [],
    )


def _unsubscribed(context: ApiContext) -> dict[str, str]:
    """Until a run has reported, the device table has nothing of its stage, or the status of the previous run."""
    state, devices, errors = context.controller.state, context.unit_data.devices, {}
    for unit in state.spec.units.values() if state.spec is not None else ():
        name = unit.full_name
        if not (unit.stage and has_end(unit, "from", lambda source: source.needs_subscription)):
            continue
        if any(instance.up and instance.run is not None for instance in instances_of(state, name)):
            problem, stage = devices.problem_of(name), devices.stages.get(name)
            if problem is None or stage is None or stage.status.is_starting or stage.status.is_stopped:
                errors[name] = problem or ""
    return errors


def _stage_advice(context: ApiContext) -> list[str]:
    lines = (
        f"{instance} warns: {report.advice}"
        for instance, reports in context.unit_data.stage_targets().items()
        for report in reports
        if report.advice
    )
    return list(dict.fromkeys(lines))[:IN_RESPONSE_MAX]


def _problem_fields(conditions: list[Condition]) -> dict[str, Any]:
    """The fields that each describe one kind of condition."""

    def lines(kind: Kind) -> list[str]:
        return [line for condition in of_kind(conditions, kind) for line in condition.details or (condition.text,)]

    return {
        "unmet": unmet(conditions),
        "topics_trouble": topics_trouble(conditions),
        "topics_warning": "; ".join(lines(Kind.TOPICS_WARNING)),
        "damages": [{"text": damage.text, "fix": damage.fix} for damage in of_kind(conditions, Kind.DAMAGE)],
        "machine": lines(Kind.MACHINE),
        "shared_store": next(iter(lines(Kind.CLUSTER_STORE)), ""),
        "store_unreachable": any(condition.id == CLUSTER_STORE for condition in conditions),
        "data_warnings": lines(Kind.BACKUP),
        "faults": faults_among(conditions),
        "stage_problems": lines(Kind.STAGE),
        "stage_warnings": lines(Kind.STAGE_WARNING),
    }


async def _failed_output(http: Http, context: ApiContext, snapshot: Snapshot, names: list[str]) -> list[FailedOutput]:
    instances = (snapshot.state.instances[name] for name in names)
    runs = (explanations.failed_run(snapshot, instance) for instance in instances if instance.status not in WAIT)
    chosen = list(islice(filter(None, runs), OUTPUT_OF_MAX))
    outputs = await asyncio.gather(*(run_output(http, context.home, run) for run in chosen))
    return [FailedOutput(instance_of(run), run, lines) for run, lines in zip(chosen, outputs, strict=True) if lines]


def _shared(context: ApiContext) -> dict[str, list[str]]:
    spec, files = context.controller.state.spec, context.unit_data.tables.files
    apps = sorted({unit.app for unit in spec.units.values()}) if spec is not None else []
    return {app: names for app in apps if (names := files.names(app))}


def unmet(conditions: Iterable[Condition]) -> list[str]:
    """Every instance that is not in its desired state, with the reason."""
    return sorted(line for condition in of_kind(conditions, Kind.UNIT) for line in condition.details)


def unmet_names(conditions: Iterable[Condition]) -> list[str]:
    """The names of the same instances."""
    return [line.partition(" ")[0] for line in unmet(conditions)]


def stopped(snapshot: Snapshot) -> list[str]:
    """Return the services that start with the platform but were stopped by a user. They stay stopped on restart."""
    units = snapshot.state.spec.units if snapshot.state.spec is not None else {}
    starting = {name for name, spec in units.items() if spec.kind == "service" and OnStart() in spec.triggers}
    instances = snapshot.state.instances.values()
    return sorted(
        instance.name for instance in instances if not instance.up and not instance.held and instance.unit in starting
    )
