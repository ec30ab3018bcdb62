"""Hints about mismatches between a configuration and this machine: missing directories and other time zones.

Neither is an error: a directory may be created later, and schedules may be meant for another location. Called by
`cli/commands/configuration.py` before a change, and by `drift.py` for the applied configuration.
"""

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from datetime import datetime
from pathlib import Path

from headworks.config.reading.applied_from import shortest_path
from headworks.foundation.sizes import first_few
from headworks.names import short
from headworks.operations.applied_files import watched_directories
lazy from headworks.config import Loaded
lazy from headworks.foundation.file_timeouts import map_with_timeout
lazy from headworks.host.glob_listing import Listing
lazy from headworks.model.scheduling.triggers import Cron, Hours, any_case
lazy from headworks.model.specs import UnitSpec
lazy from headworks.operations.local_zone import local_zone
lazy from headworks.schedules.zones import zone_info

STAT_TIMEOUT_S = 1.0  # timeout for a directory on a network drive
NAMES_SHOWN_MAX = 5
_SHELL_SYNTAX = re.compile(r"/(~|\$(\w+))/")


def missing_directories(folders: Mapping[str, Sequence[str]], unit: str = "") -> Iterator[str]:
    """A hint for each directory that does not exist, optionally limited to one unit."""
    selected = [directory for directory, names in folders.items() if not unit or unit in names]
    for directory, exists in zip(
        selected, map_with_timeout(os.path.isdir, selected, STAT_TIMEOUT_S) if selected else (), strict=True
    ):
        if exists is False:
            names = [short(name) for name in folders[directory]]
            shown = shortest_path(directory.rstrip("/"))
            waits = f"{first_few(names, NAMES_SHOWN_MAX)} {'wait' if len(names) > 1 else 'waits'}"
            remedy = f"run `mkdir {'-p ' if '/' in shown else ''}{shlex.quote(shown)}`"
            if shell_syntax := _SHELL_SYNTAX.search(directory):  # the user expected shell expansion
                remedy = f"`{shell_syntax[1]}` is not expanded, use `${{env:{shell_syntax[2] or 'HOME'}}}`"
            yield f"{waits} for files in {shown}, which does not exist; {remedy}"


def other_cases(patterns: Iterable[tuple[str, str]]) -> Iterator[str]:
    """A hint for each pattern that misses a file only because of letter case, as is common with devices and Windows."""
    for mismatch in map_with_timeout(_case_mismatch, list(patterns), STAT_TIMEOUT_S):
        if isinstance(mismatch, str) and mismatch:
            yield f"{mismatch}; set `ignore_case: true` on the trigger to match it"


def _case_mismatch(trigger: tuple[str, str]) -> str:
    directory, pattern = trigger
    matches = {path for path, _ in Listing(directory, pattern)}
    missed = next((path for path, _ in Listing(directory, any_case(pattern)) if path not in matches), None)
    return "" if missed is None else f"{missed} does not match {pattern}"


def hints(loaded: Loaded) -> Iterator[str]:
    """The hints for a configuration that is being planned or applied."""
    yield from missing_directories(watched_directories(loaded.spec.units.values()))
    if not any(re.search(r"^zone:", Path(file).read_text("utf-8", "replace"), re.MULTILINE) for file in loaded.files):
        local = local_zone()
        if others := other_zones(loaded.spec.units.values(), local):
            yield (
                f"schedules use {others[0]}, but the local time zone is {local}; set a top-level `zone: {local}` to "
                "use local time"
            )


def other_zones(units: Iterable[UnitSpec], usual: str) -> list[str]:
    """The zones of schedules whose UTC offsets differ from those of the `usual` zone."""
    zones = dict[str, None]()
    for unit in units:
        due = [unit.finish_by.at] if unit.finish_by is not None else []
        for trigger in (*unit.triggers, *due):
            if isinstance(trigger, Cron):
                zones[trigger.zone] = None
            elif isinstance(trigger, Hours):
                zones[trigger.window.zone] = None
    return [zone for zone in zones if _offsets(zone) != _offsets(usual)]


def _offsets(zone: str) -> list[object]:
    """The UTC offsets of a zone in winter and in summer."""
    year = datetime.now().year
    return [datetime(year, month, 1, tzinfo=zone_info(zone)).utcoffset() for month in (1, 7)]
