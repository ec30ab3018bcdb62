"""The releases of stages: the verdicts that a stage needs, and the records that each release has processed."""

import asyncio
from collections.abc import Iterator, Mapping
from itertools import groupby
from pathlib import Path
from typing import Self

import msgspec
from msgspec.structs import replace

from headworks.core.releases.deployed_apps import newest_release
from headworks.core.releases.stage_verdicts import verdicts_for
from headworks.errors import NotFound
from headworks.home import Layout
from headworks.model.cluster.merged_response import MergedResponse
from headworks.model.cluster.placement import may_move
from headworks.model.releases.record_spans import MEMORY_PREFIX, VERDICTS_PATH, ReleaseJournal, SpanState, Verdicts
from headworks.model.specs import UnitSpec
from headworks.system.api.context import ApiContext
from headworks.system.api.data.self import MEMORY_BYTES_MAX, Done
from headworks.system.api.endpoints import Http, endpoint
from headworks.system.api.request_body import body_of, unit_of
from headworks.system.stage import memory
from headworks.system.stage.release_journals import journals_in, known_stages


@endpoint("GET", VERDICTS_PATH)
async def verdicts(context: ApiContext, http: Http) -> Verdicts:
    """Get the release of the calling stage, and the releases of its app that are untested or were rejected."""
    caller, state, apps = unit_of(context, http), context.controller.state, context.nodes.apps
    is_clustered = apps.has(caller.app) if apps is not None else (Path(context.home) / Layout.NODE_IDENTITY).exists()
    cluster = apps.registry.apps.get(caller.app) if apps is not None and is_clustered else None
    instance = state.instances.get(caller.instance)
    if instance is None or (response := verdicts_for(state, instance, cluster)) is None:
        raise NotFound("cannot look up the release: this unit does not belong to a deployed app")
    node = context.nodes.identity.name if context.nodes.identity is not None else ""
    return replace(response, is_partial=is_clustered and cluster is None, node=node)


class ChangedJournals(msgspec.Struct, frozen=True):
    """Body of POST /v1/releases/journals. `stage` is a position name, and `journals` are entries of its memory."""

    stage: str
    journals: dict[str, str]


@endpoint("POST", "/v1/releases/journals", role="admin", body=ChangedJournals)
async def store_journals(context: ApiContext, http: Http) -> Done:
    """Store this node's copy of the release journals that `hw stage repair` has changed."""
    body, known = await body_of(http, ChangedJournals, MEMORY_BYTES_MAX), known_stages(context.controller.state)
    if body.stage not in known or not all(key.startswith(MEMORY_PREFIX) for key in body.journals):
        raise NotFound(f"cannot find these release journals of {body.stage[:80]}")
    await asyncio.to_thread(memory.store, Path(context.home), body.stage, body.journals, known)
    return Done()


class MovableStages(msgspec.Struct, frozen=True):
    """Response of GET /v1/releases/movable-stages."""

    stages: list[UnitSpec]
    schema: str = "hw.movable-stages/1"


@endpoint("GET", "/v1/releases/movable-stages", role="admin")
async def movable_stages(context: ApiContext, http: Http) -> MovableStages:
    """List the stages of deployed apps that run on other nodes and can move."""
    state = context.controller.state
    releases = filter(None, (newest_release(state, app) for app in state.deployments))
    units = (unit for release in releases for unit in release.elsewhere.values())
    return MovableStages([unit for unit in units if unit.stage is not None and may_move(unit.node)])


class ProcessedRange(msgspec.Struct, frozen=True):
    """The positions in one partition. `end` is exclusive, and null until another release continues there."""

    partition: int
    start: int
    end: int | None


class ProcessedRecords(msgspec.Struct, frozen=True):
    """The records that a release has processed for one target of a stage. `has_output`: it has written results."""

    release: int
    name: str
    stage: str
    source: str
    target: str
    ranges: list[ProcessedRange]
    began_at: float
    ended_at: float | None
    has_output: bool
    state: SpanState
    revision: int  # of the journal, of which a stage leaves a copy on each node that it has run on
    node: str = ""  # the last one; empty if the platform was not a cluster yet
    earlier_nodes: tuple[str, ...] = ()


class ReleaseRecords(MergedResponse, frozen=True):
    """Response of GET /v1/releases/records, oldest first. `has_stages`: a known release of the app has a stage."""

    records: list[ProcessedRecords]
    has_stages: bool
    schema: str = "hw.release-records/1"

    @classmethod
    def joined(cls, answers: Mapping[str, Self], here: str, query: Mapping[str, str]) -> Self:
        entries = [entry for answer in answers.values() for entry in answer.records]
        entries.sort(key=lambda entry: entry.revision)
        newest = {(entry.stage, entry.target, entry.release, entry.began_at): entry for entry in entries}
        return cls(
            sorted(newest.values(), key=lambda entry: entry.began_at),
            any(answer.has_stages for answer in answers.values()),
        )


@endpoint("GET", "/v1/releases/records", role="viewer", query=("app",), anywhere=True)
async def release_records(context: ApiContext, http: Http) -> ReleaseRecords:
    """List the records that each release of an app has processed in its stages."""
    stored = await asyncio.to_thread(memory.load, Path(context.home))
    app = http.query_params.get("app", "")
    journals = journals_in(stored, app)
    has_stages = any(name.startswith(f"{app}.") for name in known_stages(context.controller.state))
    entries = [entry for journal in journals for entry in _entries(journal)]
    return ReleaseRecords(sorted(entries, key=lambda entry: entry.began_at), has_stages)


def _entries(journal: ReleaseJournal) -> Iterator[ProcessedRecords]:
    for (release, source, began_ms), group in groupby(journal.spans, lambda at: (at.release, at.source, at.began_ms)):
        spans = list(group)
        yield ProcessedRecords(
            release=release,
            name=spans[0].name,
            stage=journal.stage,
            source=source,
            target=journal.target,
            ranges=[ProcessedRange(at.partition, at.start.offset, at.end.offset if at.end else None) for at in spans],
            began_at=began_ms / 1000,
            ended_at=spans[0].ended_ms / 1000 or None,
            has_output=any(span.has_output for span in spans),
            state=max(spans, key=lambda span: span.state != "kept").state,
            revision=journal.revision,
            node=spans[0].node,
            earlier_nodes=spans[0].earlier_nodes,
        )
