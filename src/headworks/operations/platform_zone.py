"""The time zone in which commands select and print records: the platform's in version 2, and otherwise the machine's.

Read next: `historian/queries/time_zone.py`, which applies it to SQL.
"""

from collections.abc import Callable
from datetime import tzinfo
from typing import NamedTuple

from headworks.client import Client
from headworks.client.grant import as_platform
from headworks.client.responses import Topics
from headworks.errors import Refused, Unavailable
from headworks.operations.times import instant
lazy from headworks.model.signals.device_values import parse_zone
lazy from headworks.operations.backup.writing import stored_state


class PlatformZone(NamedTuple):
    """The `zone` and the `version` of platform.yaml."""

    name: str = "UTC"
    edition: int = 1

    @property
    def in_effect(self) -> tzinfo | None:
        """The zone of times without an offset; None is the machine's."""
        return self.rules if self.edition >= 2 else None

    @property
    def is_ignored(self) -> bool:
        """Whether the file declares a zone that only version 2 would apply."""
        return self.edition < 2 and self.name != "UTC"

    @property
    def rules(self) -> tzinfo:
        """Raises Refused if this machine lacks the zone."""
        try:
            return parse_zone(self.name)
        except ValueError as error:
            raise Refused(str(error), hint="install the package tzdata") from error

    def instant(self, text: str, now: float, warn: Callable[[str], object]) -> float:
        """Parse the time of an option, and warn if the platform's zone would give another instant."""
        at = instant(text, now, self.in_effect)
        if self.is_ignored and at != instant(text, now, self.rules):
            warn(f"`{text}` is in this machine's time zone, not in {self.name}; add an offset, or set `version: 2`")
        return at


def zone_of(client: Client) -> PlatformZone:
    """Topics can be read while the system process is unavailable, so the zone then comes from the store."""
    try:
        with as_platform():
            response = client.at_once().fetch(Topics, "GET", "/v1/topics")
    except Unavailable:
        spec = stored_state(client.home).spec
        return PlatformZone(spec.zone, spec.edition) if spec else PlatformZone()
    return PlatformZone(response.get("zone", "UTC"), response.get("file_version", 1))
