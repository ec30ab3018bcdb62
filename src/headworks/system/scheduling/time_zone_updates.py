"""Detects new rules for a time zone that schedules use, as after an update of `tzdata`.

The loop caches many results of the old rules, so this process exits and boot starts a new one. No unit is interrupted.

Called by `__main__.py`. Read next: `schedules/zones.py`, which reads the rules.
"""

import asyncio
import zoneinfo
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from headworks.host.process_log import log
from headworks.model.scheduling.triggers import Cron, Hours
from headworks.model.state import State

POLL_INTERVAL_S = 600.0


async def watch_rules(state: Callable[[], State], leave: Callable[[], None], every_s: float = POLL_INTERVAL_S) -> None:
    """Call `leave` once, when the rules of a zone in use differ from those first seen."""
    known: dict[str, bytes] = {}
    while True:
        for zone in set(_zones(state())):
            rules = _rules(zone)
            if known.setdefault(zone, rules) != rules:
                log(f"the rules of time zone {zone} changed; restarting the system process to recompute schedules")
                leave()
                return
        await asyncio.sleep(every_s)


def _zones(state: State) -> Iterator[str]:
    for unit in state.spec.units.values() if state.spec is not None else ():
        for trigger in unit.triggers:
            if isinstance(trigger, Cron):
                yield trigger.zone
            elif isinstance(trigger, Hours):
                yield trigger.window.zone


def _rules(zone: str) -> bytes:
    """Read the system's file for a zone from Python's search path; empty if Python uses bundled rules."""
    for directory in zoneinfo.TZPATH:
        with suppress(OSError):
            return Path(directory, zone).read_bytes()
    return b""
