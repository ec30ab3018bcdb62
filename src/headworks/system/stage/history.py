"""The history by which stages with a table or an external source recognize their home.

It holds the epochs of the system process (`streams/epochs.py`), and the sources that stages had when a version with
claims first opened the home. Earlier versions stored positions without a writer or a source.

Read next: `stage/positions/`.
"""

from collections.abc import Iterable
from functools import cache
from pathlib import Path

import msgspec

from headworks.foundation import files
from headworks.foundation.addresses import strip_credentials
from headworks.foundation.json_files import read_json
from headworks.home import Layout
from headworks.host.process_log import log
from headworks.model.specs import UnitSpec
from headworks.model.stage.home import SourceChange, StageHome, plain_location
from headworks.nodes import topic_location
from headworks.streams.epochs import Epoch, with_new_epoch
from headworks.system.stage import memory as stage_memory
lazy from headworks.connector_api.registry import parse_address, plain_table

DETACHED = "this node has left its cluster; records are kept until you run `hw node join` or `hw node invite`"


class StageHistory(msgspec.Struct, frozen=True):
    """`legacy_sources`: the table and its address, by the position name of the stage."""

    epochs: list[Epoch] = []
    legacy_sources: dict[str, tuple[str, str]] = {}


def load(home: Path) -> StageHistory:
    """The stored history. If it is lost, stages ask where to continue."""
    return read_json(home / Layout.STAGE_HISTORY, StageHistory) or StageHistory()


def create(home: Path, units: Iterable[UnitSpec]) -> None:
    """Create the history if there is none. Call it before a new configuration is applied."""
    if not (home / Layout.STAGE_HISTORY).exists():
        sources = {
            unit.stage.position_name(unit.app, unit.name): _source_parts(unit.stage.source)
            for unit in units
            if unit.stage is not None
        }
        _append_epoch(home, StageHistory([], sources))


@cache
def current(home: Path) -> StageHistory:
    """The history with an epoch for this process, which begins at the first call."""
    return _append_epoch(home, load(home))


def _append_epoch(home: Path, history: StageHistory) -> StageHistory:
    """Start an epoch. Those of a stage's latest claim survive any number of starts with the target unreachable."""
    latest = with_new_epoch(history.epochs, home)
    claimed = {
        word for entries in stage_memory.load(home).values() for text in entries.values() for word in text.split()
    }
    older = [epoch for epoch in history.epochs if epoch.id in claimed and epoch not in latest]
    extended = StageHistory([*older, *latest], history.legacy_sources)
    try:
        files.replace(home / Layout.STAGE_HISTORY, msgspec.json.encode(extended), durable=True)
    except OSError as error:
        log(f"cannot write {Layout.STAGE_HISTORY}: {error.strerror}")
        return history
    return extended


def stage_home(home: Path, history: StageHistory, platform: str, unit: UnitSpec) -> StageHome:
    """Describe the home to a stage."""
    location, is_embedded = topic_location.read(home), unit.streams.startswith("embedded")
    is_detached = is_embedded and not location.here and (home / Layout.NODE_FORMER).exists()
    return StageHome(
        epochs=[epoch.id for epoch in history.epochs],
        restore=history.epochs[-1].restore if history.epochs else "",
        platform=platform,
        is_clustered=(home / Layout.NODE_IDENTITY).exists(),
        placement="" if unit.node is None else "every" if unit.node.every else "chosen",
        legacy_change=_legacy_change(history, unit),
        has_own_topics=is_embedded and location.role == "own",
        has_own_source=_reads_own_service(unit),
        shared_problem=DETACHED if is_detached else "",
    )


def _reads_own_service(unit: UnitSpec) -> bool:
    """The address of `from: service:NAME` refers to the password of the stage's account."""
    assert unit.stage is not None
    return any(not binding.node and binding.client.secret in unit.stage.source for binding in unit.bindings)


def _legacy_change(history: StageHistory, unit: UnitSpec) -> SourceChange | None:
    assert unit.stage is not None
    before = history.legacy_sources.get(unit.stage.position_name(unit.app, unit.name))
    if before is None:
        return None
    now = _source_parts(unit.stage.source)
    return "none" if now == before else "address" if now[0] == before[0] else "table"


def _source_parts(source: str) -> tuple[str, str]:
    try:
        address = parse_address(source)
    except ValueError:  # a variable stands for several parts
        return "", strip_credentials(source)
    return plain_table(address), f"{plain_location(address)} {address.options.get('by', '')}"
