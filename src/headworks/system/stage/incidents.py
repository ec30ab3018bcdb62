"""Stores the incidents that stages report (`stage/incidents.py`), and the records that other readers have missed
(`reader_losses.py`).

Each is a condition until an operator acknowledges it, also after restarts of the unit or platform. A loss that
is only suspected is a warning, and also expires.
"""

import asyncio
import logging
import zlib
from datetime import datetime, tzinfo
from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from headworks.errors import Unavailable
from headworks.foundation import files
from headworks.home import Layout, saved_zone
from headworks.model.health.conditions import Condition, ConditionRegistry, Kind
from headworks.names import short

INCIDENTS_MAX = 10  # per stage; older ones remain only in its log
LOG_KEY = "log"  # the first part of the key of an incident from `incident_log`
SKIP_KEY = "retention-skip"  # the same for a suspected loss, whose key is the ID of its condition
SUSPECTED_S = 3600.0


class StageIncident(msgspec.Struct, frozen=True):
    """One incident. A later one of the same stage with the same `key` replaces it."""

    key: str
    text: str
    at: float
    about: Literal["stage", "unit", "topic"] = "stage"  # a topic stands for its readers that are not local units
    records: int = 0  # that were missed, if a later incident may add to them

    @property
    def is_suspected(self) -> bool:
        """Whether the records may have been read after all."""
        return self.key.startswith(f"{SKIP_KEY}:")

    def has_expired(self, now: float) -> bool:
        """A clock that was set back does not prolong a warning indefinitely."""
        return self.is_suspected and abs(now - self.at) >= SUSPECTED_S


class StageIncidents:
    """The unacknowledged incidents of this node, by the full name of the unit, or by `main/TOPIC`."""

    def __init__(self, home: Path, faults: ConditionRegistry) -> None:
        self._path, self._faults = home / Layout.STAGE_INCIDENTS, faults
        self._home = home
        self._by_stage: dict[str, list[StageIncident]] = {}
        self._lock = asyncio.Lock()

    async def load(self) -> None:
        """Read the stored incidents."""
        try:
            data = await asyncio.to_thread(self._path.read_bytes)
            self._publish(msgspec.json.decode(data, type=dict[str, list[StageIncident]]))
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as error:
            logging.getLogger(__name__).error("cannot read %s: %s", self._path, error)

    def records_of(self, subject: str, key: str) -> int:
        """The count of an unacknowledged incident; 0 if there is none."""
        return sum(incident.records for incident in self._by_stage.get(subject, ()) if incident.key == key)

    async def add(self, stage: str, incident: StageIncident) -> None:
        """Store an incident durably."""
        async with self._lock:
            others = [other for other in self._by_stage.get(stage, ()) if other.key != incident.key]
            proven_last = sorted([*others, incident], key=lambda item: not item.is_suspected)
            await self._store(self._by_stage | {stage: proven_last[-INCIDENTS_MAX:]})

    async def expire(self, now: float) -> None:
        """Remove the suspected losses that have been reported for long enough."""
        async with self._lock:
            remaining = {
                stage: [incident for incident in incidents if not incident.has_expired(now)]
                for stage, incidents in self._by_stage.items()
            }
            if remaining != self._by_stage:
                await self._store({stage: incidents for stage, incidents in remaining.items() if incidents})

    async def acknowledge(self, stage: str) -> list[StageIncident]:
        """Remove the incidents of a stage, and return them."""
        async with self._lock:
            remaining = dict(self._by_stage)
            if removed := remaining.pop(stage, []):
                await self._store(remaining)
            return removed

    async def _store(self, by_stage: dict[str, list[StageIncident]]) -> None:
        try:
            await asyncio.to_thread(files.replace, self._path, msgspec.json.encode(by_stage), durable=True)
        except OSError as error:
            raise Unavailable(f"cannot write {self._path}: {error.strerror}") from error
        self._publish(by_stage)

    def _publish(self, by_stage: dict[str, list[StageIncident]]) -> None:
        self._by_stage = by_stage
        listed = [(stage, incident) for stage, incidents in by_stage.items() for incident in incidents]
        zone = saved_zone(self._home)
        self._faults.set("stages", (_fault(stage, item, zone) for stage, item in listed if not item.is_suspected))
        self._faults.set("skips", (_warning(stage, item, zone) for stage, item in listed if item.is_suspected))


def _warning(subject: str, incident: StageIncident, zone: tzinfo | None) -> Condition:
    return replace(_fault(subject, incident, zone), id=incident.key, kind=Kind.RETENTION)


def _fault(stage: str, incident: StageIncident, zone: tzinfo | None) -> Condition:
    name, when = short(stage), f"{datetime.fromtimestamp(incident.at, zone):%Y-%m-%d %H:%M}"
    is_stage = incident.about == "stage"
    acknowledge = f"`hw {'stage' if is_stage else 'topic'} ack {name}`"
    place = "the node that reports it" if is_stage else f"the {incident.about}'s node"  # a stage may have moved since
    return Condition(
        f"stage:{stage}:{zlib.crc32(incident.key.encode()):08x}",
        f"{incident.about} {name} at {when}: {incident.text}",
        fix=f"check the data, then run {acknowledge} on {place}",
        command=f"hw logs {name}" if is_stage or incident.key.partition(":")[0] == LOG_KEY else "hw topic lag",
        affects=(stage,),
        final=True,
        kind=Kind.INCIDENT,
        recurred_at=incident.at,
    )
