"""The copies of release journals (`model/releases/record_spans.py`) in the memory of stages.

A restored stage examines its own journal. If the restored release lacks the stage or its target, nobody would, so the
system process reports those results.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.connector_api.registry import shown_address
from headworks.core.releases.verdicts import restored_release
from headworks.errors import Error
from headworks.model.releases.record_spans import MEMORY_PREFIX, ReleaseJournal, parse_journal, time_text
from headworks.model.releases.releases import Release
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


async def report_abandoned(home: Path, state: State, incidents: StageIncidents) -> None:
    """Report each abandoned target once. If the disk is full, the next call tries again."""
    if not (candidates := list(_with_abandoned_targets(state))):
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


def _with_abandoned_targets(state: State) -> Iterator[tuple[Release, str, set[str]]]:
    """The stages that have lost a target in a finished rollback, with their remaining targets."""
    for release in state.releases.values():
        if release.restored is msgspec.UNSET or release.ended_at is None:
            continue
        restored = _targets_by_stage(restored_release(state, release))
        for stage, targets in _targets_by_stage(release).items():
            remaining = set(map(shown_address, restored.get(stage, ())))
            if not remaining.issuperset(map(shown_address, targets)):
                yield release, stage, remaining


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
