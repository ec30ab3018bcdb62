"""The platform as a whole, for `hw status`."""

from __future__ import annotations

import asyncio
import os
import socket
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import islice
from typing import Any

import msgspec

import headworks
from headworks.core.supervision import rollout
from headworks.model.conditions import Condition, merge_faults
from headworks.model.fault_tolerance import FaultTolerance, Redundancy, assess
from headworks.model.health import machine_problems
from headworks.model.merged_response import MergedResponse, on_the_node
from headworks.model.state import Status
from headworks.model.triggers import OnStart
from headworks.names import instance_of
from headworks.system.api import explanations, stages
from headworks.system.api.apps import upgrade_notes
from headworks.system.api.cluster_apps import without_node
from headworks.system.api.context import ApiContext
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.hanging_tasks import why_hanging
from headworks.system.api.logs import run_output
from headworks.system.api.nodes import removal
from headworks.system.api.pools import PoolShape, pool_shapes
from headworks.system.api.redundancy import redundancy_of
from headworks.system.api.services import warnings_of
from headworks.system.api.snapshot import GONE, Snapshot, counts, is_met, why_idle, why_late

OUTPUT_OF_MAX = 10  # instances
WAIT = frozenset({Status.WAITING, Status.SKIPPED})
NONE: Any = msgspec.field(default_factory=list)


class FailedOutput(msgspec.Struct, frozen=True):
    """The last lines of the run that tells why an instance does not work."""

    instance: str
    run: str
    lines: list[str]


class Platform(MergedResponse, frozen=True):
    """Answer of GET /v1/platform. `instances`: how many each node has, in answers of several."""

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
    unmet: list[str]  # wanted ≠ found, in words
    store: dict[str, Any]
    socket: str  # where units and people reach it
    shared: dict[str, list[str]]  # what units share: names of tables, by app
    bootstrap: str = ""  # where Kafka clients connect: the embedded broker or a cluster
    stopped: list[str] = NONE  # services that start with the platform, but were stopped by a person
    topics_trouble: str = ""  # why topics cannot be used as declared, a line for each; empty when all is well
    cluster: str = ""  # an external Kafka cluster: asked (not known yet), reached or away
    topics_warning: str = ""  # what may go wrong with topics in a cluster
    topics_pending: bool = False  # declared topics have yet to be created or changed
    damages: list[dict[str, str]] = NONE  # on the disk: `text` says what is lost, `fix` what to do
    without_node: list[str] = NONE  # instances that no node can take; `upgrades` has the reasons
    output: list[FailedOutput] = NONE  # of instances in `unmet` that do not wait for others
    machine: list[str] = NONE  # what is wrong with the machine: `hw health`
    upgrades: list[str] = NONE  # those on their way, and what was rolled back
    shared_store: str = ""  # why the store that all nodes share cannot be used, and what waits
    instances: dict[str, int] | msgspec.UnsetType = msgspec.UNSET
    pools: list[PoolShape] = NONE
    skipped: list[str] = NONE  # tasks with `skip: true`
    stage_problems: list[str] = NONE  # not in `unmet`: a cut uplink must not fail a start, a deploy or an upgrade
    stage_warnings: list[str] = NONE
    store_unreachable: bool = False  # a node cannot reach the shared store; `shared_store` has the details
    faults: list[Condition] = NONE  # problems that the state of no unit reveals
    data_warnings: list[str] = NONE  # overdue backups and unfinished service upgrades
    redundancy: Redundancy | None = None  # in the response of one cluster node
    fault_tolerance: FaultTolerance | None = None  # in the merged response of all nodes
    schema: str = "hw.status/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Platform], here: str, query: Mapping[str, str]) -> Platform:
        """See `MergedResponse`. What there is one of on each node, such as the home, is that of the first."""
        counts, troubles = Counter[str](), list[str]()
        for node, one in answers.items():
            counts.update(one.counts)
            if node != here and one.store["trouble"]:
                troubles.append(f"{node} cannot persist its state: {one.store['trouble']}")

        def of_all_nodes(texts: Callable[[Platform], Iterable[str]]) -> list[str]:
            return [on_the_node(text, node, here) for node, one in answers.items() for text in texts(one)]

        return msgspec.structs.replace(
            next(iter(answers.values())),
            counts=dict(counts),
            redundancy=None,
            fault_tolerance=assess({node: answer.redundancy for node, answer in answers.items()}, here, query),
            store_unreachable=any(answer.store_unreachable for answer in answers.values()),
            faults=merge_faults({node: answer.faults for node, answer in answers.items()}, here),
            unmet=[text for one in answers.values() for text in one.unmet],
            stage_problems=[text for one in answers.values() for text in one.stage_problems],
            stage_warnings=[text for answer in answers.values() for text in answer.stage_warnings],
            data_warnings=of_all_nodes(lambda answer: answer.data_warnings),
            stopped=[name for one in answers.values() for name in one.stopped],
            skipped=sorted({name for one in answers.values() for name in one.skipped}),
            topics_trouble="\n".join(of_all_nodes(lambda one: one.topics_trouble.splitlines())),
            damages=[
                {**damage, "text": on_the_node(damage["text"], node, here)}
                for node, one in answers.items()
                for damage in one.damages
            ],
            output=[output for one in answers.values() for output in one.output],
            machine=[*troubles, *of_all_nodes(lambda one: one.machine)],
            upgrades=list(dict.fromkeys(text for one in answers.values() for text in one.upgrades)),
            shared_store=next(iter(of_all_nodes(lambda one: filter(None, [one.shared_store]))), ""),
            instances={node: sum(one.counts.values()) for node, one in answers.items()},
            pools=[msgspec.structs.replace(pool, node=node) for node, one in answers.items() for pool in one.pools],
        )


