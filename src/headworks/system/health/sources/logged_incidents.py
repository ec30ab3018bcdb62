"""Records an incident when a unit logs a line that matches its `incident_log`.

Some servers reveal a loss only in their log, as Mosquitto does when a queue overflows. The log is searched rather than
followed, so that lines written while the system process was down count too. The last reported line of each instance is
stored, or an acknowledged incident would return.

A later line replaces a unit's incident, unless the pattern's group `incident` tells the two apart.
"""

from __future__ import annotations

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
from headworks.host.output.reader import LogQuery, read_logs
from headworks.model.report_limits import DETAIL_MAX
from headworks.model.specs import UnitSpec
from headworks.names import unit_of
from headworks.system.context import SystemContext
from headworks.system.unit_data.stage_incidents import INCIDENTS_MAX, LOG_KEY, StageIncident

OVERLAP_S = 120.0  # lines reach the journal some time after they were stamped
GROUP = "incident"


class LoggedIncidents:
    """Searches the output that is new since the previous search."""

    def __init__(self, context: SystemContext, secrets: KnownSecrets) -> None:
        self._context, self._secrets, self._home = context, secrets, Path(context.home)
        self._searched_at: float | None = None
        self._reported: dict[str, str] | None = None  # by instance: the run and journal offset of the line

    async def search(self) -> None:
        """Add the new incidents. If the disk is full, the next search finds them again."""
        spec, now = self._context.controller.state.spec, self._context.clock.now().wall
        units = [unit for unit in spec.units.values() if unit.incident_log] if spec is not None else []
        if not units:
            return
        since = None if self._searched_at is None else min(self._searched_at, now) - OVERLAP_S
        with suppress(Error, OSError):
            for line, incident in await asyncio.to_thread(lambda: list(self._new_matches(units, since))):
                await self._context.unit_data.incidents.add(unit_of(line.instance), incident)
                await asyncio.to_thread(self._remember, line)
            self._searched_at = now

    def _new_matches(self, units: list[UnitSpec], since: float | None) -> Iterator[tuple[Line, StageIncident]]:
        for unit in units:
            pattern = re.compile(unit.incident_log.encode())
            query = LogQuery(since=since, tail=INCIDENTS_MAX if GROUP in pattern.groupindex else 1, grep=pattern)
            for instance in unit.instance_names():
                with suppress(Error):  # it has no log yet
                    for line in self._unreported(instance, list(read_logs(self._home, [instance], query))):
                        yield line, self._incident(line, pattern)

    def _unreported(self, instance: str, lines: list[Line]) -> list[Line]:
        positions, reported = [_position(line) for line in lines], self._load().get(instance, "")
        return lines[positions.index(reported) + 1 :] if reported in positions else lines

    def _incident(self, line: Line, pattern: re.Pattern[bytes]) -> StageIncident:
        match = pattern.search(line.data)
        name = match.groupdict().get(GROUP) if match else None
        key = f"{LOG_KEY}:{zlib.crc32(name):08x}" if name else LOG_KEY
        text = one_line(strip_controls(self._secrets.redactor().excerpt(line.data, DETAIL_MAX)))
        return StageIncident(key, f'its log reports "{text.rstrip(".")}"', line.at, "unit")

    def _load(self) -> dict[str, str]:
        if self._reported is None:
            self._reported = {}
            with suppress(OSError, msgspec.DecodeError):
                content = (self._home / Layout.LOGGED_INCIDENTS).read_bytes()
                self._reported = msgspec.json.decode(content, type=dict[str, str])
        return self._reported

    def _remember(self, line: Line) -> None:
        instances = self._context.controller.state.instances
        self._reported = {name: position for name, position in self._load().items() if name in instances}
        self._reported[line.instance] = _position(line)
        files.replace(self._home / Layout.LOGGED_INCIDENTS, msgspec.json.encode(self._reported), durable=True)


def _position(line: Line) -> str:
    return f"{line.run} {line.offset}"
