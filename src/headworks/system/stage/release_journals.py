"""The copies of release journals (`model/releases/record_spans.py`) in the memory of stages.

A restored stage examines its own journal. If the restored release lacks the stage or its target, nobody would, so the
system process reports those results. In a cluster, the restored stage may run on another node.
"""

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.connector_api.registry import ARCHIVE_KINDS, TARGETS, local_path, parse_with_placeholders, shown_address
from headworks.core.releases.deployed_apps import release_of
from headworks.core.releases.verdicts import restored_release
from headworks.errors import Error
from headworks.model.cluster.assignments import ClusterApp
from headworks.model.releases.record_spans import MEMORY_PREFIX, ReleaseJournal, parse_journal, time_text
from headworks.model.releases.releases import Release
from headworks.model.stage.specs import StageSpec
from headworks.model.state import State
from headworks.system.stage import memory
from headworks.system.stage.incidents import StageIncident, StageIncidents

Memory = Mapping[str, Mapping[str, str]]  # by the position name of the stage


def journals_in(stored: Memory, app: str) -> Iterator[ReleaseJournal]:
    """The journals of an app's stages."""
    for stage, entries in stored.items():
        if stage.startswith(f"{app}."):
            yield from (parse_journal(text) for key, text in entries.items() if key.startswith(MEMORY_PREFIX))


def known_stages(state: State) -> set[str]:
    """The position names of the declared stages, and of those in any known release."""
    declared = state.spec.units.values() if state.spec is not None else ()
    names = {unit.stage.position_name(unit.app, unit.name) for unit in declared if unit.stage is not None}
    return names.union(*map(_targets_by_stage, state.releases.values()))


def _targets_by_stage(release: Release | None) -> dict[str, tuple[str, ...]]:
    units = (*release.spec.units.values(), *release.elsewhere.values()) if release is not None else ()
    return {unit.stage.position_name(unit.app, unit.name): unit.stage.targets for unit in units if unit.stage}


async def report_abandoned(
    home: Path, state: State, cluster_apps: Mapping[str, ClusterApp], incidents: StageIncidents
) -> None:
    """Report each abandoned target once. If the disk is full, the next call tries again."""
    if not (candidates := list(with_abandoned_targets(state, cluster_apps))):
        return
    with suppress(Error):
        stored = await asyncio.to_thread(memory.load, home)
        for release, stage, restored_targets in candidates:
            entries = stored.get(stage, {})
            for key, text in entries.items():
                journal = parse_journal(text) if key.startswith(MEMORY_PREFIX) else ReleaseJournal()
                incident = _incident(journal, release) if journal.target not in restored_targets else None
                if incident is not None and entries.get(f"reported:{key}") != incident.key:
                    await incidents.add(f"{release.app}/{journal.stage}", incident)
                    reported = {f"reported:{key}": incident.key}
                    await asyncio.to_thread(memory.store, home, stage, reported, known_stages(state))


def with_abandoned_targets(
    state: State, cluster_apps: Mapping[str, ClusterApp]
) -> Iterator[tuple[Release, str, set[str]]]:
    """The stages that have lost a target in a finished rollback, with their remaining targets."""
    for release in state.releases.values():
        if release.restored is msgspec.UNSET or release.ended_at is None:
            continue
        if (app := cluster_apps.get(release.app)) is None:
            restored = _targets_by_stage(restored_release(state, release))
        elif app.rollout is None:
            restored = _targets_in_cluster(state, release, app)
        else:
            continue
        for stage, targets in _targets_by_stage(release).items():
            remaining = set(map(shown_address, restored.get(stage, ())))
            if not remaining.issuperset(map(shown_address, targets)):
                yield release, stage, remaining


def _targets_in_cluster(state: State, rejected: Release, app: ClusterApp) -> dict[str, tuple[str, ...]]:
    """The targets of the cluster's restored release whose stages find the journals that were written on this node.

    The node's own rollback does not tell: if the rejected release was its first, it has restored none.
    """
    number = next((ended.release for ended in reversed(app.ended) if ended.tried == rejected.number), app.current)
    restored = release_of(state, rejected.app, number) or restored_release(state, rejected)
    targets = {}
    for unit in (*restored.spec.units.values(), *restored.elsewhere.values()) if restored is not None else ():
        if (stage := unit.stage) is not None:
            local = state.unit(unit.full_name)
            is_here = local is not None and local.here != ()
            found = (target for target in stage.targets if is_here or _has_shared_journal(stage, target))
            targets[stage.position_name(unit.app, unit.name)] = tuple(found)
    return targets


def _has_shared_journal(stage: StageSpec, target: str) -> bool:
    """See `stage/releases/journal_store.py`."""
    address = parse_with_placeholders(target)
    if address.in_kafka or (TARGETS[address.kind].scheme.slots and address.kind not in ARCHIVE_KINDS):
        return not local_path(target)
    return parse_with_placeholders(stage.source).in_kafka


def _incident(journal: ReleaseJournal, release: Release) -> StageIncident | None:
    spans = [span for span in journal.spans if span.release == release.number and span.state == "trial"]
    if not any(span.has_output for span in spans) or release.ended_at is None:
        return None
    period = f"{time_text(spans[0].began_ms)} to {time_text(round(release.ended_at * 1000) + 999)}"
    text = (
        f"release {release.name} was rolled back after writing to {journal.target} ({period}); "
        "those results remain, because no restored stage writes there"
    )
    return StageIncident(f"abandoned:{journal.target}:{release.number}:{spans[0].began_ms}", text, release.ended_at)