@endpoint("GET", "/v1/platform", anywhere=True)
async def platform(context: ApiContext, http: Http) -> Platform:
    """Get a summary of the platform's status."""
    context.version.keep_launcher()  # each `hw up` asks this after it has written the settings of boot
    await context.boot_connection.refresh()
    snapshot = await context.snapshot()
    state, spec = snapshot.state, snapshot.state.spec
    # Together: in a busy process each of these waits some milliseconds for its thread.
    status, (shared, bootstrap, topics_trouble), damages, output, health, upgrades = await asyncio.gather(
        context.store.status(),
        asyncio.to_thread(lambda: (_shared(context), context.broker.bootstrap(), context.topics.trouble())),
        context.damage.known(),
        _failed_output(http, context, snapshot),
        context.health.measure(),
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
        unmet=unmet(snapshot),
        stopped=stopped(snapshot),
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
        topics_trouble=topics_trouble,
        cluster=context.topics.cluster,
        topics_warning=context.topics.warning(),
        topics_pending=context.topics.is_pending,
        damages=[damage._asdict() for damage in damages],
        output=output,
        machine=machine_problems(health),
        upgrades=upgrades,
        shared_store=removal(context.nodes) or context.nodes.store_trouble() or "",
        store_unreachable=bool(context.nodes.store_trouble()),
        pools=pool_shapes(state),
        redundancy=redundancy_of(context),
        data_warnings=await warnings_of(context),
        faults=context.controller.conditions.active(),
        stage_problems=stages.problems(context),
        stage_warnings=stages.warnings(context),
        skipped=sorted(name for name, unit in spec.units.items() if unit.skip) if spec is not None else [],
    )


async def _failed_output(http: Http, context: ApiContext, snapshot: Snapshot) -> list[FailedOutput]:
    instances = (snapshot.state.instances[name] for name in unmet_names(snapshot))
    runs = (explanations.failed_run(snapshot, instance) for instance in instances if instance.status not in WAIT)
    chosen = list(islice(filter(None, runs), OUTPUT_OF_MAX))
    found = await asyncio.gather(*(run_output(http, context.home, run) for run in chosen))
    return [FailedOutput(instance_of(run), run, lines) for run, lines in zip(chosen, found, strict=True) if lines]


def _shared(context: ApiContext) -> dict[str, list[str]]:
    spec, files = context.controller.state.spec, context.unit_data.tables.files
    apps = sorted({unit.app for unit in spec.units.values()}) if spec is not None else []
    return {app: names for app in apps if (names := files.names(app))}


def unmet(snapshot: Snapshot) -> list[str]:
    """Every instance whose found state is not the wanted one, with the reason."""
    return [f"{name} {reason}" for name, reason in sorted(_unmet(snapshot))]


def unmet_names(snapshot: Snapshot) -> list[str]:
    """The names of the same instances."""
    return [name for name, _ in sorted(_unmet(snapshot))]


def _unmet(snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    state = snapshot.state
    specs = state.spec.units if state.spec is not None else {}
    for name, found in state.instances.items():
        spec = specs.get(found.unit)
        if found.run is not None and found.run.id in snapshot.gone:
            yield name, f"{Status.UNKNOWN.phrase}: {GONE}"
        elif not is_met(found, spec.kind if spec is not None else "service"):
            yield name, f"{found.status.phrase}: {found.reason}"
        elif reason := why_idle(state, found):
            yield name, f"cannot start runs: {reason}"
        elif hangs := why_hanging(state, found, snapshot.now):
            yield name, f"hangs: {hangs}"
        elif late := why_late(state, found):
            yield name, f"is late: {late}"
        elif (update := rollout.update_progress(state, found, snapshot.now)) is not None and update.state == "stopped":
            yield name, f"keeps the previous configuration because {update.reason}"


def stopped(snapshot: Snapshot) -> list[str]:
    """Services that start with the platform, but were stopped by a person: they stay stopped at the next start."""
    units = snapshot.state.spec.units if snapshot.state.spec is not None else {}
    starting = {name for name, spec in units.items() if spec.kind == "service" and OnStart() in spec.triggers}
    found = snapshot.state.instances.values()
    return sorted(one.name for one in found if not one.up and not one.held and one.unit in starting)
