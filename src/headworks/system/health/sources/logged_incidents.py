"""Records an incident when a unit logs a line that matches its `incident_log`.

Some servers reveal a loss only in their log, as Mosquitto does when a queue overflows. The log is searched rather than
followed, so that lines written while the system process was down count too. The last reported line of each instance is
stored, or an acknowledged incident would return.

A later line replaces a unit's incident, unless the pattern's group `incident` tells the two apart.

The first searches also find the incidents of stages that exited while the system process was down.
"""

import asyncio
import re
import zlib
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from headworks.config.known_secrets import KnownSecrets
from headworks.errors import Error
from headworks.foundation import files
from headworks.foundation.control_characters import one_line, strip_controls
from headworks.home import Layout
from headworks.host.output.lines import Line
from headworks.host.output.reader import LogQuery, ReadBudget, read_logs
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.specs import UnitSpec
from headworks.model.stage.specs import UNSENT_INCIDENT
from headworks.names import unit_of
from headworks.system.context import SystemContext
from headworks.system.stage.incidents import INCIDENTS_MAX, LOG_KEY, StageIncident

OVERLAP_S = 120.0  # lines reach the journal some time after they were stamped
GROUP = "incident"
UNSENT_BYTES_MAX = 1 << 20  # searched at the end of each stage's log
_UNSENT = re.compile(f"^{UNSENT_INCIDENT}".encode())


class LoggedIncidents:
    """Searches the output that is new since the previous search."""

    def __init__(self, context: SystemContext, secrets: KnownSecrets) -> None:
        self._context, self._secrets, self._home = context, secrets, Path(context.home)
        self._searched_at: float | None = None
        self._started_at = context.clock.now().steady
        self._searches_stages = True
        self._reported: dict[str, str] | None = None  # by `_cursor`: the run and journal offset of the line

    async def search(self) -> None:
        """Add the new incidents. If the disk is full, the next search finds them again."""
        spec, now = self._context.controller.state.spec, self._context.clock.now().wall
        declared = spec.units.values() if spec is not None else ()
        units = [unit for unit in declared if unit.incident_log]
        stages = [unit for unit in declared if unit.stage] if self._searches_stages else []
        if not (units or stages):
            return
        since = None if self._searched_at is None else min(self._searched_at, now) - OVERLAP_S
        with suppress(Error, OSError):
            matches = await asyncio.to_thread(lambda: [*self._new_matches(units, since), *self._unsent(stages)])
            for line, incident in matches:
                await self._context.unit_data.incidents.add(unit_of(line.instance), incident)
                await asyncio.to_thread(self._remember, line, incident.about)
            if units:
                self._searched_at = now
            self._searches_stages = self._context.clock.now().steady < self._started_at + OVERLAP_S

    def _unsent(self, stages: list[UnitSpec]) -> Iterator[tuple[Line, StageIncident]]:
        for instance in (name for stage in stages for name in stage.instance_names()):
            query = LogQuery(tail=INCIDENTS_MAX, grep=_UNSENT, effort=ReadBudget(UNSENT_BYTES_MAX))
            for line in self._unreported(instance, query, "stage"):
                text = self._text(line).removeprefix(UNSENT_INCIDENT)
                yield line, StageIncident(text, text, line.at, "stage")

    def _new_matches(self, units: list[UnitSpec], since: float | None) -> Iterator[tuple[Line, StageIncident]]:
        for unit in units:
            pattern = re.compile(unit.incident_log.encode())
            query = LogQuery(since=since, tail=INCIDENTS_MAX if GROUP in pattern.groupindex else 1, grep=pattern)
            for instance in unit.instance_names():
                for line in self._unreported(instance, query, "unit"):
                    yield line, self._incident(line, pattern)

    def _unreported(self, instance: str, query: LogQuery, about: str) -> list[Line]:
        try:
            lines = list(read_logs(self._home, [instance], query))
        except Error:  # it has no log yet
            return []
        positions, reported = [_position(line) for line in lines], self._load().get(_cursor(instance, about), "")
        return lines[positions.index(reported) + 1 :] if reported in positions else lines

    def _incident(self, line: Line, pattern: re.Pattern[bytes]) -> StageIncident:
        match = pattern.search(line.data)
        name = match.groupdict().get(GROUP) if match else None
        key = f"{LOG_KEY}:{zlib.crc32(name):08x}" if name else LOG_KEY
        return StageIncident(key, f'its log reports "{self._text(line).rstrip(".")}"', line.at, "unit")

    def _text(self, line: Line) -> str:
        return one_line(strip_controls(self._secrets.redactor().excerpt(line.data, DETAIL_MAX)))

    def _load(self) -> dict[str, str]:
        if self._reported is None:
            self._reported = {}
            with suppress(OSError, msgspec.DecodeError):
                content = (self._home / Layout.LOGGED_INCIDENTS).read_bytes()
                self._reported = msgspec.json.decode(content, type=dict[str, str])
        return self._reported

    def _remember(self, line: Line, about: str) -> None:
        instances = self._context.controller.state.instances
        self._reported = {
            name: position for name, position in self._load().items() if name.partition(" ")[0] in instances
        }
        self._reported[_cursor(line.instance, about)] = _position(line)
        files.replace(self._home / Layout.LOGGED_INCIDENTS, msgspec.json.encode(self._reported), durable=True)


def _position(line: Line) -> str:
    return f"{line.run} {line.offset}"


def _cursor(instance: str, about: str) -> str:
    """A stage may also have an `incident_log`, so each search has its own last line."""
    return instance if about == "unit" else f"{instance} {about}"
